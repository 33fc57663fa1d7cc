//! Who is there, found out at the moment a change of members is decided: what a leader has heard before may
//! be a second old, and a member that died within it would still count.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;

use super::Inner;
use super::rules::Voters;
use crate::consensus::raft::types::{Peer, StoredMembership};
use crate::types::ids::MemberId;

/// How long a member must have been connected without a break for the quorum to depend on it, as in etcd.
const STEADY: Duration = Duration::from_secs(5);

impl Inner {
    /// What the rules look at, as it is now.
    pub(super) async fn voters(&self, observed: &StoredMembership) -> Voters {
        let all: BTreeSet<MemberId> = observed.voter_ids().map(MemberId).collect();
        let published = self.reader.members();
        // As in etcd, a member with a name counts as started: published, or from the initial cluster.
        let named = |id: &MemberId| observed.membership().get_node(&id.0).is_some_and(has_name);
        let has_started = |id: &&MemberId| published.get(**id).is_some() || named(id);
        let started = all.iter().filter(has_started).copied().collect();
        let asked = join_all(all.iter().map(async |id| (*id, self.is_there(*id).await))).await;
        let present: BTreeSet<MemberId> =
            asked.into_iter().filter_map(|(id, is_there)| is_there.then_some(id)).collect();
        let steady = present.iter().filter(|id| self.is_steady(**id)).copied().collect();
        Voters { all, started, present, steady }
    }

    /// Whether a member answers within an election timeout.
    pub(super) async fn is_there(&self, id: MemberId) -> bool {
        self.links.responds(id, self.shared.limits.election).await
    }

    fn is_steady(&self, id: MemberId) -> bool {
        let since = self.shared.clock.now().checked_sub(STEADY);
        id == self.id || since.is_some_and(|since| self.links.is_connected_since(id, since))
    }
}

fn has_name(peer: &Peer) -> bool {
    !peer.name.is_empty()
}
