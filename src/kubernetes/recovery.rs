//! The restored store that a Job writes into the volume of the first pod.

use std::path::PathBuf;

use etcd_base::files::parent;
use etcd_config::Config;
use etcd_lifecycle::{Contents, RestoreProgress};
use etcd_storage::StorageError;
use etcd_storage::datadir::{inspect, replace_store};

pub(crate) fn restored_dir(config: &Config, id: &str) -> PathBuf {
    parent(&config.member.data_dir).join(format!("restore-{id}"))
}

/// Where the store goes that the restore replaces.
fn kept_dir(config: &Config, id: &str) -> PathBuf {
    parent(&config.member.data_dir).join(format!("before-{id}"))
}

/// `contents` are those of the pod's data directory.
pub(crate) fn progress(config: &Config, id: &str, contents: &Contents) -> RestoreProgress {
    if id.contains('/') {
        let reason = format!("the ID of the restore, {id:?}, must not contain a slash");
        return RestoreProgress::Unusable(reason);
    }
    if kept_dir(config, id).exists() && contents.store().is_some() {
        return RestoreProgress::Taken;
    }
    match inspect(&restored_dir(config, id), None) {
        Ok(found @ Contents::Member(_)) => found
            .fatal_damage()
            .map_or(RestoreProgress::Written, |error| RestoreProgress::Unusable(error.to_owned())),
        Ok(_) | Err(StorageError::Unfilled { .. }) => RestoreProgress::NotWritten,
        Err(error) => RestoreProgress::Unusable(error.to_string()),
    }
}

/// Puts the restored store in the place of this pod's.
pub(crate) fn take_restored(config: &Config, id: &str) -> Result<(), String> {
    let member = &config.member;
    let kept = kept_dir(config, id);
    replace_store(&member.data_dir, member.wal_dir.as_deref(), &restored_dir(config, id), &kept)
        .map_err(|error| error.to_string())?;
    tracing::warn!(restore = id, "set-aside" = %kept.display(), "switched to the restored store");
    Ok(())
}

/// Deletes the store that a Job has written again for a complete restore, as after a rollback.
pub(crate) async fn discard_restored(config: &Config, id: &str) {
    let dir = restored_dir(config, id);
    if !id.contains('/') && dir.exists() {
        let _tried_again = tokio::task::spawn_blocking(|| std::fs::remove_dir_all(dir)).await;
    }
}
