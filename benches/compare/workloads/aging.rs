//! Gives a store a past before it is read: keys written in random order, overwrites, a compaction
//! and a restart. Neighbours in a list then lie far apart, and in the store's files alone.

use std::sync::Arc;

use etcd::proto::etcdserverpb::{CompactionRequest, PutRequest};
use fastrand::Rng;
use rustix::process::Signal;

use crate::Error;
use crate::client::calls::COMPACT;
use crate::client::keys;
use crate::client::wire::Wire;
use crate::identity::Identity;
use crate::server::Server;

/// One key in so many is overwritten.
pub(crate) const OVERWRITTEN: u64 = 4;

/// The keys with the numbers `0..keys`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
}

impl Contents {
    pub(crate) fn small_values(count: u64) -> Self {
        Self { keys: count, value_bytes: keys::VALUE_BYTES }
    }

    /// All steps. Earlier connections end.
    pub(crate) async fn age(self, server: &mut Server, identity: &Identity) -> Result<(), Error> {
        let wires = server.connect(identity, 1).await?;
        self.scatter(&wires).await?;
        self.overwrite_and_compact(&wires).await?;
        drop(wires);
        restart(server, identity).await
    }

    /// Writes every key once.
    pub(crate) async fn scatter(self, wires: &[Wire]) -> Result<(), Error> {
        self.write(wires, self.keys).await.map(drop)
    }

    pub(crate) async fn overwrite_and_compact(self, wires: &[Wire]) -> Result<(), Error> {
        let revision = self.write(wires, self.keys.div_ceil(OVERWRITTEN)).await?;
        let wire = wires.first().ok_or("no connection")?;
        wire.call(COMPACT, &CompactionRequest { revision, physical: true }).await.map(drop)
    }

    /// Writes `count` different keys in a random order, which is the same for every program.
    /// Returns the highest revision.
    pub(crate) async fn write(self, wires: &[Wire], count: u64) -> Result<i64, Error> {
        let mut numbers: Vec<u64> = (0..self.keys).collect();
        Rng::with_seed(count).shuffle(&mut numbers);
        let numbers = Arc::new(numbers);
        let in_turn = move |turn: u64, _: &mut Rng| put(self.value_bytes, numbers[turn as usize]);
        keys::fill_with(wires, count, in_turn).await
    }
}

/// The value follows from the key's number, so that a reader can check it.
pub(crate) fn put(value_bytes: usize, number: u64) -> PutRequest {
    keys::put_of(value_bytes, number, &mut Rng::with_seed(number))
}

/// Restarts the members in turn, and waits until they are idle.
pub(crate) async fn restart(server: &mut Server, identity: &Identity) -> Result<(), Error> {
    let members = server.addresses().count();
    for member in 1..members {
        server.end(member, Signal::TERM)?;
        server.revive(member)?;
    }
    server.restart(Signal::TERM, identity).await?;
    server.idle().await
}
