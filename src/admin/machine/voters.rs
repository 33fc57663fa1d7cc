//! Which members of this machine's cluster are up, and whether they can spare some.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;

use crate::cert::context;
use crate::error::CommandError;
use etcd_cluster::startup::{Inquiry, peer_credentials, stored_identity};
use etcd_config::{Config, MemberFile};
use etcd_installation::{Advice, Installation};
use etcd_lifecycle::{ListedMember, Standing};
use etcd_pki::issuer::Cluster;
use etcd_proto::etcdserverpb::Member;

/// On top of the election timeout, for which a member tries to confirm its quorum.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a member may fail to confirm a quorum that another one has, before it counts as down.
const MAX_ROUNDS: usize = 3;
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Voters {
    /// Learners too.
    pub(crate) members: Vec<ListedMember>,
    up: BTreeSet<u64>,
}

pub(super) fn member_file(config: &Config) -> Option<MemberFile> {
    MemberFile::read(config.member.member_file.as_ref()?).ok()?
}

impl Voters {
    /// Calls the peer ports, which needs neither a quorum nor a user. `None` if none responds.
    pub(crate) fn around(config: &Config) -> Result<Option<Self>, CommandError> {
        let stored = stored_identity(config).map(|identity| identity.member.0);
        let own = stored.or_else(|| Some(member_file(config)?.member));
        let (Some(own), Ok(credentials)) = (own, peer_credentials(config)) else { return Ok(None) };
        let limit = RESPONSE_TIMEOUT + config.member.election_timeout;
        context::block_on(async {
            let mut views = Vec::new();
            let mut round = 1;
            loop {
                let found = Inquiry::all_standings(config, credentials.as_ref(), limit).await;
                views.extend(found.into_iter().map(|(_, standing)| standing));
                let voters = Self::of_standings(own, &views)?;
                let responds = |it: &ListedMember| views.iter().any(|view| view.member == it.id);
                if round == MAX_ROUNDS || !voters.down().any(responds) {
                    return Some(voters);
                }
                round += 1;
                tokio::time::sleep(ROUND_INTERVAL).await;
            }
        })
    }

    /// A machine that was installed anew may respond with the IDs of its former cluster.
    fn of_standings(own: u64, views: &[Standing]) -> Option<Self> {
        let best = views.iter().max_by_key(|view| {
            let knows = view.removed.contains(&own) || view.members.iter().any(|it| it.id == own);
            (knows, view.has_quorum, view.position.map(|position| position.index))
        })?;
        let up = views.iter().filter(|view| {
            view.cluster == best.cluster
                && !view.lineage.history.differs_from(best.lineage.history)
                && (view.has_quorum || !best.has_quorum)
        });
        Some(Self { members: best.members.clone(), up: up.map(|view| view.member).collect() })
    }

    /// Calls the client ports of `members`.
    pub(crate) fn as_client(cluster: &Cluster, members: &[Member]) -> Result<Self, CommandError> {
        let calls = members.iter().map(async |it| cluster.is_running(it).await.then_some(it.id));
        let up = context::block_on(join_all(calls))?.into_iter().flatten().collect();
        let members = members.iter().map(|member| ListedMember {
            id: member.id,
            peer_urls: member.peer_ur_ls.clone(),
            name: member.name.clone(),
            client_urls: member.client_ur_ls.clone(),
            is_learner: member.is_learner,
        });
        Ok(Self { members: members.collect(), up })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &ListedMember> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    pub(crate) fn up(&self) -> impl Iterator<Item = &ListedMember> {
        self.all().filter(|member| self.up.contains(&member.id))
    }

    pub(crate) fn down(&self) -> impl Iterator<Item = &ListedMember> {
        self.all().filter(|member| !self.up.contains(&member.id))
    }

    pub(crate) fn count_as_down(&mut self, is_down: impl Fn(&ListedMember) -> bool) {
        for member in self.members.iter().filter(|member| is_down(member)) {
            self.up.remove(&member.id);
        }
    }

    pub(crate) fn has_majority(&self) -> bool {
        2 * self.up().count() > self.all().count()
    }

    /// Why the removal of the member `id` would leave no quorum, if it would.
    pub(crate) fn loss_by_removing(&self, id: u64, on: &Installation) -> Option<String> {
        self.loss(&[id], self.all().filter(|member| member.id != id).count(), on)
    }

    /// The same for members that stay in the member list, and can no longer reach the others.
    pub(crate) fn loss_by_isolating(&self, ids: &[u64], on: &Installation) -> Option<String> {
        let size = self.all().count();
        self.loss(ids, size, on).filter(|_| size > 1)
    }

    fn loss(&self, ids: &[u64], size: usize, on: &Installation) -> Option<String> {
        let lost = names(self.all().filter(|member| ids.contains(&member.id)));
        let left = self.up().filter(|member| !ids.contains(&member.id)).count();
        if lost.is_empty() || 2 * left > size {
            return None;
        }
        let remedy = self.outage(on).unwrap_or_else(|| "Add a voter first".to_owned());
        if size == 0 {
            return Some(format!("{lost} is the only voter. {remedy}."));
        }
        Some(format!("without {lost}, {left} of {size} voters would be up. {remedy}."))
    }

    /// Names the voters that are down, and how to bring them back.
    pub(crate) fn outage(&self, on: &Installation) -> Option<String> {
        let verb = match self.down().count() {
            0 => return None,
            1 => "is",
            _ => "are",
        };
        // The package's unit does not know the data of a member that has not been taken over.
        let start = if on.load().is_ok_and(|own| own.config.is_in_transition()) {
            "restart etcd with the unit or the command line that last ran it".to_owned()
        } else {
            Advice::Restart.instruction(&on.for_other_machines())
        };
        let down = names(self.down());
        Some(format!("{down} {verb} down: first {start} there, or see `etcdctl doctor`"))
    }
}

pub(crate) fn names<'a>(members: impl Iterator<Item = &'a ListedMember>) -> String {
    let mut names: Vec<String> = members.map(ListedMember::label).collect();
    names.sort_unstable();
    names.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_shrinks_the_cluster_and_a_revocation_does_not() {
        const LEARNER: u64 = 9;
        for (size, down, lost, expected) in [
            (1, 0, 1, [true, false]),
            (2, 0, 2, [false, true]),
            (3, 0, 2, [false, false]),
            (3, 3, 2, [true, true]),
            (3, 3, 3, [false, false]),
            (4, 3, 2, [false, true]),
            (2, 2, LEARNER, [false, false]),
        ] {
            let ids = (1..=size).chain([LEARNER]);
            let members = ids.clone().map(|id| ListedMember {
                id,
                peer_urls: Vec::new(),
                name: format!("db{id}"),
                client_urls: Vec::new(),
                is_learner: id == LEARNER,
            });
            let up = ids.filter(|id| *id != down).collect();
            let voters = Voters { members: members.collect(), up };
            let on = Installation::unknown();
            let found =
                [voters.loss_by_removing(lost, &on), voters.loss_by_isolating(&[lost], &on)];
            assert_eq!(found.map(|loss| loss.is_some()), expected, "{size} {down} {lost}");
        }
    }
}
