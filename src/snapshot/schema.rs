//! Writes etcd's bbolt buckets for a snapshot file, except `key`, whose records are copied
//! unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use bytes::Bytes;
use prost::Message;
use serde::Serialize;

use crate::export::ExportError;
use etcd_base::types::ids::MemberId;
use etcd_base::types::revision::Revision;
use etcd_consensus::{Configuration, term_of};
use etcd_proto::etcdserverpb::AlarmType;
use etcd_proto::internal::AllLimits;
use etcd_state::Contents;
use etcd_storage::bbolt::write::{Pair, Writer};

/// The member ID of the alarm by which `etcdctl freeze` stops a cluster's writes. No member has it,
/// so that operators do not take the alarm for a sign of damage. Snapshot files leave it out.
pub const TAKEOVER: u64 = u64::from_be_bytes(*b"takeover");

/// The bucket of revision records.
pub(crate) const KEY: &str = "key";

/// A key of our own in the bucket `meta`, which the Go etcd keeps and ignores: revisions up to this
/// one may have no records, because the history of API version 2 was trimmed.
pub const V2_TRIMMED: &str = "v2TrimmedRev";

/// Another such key: the limits, if there are any.
pub const LIMITS: &str = "limits";

/// What the database is written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Snapshot,
    /// A member of the Go etcd that has applied its log up to `index`. Its peers may stand at other
    /// entries, so it gets nothing that their logs could not bring up to date: no limits, and no
    /// cluster version, which their leader sets. It stays frozen.
    GoMember {
        index: u64,
    },
}

/// A row of the bucket `members`.
#[derive(Serialize)]
struct MemberRow<'a> {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "clientURLs", skip_serializing_if = "<[String]>::is_empty")]
    client_urls: &'a [String],
}

/// `raftpb.ConfState` in etcd's JSON form.
#[derive(Serialize)]
struct ConfState {
    voters: Vec<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    learners: Vec<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    voters_outgoing: Vec<u64>,
    auto_leave: bool,
}

/// Receives the bytes of a snapshot file.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), ExportError>;

/// Writes every bbolt bucket of a snapshot file except [`KEY`].
pub(crate) fn write(
    contents: &Contents,
    purpose: Purpose,
    file: &mut Writer<Sink<'_>>,
) -> Result<(), ExportError> {
    let membership = contents.membership.clone().map(Configuration::read).transpose();
    let configuration = membership.map_err(ExportError::Consensus)?.unwrap_or_default();
    let is_snapshot = purpose == Purpose::Snapshot;
    file.bucket("lease", contents.leases())?;
    let auth = &contents.auth;
    let users = auth.users().filter_map(|name| Some((name, auth.user(name)?.encode_to_vec())));
    file.bucket("authUsers", users.map(|(name, user)| row(name, user)))?;
    let roles = auth.roles().filter_map(|name| Some((name, auth.role(name)?.encode_to_vec())));
    file.bucket("authRoles", roles.map(|(name, role)| row(name, role)))?;
    let revision = auth.revision().to_be_bytes().to_vec();
    let enabled = vec![u8::from(auth.is_enabled())];
    file.bucket("auth", [row("authEnabled", enabled), row("authRevision", revision)])?;
    // Omit the freeze alarm, so that a cluster restored from a frozen one accepts writes.
    let alarms = contents.alarms.list(AlarmType::None);
    let alarms = alarms.iter().filter(|alarm| !is_snapshot || alarm.member_id != TAKEOVER);
    let alarms: BTreeSet<_> = alarms.map(Message::encode_to_vec).collect();
    file.bucket("alarm", alarms.into_iter().map(|alarm| row(alarm, Vec::new())))?;
    file.bucket(
        "members",
        members(contents, &configuration)?.into_iter().map(|(id, it)| row(id, it)),
    )?;
    let removed: BTreeSet<_> = contents.members.removed().map(hex).collect();
    file.bucket("members_removed", removed.into_iter().map(|id| row(id, b"removed".to_vec())))?;
    let version = contents.members.cluster_version().filter(|_| is_snapshot);
    file.bucket("cluster", version.map(|version| row("clusterVersion", version.into())))?;
    file.bucket(
        "meta",
        meta(contents, purpose, &configuration)?.into_iter().map(|(key, value)| row(key, value)),
    )
}

fn row(key: impl Into<Vec<u8>>, value: Vec<u8>) -> Result<Pair, ExportError> {
    Ok((Bytes::from(key.into()), value.into()))
}

/// A member ID as etcd uses it for bucket keys: hexadecimal without leading zeros.
fn hex(id: MemberId) -> String {
    format!("{:x}", id.0)
}

fn members(
    contents: &Contents,
    configuration: &Configuration,
) -> Result<BTreeMap<String, Vec<u8>>, ExportError> {
    let row = |member: &etcd_consensus::Member| {
        let own = contents.members.get(member.id);
        let row = MemberRow {
            id: member.id.0,
            peer_urls: &member.peer_urls,
            is_learner: member.is_learner,
            name: own.map_or(&member.name, |own| &own.name),
            client_urls: own.map_or(&[], |own| &own.client_urls),
        };
        Ok((hex(member.id), json(&row)?))
    };
    configuration.members.iter().map(row).collect()
}

/// The rows of the bucket `meta`: applied entry, Raft configuration, compactions and limits.
fn meta(
    contents: &Contents,
    purpose: Purpose,
    configuration: &Configuration,
) -> Result<BTreeMap<&'static str, Vec<u8>>, ExportError> {
    let ids = |ids: &[MemberId]| ids.iter().map(|id| id.0).collect();
    let learners = configuration.members.iter().filter(|member| member.is_learner);
    let state = ConfState {
        voters: ids(&configuration.voters),
        learners: learners.map(|member| member.id.0).collect(),
        voters_outgoing: ids(&configuration.outgoing),
        auto_leave: false,
    };
    let term = contents.log_id.as_deref().map_or(Ok(0), term_of).map_err(ExportError::Consensus)?;
    let marks = [
        ("scheduledCompactRev", contents.compacted),
        ("finishedCompactRev", contents.finished_compaction),
    ];
    let marks = marks.into_iter().filter(|(_, at)| *at >= 0);
    let marks = marks.map(|(key, at)| (key, Revision::new(at, 0).to_bytes().to_vec()));
    let trimmed = (contents.v2_trimmed > 0).then(|| contents.v2_trimmed.to_be_bytes().to_vec());
    let (index, limits) = match purpose {
        Purpose::Snapshot => (contents.applied, contents.limits.iter().cloned().collect()),
        Purpose::GoMember { index } => (index, Vec::new()),
    };
    let limits = AllLimits { limits };
    let limits = (!limits.limits.is_empty()).then(|| (LIMITS, limits.encode_to_vec()));
    Ok(iter::once(("confState", json(&state)?))
        .chain(
            [("consistent_index", index), ("term", term)]
                .map(|(key, number)| (key, number.to_be_bytes().to_vec())),
        )
        .chain(marks)
        .chain(trimmed.map(|revision| (V2_TRIMMED, revision)))
        .chain(limits)
        .collect())
}

fn json(row: &impl Serialize) -> Result<Vec<u8>, ExportError> {
    serde_json::to_vec(row).map_err(|error| ExportError::Consensus(error.into()))
}
