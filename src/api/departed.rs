//! What a machine may have changed while its certificate names no member. It may repair an entry
//! at its own address, and adds itself only if no administrator has removed it.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use etcd_base::types::certificate::CertificateInfo;
use etcd_cluster::startup::{RepairRequest, Step};
use etcd_proto::etcdserverpb::Member;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refused {
    #[error(
        "this machine's member is not in the cluster, and only an administrator can add it again: \
         run `etcdctl member add` on a member first, or run `etcd rejoin -` with a new token"
    )]
    Removed,
    #[error(
        "this machine's member is not in the cluster, so the machine cannot change member {0:x}; \
         run `etcd rejoin -` with a token that has that member's name"
    )]
    OtherMember(u64),
}

/// Knows the machines that are between two steps: one that replaces its learner removes that first.
#[derive(Default)]
pub(super) struct Departed {
    /// The serial numbers of their certificates.
    replacing: Mutex<BTreeSet<Vec<u8>>>,
}

impl Departed {
    /// Decides on a request of a machine whose name is not among the present `members`.
    pub(super) fn check(
        &self,
        caller: &CertificateInfo,
        request: &RepairRequest,
        members: &[Member],
    ) -> Result<(), Refused> {
        match request.step {
            Step::AddLearner { .. } => {
                let is_replacing = self.replacing.lock().contains(&caller.serial);
                let may_add = is_replacing || request.returner.may_add_itself(request.history);
                may_add.then_some(()).ok_or(Refused::Removed)
            }
            Step::Update { id, .. }
            | Step::Replace { id, .. }
            | Step::Remove { id }
            | Step::PromoteLater { id } => {
                let concerned = members.iter().find(|member| member.id == id);
                let is_own = concerned.is_some_and(|member| caller.is_for_any(&member.peer_ur_ls));
                is_own.then_some(()).ok_or(Refused::OtherMember(id))
            }
        }
    }

    /// Call this once a step was taken for `caller`.
    pub(super) fn note(&self, caller: &CertificateInfo, step: &Step) {
        let mut replacing = self.replacing.lock();
        match step {
            Step::Remove { .. } => replacing.insert(caller.serial.clone()),
            _ => replacing.remove(&caller.serial),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_cluster::startup::Returner;
    use etcd_lifecycle::history::HistoryId;

    const HISTORY: Option<HistoryId> = Some(HistoryId(7));
    const REMOVED: Returner = Returner { history: HISTORY, is_automatic: false };

    fn caller() -> CertificateInfo {
        CertificateInfo { hosts: vec!["db3".to_owned()], ..CertificateInfo::default() }
    }

    fn add() -> Step {
        Step::AddLearner { peer_urls: Vec::new() }
    }

    fn check(departed: &Departed, step: Step, returner: Returner) -> Result<(), Refused> {
        let members = [1, 3].map(|id| Member {
            id,
            peer_ur_ls: vec![format!("https://db{id}:2380")],
            ..Member::default()
        });
        let request = RepairRequest { cluster: 1, history: HISTORY, step, returner };
        departed.check(&caller(), &request, &members)
    }

    #[test]
    fn a_machine_adds_itself_only_after_a_recovery_or_if_it_is_set_up_to() {
        for (returner, expected) in [
            (REMOVED, Err(Refused::Removed)),
            (Returner::default(), Err(Refused::Removed)),
            (Returner { history: Some(HistoryId(6)), ..REMOVED }, Ok(())),
            (Returner { is_automatic: true, ..REMOVED }, Ok(())),
        ] {
            assert_eq!(check(&Departed::default(), add(), returner), expected, "{returner:?}");
        }
    }

    #[test]
    fn it_changes_only_a_member_at_its_own_address() {
        for (id, expected) in [(3, Ok(())), (1, Err(Refused::OtherMember(1)))] {
            for step in [
                Step::Update { id, peer_urls: Vec::new() },
                Step::Replace { id, peer_urls: Vec::new() },
                Step::Remove { id },
                Step::PromoteLater { id },
            ] {
                let returner = Returner { is_automatic: true, ..REMOVED };
                assert_eq!(check(&Departed::default(), step, returner), expected);
            }
        }
    }

    #[test]
    fn a_machine_that_has_removed_its_learner_adds_one_once() {
        let departed = Departed::default();
        departed.note(&caller(), &Step::Remove { id: 3 });
        assert_eq!(check(&departed, add(), REMOVED), Ok(()));
        departed.note(&caller(), &add());
        assert_eq!(check(&departed, add(), REMOVED), Err(Refused::Removed));
    }
}
