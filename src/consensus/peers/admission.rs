//! Admission of peer requests. The caller must have this cluster's ID, protocol version and
//! history, and must not have been removed. Other requests are refused with the reason and never
//! reach Raft.

use std::net::IpAddr;
use std::time::Duration;

use http::HeaderMap;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::connections::Links;
use super::findings::SECOND_PROCESS;
use super::history::{
    CALLER_HAD_ANOTHER_STORE, CALLER_LOST_DATA, HistoryGuard, OTHER_HISTORY, REMOVED,
};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_lifecycle::{Conflict, Witness};
use etcd_net::transport::Credentials;

/// Headers of every peer request; the IDs are hexadecimal, as in etcd.
pub(super) const CLUSTER: &str = "x-etcd-cluster-id";
pub(super) const FROM: &str = "x-server-from";
pub(super) const TO: &str = "x-raft-to";
/// Header with the peer protocol version. Increment [`VERSION`] only for incompatible changes.
pub(super) const PROTOCOL: &str = "x-etcd-rs-protocol";
pub(super) const VERSION: &str = "1";

/// Prefixes of the errors for a wrong cluster ID and a wrong protocol version.
const MISMATCH: &str = "cluster ID mismatch";
pub(super) const INCOMPATIBLE: &str = "incompatible version";
/// Prefix of the error for a request that is addressed to another member.
const WRONG_RECIPIENT: &str = "to field mismatch";

/// The identity and credentials with which this member calls and admits its peers.
#[derive(Clone)]
pub struct PeerIdentity {
    /// The cluster ID, sent with every peer request; members of other clusters refuse it.
    pub cluster: ClusterId,
    pub member: MemberId,
    /// TLS credentials for `https` peer URLs.
    pub credentials: Option<Credentials>,
    /// The source address of connections to peers (feature gate `SetMemberLocalAddr`).
    pub local_address: Option<IpAddr>,
    /// How long a round trip to a peer may take.
    pub ping_timeout: Duration,
    /// The peer URLs that a joining member fetched from the cluster. Until its log has a
    /// membership, only these peers can report that it was removed.
    pub initial_peers: Vec<(MemberId, Vec<String>)>,
    /// What another member has said of its store to this one, which is new.
    pub witness: Option<Witness>,
    /// The peer URLs of the members that a forced start leaves, unless the store is a copy.
    pub peers_to_leave: Option<Vec<String>>,
    /// Dials peers over the simulated network instead of real sockets.
    #[cfg(test)]
    pub(crate) dialer: Option<crate::simulation::SimulatedDialer>,
}

impl PeerIdentity {
    pub fn new(
        cluster: ClusterId,
        member: MemberId,
        credentials: Option<Credentials>,
        ping_timeout: Duration,
    ) -> Self {
        Self {
            cluster,
            member,
            credentials,
            ping_timeout,
            local_address: None,
            initial_peers: Vec::new(),
            witness: None,
            peers_to_leave: None,
            #[cfg(test)]
            dialer: None,
        }
    }
}

/// The member to which a peer request is addressed.
pub fn recipient(headers: &HeaderMap) -> Option<Identity> {
    let id = |name| u64::from_str_radix(headers.get(name)?.to_str().ok()?, 16).ok();
    Some(Identity { member: MemberId(id(TO)?), cluster: ClusterId(id(CLUSTER)?) })
}

/// Checks the identity headers of peer requests.
#[derive(Clone)]
pub(super) struct Admission {
    links: Links,
    history: HistoryGuard,
    quiet: std::sync::Arc<RateLimitedLog>,
}

impl Admission {
    pub(super) fn new(links: Links, history: HistoryGuard) -> Self {
        Self { links, history, quiet: std::sync::Arc::default() }
    }

