//! Brings the Go etcd's v2 nodes into a cluster whose members convert one by one.
//!
//! Their logs end at different entries, so none can add the nodes to its state by itself. Each keeps
//! its own in a file. Once they have a leader, and before they serve, they compare where the Go
//! etcd's logs ended. A member that is behind nobody in a majority has every acknowledged write, and
//! proposes its nodes as ordinary transactions.

mod rule;
mod writer;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;
use tokio::time::{Instant, sleep};

use self::rule::{Claim, Duty, duty, is_settled};
pub(super) use self::writer::request_bytes;
use self::writer::{CLAIM_KEY, Writer};
use super::go::snapshot::Checked;
use super::go::v2::{V2Content, V2Node};
use super::go::v2_in_v3;
use super::go::v2_writes::current;
use crate::MigrationError;
use etcd_base::files;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::identity::Identity;
use etcd_base::types::range::{KeyRange, V2_PREFIX};
use etcd_cluster::startup::{GoLogEnd, go_log_ends};
use etcd_config::Config;
use etcd_consensus::{Member, Node};
use etcd_net::transport::Credentials;
use etcd_snapshot::SnapshotError;
use etcd_state::Reader;
use etcd_state::v2::NUMBERING_KEY;
use etcd_storage::datadir::V2_PENDING;

const PAUSE: Duration = Duration::from_millis(50);
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// After so many election timeouts without progress, another member takes the writing over.
const STALL_ELECTIONS: u32 = 5;

/// The v2 store at the end of this member's log of the Go etcd.
#[derive(Clone, PartialEq, Message)]
pub struct V2Pending {
    #[prost(uint64, tag = "1")]
    log_term: u64,
    #[prost(uint64, tag = "2")]
    log_index: u64,
    /// The revision of the converted store. An import up to there was that of an earlier move.
    #[prost(int64, tag = "3")]
    revision: i64,
    #[prost(bool, tag = "4")]
    is_used: bool,
    #[prost(bool, tag = "5")]
    is_reverted: bool,
    #[prost(int64, tag = "6")]
    index: i64,
    #[prost(btree_map = "string, message", tag = "7")]
    nodes: BTreeMap<String, V2Node>,
    /// The value of `--experimental-enable-v2v3`, if the nodes are to be read from there.
    #[prost(string, optional, tag = "8")]
    prefix: Option<String>,
}

impl V2Pending {
    pub(super) fn new(
        (log_term, log_index): (u64, u64),
        revision: i64,
        content: V2Content,
        prefix: Option<String>,
    ) -> Self {
        let V2Content { nodes, index, is_used, is_reverted, .. } = content;
        Self { log_term, log_index, revision, is_used, is_reverted, index, nodes, prefix }
    }

    pub(super) fn to_file(&self) -> Vec<u8> {
        let data = self.encode_to_vec();
        Checked { crc: crc32c::crc32c(&data), data: data.into() }.encode_to_vec()
    }

