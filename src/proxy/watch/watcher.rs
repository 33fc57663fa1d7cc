use super::catch_up::AbortOnDrop;
use super::entry::Entry;
use super::group::WatchSpec;
use super::hub::Subscription;
use super::send_buffer::SendBuffer;

pub(super) struct Watcher {
    pub(super) id: i64,
    pub(super) spec: WatchSpec,
    /// The first revision whose events have not been sent to the client.
    pub(super) next: i64,
    pub(super) progress_notify: bool,
    /// Larger responses are sent in fragments; `None` if the client did not enable fragmentation.
    pub(super) fragment_bytes: Option<usize>,
    pub(super) source: EventSource,
}

pub(super) enum EventSource {
    Group(Subscription),
    /// The watcher lags and has an upstream watch of its own, cancelled when this is dropped.
    CatchUp {
        _watch: AbortOnDrop,
    },
    None,
}

impl Watcher {
    /// Sends the events of a shared watch response that this watcher has not received yet.
    pub(super) fn send(&mut self, entry: &Entry, buffer: &mut SendBuffer) {
        if !entry.has_events {
            let is_present = entry.last + 1 >= self.next;
            if is_present && self.progress_notify && !entry.is_progress_response {
                buffer.write_entry(entry, self.id, None);
            }
        } else if entry.first >= self.next {
            buffer.write_entry(entry, self.id, self.fragment_bytes);
        } else if entry.last >= self.next
            && let Some(rest) = entry.from(self.next)
        {
            buffer.write_entry(&rest, self.id, self.fragment_bytes);
        }
        self.next = self.next.max(entry.last + 1);
    }
}
