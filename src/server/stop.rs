//! Graceful shutdown. [`etcd_base::tasks::Stage`] explains the order of the stages.

use std::time::Duration;

use super::start::Running;
use etcd_api::Health;
use etcd_base::systemd::Notifier;
use etcd_base::tasks::Supervisor;
use etcd_config::Config;
use etcd_consensus::Member;

/// A shutdown stage may take this long plus two election timeouts, which is etcd's request timeout.
const GRACE: Duration = Duration::from_secs(5);
/// The number of shutdown stages: the supervisor's five, plus the leadership transfer before them.
const STAGES: u32 = 6;

pub(super) async fn stop(running: Running, supervisor: &Supervisor, notifier: &Notifier) {
    let deadline = GRACE + 2 * running.election_timeout;
    notifier.stopping("stopping: handing leadership over, finishing open requests");
    notifier.extend_timeout(deadline * STAGES);
    notifier.flush();
    // Fail the health checks first, so that load balancers move traffic away while requests still
    // work.
    running.health.send_replace(Health::NotServing);
    running.node.announce_stop();
    let is_other_voter = |member: &Member| member.id != running.member && !member.is_learner;
    if running.node.members().iter().any(is_other_voter) {
        running.node.hand_over().await;
    } else {
        tracing::info!("skipped leadership transfer for single voting member cluster");
    }
    tracing::info!("local-member-id" = %running.member, "closing etcd server");
    // The WAL and the state must be closed before the data directory is unlocked.
    let Running { node, wal, data_dir, .. } = running;
    let overrun = supervisor.shutdown(deadline).await;
    drop(node);
    if let Err(error) = wal.close() {
        tracing::error!(%error, "the write-ahead log did not close cleanly");
    }
    drop(data_dir);
    if !overrun.is_empty() {
        tracing::warn!(tasks = ?overrun, "background tasks did not stop in time during shutdown");
    }
    tracing::info!("closed etcd server");
}

/// Stops the tasks of a start that failed or was interrupted.
pub(super) async fn before_serving(supervisor: &Supervisor, config: &Config) {
    let _overrun = supervisor.shutdown(GRACE + 2 * config.member.election_timeout).await;
}
