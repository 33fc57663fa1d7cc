//! Notices that a lock or a leadership is no longer held.

use std::time::Duration;

use tonic::{Code, Status};

use crate::concurrency::waiters::{HeldKey, first_event, revision};
use etcd_command::failure::describe;
use etcd_net::client::Client;
use etcd_net::client::retry::Cause;
use etcd_proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use etcd_proto::mvccpb::Event;
use etcd_proto::mvccpb::event::EventType;

/// The pause after a failed read or a refused watch.
const PAUSE: Duration = Duration::from_millis(500);

/// Why a key is no longer held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The lease has expired, was revoked, or could not be renewed in time.
    Lease,
    Deleted,
    /// The user may no longer read the key. The text is the server's.
    Denied(String),
}

/// Reads the held key. Returns the revision at which it still exists, or `None` if it is gone.
pub(super) async fn still_held(client: &Client, held: &HeldKey) -> Result<Option<i64>, Status> {
    let request = RangeRequest { key: held.key.clone(), ..RangeRequest::default() };
    let response = client.kv().range(request).await?.into_inner();
    // A key that was deleted and written again has lost its position in the queue.
    let is_held = response.kvs.first().is_some_and(|kv| kv.create_revision <= held.revision);
    Ok(is_held.then(|| revision(response.header.as_ref())))
}

/// Waits until the held key is deleted or unreadable. An outage is no loss while the lease lasts.
pub(super) async fn until_lost(client: Client, held: HeldKey) -> Loss {
    let mut held_at = held.revision;
    loop {
        let watch = WatchCreateRequest {
            key: held.key.clone(),
            start_revision: held_at + 1,
            ..WatchCreateRequest::default()
        };
        let is_deletion = |event: &Event| event.r#type() == EventType::Delete;
        let watched = first_event(&client, watch, is_deletion).await;
        if let Ok(Some(_)) = watched {
            return Loss::Deleted;
        }
        // A watch is also refused for an expired token. A read logs in again, so it decides.
        let read = still_held(&client, &held).await;
        match &read {
            Ok(Some(revision)) => held_at = *revision,
            Ok(None) => return Loss::Deleted,
            Err(status) if is_denial(status) => return Loss::Denied(describe(status)),
            Err(_) => {}
        }
        if watched.is_err() || read.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Whether a read has failed for lack of a permission, of a user or of a valid password.
fn is_denial(status: &Status) -> bool {
    let is_refusal = matches!(status.code(), Code::PermissionDenied | Code::InvalidArgument);
    is_refusal && Cause::of(status) != Cause::AuthChanged
}
