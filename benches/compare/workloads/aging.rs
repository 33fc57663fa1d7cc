//! Gives a store a past before it is read: keys written in random order, overwrites, a compaction
//! and a restart. Neighbours in a list then lie far apart, and in the store's files alone.

use std::sync::Arc;

use etcd::proto::etcdserverpb::{CompactionRequest, DefragmentRequest, PutRequest};
use fastrand::Rng;
use rustix::process::Signal;

use crate::Error;
use crate::client::calls::{COMPACT, DEFRAGMENT};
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
    pub(crate) values: Values,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Values {
    Random,
    /// They compress threefold. Half of them are overwritten, and the store is defragmented.
    Manifests,
}

impl Contents {
    pub(crate) fn small_values(count: u64) -> Self {
        Self::random(count, keys::VALUE_BYTES)
    }

    pub(crate) fn random(keys: u64, value_bytes: usize) -> Self {
        Self { keys, value_bytes, values: Values::Random }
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
        let is_manifests = self.values == Values::Manifests;
        let count = self.keys.div_ceil(if is_manifests { 2 } else { OVERWRITTEN });
        let revision = self.write(wires, count).await?;
        let wire = wires.first().ok_or("no connection")?;
        wire.call(COMPACT, &CompactionRequest { revision, physical: true }).await?;
        if is_manifests {
            wire.call(DEFRAGMENT, &DefragmentRequest {}).await?;
        }
        Ok(())
    }

    /// Writes `count` different keys in a random order, which is the same for every program.
    /// Returns the highest revision.
    pub(crate) async fn write(self, wires: &[Wire], count: u64) -> Result<i64, Error> {
        let mut numbers: Vec<u64> = (0..self.keys).collect();
        Rng::with_seed(count).shuffle(&mut numbers);
        let numbers = Arc::new(numbers);
        let put = if self.values == Values::Manifests { put_manifest } else { put };
        let in_turn = move |turn: u64, _: &mut Rng| put(self.value_bytes, numbers[turn as usize]);
        keys::fill_with(wires, count, in_turn).await
    }
}

/// The value follows from the key's number, so that a reader can check it.
pub(crate) fn put(value_bytes: usize, number: u64) -> PutRequest {
    keys::put_of(value_bytes, number, &mut Rng::with_seed(number))
}

/// Like [`put`], with lines that have a common field name and a value of their own.
fn put_manifest(value_bytes: usize, number: u64) -> PutRequest {
    const FIELDS: [&str; 4] = [
        "metadata.annotations.kubectl.kubernetes.io/restartedAt",
        "spec.template.spec.containers.resources.requests.memory",
        "metadata.managedFields.fieldsV1.f:spec.f:template.f:uid",
        "status.containerStatuses.state.running.containerID",
    ];
    let mut rng = Rng::with_seed(number);
    let line = || format!("{}: {:016x}\n", FIELDS[rng.usize(..FIELDS.len())], rng.u64(..));
    let value = std::iter::repeat_with(line).flat_map(String::into_bytes).take(value_bytes);
    PutRequest { key: keys::key(number), value: value.collect(), ..PutRequest::default() }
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
