//! `--auto-rejoin`: the repair at start, without an operator.

use std::time::Duration;

use super::error::RejoinError;
use super::local::Local;
use super::repair::{Cause, Repair};
use super::{diagnose, repair};
use crate::config::{ClusterState, Config};
use crate::telemetry::rate_limited_log::RateLimitedLog;
use crate::transport::Credentials;

const RETRY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Mends this member before its data directory is opened, and waits for the other members if it
/// cannot start without them; `report` gets what it waits for. Returns whether the member is to
/// join a cluster that exists, whatever `--initial-cluster-state` says.
pub async fn rejoin_at_start(
    config: &Config,
    credentials: Option<&Credentials>,
    report: impl Fn(&'static str),
) -> Result<bool, RejoinError> {
    let quiet = RateLimitedLog::once_in(LOG_INTERVAL);
    loop {
        let local = Local::read(config)?;
        let has_data = local.can_start() && local.data().is_some();
        // A first start founds as usual, which checks again that no cluster exists.
        let may_found = config.cluster.initial_cluster_state == ClusterState::New
            && local.ids().next().is_none();
        let error = match mend(config, credentials).await {
            Ok(joins) => return Ok(joins),
            // The others may need this member for their quorum.
            Err(error) if has_data => {
                tracing::warn!(%error, "this member is not mended, and starts with its store");
                return Ok(false);
            }
            Err(RejoinError::Unreachable { .. }) if may_found => return Ok(false),
            // Discovery may still find the other members.
            Err(RejoinError::NoOthers) => return Ok(false),
            Err(error) => error,
        };
        report(match error {
            RejoinError::Storage(_) | RejoinError::Identity(_) | RejoinError::MemberFile(_) => {
                return Err(error);
            }
            RejoinError::Unreachable { .. } => "waiting for the other members in order to rejoin",
            RejoinError::NoQuorum => "waiting for a quorum of the other members in order to rejoin",
            _ => "waiting to rejoin the cluster; the log has the reason",
        });
        quiet.log(
            |hidden| tracing::warn!(%error, hidden, "cannot rejoin the cluster yet; trying again"),
        );
        tokio::time::sleep(RETRY).await;
    }
}

/// One attempt at the repair. Returns whether the member is to join with an empty store.
pub async fn mend(config: &Config, credentials: Option<&Credentials>) -> Result<bool, RejoinError> {
    let found = diagnose(config, credentials).await?;
    if matches!(found, Repair::Rejoin { cause: Cause::OtherHistory, .. }) {
        tracing::error!(
            "this member has another history than the other members, and only an operator can say \
             which is right; to give up this one, run `etcd rejoin` or empty the data directory"
        );
        return Ok(false);
    }
    if found.is_needed() {
        tracing::warn!(repair = %found, "rejoining the cluster");
    } else if !found.is_checked() {
        tracing::info!("{found}");
    }
    let joins = matches!(found, Repair::Rejoin { .. });
    for line in repair(config, credentials, found).await? {
        tracing::info!("{line}");
    }
    Ok(joins)
}
