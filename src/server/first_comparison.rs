//! Compares a starting member with the others, before it serves clients.

use super::error::ServerError;
use etcd_api::Backend;
use etcd_cluster::startup::Identity;
use etcd_config::Config;
use etcd_lifecycle::Baseline;
use etcd_state::{Machine, Reader};
use etcd_storage::datadir::DataDir;
use etcd_storage::history_file::HistoryFile;

/// Whether a restore or a conversion has filled the store, and nobody has compared it since. A store
/// that has served under an earlier release has no trail, and is compared in the background.
pub(super) fn is_filled(
    identity: Identity,
    data_dir: &DataDir,
    machine: &Machine,
    reader: &Reader,
) -> bool {
    let origin = || HistoryFile::of(data_dir.root()).verified().ok()??.origin;
    reader.members().get(identity.member).is_none()
        || reader.content_at(0).baseline == Baseline::Missing
            && machine.trail().is_ok_and(|trail| trail.is_some())
            && origin().is_some_and(|origin| origin.has_data())
}

/// Waits until this member is known to hold the cluster's data, as far as that can be decided.
pub(super) async fn compare_before_serving(backend: &Backend, is_filled: bool) {
    tokio::select! {
        () = backend.node.compared(&backend.reader, is_filled) => {}
        // The alarm then decides what it serves.
        () = backend.corruption_checker.alarmed() => {}
        () = backend.node.removed() => {}
    }
}

/// With `InitialCorruptCheck`, compares this member's hash with the other members' before serving.
pub(super) async fn initial_corruption_check(
    config: &Config,
    served_before: bool,
    backend: &Backend,
) -> Result<(), ServerError> {
    if !(served_before && config.comparisons.initial) {
        return Ok(());
    }
    tokio::select! {
        compared = backend.corruption_checker.before_serving(backend.request_timeout()) => {
            Ok(compared?)
        }
        // The member was removed from the cluster, which `wait_for_end` reports.
        () = backend.node.removed() => Ok(()),
    }
}
