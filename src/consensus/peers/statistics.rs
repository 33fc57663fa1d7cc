//! Append requests and round trips between members, as `/v2/stats` shows them.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_base::types::ids::MemberId;

#[derive(Clone, Debug, Default)]
pub struct RaftStatistics {
    /// The number of Raft append requests received that carried entries.
    pub appends_received: u64,
    /// Statistics of outgoing calls, by peer.
    pub peers: BTreeMap<MemberId, PeerStatistics>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct PeerStatistics {
    /// The number of Raft append requests sent to this peer that carried entries.
    pub appends_sent: u64,
    /// The number of messages to this peer that were lost or timed out.
    pub failures: u64,
    /// Round-trip times of the probes sent to this peer.
    pub latency: Latency,
}

/// Statistics of the round-trip times to a peer, in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Latency {
    pub current: f64,
    pub average: f64,
    pub minimum: f64,
    pub maximum: f64,
    count: u64,
    /// The round-trip times' sum of squared distances from their mean, by Welford's method.
    squares: f64,
}

impl Latency {
    pub(super) fn add(&mut self, took: Duration) {
        self.current = took.as_secs_f64() * 1e3;
        self.minimum = if self.count == 0 { self.current } else { self.minimum.min(self.current) };
        self.maximum = self.maximum.max(self.current);
        self.count += 1;
        let distance = self.current - self.average;
        self.average += distance / self.count as f64;
        self.squares += distance * (self.current - self.average);
    }

    /// The standard deviation of the round-trip times; zero if none was measured.
    pub fn deviation(&self) -> f64 {
        (self.squares / self.count.max(1) as f64).sqrt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_summed_up() {
        let mut latency = Latency::default();
        latency.add(Duration::from_secs(3));
        latency.add(Duration::from_secs(1));
        let Latency { current, average, minimum, maximum, .. } = latency;
        assert_eq!([current, average, minimum, maximum], [1e3, 2e3, 1e3, 3e3]);
        assert_eq!(latency.deviation(), 1e3);
    }
}
