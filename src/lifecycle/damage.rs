//! When a store that is damaged or differs is set aside without an operator.

use super::diagnose::diagnose;
use super::facts::Facts;
use super::peers::{Standing, Survey};
use super::record::Exclusion;
use super::refusal::Obstacle;
use super::repair::{Cause, Contact, Entry, Repair};
use etcd_base::types::ids::MemberId;

/// With this many damaged stores set aside, the disk counts as failing.
const MAX_KEPT: usize = 8;
/// With this many stores set aside for differing, the next one is left to an operator.
const MAX_DIFFERING_KEPT: usize = 3;

/// What is known of a store that is damaged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// The error with which the store fails to open. Without one, it may still vote and serve.
    pub fatal: Option<String>,
    /// The number of damaged stores that this machine has set aside, and still keeps.
    pub kept: usize,
    /// Whether a new store beside this one would leave the disk too full.
    pub lacks_room: bool,
}

/// The repair that this machine makes by itself, of those that `diagnose` finds.
pub fn automatic_repair(facts: &Facts, survey: &Survey<Standing>) -> Result<Repair, Obstacle> {
    let repair = diagnose(facts, survey)?;
    let mends_all = facts.flags.auto_rejoin || facts.pod.is_some();
    let exclusion = facts.contents.store().and_then(|store| store.exclusion);
    let is_replaced = facts.contents.data().is_some_and(|store| store.is_replaced);
    match &repair {
        // It would remove the original while that reboots. A pod is the only one with its name.
        _ if exclusion == Some(Exclusion::SecondProcess) && facts.pod.is_none() => {
            Ok(Repair::Nothing)
        }
        // It has lost nothing, and may have writes that the rest of the replaced history lacks.
        Repair::Rejoin { cause: Cause::LostData, .. } if is_replaced => Ok(Repair::Nothing),
        // Only an operator takes a vote away.
        Repair::Rejoin { cause: Cause::Demoted, .. } => Ok(Repair::Nothing),
        // The cluster has agreed to this one already, before an interruption.
        Repair::Rejoin { entry: Entry::Listed { .. }, .. } => Ok(repair),
        Repair::Rejoin { cause: Cause::Damaged, contact, .. } => {
            check_is_safe(facts, survey, contact).map(|()| repair)
        }
        _ if repair.is_needed() && !mends_all => Ok(Repair::Nothing),
        Repair::Rejoin { cause: Cause::Differs, .. }
            if facts.differing_kept >= MAX_DIFFERING_KEPT =>
        {
            Err(Obstacle::KeepsDiffering { kept: facts.differing_kept })
        }
        _ => Ok(repair),
    }
}

