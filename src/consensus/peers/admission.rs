//! Who may speak to this member: members of the same cluster, in the same protocol, that were not removed.
//! Others are refused with the reason, and their messages do not reach consensus.

use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::connections::PeerIdentity;
use crate::state::Reader;
use crate::telemetry::rate_limited_log::Quiet;
use crate::types::ids::{ClusterId, MemberId};

/// Metadata of every call: hexadecimal ids, as in etcd's headers.
pub(super) const CLUSTER: &str = "x-etcd-cluster-id";
pub(super) const FROM: &str = "x-server-from";
pub(super) const TO: &str = "x-raft-to";
/// The version of what is said; counts up when members of two versions could not understand each
/// other.
pub(super) const PROTOCOL: &str = "x-etcd-rs-protocol";
pub(super) const VERSION: &str = "1";

/// The refusal that tells a member it was removed.
const REMOVED: &str = "the member has been permanently removed from the cluster";
/// How refusals of other clusters and protocol versions begin.
const MISMATCH: &str = "cluster ID mismatch";
const INCOMPATIBLE: &str = "incompatible version";
/// How the refusal of a call for another member begins.
const ELSEWHERE: &str = "to field mismatch";

/// Looks at who calls.
#[derive(Clone)]
pub(super) struct Guard {
    identity: PeerIdentity,
    reader: Reader,
    quiet: std::sync::Arc<Quiet>,
}

impl Guard {
    pub(super) fn new(identity: PeerIdentity, reader: Reader) -> Self {
        Self { identity, reader, quiet: std::sync::Arc::default() }
    }

    /// The member that calls, if it may.
    ///
    /// # Errors
    /// Sent to the caller, and logged here now and then.
    pub(super) fn admit(&self, metadata: &MetadataMap) -> Result<MemberId, Status> {
        let id = |name| {
            let text = metadata.get(name).and_then(|value| value.to_str().ok())?;
            u64::from_str_radix(text, 16).ok()
        };
        let Some((cluster, from, to)) = id(CLUSTER).zip(id(FROM)).zip(id(TO)).map(flat) else {
            return Err(Status::failed_precondition(format!(
                "{INCOMPATIBLE}: not a member's call"
            )));
        };
        let protocol = metadata.get(PROTOCOL).and_then(|value| value.to_str().ok());
        let (ours, local) = (self.identity.cluster.0, self.identity.member);
        let refusal = if cluster != ours {
            format!("{MISMATCH}: caller has {cluster:x}, this member has {ours:x}")
        } else if protocol != Some(VERSION) {
            let got = protocol.unwrap_or("none");
            format!("{INCOMPATIBLE}: caller speaks protocol {got}, this member {VERSION}")
        } else if to != local.0 {
            format!("{ELSEWHERE}: caller wants {to:x}, this member is {local}")
        } else if self.reader.members().is_removed(MemberId(from)) {
            return Err(Status::new(Code::PermissionDenied, REMOVED));
        } else {
            return Ok(MemberId(from));
        };
        // etcd's words for the first two; operators and start scripts look for them.
        let said = if cluster != ours {
            "request cluster ID mismatch"
        } else if to != local.0 {
            "ignored streaming request; ID mismatch"
        } else {
            "request from a peer refused"
        };
        self.quiet.say(|hidden| {
            tracing::warn!(
                "local-member-id" = %local,
                "local-member-cluster-id" = %self.identity.cluster,
                "remote-peer-server-name" = %MemberId(from),
                "remote-peer-cluster-id" = %ClusterId(cluster),
                reason = refusal,
                hidden,
                "{said}"
            );
        });
        Err(Status::failed_precondition(refusal))
    }
}

fn flat(((a, b), c): ((u64, u64), u64)) -> (u64, u64, u64) {
    (a, b, c)
}

/// Whether a member was told that it is no longer one.
pub(super) fn says_removed(status: &Status) -> bool {
    status.code() == Code::PermissionDenied && status.message() == REMOVED
}

/// Why a member cannot belong to the other one's cluster as it is, if it was told so; in etcd's words.
pub(super) fn says_stranger(status: &Status) -> Option<&'static str> {
    [MISMATCH, INCOMPATIBLE].into_iter().find(|reason| refuses(status, reason))
}

/// Whether a member was told that it speaks with another one than it looks for, or with something that is no
/// peer port at all.
pub(super) fn says_another(status: &Status) -> bool {
    status.code() == Code::Unimplemented || refuses(status, MISMATCH) || refuses(status, ELSEWHERE)
}

fn refuses(status: &Status, reason: &str) -> bool {
    status.code() == Code::FailedPrecondition && status.message().starts_with(reason)
}
