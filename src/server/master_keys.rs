//! Loads the master keys of encryption at rest, and waits for a key service that is still starting.

use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::service_status::{Phase, StatusReporter};
use etcd_base::files::{Account, loose_mode};
use etcd_config::{Config, KeySource};
use etcd_key_sources::KeyService;
use etcd_storage::datadir::is_within;
use etcd_storage::encryption::{KeyError, MasterKeys};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn load(
    config: &Config,
    reporter: &StatusReporter,
) -> Result<MasterKeys, KeyError> {
    let settings = &config.encryption;
    let keys = etcd_key_sources::load(settings)?;
    check_key_files(config)?;
    // The service of an old key is not waited for: it may be gone for good.
    if let Some(KeySource::Kms(socket)) = &settings.key {
        wait_for(socket, settings.kms_timeout, reporter).await?;
    }
    Ok(keys)
}

/// Treats a key file that every user can read as TLS keys are treated, and warns of one that is
/// stored with the data.
fn check_key_files(config: &Config) -> Result<(), KeyError> {
    for source in config.encryption.key.iter().chain(&config.encryption.old_keys) {
        let KeySource::File(path) = source else { continue };
        if let Some(mode) = loose_mode(path) {
            let text = format!(
                "the master key {source} has mode {mode:04o}, so other users of this machine can \
                 access it: {}",
                Account::of_server().chmod_instruction(path)
            );
            if !config.tls.loose_keys {
                return Err(KeyError(format!("{text}, or set --allow-loose-modes=true")));
            }
            tracing::warn!("{text}");
        }
        if is_within(path, &config.member.data_dir) {
            tracing::warn!(
                "the master key {source} is inside the data directory, so every copy of the \
                 directory can be decrypted: move the key elsewhere"
            );
        }
    }
    Ok(())
}

async fn wait_for(
    socket: &Path,
    timeout: Duration,
    reporter: &StatusReporter,
) -> Result<(), KeyError> {
    let service = KeyService::new(socket, timeout);
    let begun = Instant::now();
    let mut is_reported = false;
    while let Err(error) = service.status().await {
        if begun.elapsed() >= timeout {
            return Err(error);
        }
        if !is_reported {
            reporter.set_phase(Phase::Waiting(
                "the key service is not ready to unlock the data encryption key",
            ));
            tracing::warn!(%error, ?timeout, "waiting for the key service before starting");
            is_reported = true;
        }
        sleep(POLL_INTERVAL).await;
    }
    reporter.set_phase(Phase::Working("opening the data directory"));
    Ok(())
}
