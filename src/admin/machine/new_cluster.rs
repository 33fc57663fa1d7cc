//! Turns `--compact-near-quota` on for a new cluster. A cluster that exists keeps its history.

use std::path::Path;

use crate::report::Report;
use etcd_config::{ClusterState, Config, near_quota_file};
use etcd_pki::certs::{New, write_all};
use etcd_storage::datadir::may_hold_data;

const TEXT: &str = "\
While this file exists, compact-near-quota is true unless it is set otherwise: the server compacts
the oldest history when the space quota is nearly used.
etcd created this file when the cluster first started.
";

/// Whether this machine has never been a member, and is to bootstrap a cluster.
pub(crate) fn is_new(config: &Config) -> bool {
    let is_missing = |path: &Path| path.try_exists().is_ok_and(|exists| !exists);
    config.cluster.initial_cluster_state == ClusterState::New
        && !may_hold_data(&config.member.data_dir)
        && config.member.member_file.as_deref().is_none_or(is_missing)
}

/// Makes the file in `--pki-dir` that turns the setting on, if the cluster is new.
pub(crate) fn mark(config: &Config, report: &mut Report) {
    let Some(dir) = config.pki_dir.as_ref().filter(|dir| dir.is_dir()) else { return };
    let path = near_quota_file(dir);
    if !path.exists()
        && is_new(config)
        && let Err(error) = write_all(&[New::public(&path, TEXT, None)])
    {
        report.warn(format!("{error}; set ETCD_COMPACT_NEAR_QUOTA=true instead"));
    }
}
