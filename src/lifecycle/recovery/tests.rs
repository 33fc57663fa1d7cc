//! Tries every state of three voters and a standby, with each source, on a voter and on the standby.

use super::*;
use crate::history::Lineage;
use crate::{
    Cause, Contents, Entry, Flags, Moved, Note, OpenStore, Remembered, Repair, Step, Store, decide,
    diagnose,
};
use etcd_base::types::ids::ClusterId;

const OLD: HistoryId = HistoryId(7);
const NEW: HistoryId = HistoryId(8);
const STANDBY: u64 = 4;

/// A machine, with the length of its log.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Wiped,
    Stopped(u64),
    Running(u64),
}
use State::{Running, Stopped, Wiped};

fn url(id: u64) -> Url {
    Url::parse(&format!("http://127.0.0.1:{id}")).unwrap()
}

fn listed(id: u64) -> ListedMember {
    let peer_urls = vec![url(id).to_string()];
    ListedMember {
        id,
        client_urls: peer_urls.clone(),
        peer_urls,
        name: format!("m{id}"),
        is_learner: id == STANDBY,
    }
}

fn position(length: u64) -> Position {
    Position { term: 2, index: length, revision: 10 * length.cast_signed() }
}

fn old_record(id: u64) -> HistoryRecord {
    HistoryRecord::new(
        Identity { member: MemberId(id), cluster: ClusterId(9) },
        History::Named(OLD),
    )
}

fn view(record: &HistoryRecord, members: Vec<ListedMember>, length: u64) -> (Url, Standing) {
    let standing = Standing {
        cluster: record.identity.cluster.0,
        member: record.identity.member.0,
        lineage: record.lineage.clone(),
        // It travels as text.
        origin: record.origin.as_ref().and_then(|origin| Origin::parse(&origin.to_string())),
        has_quorum: members.len() == 1,
        is_damaged: false,
        members,
        removed: Vec::new(),
        promotions: Vec::new(),
        position: Some(position(length)),
    };
    (url(standing.member), standing)
}

fn machine(record: &HistoryRecord, has_store: bool) -> Facts {
    let identity = record.identity;
    let id = identity.member.0;
    let store = Store {
        identity,
        lineage: record.lineage.clone(),
        origin: record.origin.clone(),
        is_lost: false,
        exclusion: None,
        departure: Default::default(),
        is_replaced: false,
        damage: None,
    };
    let file = Remembered {
        identity,
        history: record.lineage.history.id(),
        size: 4,
        others: 3,
        store_elsewhere: None,
        path: "/member.json".into(),
        data_dir: "/data".into(),
    };
    let flags = Flags {
        name: format!("m{id}"),
        peer_urls: vec![url(id)],
        standby: id == STANDBY,
        ..Flags::default()
    };
    let contents = if has_store { Contents::Member(store) } else { Contents::EMPTY };
    Facts { member_file: Ok(Some(file)), ..Facts::new(flags, contents) }
}

#[derive(Debug)]
struct Day {
    states: [State; 4],
    own: u64,
    backup: Option<u64>,
}

impl Day {
    fn all() -> impl Iterator<Item = Self> {
        const STATES: [State; 5] = [Wiped, Stopped(1), Stopped(2), Running(1), Running(2)];
        let day = |number: usize| Self {
            states: [1, 5, 25, 125].map(|unit| STATES[number / unit % 5]),
            own: [1, STANDBY][number / 625 % 2],
            backup: [None, Some(1), Some(2)][number / 1250],
        };
        (0..3750).map(day).filter(|day| day.backup.is_some() || day.state(day.own) != Wiped)
    }

    fn state(&self, id: u64) -> State {
        self.states[id as usize - 1]
    }

    /// The length of a log that the recovering machine can find out.
    fn within_reach(&self, id: u64) -> Option<u64> {
        match self.state(id) {
            Running(length) => Some(length),
            Stopped(length) if id == self.own => Some(length),
            _ => None,
        }
    }

    fn facts(&self, id: u64) -> RecoveryFacts {
        let members = || (1..=4).map(listed).collect();
        let running = |id| match self.state(id) {
            Running(length) => Some(view(&old_record(id), members(), length)),
            _ => None,
        };
        RecoveryFacts {
            start: machine(&old_record(id), self.state(id) != Wiped),
            survey: Survey { views: (1..=4).filter_map(running).collect(), failures: Vec::new() },
            stored: match self.state(id) {
                Stopped(length) => Some((position(length), members())),
                _ => None,
            },
            committed: None,
            backup: self.backup.map(position),
            backup_members: self.backup.iter().flat_map(|_| 1..=4).collect(),
            is_repeated: false,
        }
    }

    fn recovered(&self) -> HistoryRecord {
        let plan = plan_recovery(&self.facts(self.own)).unwrap();
        plan.record(plan.identity.unwrap(), NEW, 1000)
    }
}

#[test]
fn force_is_needed_exactly_if_a_majority_or_newer_data_is_within_reach() {
    for day in Day::all() {
        let plan = plan_recovery(&day.facts(day.own)).unwrap();
        let source = day.backup.or(day.within_reach(day.own)).unwrap();
        let newest = (1..=4).filter_map(|id| day.within_reach(id)).fold(source, u64::max);
        let voters = (1..=3).filter_map(|id| day.within_reach(id)).count();
        assert_eq!(plan.objections.is_empty(), voters < 2 && newest == source, "{day:?}");
        assert_eq!(plan.highest, position(newest), "{day:?}");
        assert!(!plan.is_done, "{day:?}");
    }
}