fn check_is_safe(
    facts: &Facts,
    survey: &Survey<Standing>,
    contact: &Contact,
) -> Result<(), Obstacle> {
    let own = facts.contents.store().map(|store| store.identity.member).unwrap_or_default();
    let of_contact = survey.views.iter().find(|(url, _)| *url == contact.url);
    let (Some((_, standing)), Some(damage)) = (of_contact, facts.contents.damage()) else {
        return Err(Obstacle::NoHealthyQuorum);
    };
    let is_healthy = |id: u64| {
        survey.views.iter().any(|(_, view)| {
            view.member == id
                && view.cluster == contact.cluster
                && view.lineage.history.id() == contact.history
                && !view.is_damaged
        })
    };
    if damage.kept >= MAX_KEPT {
        return Err(Obstacle::FailingDisk { kept: damage.kept });
    }
    if damage.lacks_room {
        return Err(Obstacle::NoRoom);
    }
    if let Some(other) = standing.promotions.iter().find(|id| **id != own.0) {
        return Err(Obstacle::OtherRejoins(MemberId(*other)));
    }
    if standing.has_majority_without(own, is_healthy) {
        Ok(())
    } else {
        Err(Obstacle::NoHealthyQuorum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Lineage;
    use crate::{Contents, Flags, ListedMember, Step, Store, decide};
    use etcd_base::types::identity::Identity;
    use etcd_base::types::ids::ClusterId;
    use etcd_base::types::url::Url;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Peer {
        Down,
        Damaged,
        Healthy,
    }

    fn url(id: u64) -> Url {
        Url::parse(&format!("http://127.0.0.1:{id}")).unwrap()
    }

    /// Member 1 has the damage. The others have the IDs from 2 on.
    fn facts(damage: &Damage, peers: &[Peer], promotions: &[u64]) -> Facts {
        let listed = |id| ListedMember {
            id,
            peer_urls: vec![url(id).to_string()],
            name: format!("m{id}"),
            client_urls: vec![String::new()],
            is_learner: false,
        };
        let lineage = Lineage::parse("7 1=a").unwrap();
        let standing = |member, peer: Peer| Standing {
            cluster: 9,
            member,
            lineage: lineage.clone(),
            origin: None,
            has_quorum: true,
            is_damaged: peer == Peer::Damaged,
            members: (1..=peers.len() as u64 + 1).map(listed).collect(),
            removed: Vec::new(),
            promotions: promotions.to_vec(),
            position: None,
        };
        let up = (2..).zip(peers).filter(|(_, peer)| **peer != Peer::Down);
        let views = up.map(|(id, peer)| (url(id), standing(id, *peer))).collect();
        let store = Store {
            identity: Identity { member: MemberId(1), cluster: ClusterId(9) },
            lineage: lineage.clone(),
            origin: None,
            is_lost: false,
            exclusion: None,
            departure: Default::default(),
            is_replaced: false,
            damage: Some(damage.clone()),
        };
        let flags = Flags { peer_urls: vec![url(1)], rejoins_on_damage: true, ..Flags::default() };
        Facts {
            standings: Some(Survey { views, failures: Vec::new() }),
            ..Facts::new(flags, Contents::Member(store))
        }
    }

    /// Every state of the others, in clusters of one to five members.
    fn all_peers() -> Vec<Vec<Peer>> {
        let states = [Peer::Down, Peer::Damaged, Peer::Healthy];
        let nth =
            |count: u32, n: usize| (0..count).map(|at| states[n / 3usize.pow(at) % 3]).collect();
        (0..5).flat_map(|count| (0..3usize.pow(count)).map(move |n| nth(count, n))).collect()
    }

    fn all_damage() -> Vec<Damage> {
        let damage = |switches: u8| Damage {
            fatal: (switches & 1 != 0).then(|| "a checksum does not match".to_owned()),
            kept: MAX_KEPT - usize::from(switches & 2 == 0),
            lacks_room: switches & 4 != 0,
        };
        (0..8).map(damage).collect()
    }

    #[test]
    fn a_store_that_differs_is_set_aside_only_on_request_and_not_for_ever() {
        let mut facts = facts(&Damage::default(), &[Peer::Healthy; 2], &[]);
        let Contents::Member(store) = &mut facts.contents else { panic!("no store") };
        store.damage = None;
        store.is_lost = true;
        store.exclusion = Some(Exclusion::Differs);
        for (auto_rejoin, kept) in [(false, 0), (true, 0), (true, 2), (true, 3)] {
            facts.flags.auto_rejoin = auto_rejoin;
            facts.differing_kept = kept;
            let repair = automatic_repair(&facts, facts.standings.as_ref().unwrap());
            let sets_aside = matches!(repair, Ok(Repair::Rejoin { cause: Cause::Differs, .. }));
            assert_eq!(sets_aside, auto_rejoin && kept < 3, "{repair:?}");
        }
    }

    #[test]
    fn a_damaged_store_is_given_up_exactly_when_a_healthy_majority_and_the_disk_allow_it() {
        for peers in all_peers() {
            let healthy = peers.iter().filter(|peer| **peer == Peer::Healthy).count();
            for (damage, promotions) in
                all_damage().iter().flat_map(|damage| [(damage, &[][..]), (damage, &[9])])
            {
                let step = decide(&facts(damage, &peers, promotions));
                let is_allowed = 2 * healthy > peers.len() + 1
                    && promotions.is_empty()
                    && damage.kept < MAX_KEPT
                    && !damage.lacks_room;
                let is_expected = match step {
                    Step::Repair(Repair::Rejoin { cause: Cause::Damaged, .. }) => is_allowed,
                    Step::OpenStore => !is_allowed && damage.fatal.is_none(),
                    Step::Wait(_) | Step::Refuse(_) => !is_allowed && damage.fatal.is_some(),
                    _ => false,
                };
                assert!(is_expected, "{step:?} for {damage:?}, {peers:?}, {promotions:?}");
            }
        }
    }

    #[test]
    fn damage_does_not_bring_back_a_member_that_was_removed() {
        let mut facts = facts(&Damage::default(), &[Peer::Healthy; 2], &[]);
        for (_, standing) in &mut facts.standings.as_mut().unwrap().views {
            standing.members.remove(0);
            standing.removed.push(1);
        }
        assert_eq!(decide(&facts), Step::OpenStore);
        facts.flags.auto_rejoin = true;
        assert!(matches!(decide(&facts), Step::Repair(_)));
    }
}
