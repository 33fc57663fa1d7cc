//! Prepares the pod with whose data the cluster is to go on. All other pods wait meanwhile.

use std::path::PathBuf;

use super::Pod;
use super::record::{self, Recovery};
use crate::bootstrap::{Volume, standings};
use crate::config::Config;
use crate::files::parent;
use crate::storage::datadir::{replace_store, stored_identity};
use crate::transport::Credentials;

/// Returns the settings with which this pod carries out the request. The error says what it waits
/// for.
pub(super) async fn prepare(
    pod: &Pod,
    mut config: Config,
    request: &Recovery,
    volume: Volume,
    credentials: Option<&Credentials>,
) -> Result<Config, String> {
    let withdraw = record::withdraw_command(pod);
    match request {
        Recovery::Survivor(name) if name != pod.name() => {
            return Err(format!(
                "the cluster is to go on with the data of the pod {name:?}; see its log, or \
                 withdraw the request by {withdraw}"
            ));
        }
        Recovery::Survivor(_) if volume == Volume::Empty => {
            return Err(format!(
                "the cluster is to go on with the data of this pod, which has no data: name another \
                 by {}, or withdraw the request by {withdraw}",
                record::recover_command(pod, "POD")
            ));
        }
        Recovery::Restore(id) if pod.ordinal != 0 => {
            return Err(format!("the restore {id} is not complete; see the log of the first pod"));
        }
        _ => {}
    }
    if let Some((url, _)) = standings(&config, credentials).await.first() {
        return Err(format!("a recovery begins once the member at {url} has stopped"));
    }
    match request {
        Recovery::Survivor(_) => config.cluster.force_new = true,
        Recovery::Restore(id) => take_restored(&config, id)?,
    }
    Ok(config)
}

/// Puts the restored store in the place of this pod's, unless that has been done.
fn take_restored(config: &Config, id: &str) -> Result<(), String> {
    if id.contains('/') {
        return Err(format!("the ID of the restore, {id:?}, must not contain a slash"));
    }
    let root = &config.member.data_dir;
    let wal_dir = config.member.wal_dir.as_deref();
    let [restored, kept] =
        ["restore", "before"].map(|word| parent(root).join(format!("{word}-{id}")));
    let has_store = |dir: &PathBuf| {
        stored_identity(dir).map(|identity| identity.is_some()).map_err(|error| error.to_string())
    };
    if kept.exists() && has_store(root)? {
        tracing::warn!(
            restore = id,
            "this restore has been carried out on this volume, and is not repeated; another needs a new ID"
        );
        return Ok(());
    }
    if !has_store(&restored)? {
        return Err(format!(
            "the restore {id} has not written a store to {} yet; see the log of its Job, or withdraw \
             the request to go on with the present data",
            restored.display()
        ));
    }
    replace_store(root, wal_dir, &restored, &kept).map_err(|error| error.to_string())?;
    tracing::warn!(restore = id, "set-aside" = %kept.display(), "took the restored store");
    Ok(())
}
