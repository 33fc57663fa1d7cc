//! Workload: lease renewals over many streams, each with one request in flight.

use std::time::Duration;

use etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
};

use crate::Error;
use crate::client::calls::{GRANT, KEEP_ALIVE, LEASES};
use crate::client::measure::{Client, measure};
use crate::client::wire::{Exchange, Wire};
use crate::figures::Sample;
use crate::identity::Identity;
use crate::options::Scale;
use crate::server::Server;
use crate::workloads::Concurrency;

/// Lease TTL in seconds.
const TTL: i64 = 60;

/// Grants the leases and renews them as fast as possible. One operation is one renewal.
pub(crate) async fn run(
    Concurrency { in_flight: streams, connections }: Concurrency,
    server: &Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    let wires = server.connect(identity, connections).await?;
    let share = (scale.leases / streams) as i64;
    let mut opening = tokio::task::JoinSet::new();
    for (number, wire) in (0..streams as i64).zip(wires.iter().cycle()) {
        opening.spawn(Renewer::open(wire.clone(), number * share + 1, share));
    }
    let mut renewers = Vec::new();
    while let Some(renewer) = opening.join_next().await {
        renewers.push(renewer??);
    }
    let sample = measure(server, scale, renewers, 1).await?;
    let wire = wires.first().ok_or("no connection")?;
    let alive = wire.call(LEASES, &LeaseLeasesRequest {}).await?.leases.len();
    if alive as i64 != share * streams as i64 {
        return Err(
            format!("{alive} leases are alive, {} should be", share * streams as i64).into()
        );
    }
    Ok(sample)
}

struct Renewer {
    first: i64,
    count: i64,
    turn: i64,
    stream: Exchange<LeaseKeepAliveRequest, LeaseKeepAliveResponse>,
}

impl Renewer {
    /// Grants `count` leases from `first` on, opens a stream and renews the first of them.
    async fn open(wire: Wire, first: i64, count: i64) -> Result<Self, Error> {
        for id in first..first + count {
            wire.call(GRANT, &LeaseGrantRequest { ttl: TTL, id }).await?;
        }
        let mut stream = wire.open(KEEP_ALIVE).await?;
        stream.send(&LeaseKeepAliveRequest { id: first })?;
        stream.next().await?;
        Ok(Self { first, count, turn: 0, stream })
    }
}

impl Client for Renewer {
    async fn step(&mut self) -> Result<Option<Duration>, Error> {
        let id = self.first + self.turn;
        self.turn = (self.turn + 1) % self.count;
        self.stream.send(&LeaseKeepAliveRequest { id })?;
        let response = self.stream.next().await?;
        if (response.id, response.ttl) != (id, TTL) {
            return Err(
                format!("lease {id} was renewed as {} for {}", response.id, response.ttl).into()
            );
        }
        Ok(None)
    }
}
