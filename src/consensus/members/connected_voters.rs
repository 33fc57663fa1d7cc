//! Probes the voters at the moment a membership change is decided. Heartbeat responses can be a
//! second old, so a member that has just died would still count as alive.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;

use super::Inner;
use super::rules::Voters;
use crate::raft::types::{Peer, StoredMembership};
use etcd_base::types::ids::MemberId;

/// How long a member must have been connected without interruption to count towards the quorum for
/// a membership change, as in etcd.
const MIN_CONNECTED: Duration = Duration::from_secs(5);

impl Inner {
    /// Probes all voters and returns which of them are started, responsive and steadily connected.
    pub(super) async fn voters(&self, observed: &StoredMembership) -> Voters {
        let all: BTreeSet<MemberId> = observed.voter_ids().map(MemberId).collect();
        let published = self.reader.members();
        // As in etcd, a member with a name counts as started: published, or from the initial cluster.
        let named = |id: &MemberId| observed.membership().get_node(&id.0).is_some_and(has_name);
        let has_started = |id: &&MemberId| published.get(**id).is_some() || named(id);
        let started = all.iter().filter(has_started).copied().collect();
        let probed =
            join_all(all.iter().map(async |id| (*id, self.is_responsive(*id).await))).await;
        let present: BTreeSet<MemberId> = probed
            .into_iter()
            .filter_map(|(id, is_responsive)| is_responsive.then_some(id))
            .collect();
        let steady = present.iter().filter(|id| self.is_steady(**id)).copied().collect();
        Voters { all, started, present, steady }
    }

    /// Whether a member responds to a probe in time.
    pub(super) async fn is_responsive(&self, id: MemberId) -> bool {
        self.links.responds(id, self.shared.limits.response_timeout()).await
    }

    fn is_steady(&self, id: MemberId) -> bool {
        let since = Instant::now().checked_sub(MIN_CONNECTED);
        id == self.id || since.is_some_and(|since| self.links.is_connected_since(id, since))
    }
}

fn has_name(peer: &Peer) -> bool {
    !peer.name.is_empty()
}
