//! The flags that describe the new cluster for which a data directory is created.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::data_dir::{failed, path};
use etcd_base::args::{Flag, Parsed, Values};
use etcd_base::files::{AsOwner, Reading};
use etcd_base::types::url::Url;
use etcd_cluster::startup;
use etcd_command::failure::{ExitKind, Failure};
use etcd_config::{self as config, Config};
use etcd_consensus::{Founding, Member};
use etcd_storage::datadir::{as_owner, pinned_target};
use etcd_storage::encryption::MasterKeys;
use etcd_storage::new_data_dir::NewDataDir;

pub const ADVERTISE: Flag<String> = Flag::new(
    "initial-advertise-peer-urls",
    "peer URLs of this member to advertise to the rest of the cluster",
)
.default("http://localhost:2380");
pub const INITIAL_CLUSTER: Flag<String> =
    Flag::new("initial-cluster", "initial cluster configuration: all members")
        .default("default=http://localhost:2380");
pub const TOKEN: Flag<String> =
    Flag::new("initial-cluster-token", "initial cluster token, which distinguishes clusters")
        .default("etcd-cluster");
pub const NAME: Flag<String> =
    Flag::new("name", "human-readable name of this member").default("default");
pub const NEW_WAL_DIR: Flag<String> =
    Flag::new("wal-dir", "WAL directory (DATA-DIR/member/wal if not given)");
pub const BUMP_REVISION: Flag<u64> =
    Flag::new("bump-revision", "how much to increase the latest revision");
pub const MARK_COMPACTED: Flag<bool> =
    Flag::new("mark-compacted", "mark the latest revision as compacted; needs --bump-revision");
pub const OUTPUT_DIR: Flag<String> =
    Flag::new("data-dir", "output data directory (NAME.etcd if not given)");

/// The number of revisions that a restore skips; zero for none.
pub fn bump(values: &Values) -> Result<i64, Failure> {
    let bump = values.get(&BUMP_REVISION);
    let bump = i64::try_from(bump).map_err(|_| {
        Failure::bad_args(format!("--bump-revision={bump} exceeds the largest possible revision"))
    })?;
    if (bump > 0) != values.get(&MARK_COMPACTED) {
        let text = "--bump-revision and --mark-compacted must be used together: \
                    --mark-compacted required if --revision-bump > 0";
        return Err(Failure::bad_args(text));
    }
    Ok(bump)
}

/// The data directory of a restore. While this exists, root works [`as_owner`] of it.
pub struct OutputDir {
    name: PathBuf,
    root: PathBuf,
    wal: Option<PathBuf>,
    _owner: Option<AsOwner>,
}

impl OutputDir {
    pub fn of(parsed: &Parsed) -> Result<Self, Failure> {
        let name = path(parsed, &OUTPUT_DIR)
            .unwrap_or_else(|| format!("{}.etcd", parsed.values.text(&NAME)).into());
        let wal = path(parsed, &NEW_WAL_DIR);
        let (root, wal) = pinned_target(&name, wal.as_deref());
        let _owner = as_owner(root, wal, Reading::All).map_err(|error| failed(&error))?;
        Ok(Self { root: root.to_owned(), wal: wal.map(Path::to_owned), name, _owner })
    }

    /// Starts to fill it, and returns the name that it was given too.
    pub fn begin(
        &self,
        keys: &MasterKeys,
        stop: &Arc<AtomicBool>,
    ) -> Result<(PathBuf, NewDataDir), Failure> {
        let new = NewDataDir::begin_with(&self.root, self.wal.as_deref(), keys);
        Ok((self.name.clone(), new.map_err(|error| failed(&error))?.marked_if(stop)))
    }
}

/// Computes the IDs of this member and its cluster, and the initial members, from the flags.
pub async fn new_cluster(parsed: &Parsed) -> Result<Founding, Failure> {
    let failure = |text| Failure::new(ExitKind::Error, text);
    let founders = startup::founders(&cluster_config(parsed).map_err(failure)?).await;
    founders.map_err(|error| failure(error.to_string()))
}

/// Formats an "added member" line with name, ID and peer URLs for each member of a new cluster.
pub fn added(members: &[Member]) -> String {
    let added = members.iter().map(|member| {
        let name = &member.name;
        let id = member.id;
        let urls = member.peer_urls.join(",");
        format!("added member {name}: ID {id}, peer URLs {urls}\n")
    });
    added.collect()
}

/// A server configuration from the flags, so that member and cluster IDs match the daemon's.
fn cluster_config(parsed: &Parsed) -> Result<Config, String> {
    let values = &parsed.values;
    let mut config = Config::default();
    config.member.name = values.get(&NAME);
    config.member.initial_advertise_peer_urls =
        Url::parse_list(values.text(&ADVERTISE)).map_err(|error| error.to_string())?;
    config.cluster.initial_cluster = values.get(&INITIAL_CLUSTER);
    config.cluster.initial_members = config::initial_members(&config.cluster.initial_cluster)?;
    config.cluster.token = values.get(&TOKEN);
    Ok(config)
}
