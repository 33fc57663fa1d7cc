//! Queries of a test cluster's members: status, leader, member list, metrics and hashes.

use etcd::client::Client;
use etcd::proto::etcdserverpb::{
    HashKvRequest, Member, MemberListRequest, StatusRequest, StatusResponse,
};
use tonic::Status;

use super::Cluster;
use super::requests::{local, move_leader, one, range, rpc, rpc_briefly, try_get};
use crate::support::http;
use crate::support::wait::comes_true;

/// A `HashKV` result with its revision and compacted revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hash {
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    pub(crate) hash: u32,
}

/// One Status request with a short timeout.
pub(super) async fn status(client: &Client) -> Result<StatusResponse, Status> {
    rpc_briefly(client.maintenance().status(StatusRequest {})).await
}

impl Cluster {
    pub(crate) async fn status(&self, member: usize) -> StatusResponse {
        let client = &self.members[member].client;
        rpc(client.maintenance().status(StatusRequest {})).await.unwrap()
    }

    /// The index of the newest log entry that a member knows to be committed.
    pub(crate) async fn log_index(&self, member: usize) -> u64 {
        let status = self.status(member).await;
        status.raft_index - status.header.unwrap().revision.cast_unsigned()
    }

    pub(crate) async fn id(&self, member: usize) -> u64 {
        self.status(member).await.header.unwrap().member_id
    }

    /// The linearizable member list, requested through `member`.
    pub(crate) async fn list(&self, member: usize) -> Vec<Member> {
        let request = MemberListRequest { linearizable: true };
        let client = &self.members[member].client;
        comes_true("the list of members", async || {
            Some(rpc_briefly(client.cluster().member_list(request)).await.ok()?.members)
        })
        .await
    }

    /// The local, serializable member list of `member`.
    pub(crate) async fn own_list(&self, member: usize) -> Vec<Member> {
        let request = MemberListRequest { linearizable: false };
        rpc(self.members[member].client.cluster().member_list(request)).await.unwrap().members
    }

    /// Waits until all running members agree on a leader, and returns it.
    pub(crate) async fn leader(&self) -> usize {
        self.leader_of(&self.running()).await
    }

    /// Waits until `members` agree on a leader that is one of them, and returns it.
    pub(crate) async fn leader_of(&self, members: &[usize]) -> usize {
        comes_true("one leader", async || self.agreed_leader(members).await).await
    }

    async fn agreed_leader(&self, members: &[usize]) -> Option<usize> {
        let mut reported = Vec::new();
        for member in members {
            let status = status(&self.members[*member].client).await.ok()?;
            reported.push((*member, status));
        }
        let (leader, term) =
            reported.first().map(|(_, status)| (status.leader, status.raft_term))?;
        let agreed =
            reported.iter().all(|(_, status)| (status.leader, status.raft_term) == (leader, term));
        let own = |status: &StatusResponse| status.header.map(|header| header.member_id);
        let found = reported.iter().find(|(_, status)| own(status) == Some(leader));
        found.filter(|_| agreed && leader != 0).map(|(member, _)| *member)
    }

    /// Moves leadership to a member, across elections.
    pub(crate) async fn make_leader(&self, member: usize) {
        let id = self.id(member).await;
        let moved = async || move_leader(&self.client(self.leader().await), id).await.ok();
        comes_true("leadership to move", moved).await;
    }

    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        self.running().into_iter().find(|member| *member != leader).unwrap()
    }

    /// The term of the leader that all running members agree on.
    pub(crate) async fn term(&self) -> u64 {
        let leader = self.leader().await;
        self.status(leader).await.raft_term
    }

    /// The current term and its leader.
    pub(crate) async fn leadership(&self) -> (u64, usize) {
        (self.term().await, self.leader().await)
    }

    /// Whether a linearizable read through one member finds a key, across elections.
    pub(crate) async fn has_key(&self, member: usize, key: &str) -> bool {
        let client = self.client(member);
        let attempt = async || try_get(&client, key).await.ok();
        comes_true(&format!("m{member} to read {key}"), attempt).await.is_some()
    }

    /// Waits until every running member has caught up, and returns their common hash. Panics if
    /// they differ.
    pub(crate) async fn same_everywhere(&self) -> Hash {
        let running = self.running();
        let leader = self.leader().await;
        let newest = range(&self.members[leader].client, one("x")).await.header.unwrap().revision;
        for member in &running {
            comes_true("a member to catch up", async || self.has(*member, newest).await).await;
        }
        // A hash covers what the last compaction left, and a compaction has no revision to wait for.
        let hashes = comes_true("all members to apply the same compaction", async || {
            let hashes = self.hashes(&running, newest).await;
            hashes.iter().all(|(_, hash)| hash.compacted == hashes[0].1.compacted).then_some(hashes)
        })
        .await;
        let first = hashes[0].1;
        assert!(hashes.iter().all(|(_, hash)| *hash == first), "members differ: {hashes:?}");
        first
    }

    /// The value of a member's first metric series with this prefix. It uses plain HTTP, so with
    /// client TLS it works only in the production profile.
    pub(crate) fn metric(&self, member: usize, beginning: &str) -> Option<f64> {
        let address = self.members[member].http_address();
        let text = http::request(&address, "GET", "/metrics").body;
        let line = text.lines().find(|line| line.starts_with(beginning))?;
        line.rsplit_once(' ')?.1.parse().ok()
    }

    /// The value of a member's per-peer metric `name` for the peer with ID `other`; 0 if absent.
    pub(crate) fn counted(&self, member: usize, name: &str, other: u64) -> f64 {
        let way = if name.contains("receive") { "From" } else { "To" };
        self.metric(member, &format!("{name}{{{way}=\"{other:x}\"}}")).unwrap_or_default()
    }

    async fn has(&self, member: usize, revision: i64) -> Option<()> {
        let own = local(&self.members[member].client, one("x")).await.header?.revision;
        (own >= revision).then_some(())
    }

    /// The hashes of the voters among these members. A learner does not serve `HashKV`.
    async fn hashes(&self, members: &[usize], revision: i64) -> Vec<(usize, Hash)> {
        let mut hashes = Vec::new();
        for member in members {
            if !self.status(*member).await.is_learner {
                hashes.push((*member, self.hash(*member, revision).await));
            }
        }
        hashes
    }

    /// A member's `HashKV` at a revision.
    pub(crate) async fn hash(&self, member: usize, revision: i64) -> Hash {
        let request = HashKvRequest { revision };
        let client = &self.members[member].client;
        let reported = rpc(client.maintenance().hash_kv(request)).await.unwrap();
        Hash { revision, compacted: reported.compact_revision, hash: reported.hash }
    }
}
