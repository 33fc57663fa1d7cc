//! What may replace the store before it is opened: a conversion, a repair, or a pod's recovery.

use super::conversion;
use super::error::ServerError;
use super::listeners::Listeners;
use super::service_status::{Phase, StatusReporter};
use crate::api::interim;
use crate::bootstrap::rejoin_at_start;
use crate::config::{ClusterState, Config};
use crate::statefulset::Pod;
use crate::storage::datadir::GoDataDir;
use crate::storage::encryption::MasterKeys;

pub(super) enum Arrival<'a> {
    /// The store is opened as it is.
    Plain,
    Conversion(GoDataDir),
    Rejoin,
    Pod(&'a mut Pod),
}

impl<'a> Arrival<'a> {
    pub(super) fn of(config: &Config, go: Option<GoDataDir>, pod: Option<&'a mut Pod>) -> Self {
        match (go, pod) {
            (Some(dir), _) => Self::Conversion(dir),
            (None, Some(pod)) => Self::Pod(pod),
            _ if config.cluster.auto_rejoin && !config.cluster.force_new => Self::Rejoin,
            _ => Self::Plain,
        }
    }

    /// Returns the settings with which the member is then bootstrapped.
    pub(super) async fn run(
        self,
        config: &Config,
        keys: &MasterKeys,
        bound: &Listeners,
        reporter: &StatusReporter,
    ) -> Result<Config, ServerError> {
        let mut config = config.clone();
        let credentials = bound.peer_credentials();
        let report = |what| reporter.set_phase(Phase::Waiting(what));
        let searching = "looking for the other members";
        report(searching);
        match self {
            Self::Plain => {}
            Self::Conversion(dir) => conversion::run(&config, keys, dir, bound, reporter).await?,
            Self::Rejoin => {
                if rejoin_at_start(&config, credentials, report).await? {
                    config.cluster.initial_cluster_state = ClusterState::Existing;
                }
            }
            Self::Pod(pod) => {
                let listeners =
                    bound.serve_for_a_while(&interim::waiting(), &interim::waiting())?;
                config = pod.arrive(credentials).await?;
                listeners.stop().await;
            }
        }
        report(searching);
        Ok(config)
    }
}
