//! `--compact-near-quota`: history alone never stops writes. `rule` decides, `task` proposes
//! ordinary compactions and alarms, and writes that lack room wait here.

mod rule;
mod task;
mod watchers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::Registry;
use etcd_consensus::{Node, ProposeError};
use etcd_proto::etcdserverpb::AlarmType;
use etcd_proto::internal::request::Op;
use etcd_state::{Reader, quota};
use etcd_watch::Hub;
use task::Task;

pub use watchers::LagService;

/// How long a write waits for room. Compactions free nothing while a snapshot is being saved.
const MAX_WAIT: Duration = Duration::from_secs(30);

pub struct NearQuotaParts {
    pub node: Node,
    pub reader: Reader,
    pub hub: Hub,
    pub max_request_bytes: u64,
    pub supervisor: Supervisor,
    pub registry: Registry,
}

/// Lets writes wait for the task that compacts near the quota.
pub struct NearQuota {
    reader: Reader,
    demand: Arc<Demand>,
    /// Changes after each round of the task; `None` if that has measured nothing.
    rounds: watch::Receiver<Option<LiveData>>,
}

/// What waiting writes need. They state it anew for each round.
#[derive(Default)]
struct Demand {
    largest_cost: AtomicU64,
    stated: Notify,
}

/// The bytes that no compaction frees, at a revision.
#[derive(Clone, Copy)]
struct LiveData {
    revision: i64,
    bytes: u64,
}

impl NearQuota {
    pub fn start(parts: NearQuotaParts) -> Self {
        let supervisor = parts.supervisor.clone();
        let reader = parts.reader.clone();
        let demand = Arc::<Demand>::default();
        let (sender, rounds) = watch::channel(None);
        let task = Task::new(parts).run(Arc::clone(&demand), sender);
        supervisor.spawn_until_stop("near-quota", Stage::Maintenance, task);
        Self { reader, demand, rounds }
    }

    /// Waits until `op` fits in the quota. Returns `false` if live data or an alarm is in its way.
    pub async fn wait_for_room(&self, op: &Op) -> Result<bool, ProposeError> {
        let reader = &self.reader;
        let cost = quota::cost(op);
        let revision = reader.revision();
        let is_full = |live: LiveData| {
            live.revision >= revision && live.bytes.saturating_add(cost) >= reader.quota()
        };
        let mut rounds = self.rounds.clone();
        rounds.mark_unchanged();
        let waiting = async {
            while !reader.has_room(op) {
                let alarms = reader.alarms();
                if alarms.any(AlarmType::Nospace) || alarms.any(AlarmType::Corrupt) {
                    return Ok(false);
                }
                self.demand.largest_cost.fetch_max(cost, Ordering::Relaxed);
                self.demand.stated.notify_one();
                rounds.changed().await.map_err(|_| ProposeError::Stopped)?;
                if rounds.borrow_and_update().is_some_and(is_full) {
                    return Ok(reader.has_room(op));
                }
            }
            Ok(true)
        };
        timeout(MAX_WAIT, waiting).await.unwrap_or(Err(ProposeError::TooManyRequests))
    }
}
