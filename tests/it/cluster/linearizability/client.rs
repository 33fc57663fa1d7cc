//! A workload client, which sends one operation at a time and may switch between members.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd::client::Client;
use fastrand::Rng;
use tonic::{Response, Status};

use super::operation::{Action, Operation, Outcome};
use super::recording::{History, LastRead, Reply, choose, delete, get, swap, write};
use super::workload::{KEYS, Shared};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::random::RngExt;

const GETS_IN_100: u64 = 40;
/// Timeout of one operation, after which the client tries another member.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// Pause after a failed operation, since a member that is down refuses at once.
const AFTER_FAILURE: Duration = Duration::from_millis(60);

pub(super) struct Worker {
    pub(super) number: usize,
    /// The members that this client uses: one, or all at random.
    pub(super) members: Vec<usize>,
    pub(super) shared: Arc<Shared>,
    pub(super) random: Rng,
}

impl Worker {
    pub(super) async fn work(mut self, client: RetryingClient) -> History {
        let mut client = client.with_timeout(TIMEOUT);
        let mut history = History::default();
        let mut newest = 0;
        let mut seen = [LastRead::default(); KEYS];
        while !self.shared.stopping() {
            let key = usize::try_from(self.random.u64(..KEYS as u64)).unwrap();
            let value = self.shared.values.fetch_add(1, Ordering::Relaxed);
            let action = choose(self.random.u64(..100), GETS_IN_100, value, seen[key]);
            client.switch_to(self.random.pick(&self.members));
            let called = self.shared.now();
            let worker = &self;
            let seen = &mut seen[key];
            let call = |client| async move {
                worker.execute(&client, key, action, seen).await.map(Response::new)
            };
            let response = client.attempt(call).await.ok();
            let returned = self.shared.now();
            let (outcome, pause) = if let Some(Reply { outcome, revision, written }) = response {
                assert!(revision >= newest, "revision {revision} after {newest}");
                newest = revision;
                if written.is_some() {
                    self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                }
                (outcome, self.shared.pace)
            } else {
                (Outcome::Unknown, AFTER_FAILURE.max(self.shared.pace))
            };
            let operation =
                Operation { client: self.number, key, action, outcome, called, returned };
            history.record(operation, response);
            tokio::time::sleep(pause).await;
        }
        history
    }

    async fn execute(
        &self,
        client: &Client,
        key: usize,
        action: Action,
        seen: &mut LastRead,
    ) -> Result<Reply, Status> {
        let name = self.shared.key(key);
        let mut kv = client.kv();
        Ok(match action {
            Action::Get => Reply::of_get(kv.range(get(&name)).await?.get_ref(), seen),
            Action::Put(value) => {
                let response = kv.put(write(&name, value)).await?.into_inner();
                Reply::of_put(value, response.header.unwrap().revision)
            }
            Action::Delete => {
                let response = kv.delete_range(delete(&name)).await?.into_inner();
                Reply::of_delete(response.deleted, response.header.unwrap().revision)
            }
            Action::Swap { to, .. } => {
                let response = kv.txn(swap(&name, *seen, to)).await?.into_inner();
                Reply::of_swap(to, response.succeeded, response.header.unwrap().revision)
            }
        })
    }
}