    /// Returns the ID of the calling member, or the error to send back. Logs refusals,
    /// rate-limited.
    pub(super) fn admit(&self, metadata: &MetadataMap) -> Result<MemberId, Status> {
        self.history.check_intact()?;
        let id = |name| {
            let text = metadata.get(name).and_then(|value| value.to_str().ok())?;
            u64::from_str_radix(text, 16).ok()
        };
        let (Some(cluster), Some(from), Some(to)) = (id(CLUSTER), id(FROM), id(TO)) else {
            return Err(Status::failed_precondition(format!(
                "{INCOMPATIBLE}: not a member's call"
            )));
        };
        let protocol = metadata.get(PROTOCOL).and_then(|value| value.to_str().ok());
        let ours = self.links.identity().cluster.0;
        let local = self.links.identity().member;
        let refusal = if cluster != ours {
            format!("{MISMATCH}: caller has {cluster:x}, this member has {ours:x}")
        } else if protocol != Some(VERSION) {
            let got = protocol.unwrap_or("none");
            format!("{INCOMPATIBLE}: caller speaks protocol {got}, this member {VERSION}")
        } else if to != local.0 {
            format!("{WRONG_RECIPIENT}: caller wants {to:x}, this member is {local}")
        } else {
            let from = MemberId(from);
            return self.history.admit(from, metadata, || !self.links.is_empty()).map(|()| from);
        };
        // The first two messages are etcd's; operators and start scripts search for them.
        let message = if cluster != ours {
            "request cluster ID mismatch"
        } else if to != local.0 {
            "ignored streaming request; ID mismatch"
        } else {
            "request from a peer refused"
        };
        self.quiet.log(|hidden| {
            tracing::warn!(
                "local-member-id" = %local,
                "local-member-cluster-id" = %ClusterId(ours),
                "remote-peer-server-name" = %MemberId(from),
                "remote-peer-cluster-id" = %ClusterId(cluster),
                reason = refusal,
                hidden,
                "{message}"
            );
        });
        Err(Status::failed_precondition(refusal))
    }
}

/// Whether a peer's error says that the calling member was removed from the cluster.
pub(super) fn is_removed_error(status: &Status) -> bool {
    status.code() == Code::PermissionDenied && status.message() == REMOVED
}

/// What a peer's error holds against the calling member `own`, if it is about lost data.
pub(super) fn lost_data_in(status: &Status, own: MemberId) -> Option<Conflict> {
    if refuses(status, CALLER_HAD_ANOTHER_STORE) {
        return Some(Conflict::LostData(own));
    }
    refuses(status, CALLER_LOST_DATA).then_some(Conflict::Suspected(own))
}

/// Whether a peer's error says that it reaches another process at the calling member's peer URLs.
pub(super) fn is_second_process_error(status: &Status) -> bool {
    refuses(status, SECOND_PROCESS)
}

/// Whether a peer's error says that the two members have different histories.
pub(super) fn is_history_error(status: &Status) -> bool {
    refuses(status, OTHER_HISTORY)
}

/// etcd's text for the reason, if a peer's error reports a wrong cluster ID or protocol version.
pub(super) fn mismatch_reason(status: &Status) -> Option<&'static str> {
    [MISMATCH, INCOMPATIBLE].into_iter().find(|reason| refuses(status, reason))
}

/// Whether an error shows that the address belongs to another member, or is not a peer port at all.
pub(super) fn is_wrong_peer(status: &Status) -> bool {
    status.code() == Code::Unimplemented
        || refuses(status, MISMATCH)
        || refuses(status, WRONG_RECIPIENT)
        || is_history_error(status)
}

/// Whether an error comes from a process with the recipient's IDs, and so not from a proxy, another
/// member or another cluster.
pub(super) fn is_from_recipient(status: &Status) -> bool {
    is_removed_error(status)
        || is_history_error(status)
        || status.code() == Code::FailedPrecondition && !is_wrong_peer(status)
}

fn refuses(status: &Status, reason: &str) -> bool {
    status.code() == Code::FailedPrecondition && status.message().starts_with(reason)
}
