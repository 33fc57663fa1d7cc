//! The members behind a gateway: which of them answers, and whose turn it is.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::net::TcpStream;

/// A member that does not take a connection within this time is passed over.
const DIAL: Duration = Duration::from_secs(5);
/// The golden section of 2³². Its multiples spread evenly, so members take turns whatever their weights are.
const GOLDEN_STEP: u32 = 0x9e37_79b9;

/// A member.
pub(super) struct Remote {
    /// Its host and port.
    pub(super) address: String,
    /// Those with the lowest number are used as long as one of them answers.
    priority: u16,
    /// Its share of the connections among those of the same priority.
    weight: u16,
    is_away: AtomicBool,
}

impl Remote {
    pub(super) fn new(address: String, priority: u16, weight: u16) -> Self {
        Self { address, priority, weight, is_away: AtomicBool::new(false) }
    }

    async fn dial(&self) -> Option<TcpStream> {
        let dialled = tokio::time::timeout(DIAL, TcpStream::connect(&self.address)).await;
        let error = match dialled {
            Ok(Ok(stream)) => {
                if self.is_away.swap(false, Ordering::Relaxed) {
                    tracing::info!(address = self.address, "activated");
                }
                return Some(stream);
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no connection within {DIAL:?}"),
        };
        if !self.is_away.swap(true, Ordering::Relaxed) {
            tracing::warn!(address = self.address, error, "deactivated endpoint");
        }
        None
    }
}

/// All members, in turn.
pub(super) struct Remotes {
    all: Vec<Remote>,
    next: AtomicUsize,
}

impl Remotes {
    pub(super) fn new(mut all: Vec<Remote>) -> Self {
        all.sort_by_key(|remote| remote.priority);
        Self { all, next: AtomicUsize::new(0) }
    }

    /// The member whose turn it is among those that answer and come first.
    fn pick(&self) -> Option<&Remote> {
        let here = || self.all.iter().filter(|remote| !remote.is_away.load(Ordering::Relaxed));
        let first = here().next()?.priority;
        let group = || here().filter(|remote| remote.priority == first);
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
        // One may have gone away meanwhile.
        group().find(is_hit).or_else(|| here().next())
    }

    /// A connection to a member; `None` if none takes one.
    pub(super) async fn connect(&self) -> Option<TcpStream> {
        for _ in 0..=self.all.len() {
            if let Some(stream) = self.pick()?.dial().await {
                return Some(stream);
            }
        }
        None
    }

    /// Looks after members that were away, for good.
    pub(super) async fn retest(self: std::sync::Arc<Self>, pause: Duration) {
        loop {
            tokio::time::sleep(pause.max(Duration::from_millis(10))).await;
            for remote in self.all.iter().filter(|remote| remote.is_away.load(Ordering::Relaxed)) {
                let _looked = remote.dial().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_share_the_connections_out() {
        let remote = |weight: u16| Remote::new(weight.to_string(), 1, weight);
        let remotes = Remotes::new(vec![remote(0), remote(750), remote(250)]);
        let picked: Vec<u16> = (0..100).map(|_| remotes.pick().unwrap().weight).collect();
        let count = |weight| picked.iter().filter(|picked| **picked == weight).count();
        assert!(count(0) == 0 && count(250).abs_diff(25) <= 1, "{picked:?}");
        assert!(picked.windows(8).all(|some| some.contains(&250)), "no turns: {picked:?}");
    }

    #[test]
    fn members_take_turns_and_others_stand_in() {
        let remote = |name: &str, priority| Remote::new(name.to_owned(), priority, 0);
        let remotes = Remotes::new(vec![remote("c", 2), remote("a", 1), remote("b", 1)]);
        let picked = || remotes.pick().map(|remote| remote.address.clone()).unwrap();
        assert_eq!([picked(), picked(), picked()], ["a", "b", "a"]);
        remotes.all[0].is_away.store(true, Ordering::Relaxed);
        assert_eq!([picked(), picked()], ["b", "b"]);
        remotes.all[1].is_away.store(true, Ordering::Relaxed);
        assert_eq!(picked(), "c");
        remotes.all[2].is_away.store(true, Ordering::Relaxed);
        assert!(remotes.pick().is_none());
    }
}
