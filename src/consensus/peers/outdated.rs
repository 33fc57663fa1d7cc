//! Refuses members whose programs are older than [`OLDEST`], as far as they can be told apart.
//!
//! No peer call names a release, so the evidence is what a running process leaves out: its calls name
//! no lineage or process (before 0.9.0), or its response to a probe has no disk report (before
//! 0.20.1). Later programs speak the same protocol as 1.0.2. Stored data is no evidence, because
//! a member of any release may have written it.

use tonic::Status;

use super::admission::INCOMPATIBLE;
use super::network::Network;
use etcd_base::types::ids::MemberId;
use etcd_base::types::version::{OLDEST, too_old};
use etcd_proto::peer::ProbeAnswer;
use etcd_state::membership::LEVEL;

/// The error for the calls of an outdated member, which logs it.
pub(super) fn refusal(member: MemberId) -> Status {
    Status::failed_precondition(format!("{INCOMPATIBLE}: {}", advice(member)))
}

fn advice(member: MemberId) -> String {
    too_old(&format!("member {member}"))
}

impl Network {
    /// Notes whether `member` is outdated, by its response to a probe. If most members are, this one
    /// was upgraded too early, and stops.
    pub(super) fn check_release(&self, member: MemberId, response: &ProbeAnswer) {
        let Some(history) = self.links.history() else { return };
        let findings = history.findings();
        let is_outdated = response.slowest_write_millis.is_none();
        findings.set_outdated(member, is_outdated);
        if !is_outdated {
            return;
        }
        let others = self.links.all();
        let outdated = others.iter().map(|(id, _)| *id).filter(|id| findings.is_outdated(*id));
        let outdated: Vec<String> = outdated.map(|id| id.to_string()).collect();
        let is_majority = 2 * outdated.len() > others.len() + 1;
        if is_majority {
            let error = format!(
                "most members ({}) run a release of etcd in Rust before {OLDEST}, which this \
                 release cannot work with; install {OLDEST} on this member, upgrade the other \
                 members to {OLDEST}, and only then install this release",
                outdated.join(", ")
            );
            return self.links.supervisor().fail("consensus", error);
        }
        self.quiet.log(|hidden| {
            tracing::error!(error = advice(member), hidden, "refused an outdated member");
        });
    }

    /// Whether `member` may be sent entries. One that last published a lower [`LEVEL`] would skip some
    /// unless it has been upgraded since, so it must first respond to a probe.
    pub(super) async fn may_replicate_to(&self, member: MemberId) -> bool {
        let was_below = self.reader.members().get(member).is_some_and(|one| one.level < LEVEL);
        !was_below || self.reconnect(member).await
    }
}
