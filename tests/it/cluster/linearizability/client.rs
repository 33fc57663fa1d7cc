//! A workload client, which sends one operation at a time and may switch between members.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd::client::Client;
use etcd::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd::proto::etcdserverpb::{Compare, DeleteRangeRequest, TxnRequest};
use fastrand::Rng;
use tonic::{Response, Status};

use super::operation::{Action, Operation, Outcome, Value};
use super::workload::{KEYS, Shared};
use crate::support::cluster::requests::{one, put_op};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::random::RngExt;
use crate::support::session::put;

/// Timeout of one operation, after which the client tries another member.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// Pause after a failed operation, since a member that is down refuses at once.
const AFTER_FAILURE: Duration = Duration::from_millis(60);

/// A write that was acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledged {
    pub(super) key: usize,
    pub(super) value: Option<Value>,
    pub(super) revision: i64,
}

/// The operations of one client and their results.
#[derive(Default)]
pub(super) struct History {
    pub(super) operations: Vec<Operation>,
    pub(super) acknowledged: Vec<Acknowledged>,
}

/// The value and mod revision of a key when the client last read it.
#[derive(Clone, Copy, Default)]
struct Seen {
    value: Option<Value>,
    revision: i64,
}

pub(super) struct Worker {
    pub(super) number: usize,
    /// The members that this client uses: one, or all at random.
    pub(super) members: Vec<usize>,
    pub(super) shared: Arc<Shared>,
    pub(super) random: Rng,
}

/// The outcome of an operation, the store revision, and the value written (`Some(None)` for a
/// delete).
type Reply = (Outcome, i64, Option<Option<Value>>);

impl Worker {
    pub(super) async fn work(mut self, client: RetryingClient) -> History {
        let mut client = client.with_timeout(TIMEOUT);
        let mut history = History::default();
        let mut newest = 0;
        let mut seen = [Seen::default(); KEYS];
        while !self.shared.stopping() {
            let key = usize::try_from(self.random.u64(..KEYS as u64)).unwrap();
            let action = self.choose(seen[key]);
            client.switch_to(self.random.pick(&self.members));
            let called = self.shared.now();
            let worker = &self;
            let seen = &mut seen[key];
            let call = |client| async move {
                worker.execute(&client, key, action, seen).await.map(Response::new)
            };
            let response = client.attempt(call).await;
            let returned = self.shared.now();
            let (outcome, pause) = if let Ok((outcome, revision, written)) = response {
                assert!(revision >= newest, "revision {revision} after {newest}");
                newest = revision;
                if let Some(value) = written {
                    history.acknowledged.push(Acknowledged { key, value, revision });
                    self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                }
                (outcome, self.shared.pace)
            } else {
                (Outcome::Unknown, AFTER_FAILURE.max(self.shared.pace))
            };
            // A read without a response constrains nothing, so it is not recorded.
            if outcome != Outcome::Unknown || action != Action::Get {
                let client = self.number;
                let operation = Operation { client, key, action, outcome, called, returned };
                history.operations.push(operation);
            }
            tokio::time::sleep(pause).await;
        }
        history
    }

    fn choose(&mut self, seen: Seen) -> Action {
        let value = self.shared.values.fetch_add(1, Ordering::Relaxed);
        match self.random.u64(..100) {
            0..40 => Action::Get,
            40..70 => Action::Put(value),
            70..95 => Action::Swap { from: seen.value, to: value },
            _ => Action::Delete,
        }
    }

    async fn execute(
        &self,
        client: &Client,
        key: usize,
        action: Action,
        seen: &mut Seen,
    ) -> Result<Reply, Status> {
        let name = self.shared.key(key);
        let mut kv = client.kv();
        match action {
            Action::Get => {
                let response = kv.range(one(&name)).await.map(Response::into_inner)?;
                let value = response.kvs.first().map(|kv| number(&kv.value));
                let revision = response.kvs.first().map_or(0, |kv| kv.mod_revision);
                *seen = Seen { value, revision };
                Ok((Outcome::Read(value), response.header.unwrap().revision, None))
            }
            Action::Put(value) => {
                let response = kv.put(put(&name, &value.to_string())).await?.into_inner();
                Ok((Outcome::Done, response.header.unwrap().revision, Some(Some(value))))
            }
            Action::Delete => {
                let request =
                    DeleteRangeRequest { key: name.into(), ..DeleteRangeRequest::default() };
                let response = kv.delete_range(request).await?.into_inner();
                let written = (response.deleted == 1).then_some(None);
                Ok((Outcome::Done, response.header.unwrap().revision, written))
            }
            Action::Swap { to, .. } => {
                let request = TxnRequest {
                    compare: vec![unchanged(&name, *seen)],
                    success: vec![put_op(&name, &to.to_string())],
                    ..TxnRequest::default()
                };
                let response = kv.txn(request).await?.into_inner();
                let written = response.succeeded.then_some(Some(to));
                let outcome = Outcome::Swapped(response.succeeded);
                Ok((outcome, response.header.unwrap().revision, written))
            }
        }
    }
}

/// A comparison that the key is unchanged since it was read: by value, by mod revision, or still
/// absent.
fn unchanged(key: &str, seen: Seen) -> Compare {
    let (target, union) = match seen.value {
        None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        Some(value) if value % 2 == 0 => {
            (CompareTarget::Value, TargetUnion::Value(value.to_string().into()))
        }
        Some(_) => (CompareTarget::Mod, TargetUnion::ModRevision(seen.revision)),
    };
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.to_owned().into(),
        target_union: Some(union),
        ..Compare::default()
    }
}

/// Parses a stored value as the number that a client wrote.
pub(super) fn number(bytes: &[u8]) -> Value {
    std::str::from_utf8(bytes).unwrap().parse().unwrap()
}
