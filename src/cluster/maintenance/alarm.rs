//! Raises alarms through the Raft log, and watches the space quota for the `NOSPACE` alarm.
//! A full disk is handled by [`super::disk`] instead: it concerns one member and needs no disarming.

use std::time::Duration;

use etcd_base::tasks::{Stage, Supervisor, ticks};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::ids::MemberId;
use etcd_consensus::Proposer;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{AlarmRequest, AlarmType};
use etcd_proto::internal::request::Op;
use etcd_state::Reader;

/// Interval between checks of the space quota.
const INTERVAL: Duration = Duration::from_secs(5);

pub struct QuotaWatch {
    /// The ID of this member, which its `NOSPACE` alarm names.
    pub id: MemberId,
    pub reader: Reader,
    pub proposer: Proposer,
    /// Whether `--compact-near-quota` is set, whose task raises the alarm only for live data.
    pub compacts_near_quota: bool,
}

impl QuotaWatch {
    /// Starts the task that checks the space quota, and exports the quota as a metric.
    pub fn start(self, supervisor: &Supervisor, registry: &Registry) {
        registry
            .gauge("etcd_server_quota_backend_bytes", "Space quota, in bytes.")
            .set(i64::try_from(self.reader.quota()).unwrap_or(i64::MAX));
        if self.compacts_near_quota {
            return;
        }
        supervisor.spawn_until_stop("quota", Stage::Maintenance, self.run());
    }

    async fn run(self) {
        let mut interval = ticks(INTERVAL);
        loop {
            interval.tick().await;
            if self.reader.quota_used() >= self.reader.quota() {
                raise_no_space(&self.reader, &self.proposer, self.id).await;
            }
        }
    }
}

/// Raises `NOSPACE` for a member, unless it is raised or a compaction is running. Operators disarm
/// the alarm right after compacting, and one raised again at that moment would stay.
pub async fn raise_no_space(reader: &Reader, proposer: &Proposer, member: MemberId) {
    if reader.is_compacting() || reader.alarms().is_raised(member.0, AlarmType::Nospace) {
        return;
    }
    let quota_bytes = reader.quota();
    tracing::warn!(%member, quota_bytes, "space quota exceeded; raising the NOSPACE alarm");
    raise(proposer, member, AlarmType::Nospace).await;
}

/// Disarms the `NOSPACE` alarms of all members. A failure is logged; the next check tries again.
pub(super) async fn end_no_space(reader: &Reader, proposer: &Proposer) {
    for raised in reader.alarms().list(AlarmType::Nospace) {
        let member = MemberId(raised.member_id);
        tracing::info!(%member, "usage is below the space quota again; disarming the NOSPACE alarm");
        let request = AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            member_id: raised.member_id,
            alarm: raised.alarm,
        };
        if let Err(error) = proposer.propose(Op::Alarm(request)).await {
            tracing::warn!(%member, %error, "failed to disarm the NOSPACE alarm");
        }
    }
}

/// Raises an alarm about a member. A failure is logged; the next check tries again.
pub(super) async fn raise(proposer: &Proposer, member: MemberId, kind: AlarmType) {
    let request = AlarmRequest {
        action: AlarmAction::Activate as i32,
        member_id: member.0,
        alarm: kind as i32,
    };
    let alarm = kind.as_str_name();
    match proposer.propose(Op::Alarm(request)).await {
        // Nothing to log here: every member logs the alarm when it applies it.
        Ok(outcome) if outcome.result.is_ok() => {}
        Ok(outcome) => {
            tracing::warn!(alarm, from = %member, error = ?outcome.result, "failed to raise alarm");
        }
        Err(error) => tracing::warn!(alarm, from = %member, %error, "failed to raise alarm"),
    }
}
