//! Whether an archive's agent is at work, as its heartbeat shows.

use std::time::Duration;

use etcd_archive::moment::display_length;
use etcd_archive::names::{Heartbeat, Time, UNCHECKED};

/// Allows for a takeover or a restart, and for clocks that differ.
const MAX_OVERDUE: Duration = Duration::from_secs(60);

pub(super) const FIRST_STEP: &str = "First look for the cause, such as a full archive, in the \
    archive agent's log and /health endpoint. Do not restart a running agent: the changes that \
    it has not uploaded would be lost. The agent catches up once you fix the cause.";

/// Why new changes are not being archived. Silence counts only if an agent `is_expected` to run.
pub(super) fn problems(heartbeat: &Heartbeat, is_expected: bool, now: Time) -> Vec<String> {
    let Heartbeat { agent, obstacle, expires, .. } = heartbeat;
    let mut problems = Vec::new();
    let overdue = expires.map(|expires| now.since(expires)).unwrap_or_default();
    if is_expected && overdue > MAX_OVERDUE {
        problems.push(format!(
            "no agent has written a heartbeat for over {}: the last active agent, {agent:?}, has \
             stopped, cannot write to the archive, or cannot reach the cluster",
            display_length(overdue)
        ));
    }
    if !obstacle.is_empty() && obstacle != UNCHECKED {
        problems.push(obstacle.clone());
    }
    problems
}
