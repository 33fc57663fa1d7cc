//! Puts the store under the configured master key at the start, and reports which one that is.

use super::error::ServerError;
use super::service_status::{Phase, StatusReporter};
use etcd_base::telemetry::metrics::Registry;
use etcd_storage::datadir::{DataDir, KeyChangeError, set_aside_under_other_keys};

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
    // A directory that cannot be listed is no reason not to serve.
    let others = id.and_then(|id| set_aside_under_other_keys(data_dir.root(), id).ok());
    for store in others.unwrap_or_default() {
        tracing::warn!(
            dir = %store.display(),
            "an old copy of this member's data, kept in the subdirectory set-aside/, is in \
             plaintext or encrypted with another key: delete the copy once you no longer need it"
        );
    }
    registry
        .gauge_vec("etcd_rs_encryption_at_rest", help, &["master_key_id"])
        .with_label_values(&[id.unwrap_or_default()])
        .set(i64::from(id.is_some()));
    Ok(())
}
