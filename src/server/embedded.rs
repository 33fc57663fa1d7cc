//! A member embedded in another program, which keeps control of logging, signals and the umask.

use std::sync::Arc;

use super::error::ServerError;
use super::start::{Running, start};
use super::{proxy_mode, stop};
use etcd_base::memory::{self, Role};
use etcd_base::systemd::Notifier;
use etcd_base::tasks::Supervisor;
use etcd_config::Loaded;
use etcd_net::transport::Inherited;

/// A member that serves until it is stopped, is removed from its cluster, or fails. If it is
/// dropped without [`Self::stop`], its tasks run until their tokio runtime ends.
pub struct Embedded {
    running: Running,
    supervisor: Supervisor,
    notifier: Arc<Notifier>,
}

impl Embedded {
    /// Starts a member and returns once it serves clients, which in a cluster requires a quorum.
    ///
    /// # Errors
    /// The data directory, a listener or a certificate is unusable, or a task fails during the
    /// start.
    pub async fn start(loaded: &Loaded) -> Result<Self, ServerError> {
        if proxy_mode::is_proxy(&loaded.config) {
            let message = "the configuration or the data directory is that of a proxy, which \
                cannot be embedded";
            return Err(ServerError::Failed(message.to_owned()));
        }
        if loaded.config.hardening.memory_mlock {
            tracing::warn!(
                "--memory-mlock has no effect: an embedded member does not lock the memory of \
                 the host process"
            );
        }
        memory::configure(loaded.config.member.memory_limit, Role::Embedded);
        let supervisor = Supervisor::with_stall_monitor().map_err(ServerError::Runtime)?;
        let notifier = Arc::new(Notifier::default());
        let started = tokio::select! {
            started = start(&loaded.config, &supervisor, &notifier, Inherited::default()) => started,
            error = supervisor.failed() => Err(ServerError::Failed(error)),
        };
        match started {
            Ok(running) => Ok(Self { running, supervisor, notifier }),
            Err(error) => {
                stop::before_serving(&supervisor, &loaded.config).await;
                Err(error)
            }
        }
    }

    /// Waits until the member fails or is removed from its cluster, and returns the reason.
    pub async fn ended(&self) -> String {
        tokio::select! {
            () = self.running.node.removed() => "removed from the cluster".to_owned(),
            error = self.supervisor.failed() => error,
        }
    }

    /// Stops the member gracefully: transfers leadership, finishes open requests and closes its
    /// files.
    pub async fn stop(self) {
        stop::stop(self.running, &self.supervisor, &self.notifier).await;
    }
}
