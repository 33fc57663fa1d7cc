//! Chooses the member for each connection, by SRV priority and weight (RFC 2782), skipping members
//! that are down.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::net::TcpStream;

use etcd_net::transport::connect_tcp;

/// A member that does not accept a connection within this time is marked as down.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// 2³² divided by the golden ratio. Its multiples spread evenly, so members are interleaved
/// whatever their weights.
const GOLDEN_STEP: u32 = 0x9e37_79b9;

pub(super) struct Remote {
    /// The member's address as `host:port`.
    pub(super) address: String,
    /// Only the members with the lowest priority value are used, as long as one of them is up.
    priority: u16,
    /// The SRV weight: the member's share of connections among members of the same priority.
    weight: u16,
    is_down: AtomicBool,
}

impl Remote {
    pub(super) fn new(address: String, priority: u16, weight: u16) -> Self {
        Self { address, priority, weight, is_down: AtomicBool::new(false) }
    }

    async fn dial(&self) -> Option<TcpStream> {
        let dialled = tokio::time::timeout(DIAL_TIMEOUT, connect_tcp(&self.address)).await;
        let error = match dialled {
            Ok(Ok(stream)) => {
                if self.is_down.swap(false, Ordering::Relaxed) {
                    tracing::info!(address = self.address, "activated");
                }
                return Some(stream);
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no connection within {DIAL_TIMEOUT:?}"),
        };
        if !self.is_down.swap(true, Ordering::Relaxed) {
            tracing::warn!(address = self.address, error, "deactivated endpoint");
        }
        None
    }
}

pub(super) struct Remotes {
    all: Vec<Remote>,
    next: AtomicUsize,
}

impl Remotes {
    pub(super) fn new(mut all: Vec<Remote>) -> Self {
        all.sort_by_key(|remote| remote.priority);
        Self { all, next: AtomicUsize::new(0) }
    }

    /// The next member among those that are up and have the best priority.
    fn pick(&self) -> Option<&Remote> {
        let up = || self.all.iter().filter(|remote| !remote.is_down.load(Ordering::Relaxed));
        let first = up().next()?.priority;
        let group = || up().filter(|remote| remote.priority == first);
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        let weights: u64 = group().map(|remote| u64::from(remote.weight)).sum();
        if weights == 0 {
            return group().nth(turn % group().count().max(1));
        }
        let point = (u64::from((turn as u32).wrapping_mul(GOLDEN_STEP)) * weights) >> 32;
        let mut passed = 0;
        let is_hit = |remote: &&Remote| {
            passed += u64::from(remote.weight);
            passed > point
        };
        // Fall back to any live member: one may have gone down since the SRV weights were summed.
        group().find(is_hit).or_else(|| up().next())
    }

    /// Connects to the first member that accepts a TCP connection; `None` if none does.
    pub(super) async fn connect(&self) -> Option<TcpStream> {
        // Members that are marked as down are the last resort. A rolling restart or a burst of
        // clients can mark them all, which must not shut everyone out until the next retest.
        let up = std::iter::from_fn(|| self.pick()).take(self.all.len() + 1);
        for remote in up.chain(&self.all) {
            if let Some(stream) = remote.dial().await {
                return Some(stream);
            }
        }
        None
    }

    /// Periodically dials the members that are down, to bring them back into use. Never returns.
    pub(super) async fn retest(self: std::sync::Arc<Self>, pause: Duration) {
        loop {
            tokio::time::sleep(pause.max(Duration::from_millis(10))).await;
            for remote in self.all.iter().filter(|remote| remote.is_down.load(Ordering::Relaxed)) {
                let _probe = remote.dial().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_distributed_by_weight() {
        let remote = |weight: u16| Remote::new(weight.to_string(), 1, weight);
        let remotes = Remotes::new(vec![remote(0), remote(750), remote(250)]);
        let picked: Vec<u16> = (0..100).map(|_| remotes.pick().unwrap().weight).collect();
        let count = |weight| picked.iter().filter(|picked| **picked == weight).count();
        assert!(count(0) == 0 && count(250).abs_diff(25) <= 1, "{picked:?}");
        assert!(picked.windows(8).all(|some| some.contains(&250)), "no turns: {picked:?}");
    }

    #[tokio::test]
    async fn a_member_that_is_marked_as_down_is_tried_if_no_other_is_up() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let remotes = Remotes::new(vec![Remote::new(address, 0, 0)]);
        remotes.all[0].is_down.store(true, Ordering::Relaxed);
        assert!(remotes.connect().await.is_some());
        assert!(remotes.pick().is_some());
    }

    #[test]
    fn round_robin_falls_back_to_the_next_priority() {
        let remote = |name: &str, priority| Remote::new(name.to_owned(), priority, 0);
        let remotes = Remotes::new(vec![remote("c", 2), remote("a", 1), remote("b", 1)]);
        let picked = || remotes.pick().map(|remote| remote.address.clone()).unwrap();
        assert_eq!([picked(), picked(), picked()], ["a", "b", "a"]);
        remotes.all[0].is_down.store(true, Ordering::Relaxed);
        assert_eq!([picked(), picked()], ["b", "b"]);
        remotes.all[1].is_down.store(true, Ordering::Relaxed);
        assert_eq!(picked(), "c");
        remotes.all[2].is_down.store(true, Ordering::Relaxed);
        assert!(remotes.pick().is_none());
    }
}
