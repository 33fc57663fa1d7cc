//! Watches: as many clients as there are watch a range, and the cluster has one watcher for them.
//!
//! A [client's stream](client_stream) lets the cluster check each create request ([`permission_check`]): the answer
//! says whether this client may read the range, and which revision is the present one. The watcher then subscribes to
//! the [group of all watchers](group) of the same range. A group has one watch at the cluster, on an
//! [upstream stream](upstream_stream) that it shares with other groups, and a short log of encoded responses. Every
//! watcher reads the log at the pace of its client. One that begins in the past, or falls behind the beginning of the
//! log, [catches up](catch_up) by a watch of its own, once there is a [place](places) for it, and joins the
//! group again.

mod catch_up;
mod client_stream;
mod entry;
mod group;
mod hub;
mod permission_check;
mod places;
mod send_buffer;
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
use self::places::Places;
use super::metadata::Caller;
use super::upstream::Upstream;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

/// Watches a range from the revision `next` on, for the proxy itself.
pub(super) fn changes(
    upstream: &Arc<Upstream>,
    key: Bytes,
    range_end: Bytes,
    next: i64,
) -> (BoxStream<'static, Result<WatchResponse, Status>>, AbortOnDrop) {
    let request = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
    let caller = Caller::default();
    // It lasts, and is always read: it competes with no client's watcher.
    let own = Places::new(1);
    let (received, guard) =
        watch_from(upstream, &own, &caller, &WatchSpec::of(&request, &caller), next);
    (received.boxed(), guard)
}
