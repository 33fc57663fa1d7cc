//! Puts the store under the configured master key at the start, and reports which one that is.

use std::path::Path;

use super::error::ServerError;
use super::service_status::{Phase, StatusReporter};
use etcd_base::telemetry::metrics::Registry;
use etcd_storage::datadir::{
    DataDir, KeyChangeError, change_key_of_set_aside, set_aside_under_other_keys,
};
use etcd_storage::encryption::MasterKeys;

/// Rewrites the store if encryption was turned on or off, or has another master key. The member
/// serves only afterwards, so the metric holds for all files of the store.
pub(super) fn apply(
    data_dir: &mut DataDir,
    reporter: &StatusReporter,
    registry: &Registry,
) -> Result<(), ServerError> {
    data_dir.save_keyring()?;
    if data_dir.needs_key_change() {
        reporter.set_phase(Phase::Working(
            "rewriting the store because the encryption settings have changed",
        ));
        tracing::info!("rewriting the store because the encryption settings have changed");
        data_dir.change_key().map_err(|error| match error {
            KeyChangeError::Storage(error) => ServerError::from(error),
            KeyChangeError::Wal(error) => error.into(),
        })?;
        tracing::info!(
            "master-key-id" = data_dir.master_key_id().unwrap_or("none"),
            "rewrote the store; all its files now use the new encryption settings"
        );
    }
    let help = "1 if this member's store is encrypted with the master key in the label \
         master_key_id, 0 if the store is not encrypted.";
    let id = data_dir.master_key_id();
    registry
        .gauge_vec("etcd_rs_encryption_at_rest", help, &["master_key_id"])
        .with_label_values(&[id.unwrap_or_default()])
        .set(i64::from(id.is_some()));
    Ok(())
}

/// Rewrites the stores that are set aside with the member's master key, if it has one. They may hold
/// the only copy of some writes, so none is deleted, and a failure is no reason not to serve.
pub(super) fn apply_to_set_aside(
    data_dir: &DataDir,
    wal_dir: Option<&Path>,
    keys: &MasterKeys,
    reporter: &StatusReporter,
) {
    let Some(id) = data_dir.master_key_id() else { return };
    for store in set_aside_under_other_keys(data_dir.root(), id).unwrap_or_default() {
        reporter.set_phase(Phase::Working("encrypting an old copy of the data in set-aside"));
        let dir = store.display();
        match change_key_of_set_aside(&store, wal_dir, keys) {
            Ok(()) => tracing::info!(%dir, "encrypted an old copy of this member's data"),
            Err(error) => tracing::warn!(
                %dir,
                %error,
                "an old copy of this member's data, kept in the subdirectory set-aside/, is in \
                 plaintext or encrypted with another key, and cannot be rewritten: delete the copy \
                 once you no longer need it"
            ),
        }
    }
}
