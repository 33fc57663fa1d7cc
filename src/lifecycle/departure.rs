//! What a forced store remembers of the cluster that it has left. It lists none of those members any
//! more, and has to stop all the same once `etcd recover` has replaced that cluster on one of them.
//!
//! A refused directory without data keeps only the peer URLs: its refusal lasts until those respond.

use serde::{Deserialize, Serialize};

use crate::history::{History, HistoryId};

/// A forgotten `--force-new-cluster` can force a store again and again.
const MAX_REMEMBERED: usize = 16;
/// With this many voters, a cluster would serve on without the member that was forced.
const INDEPENDENT_VOTERS: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Departure {
    /// The newest first.
    pub histories: Vec<HistoryId>,
    pub peer_urls: Vec<String>,
}

impl Departure {
    pub fn is_empty(&self) -> bool {
        self.histories.is_empty() && self.peer_urls.is_empty()
    }

    /// Notes that the store leaves `history`, whose other members have these peer URLs.
    pub(super) fn add(&mut self, history: HistoryId, peer_urls: &[String]) {
        self.histories.insert(0, history);
        self.histories.truncate(MAX_REMEMBERED);
        self.peer_urls.retain(|url| !peer_urls.contains(url));
        self.peer_urls.splice(..0, peer_urls.iter().cloned());
        self.peer_urls.truncate(MAX_REMEMBERED);
    }

    /// What still matters to a member of a cluster with this number of voters.
    #[must_use]
    pub fn among(self, voters: usize) -> Self {
        if voters < INDEPENDENT_VOTERS { self } else { Self::default() }
    }

    /// The histories whose replacement ends a store that has the history `present`.
    pub fn with(&self, present: History) -> impl Iterator<Item = History> {
        [present].into_iter().chain(self.histories.iter().copied().map(History::Named))
    }
}