    pub fn read(data_dir: &Path) -> Result<Option<Self>, MigrationError> {
        let path = path(data_dir);
        let bytes = match files::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(SnapshotError::io("read", &path))?,
        };
        let checked = Checked::decode(bytes.as_slice()).ok();
        let checked =
            checked.filter(|it| !it.data.is_empty() && it.crc == crc32c::crc32c(&it.data));
        let pending = checked.and_then(|it| Self::decode(it.data).ok());
        let why =
            "the file's checksum is wrong; delete the file once the other members are serving \
             clients"
                .to_owned();
        Ok(Some(pending.ok_or(SnapshotError::File { path, why })?))
    }

    pub fn log_end(&self, identity: Identity) -> GoLogEnd {
        GoLogEnd { identity, position: (self.log_term, self.log_index), has_v2: self.is_used }
    }

    /// Whether this member has nodes, and `reader` lacks those of the cluster.
    pub(super) fn is_needed(&self, reader: &Reader) -> Result<bool, MigrationError> {
        Ok(self.is_used && current(reader, NUMBERING_KEY)?.mod_revision <= self.revision)
    }

    /// Returns once `reader` has the cluster's v2 nodes, and deletes the file. The member must have
    /// caught up with a leader.
    pub async fn settle(
        mut self,
        config: &Config,
        credentials: Option<&Credentials>,
        identity: Identity,
        node: &Node,
        reader: &Reader,
    ) -> Result<(), MigrationError> {
        if let Some(prefix) = &self.prefix {
            let content = v2_in_v3::read(reader, prefix)?;
            self.nodes = content.nodes;
            self.index = content.index;
        }
        let own = self.log_end(identity);
        let mut writer = Writer::new(node.proposer(), reader, config.member.max_request_bytes);
        let mut progress = (0, Instant::now());
        let quiet = RateLimitedLog::once_in(LOG_INTERVAL);
        loop {
            // In this order, nodes that appear meanwhile come with a claim or a numbering.
            let has_nodes = reader.count(&KeyRange::prefix(V2_PREFIX.into())) > 0;
            let claimed = current(reader, CLAIM_KEY)?;
            let numbering = current(reader, NUMBERING_KEY)?;
            if numbering.mod_revision > self.revision {
                break;
            }
            if progress.0 != claimed.mod_revision {
                progress = (claimed.mod_revision, Instant::now());
            }
            let claim = match progress {
                (0, _) if has_nodes && !self.is_reverted => Claim::Overtaken,
                (0, _) => Claim::None,
                (_, at) if at.elapsed() < STALL_ELECTIONS * config.member.election_timeout => {
                    Claim::Active
                }
                _ => Claim::Stalled,
            };
            let members = node.members();
            let Some(others) = go_log_ends(config, credentials, identity, &members).await else {
                sleep(PAUSE).await;
                continue;
            };
            let voters = members.iter().filter(|member| !member.is_learner).count();
            let silent = silent_voters(&members, &own, &others, reader);
            let is_settled = if claim == Claim::None {
                is_settled(&others, silent.len(), voters)
            } else {
                Some(false)
            };
            match duty(&own, &others, claim) {
                _ if is_settled == Some(true) => break,
                Duty::Serve => break,
                Duty::Write if is_settled.is_none() => {
                    quiet.log(|_| warn_of_silent(&silent));
                    sleep(PAUSE).await;
                }
                Duty::Write if writer.write(&self, claimed, &numbering).await? => {
                    tracing::info!(nodes = self.nodes.len(), "imported the keys of API version 2");
                }
                Duty::Write | Duty::Wait => sleep(PAUSE).await,
            }
        }
        let path = path(&config.member.data_dir);
        let removed =
            std::fs::remove_file(&path).and_then(|()| files::sync_dir(files::parent(&path)));
        Ok(removed.map_err(SnapshotError::io("remove", &path))?)
    }
}

/// The names of the voters that have run this program, and have not said where their log ended.
fn silent_voters(
    members: &[Member],
    own: &GoLogEnd,
    others: &[GoLogEnd],
    reader: &Reader,
) -> Vec<String> {
    let has_responded = |id| others.iter().chain([own]).any(|end| end.identity.member == id);
    let silent = members.iter().filter(|member| !member.is_learner && !has_responded(member.id));
    silent.filter_map(|member| Some(reader.members().get(member.id)?.name.clone())).collect()
}

fn warn_of_silent(names: &[String]) {
    tracing::warn!(
        "unreachable-members" = names.join(", "),
        "this member has keys of API version 2 that the cluster may have deleted, and serves no \
         client until the other members confirm the keys; start the unreachable members. If those \
         members are permanently lost and the cluster's v2 keys are correct, delete \
         member/v2-pending in this member's data directory, restart this member, and then remove \
         the lost members"
    );
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join(V2_PENDING)
}
