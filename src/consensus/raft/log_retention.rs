//! Decides when snapshots are built and the log is purged.
//!
//! openraft counts entries, but an entry can hold a megabyte, so that bounds neither disk use nor
//! replay time; this module counts bytes too. While a snapshot is being sent nothing is purged, so
//! that its receiver can catch up from the log afterwards.
//!
//! openraft also postpones a purge while a replication stream may still read those entries. A follower
//! whose disk hangs keeps its stream open, and would fill the leader's disk, so such a stream is ended.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::progress::matched;
use super::types::LogId;
use crate::node::Core;
use etcd_base::failpoint::scaled;
use etcd_base::tasks::Stop;

/// Bytes of new log entries after which a snapshot is built, so that the log can be purged.
const SNAPSHOT_BYTES: u64 = 64 * 1024 * 1024;
/// Bytes of log kept before a snapshot, for followers that lag.
const KEEP_BYTES: u64 = 32 * 1024 * 1024;
/// Bytes of Raft log between two recorded indexes up to which the log may be purged.
const MARK_BYTES: u64 = 1024 * 1024;

/// How long purging stays suspended after a snapshot was sent, as in etcd: time to catch up.
const HOLD_AFTER_SEND: Duration = Duration::from_secs(30);
/// Bytes of log retained for receivers of snapshots, unless [`RetentionGuard::allow`] grants more.
/// Beyond that they need another snapshot.
const MAX_HELD_BYTES: u64 = 4 << 30;
/// How long followers may postpone a purge, so that a short stall costs them no snapshot.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(10);

/// Tracks the size of the Raft log in bytes, to decide when to snapshot and how far to purge.
#[derive(Debug)]
pub(crate) struct Retention {
    state: Mutex<State>,
    due: Notify,
    /// The followers that have last postponed a purge for too long.
    laggards: watch::Sender<Vec<u64>>,
}

/// Suspends purging of the log until [`HOLD_AFTER_SEND`] after it is dropped.
#[derive(Debug)]
pub(crate) struct RetentionGuard<'a> {
    retention: &'a Retention,
}

impl RetentionGuard<'_> {
    /// Lets the retained log grow to `bytes`, if that is more than [`MAX_HELD_BYTES`].
    pub(crate) fn allow(&self, bytes: u64) {
        self.retention.state.lock().allowed = bytes;
    }

    /// Keeps purging suspended while `member`, which has installed the snapshot, works through the
    /// entries written during the transfer.
    pub(crate) fn until_caught_up(&self, member: u64) {
        self.retention.state.lock().catching_up.insert(member, None);
    }
}

impl Drop for RetentionGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.retention.state.lock();
        state.holds -= 1;
        state.released = Some(Instant::now());
    }
}

#[derive(Debug, Default)]
struct State {
    /// Total bytes of the log entries committed since this process started.
    total: u64,
    saved_at: u64,
    marks: VecDeque<Mark>,
    /// The highest index up to which the log was purged since the start.
    cut: Option<u64>,
    /// The number of snapshot transfers in progress, and when the last one ended.
    holds: usize,
    released: Option<Instant>,
    /// Bytes of log that the newest transfer may retain.
    allowed: u64,
    /// Receivers of snapshots that still lag, each with its match index when it was last checked.
    catching_up: BTreeMap<u64, Option<u64>>,
    /// The oldest purge that is not known to be done, as its index and the time of its request.
    requested: Option<(u64, Instant)>,
}

/// A log index, with the total bytes of the committed entries up to and including it.
#[derive(Debug)]
struct Mark {
    index: u64,
    total: u64,
}

impl State {
    /// Whether purging is suspended for a snapshot transfer.
    fn is_held(&self, now: Instant) -> bool {
        let lately = |at: Instant| now.duration_since(at) < HOLD_AFTER_SEND;
        let wanted = self.holds > 0 || self.released.is_some_and(lately);
        let oldest = self.marks.front().map_or(self.total, |mark| mark.total);
        wanted && self.total - oldest < scaled(MAX_HELD_BYTES).max(self.allowed)
    }

    /// Notes the request to purge up to `cut`, and returns whether an earlier one is overdue.
    fn request_purge(&mut self, now: Instant, cut: u64, purged: Option<u64>) -> bool {
        self.requested.take_if(|(index, _)| purged >= Some(*index));
        let (_, since) = *self.requested.get_or_insert((cut, now));
        now.duration_since(since) >= MAX_POSTPONEMENT
    }