/// Three running voters, of which those in `moved` have other peer URLs than the listed ones.
fn after_a_move(moved: &[u64]) -> RecoveryFacts {
    let day = Day { states: [Running(1), Running(1), Running(1), Wiped], own: 1, backup: None };
    let mut facts = day.facts(1);
    for (at, standing) in &mut facts.survey.views {
        if moved.contains(&standing.member) {
            *at = url(100 + standing.member);
        }
    }
    if moved.contains(&1) {
        facts.start.flags.peer_urls = vec![url(101)];
        let present = vec![url(101).to_string()];
        facts.start.moved.push(Moved {
            listed: listed(1).peer_urls,
            present,
            command: String::new(),
        });
    }
    facts
}

#[test]
fn a_majority_is_no_objection_once_all_its_voters_have_moved() {
    let objections = |facts: &RecoveryFacts| plan_recovery(facts).unwrap().objections;
    for moved in [&[][..], &[1], &[2], &[1, 2], &[2, 3]] {
        let facts = after_a_move(moved);
        assert_eq!(objections(&facts), [Objection::Majority], "{moved:?}");
        assert_eq!(facts.has_moved(), moved.contains(&1));
    }
    let mut facts = after_a_move(&[1, 2, 3]);
    assert_eq!(objections(&facts), []);
    facts.survey.views[1].1.has_quorum = true;
    assert_eq!(objections(&facts), [Objection::Serves("m2".to_owned())]);
}

#[test]
fn a_replaced_member_that_has_moved_is_awaited_only_if_it_has_a_quorum() {
    let mut facts = after_a_move(&[1, 2]);
    let plan = plan_recovery(&facts).unwrap();
    facts.survey.views[0] =
        view(&plan.record(plan.identity.unwrap(), NEW, 1000), vec![listed(1)], 9);
    let awaited =
        |survey: &Survey<Standing>| survey.replaced().map(Standing::name).collect::<Vec<_>>();
    assert_eq!(awaited(&facts.survey), ["m3"]);
    facts.survey.views[1].1.has_quorum = true;
    assert_eq!(awaited(&facts.survey), ["m2", "m3"]);
}

#[test]
fn every_former_member_gives_way_and_rejoins_and_none_begins_a_second_history() {
    for day in Day::all() {
        let record = day.recovered();
        assert_eq!(record.witness().succeeds(History::Named(OLD)), Some(NEW), "{day:?}");
        assert_eq!(record.witness().succeeds(History::Named(NEW)), None, "{day:?}");
        for id in (1..=4).filter(|id| *id != day.own) {
            let mut facts = day.facts(id);
            facts.survey.views.retain(|(_, it)| it.member != day.own);
            facts.survey.views.push(view(
                &record,
                vec![ListedMember { is_learner: false, ..listed(day.own) }],
                100,
            ));
            let Ok(Repair::Rejoin { contact, cause, entry }) =
                diagnose(&facts.start, &facts.survey)
            else {
                panic!("m{id} does not rejoin: {day:?}");
            };
            assert_eq!(contact.history, Some(NEW), "{day:?}");
            assert_eq!(cause == Cause::NoStore, day.state(id) == Wiped, "{day:?}");
            assert_eq!(entry, if id == STANDBY { Entry::Standby(None) } else { Entry::Add });
            let second = plan_recovery(&facts).unwrap();
            assert_eq!(second.objections[0], Objection::Recovered(format!("m{}", day.own)));
            assert!(!second.objections[0].can_be_forced());

            let Some((_, members)) = facts.stored else { continue };
            facts.start.flags.force_new = true;
            facts.start.open =
                Some(OpenStore { identity: old_record(id).identity, is_log_empty: false, members });
            facts.start.standings = Some(facts.survey);
            assert!(matches!(decide(&facts.start), Step::Resume(Note::NotForced(_))), "{day:?}");
        }
    }
}

#[test]
fn a_repeated_run_acts_once_and_a_later_one_remembers_the_earlier_histories() {
    let mut record = old_record(1);
    for round in 100..140 {
        let mut facts = RecoveryFacts {
            committed: None,
            start: machine(&record, true),
            survey: Survey { views: vec![view(&record, vec![listed(1)], 5)], failures: Vec::new() },
            stored: None,
            backup: Some(position(1)),
            backup_members: vec![1],
            is_repeated: true,
        };
        let repeated = plan_recovery(&facts).unwrap();
        assert!(repeated.is_done && repeated.objections.is_empty());
        facts.is_repeated = false;
        let later = plan_recovery(&facts).unwrap();
        assert!(!later.is_done && later.objections.len() == 2);
        assert_eq!(later.replaced.len(), MAX_REPLACED.min(round as usize - 99));
        assert_eq!(Lineage::of(History::Named(later.replaced[0])), record.lineage);
        record = later.record(record.identity, HistoryId(round), 1000);
        facts.start = machine(&record, true);
        facts.survey.views.clear();
        assert_eq!(plan_recovery(&facts).unwrap().highest.revision, 1000, "of an unread store");
    }
}

#[test]
fn a_member_that_has_joined_under_an_earlier_release_learns_what_was_replaced() {
    let recovered = Day::all().next().unwrap().recovered();
    let mut joined = HistoryRecord { origin: Origin::parse("restored 1000"), ..recovered.clone() };
    joined.learn(&recovered.witness(), |_| true);
    assert_eq!(joined, recovered);
}

#[test]
fn a_higher_revision_of_another_cluster_is_not_taken_for_newer_data() {
    for day in Day::all().filter(|day| day.backup == Some(2)) {
        let facts = RecoveryFacts { backup_members: vec![11, 12], ..day.facts(day.own) };
        let objections = plan_recovery(&facts).unwrap().objections;
        for id in 1..=4 {
            let objects = objections.contains(&Objection::Unrelated(format!("m{id}")));
            assert_eq!(objects, day.within_reach(id) == Some(1), "{day:?}");
        }
    }
}
