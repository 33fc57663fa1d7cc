//! `Usage` and `List` of the `Load` service: walks over the part of the key index that the caller
//! may read.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tonic::Status;

use super::kv::wait_until_current;
use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use crate::{errors, header};
use etcd_base::tasks::FairQueue;
use etcd_base::types::range::KeyRange;
use etcd_proto::load::{ListRequest, ListResponse, UsageRequest, UsageResponse};
use etcd_state::usage::{MAX_DEPTH, MAX_LIMIT, MAX_SEPARATOR_BYTES};
use etcd_state::{Demand, Reader};

/// Max concurrent walks of each method. Each occupies a blocking thread.
const MAX_WALKS: usize = 2;

/// The clients of a queue are users, and addresses while authentication is off.
type Queue = FairQueue<(Option<Arc<str>>, Option<IpAddr>)>;

/// The methods have separate queues, as a `Usage` takes far longer than a `List`.
pub(crate) struct Walks {
    usage: Arc<Queue>,
    list: Arc<Queue>,
}

impl Walks {
    pub(crate) fn new() -> Self {
        Self { usage: Queue::new(MAX_WALKS), list: Queue::new(MAX_WALKS) }
    }
}

pub(crate) async fn usage(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: UsageRequest,
) -> Result<UsageResponse, Status> {
    at_most("the depth", request.depth as usize, MAX_DEPTH as usize)?;
    at_most("the limit", request.limit as usize, MAX_LIMIT as usize)?;
    at_most("the separator's length", request.separator.len(), MAX_SEPARATOR_BYTES)?;
    wait_until_current(&shared.backend, request.serializable).await?;
    // The receiver is dropped with this future, when the client cancels or its deadline passes.
    let (call, _running) = oneshot::channel::<()>();
    let response = walk(&shared, &shared.walks.usage, &credentials, move |reader, permitted| {
        reader.usage(&request, permitted, || call.is_closed())
    });
    let response = response.await?.ok_or_else(errors::stopped)?;
    Ok(UsageResponse { header: header::complete(&shared.backend, response.header), ..response })
}

pub(crate) async fn list(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: ListRequest,
) -> Result<ListResponse, Status> {
    at_most("the separator's length", request.separator.len(), MAX_SEPARATOR_BYTES)?;
    wait_until_current(&shared.backend, request.serializable).await?;
    let response = walk(&shared, &shared.walks.list, &credentials, move |reader, permitted| {
        reader.list(&request, permitted)
    });
    let response = response.await?.map_err(|error| errors::of_read(&error))?;
    Ok(ListResponse { header: header::complete(&shared.backend, response.header), ..response })
}

fn at_most(name: &str, value: usize, max: usize) -> Result<(), Status> {
    if value <= max { Ok(()) } else { Err(errors::above_max(name, value, max)) }
}

/// Runs `read` on the blocking pool, with the key ranges that the caller may read.
async fn walk<T: Send + 'static>(
    shared: &Shared,
    queue: &Arc<Queue>,
    credentials: &CallCredentials,
    read: impl FnOnce(&Reader, &[KeyRange]) -> T + Send + 'static,
) -> Result<T, Status> {
    let backend = &shared.backend;
    let user = credentials.user(backend);
    let address = credentials.address().filter(|_| user.is_none());
    let permit = queue.acquire((user, address)).await.ok_or_else(errors::too_many_walks)?;
    let admitted = credentials.admit(shared, Demand::Authenticated).await?;
    let caller = credentials.resolve(backend).await?;
    let permitted = backend.reader.auth().readable(&caller).map_err(errors::of_apply)?;
    let reader = backend.reader.clone();
    let result = spawn_blocking(move || {
        // Hold the permit until the walk has ended, even if the client cancels.
        let _permit = permit;
        read(&reader, &permitted)
    });
    let result = result.await.map_err(|error| errors::internal(&error))?;
    admitted.recheck(backend)?;
    Ok(result)
}