    /// Renews the suspension for each receiver that has advanced but has not reached index `target`.
    /// Forgets those that have reached it, and the others when the suspension is over.
    fn follow_receivers(
        &mut self,
        now: Instant,
        target: u64,
        matched: impl Fn(u64) -> Option<u64>,
    ) {
        self.catching_up.retain(|member, before| {
            let index = matched(*member);
            let lags = index < Some(target);
            if lags && index > *before {
                *before = index;
                self.released = Some(now);
            }
            lags
        });
        if !self.is_held(now) {
            self.catching_up.clear();
        }
    }
}

impl Retention {
    pub(crate) fn new() -> Self {
        Self { state: Mutex::default(), due: Notify::new(), laggards: watch::Sender::default() }
    }

    /// Completes when the replication stream that is now opened to `member` has to end.
    pub(crate) fn until_overdue(&self, member: u64) -> impl Future<Output = ()> + use<> {
        let mut laggards = self.laggards.subscribe();
        async move {
            while laggards.changed().await.is_ok() {
                if laggards.borrow_and_update().contains(&member) {
                    return;
                }
            }
            std::future::pending().await
        }
    }

    /// Suspends purging for the transfer of a snapshot that covers at least index `promised`.
    /// `None` if the log is already purged beyond that, so the receiver would need another
    /// snapshot; purging is then suspended for a while so that the next attempt succeeds.
    pub(crate) fn hold(&self, promised: Option<u64>) -> Option<RetentionGuard<'_>> {
        let mut state = self.state.lock();
        if state.cut > promised {
            state.released = Some(Instant::now());
            return None;
        }
        state.holds += 1;
        Some(RetentionGuard { retention: self })
    }

    /// Counts `bytes` of newly committed entries, of which `newest` is the last.
    pub(crate) fn committed(&self, newest: LogId, bytes: u64) {
        let mut state = self.state.lock();
        state.total += bytes;
        let total = state.total;
        if state.marks.back().is_none_or(|last| total - last.total >= scaled(MARK_BYTES)) {
            state.marks.push_back(Mark { index: newest.index, total });
        }
        if total - state.saved_at >= scaled(SNAPSHOT_BYTES) {
            state.saved_at = total;
            drop(state);
            self.due.notify_one();
        }
    }

    /// The highest index that may be purged after a snapshot at `saved`, keeping `entries` entries
    /// or [`KEEP_BYTES`], whichever is less.
    fn cut(&self, saved: u64, entries: u64) -> Option<u64> {
        let mut state = self.state.lock();
        if state.is_held(Instant::now()) {
            return None;
        }
        let mut cut = saved.checked_sub(entries);
        let limit = state.total.checked_sub(scaled(KEEP_BYTES));
        let may_go =
            |mark: &&Mark| limit.is_some_and(|limit| mark.total <= limit && mark.index <= saved);
        while let Some(mark) = state.marks.front().filter(may_go) {
            cut = cut.max(Some(mark.index));
            state.marks.pop_front();
        }
        state.cut = state.cut.max(cut);
        cut
    }

    /// Checks the receivers of snapshots against the index `target`.
    fn follow_receivers(&self, core: &Core, target: u64) {
        let metrics = core.metrics();
        let metrics = metrics.borrow_watched();
        let matched = |member| matched(&metrics, member).map(|matched| matched.index);
        self.state.lock().follow_receivers(Instant::now(), target, matched);
    }

    /// Ends the streams of the followers that lack entries up to `cut`, if a purge is overdue.
    fn end_overdue_streams(&self, core: &Core, cut: u64) {
        let metrics = core.metrics();
        let metrics = metrics.borrow_watched();
        let purged = metrics.purged.map(|purged| purged.index);
        if self.state.lock().request_purge(Instant::now(), cut, purged) {
            let followers = metrics.replication.iter().flatten();
            let lagging = followers.filter(|(_, matched)| matched.is_none_or(|it| it.index < cut));
            self.laggards.send_replace(lagging.map(|(member, _)| *member).collect());
        }
    }

    /// Triggers snapshots by log size, and purges the log after every snapshot, until `stop`.
    pub(crate) async fn run(&self, core: Core, entries: u64, stop: Stop) {
        let stopped = stop.stopped();
        tokio::pin!(stopped);
        let mut progress = core.watch_snapshot_progress();
        let mut saved = progress.get();
        loop {
            let before = saved;
            // Return if openraft has stopped; the leadership task reports why.
            tokio::select! {
                () = &mut stopped => return,
                () = self.due.notified() => {
                    if core.trigger().snapshot().await.is_err() { return }
                }
                now = progress.wait_until(move |now| *now > before) => {
                    let Ok(now) = now else { return };
                    saved = now;
                    // Even a follower that keeps up may lack the newest snapshot's last entries.
                    self.follow_receivers(&core, before.map_or(0, |before| before.index));
                    let Some(cut) = now.and_then(|now| self.cut(now.index, entries)) else { continue };
                    if core.trigger().purge_log(cut).await.is_err() { return }
                    self.end_overdue_streams(&core, cut);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_entries_may_go_once_newer_ones_hold_enough() {
        let retention = Retention::new();
        let entry = |index| LogId::new_term_index(1, index);
        for index in 0..40 {
            retention.committed(entry(index), MARK_BYTES);
        }
        // Of 40 entries of 1 MiB, 32 are kept, so the first eight may be purged.
        assert_eq!(retention.cut(5, 100), Some(5));
        assert_eq!(retention.cut(39, 100), Some(7));
        assert_eq!(retention.cut(39, 100), None);
        assert_eq!(retention.cut(39, 10), Some(29));
        retention.committed(entry(40), MARK_BYTES);
        assert_eq!(retention.cut(40, 100), Some(8));
    }

    #[test]
    fn the_log_is_retained_during_a_snapshot_transfer_up_to_a_limit() {
        let retention = Retention::new();
        let entry = |index| LogId::new_term_index(1, index);
        retention.committed(entry(0), MARK_BYTES);
        assert_eq!(retention.cut(20, 10), Some(10));
        let one = retention.hold(Some(10)).unwrap();
        let two = retention.hold(Some(11)).unwrap();
        drop(one);
        assert_eq!(retention.cut(30, 10), None);
        drop(two);
        assert_eq!(retention.cut(30, 10), None);
        assert!(!retention.state.lock().is_held(Instant::now() + HOLD_AFTER_SEND));
        retention.committed(entry(1), MAX_HELD_BYTES);
        assert_eq!(retention.cut(30, 10), Some(20));
    }

    #[test]
    fn a_large_state_may_retain_more_log() {
        let retention = Retention::new();
        let entry = |index| LogId::new_term_index(1, index);
        retention.committed(entry(0), MARK_BYTES);
        let held = retention.hold(None).unwrap();
        held.allow(2 * MAX_HELD_BYTES);
        retention.committed(entry(1), MAX_HELD_BYTES);
        assert_eq!(retention.cut(30, 10), None);
        retention.committed(entry(2), MAX_HELD_BYTES);
        assert_eq!(retention.cut(30, 10), Some(20));
    }

    #[test]
    fn the_log_is_retained_while_a_receiver_advances_and_lags() {
        // The receiver's match index at each check, and whether the log is retained afterwards.
        for checks in [
            &[(Some(10), true), (Some(20), true), (Some(99), true), (Some(100), false)][..],
            &[(Some(10), true), (Some(10), false), (Some(20), false)],
            &[(Some(10), true), (None, false), (Some(20), false)],
        ] {
            let retention = Retention::new();
            retention.hold(None).unwrap().until_caught_up(7);
            let mut state = retention.state.lock();
            let mut now = Instant::now();
            for (index, is_held) in checks {
                now += HOLD_AFTER_SEND;
                state.follow_receivers(now, 100, |_| *index);
                assert_eq!(state.is_held(now), *is_held, "{index:?} of {checks:?}");
            }
        }
    }

    #[test]
    fn a_purge_is_overdue_only_if_none_has_reached_its_index_in_time() {
        let mut state = State::default();
        let mut now = Instant::now();
        for (cut, purged, is_overdue) in [
            (10, None, false),
            (20, Some(10), false),
            (30, Some(10), false),
            (40, Some(19), true),
            (50, Some(40), false),
        ] {
            assert_eq!(state.request_purge(now, cut, purged), is_overdue, "{cut}");
            now += MAX_POSTPONEMENT / 2;
        }
    }

    /// A snapshot would be useless if the log after it is already purged.
    #[test]
    fn a_log_that_was_cut_too_far_is_held_for_the_next_promise() {
        let retention = Retention::new();
        assert!(retention.hold(None).is_some());
        retention.state.lock().released = None;
        assert_eq!(retention.cut(30, 10), Some(20));
        assert!(retention.hold(None).is_none() && retention.hold(Some(19)).is_none());
        assert_eq!(retention.cut(40, 10), None);
        assert!(retention.hold(Some(20)).is_some());
    }
}
