//! Watch coalescing: any number of one user's watchers of a range cost the cluster one watcher.
//!
//! A [client's stream](client_stream) has the cluster check each create request
//! ([`permission_check`]), which also yields the current revision. The watcher then subscribes to
//! the [group](group) for its user and range. A group has one watch on an
//! [upstream stream](upstream_stream) that it shares with other groups, and a short log of encoded
//! responses. Every watcher reads the log at the pace of its client. One that starts in the past,
//! or falls behind the start of the log, waits for a [slot](slots), [catches up](catch_up) with a
//! watch of its own, and rejoins the group.

mod catch_up;
mod client_stream;
mod entry;
mod group;
mod hub;
mod permission_check;
mod send_buffer;
mod slots;
mod upstream_stream;
mod watcher;

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::Status;

use self::catch_up::{AbortOnDrop, watch_from};
pub(super) use self::client_stream::watch;
use self::group::WatchSpec;
pub(super) use self::hub::Hub;
use self::slots::Slots;
use super::metadata::Caller;
use super::upstream::Upstream;
use etcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

/// Watches a range from the revision `next` on, for the proxy itself.
pub(super) fn changes(
    upstream: &Arc<Upstream>,
    key: Bytes,
    range_end: Bytes,
    next: i64,
) -> (BoxStream<'static, Result<WatchResponse, Status>>, AbortOnDrop) {
    let request = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
    let caller = Caller::default();
    // The proxy's own watch is permanent and always read, so exempt it from the limit on clients'
    // catch-up watches.
    let own = Slots::new(1);
    let (received, guard) =
        watch_from(upstream, &own, &caller, &WatchSpec::of(&request, &caller, None), next);
    (received.boxed(), guard)
}
