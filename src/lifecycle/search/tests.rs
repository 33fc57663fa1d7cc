//! The searches: of today's rules, and of each earlier rule that lost data or accused a member.
//!
//! The long searches of `.ci/run lives` need about 12 GB of memory and an hour of CPU time. Beside
//! the `Bounds`, one limit keeps the number of states manageable: pods with the built-in CAs start from
//! a cluster that already works.
//!
//! No disk or network code runs here; `tests/it/cluster/membership` covers that.

use std::collections::BTreeSet;
use std::time::Instant;

use super::events::{Accident, Bounds, Event, Grain};
use super::properties::{Exception, Violation};
use super::raft::Proposal;
use super::world::{Bug, Group, Setup, World};
use super::{assert_causes, search};

const fn bounds(grain: Grain, max_accidents: usize) -> Bounds {
    Bounds {
        grain,
        max_accidents,
        max_steps: usize::MAX,
        max_steps_of_copies: 4,
        max_steps_beside_copy: 2,
    }
}

/// Each way to run a cluster of `count` machines, with a name for the report.
fn first_states(count: usize) -> Vec<(String, World)> {
    let all = [Setup::Flags, Setup::AutoRejoin, Setup::Packages, Setup::Pods];
    let new = all.map(|setup| (format!("{setup:?}"), World::new(setup, count)));
    let of_go = |setup| (format!("{setup:?}, converted"), World::of_go_etcd(setup, count));
    let with_cas = ("Pods, with CAs".to_owned(), World::with_cas(count));
    new.into_iter().chain([with_cas]).chain([Setup::Flags, Setup::AutoRejoin].map(of_go)).collect()
}

fn search_all(count: usize, bounds: Bounds) -> BTreeSet<Exception> {
    search_each(first_states(count), bounds)
}

/// Fails with the shortest story of each violation, and returns the exceptions that were needed.
fn search_each(firsts: Vec<(String, World)>, bounds: Bounds) -> BTreeSet<Exception> {
    let mut needed = BTreeSet::new();
    for (name, mut first) in firsts {
        // A few steps would not get a cluster this far.
        if bounds.max_steps < usize::MAX && first.logs().next().is_none() {
            first.grow();
        }
        let began = Instant::now();
        let outcome = search(first, bounds);
        println!("{name}: {} states in {:.1?}", outcome.states, began.elapsed());
        assert!(outcome.failures.is_empty(), "{name}:\n{}", outcome.report());
        for (exception, story) in outcome.exceptions {
            if needed.insert(exception) {
                println!("the exception \"{}\" is needed after\n{story}", exception.name());
            }
        }
    }
    needed
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn every_life_with_two_accidents_needs_only_the_exceptions_that_the_manual_names() {
    assert_eq!(search_all(3, bounds(Grain::Coarse, 2)), BTreeSet::from(Exception::ALL));
    let page = include_str!("../../../docs/reference/guarantees.md").to_lowercase();
    for name in Exception::ALL.map(Exception::name) {
        assert!(
            page.contains(&format!("- **{name}**")),
            "docs/reference/guarantees.md lacks \"{name}\""
        );
    }
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn without_an_accident_no_order_of_starts_and_calls_draws_a_verdict() {
    assert_eq!(search_all(3, bounds(Grain::Fine, 0)), BTreeSet::new());
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn the_rules_that_lost_data_or_accused_a_member_are_found_out() {
    let flags = World::new(Setup::Flags, 3);
    let converted = World::of_go_etcd(Setup::Flags, 3);
    let pods = World::new(Setup::Pods, 3);
    let lost_record = pods_after(&[Event::Strike(Accident::LostConfigMap, 0, Group(0))]);
    let short = Bounds { max_steps: 1, ..bounds(Grain::Coarse, 3) };
    assert_eq!(search(lost_record.clone(), short).report(), "");
    let one_accident = bounds(Grain::Coarse, 1);
    for (bug, first, bounds, expected) in [
        (Bug::ConversionForgetsWhoServed, &converted, one_accident, Violation::LostWrite),
        (Bug::StoresHaveNoOrigin, &flags, one_accident, Violation::Differs),
        (Bug::SuspicionConvicts, &flags, bounds(Grain::Fine, 0), Violation::FalseVerdict),
        (Bug::FailedStartCountsAsData, &flags, bounds(Grain::Coarse, 2), Violation::Empty),
        (Bug::ForcesWithoutSurvey, &flags, one_accident, Violation::LostWrite),
        (Bug::AppliedEntriesAreReplaced, &flags, one_accident, Violation::Differs),
        (Bug::RevisionsAreNotCompared, &flags, bounds(Grain::Coarse, 2), Violation::Differs),
        (Bug::ContentsAreNotCompared, &flags, bounds(Grain::Coarse, 2), Violation::Differs),
        (Bug::SurvivorIsNotCompared, &pods, one_accident, Violation::LostWrite),
        (Bug::ClaimsAreNotRead, &lost_record, short, Violation::NewCas),
    ] {
        assert_causes(bug, first, bounds, expected);
    }
}

fn strike(accident: Accident, machine: usize) -> Event {
    Event::Strike(accident, machine, Group(0))
}

fn gather(bits: u8) -> Event {
    Event::Gather(Group(bits), Proposal::Nothing)
}

/// Plays a story in which no property may be violated.
fn after(mut world: World, events: &[Event]) -> World {
    for event in events {
        assert_eq!(world.play(*event), Ok(()), "{event}");
    }
    world
}

#[test]
fn each_refusal_of_an_empty_member_prevents_a_loss() {
    let met = [Event::Start(2, Group(0)), Event::Start(0, Group(0)), Event::Call(0, 2)];
    let write = Event::Gather(Group(0b011), Proposal::Write);
    let unwitnessed = after(after(World::new(Setup::Flags, 3), &met), &[write]);
    let lagging = after(World::new(Setup::Flags, 3), &[gather(0b111), write]);
    let converting = after(World::of_go_etcd(Setup::Flags, 3), &[strike(Accident::Wipe, 0)]);
    for (lifted, first, loss) in [
        (Bug::ServedMemberBeginsAnew, lagging, Violation::LostWrite),
        (Bug::SilenceCountsAsEmpty, unwitnessed, Violation::Empty),
        (Bug::ConversionCountsAsSilence, converting, Violation::Empty),
    ] {
        let short = Bounds { max_steps: 3, ..bounds(Grain::Coarse, first.accidents.len() + 1) };
        assert_eq!(search(first.clone(), short).report(), "");
        assert_causes(lifted, &first, short, loss);
    }
}

#[test]
fn a_forced_member_stops_for_a_recovery_before_or_after_it_and_is_not_forced_again() {
    let forced = strike(Accident::Force, 0);
    let recovered = strike(Accident::Recover, 1);
    for accidents in [[forced, recovered], [recovered, forced]] {
        let split = after(after(World::new(Setup::Flags, 3), &[gather(0b111)]), &accidents);
        let mut earlier = World { bug: Some(Bug::ForcedMemberPollsNobody), ..split.clone() };
        assert_eq!(earlier.play(gather(0b011)), Err(Violation::OutlivesRecovery));
        let met = after(split, &[gather(0b011), Event::Strike(Accident::Force, 0, Group(0b010))]);
        assert!(!met.machines[0].runs && met.machines[1].runs);
        assert_eq!(met.find_way_back(), Ok(()));
    }
}

#[test]
fn members_that_are_reset_one_by_one_form_a_new_cluster() {
    for count in 2..=5 {
        let mut world = World::new(Setup::Flags, count);
        let all = gather(world.all().0);
        world.grow();
        for machine in 1..count {
            world = after(world, &[strike(Accident::Wipe, machine), all]);
            assert!(!world.machines[machine].runs);
        }
        let emptied = after(world, &[strike(Accident::Wipe, 0)]);
        let reset = after(emptied.clone(), &[all]);
        assert_eq!(reset.quorum_of(0, reset.running()), Some(reset.all()));
        if count > 2 {
            let stuck = World { bug: Some(Bug::RefusalOutlastsData), ..emptied };
            assert_eq!(stuck.find_way_back(), Err(Violation::NeedlessRefusal));
        }
    }
}

#[test]
fn a_founder_that_is_emptied_before_any_quorum_joins_once_the_others_have_one() {
    let story = [gather(0b00011), strike(Accident::Wipe, 1), gather(0b00111)];
    let waiting = after(World::new(Setup::Flags, 5), &story);
    assert!(!waiting.machines[1].runs, "the silent machines may have made a quorum with it");
    let joined = after(waiting, &[gather(0b01111), gather(0b01111)]);
    assert_eq!(joined.quorum_of(1, joined.running()), Some(Group(0b01111)));
}

#[test]
fn a_wiped_founder_that_has_reached_a_forced_member_makes_no_quorum_with_a_converted_one() {
    let forced_once = [
        Event::Gather(Group(0b011), Proposal::Write),
        strike(Accident::Copy, 0),
        strike(Accident::Wipe, 0),
        strike(Accident::Force, 1),
        gather(0b011),
        gather(0b101),
    ];
    let forced_twice = [
        Event::GoWrite(Group(0b011)),
        strike(Accident::Force, 2),
        gather(0b101),
        Event::Rejoin(0, Grain::Coarse),
        strike(Accident::Force, 0),
        strike(Accident::Wipe, 2),
        gather(0b101),
        gather(0b111),
    ];
    for (story, wiped) in [(forced_once.as_slice(), 0), (forced_twice.as_slice(), 2)] {
        let world = after(World::of_go_etcd(Setup::Flags, 3), story);
        assert!(world.store(wiped).record.lost);
        assert_eq!(world.find_way_back(), Ok(()));
    }
}

#[test]
fn a_wiped_founder_does_not_pass_the_id_of_a_forced_history_to_a_restored_member() {
    let story = [
        strike(Accident::RestoreAll, 0),
        strike(Accident::Wipe, 0),
        strike(Accident::Force, 1),
        gather(0b011),
        gather(0b101),
    ];
    let world = after(World::new(Setup::Flags, 3), &story);
    assert_ne!(world.store(2).record.lineage.history, world.store(1).record.lineage.history);
}

#[test]
fn a_converted_copy_from_before_its_forced_start_catches_up() {
    let story = [
        gather(0b001),
        strike(Accident::Copy, 0),
        strike(Accident::Force, 0),
        gather(0b011),
        gather(0b011),
        Event::UseSpare(0),
        gather(0b011),
    ];
    let world = after(World::of_go_etcd(Setup::AutoRejoin, 3), &story);
    assert_eq!(world.quorum_of(0, world.running()), Some(Group(0b011)));
}

#[test]
fn a_member_that_joined_after_a_copy_is_not_blamed_for_a_write_of_that_copy() {
    let joining = [
        gather(0b001),
        Event::Gather(Group(0b001), Proposal::Add(1)),
        strike(Accident::Copy, 0),
        Event::Gather(Group(0b011), Proposal::Add(2)),
        gather(0b101),
    ];
    let split = [gather(0b111), Event::UseSpare(0), Event::Gather(Group(0b001), Proposal::Write)];
    let joining = after(World::new(Setup::Packages, 3), &joining);
    for wipes in [&[][..], &[strike(Accident::Wipe, 2)]] {
        let mut world = after(after(joining.clone(), wipes), &split);
        assert_eq!(world.play(gather(0b110)), Err(Violation::LostWriteUnwitnessed), "{wipes:?}");
    }
}

#[test]
fn a_wiped_member_whose_id_no_data_knows_any_more_does_not_wait_for_ever() {
    let rejoin = |machine| Event::Rejoin(machine, Grain::Coarse);
    let rejoin_is_forgotten = [
        gather(0b011),
        strike(Accident::Recover, 0),
        gather(0b011),
        rejoin(1),
        strike(Accident::Wipe, 1),
        gather(0b011),
        strike(Accident::Wipe, 0),
    ];
    let mut world = after(World::new(Setup::Flags, 3), &rejoin_is_forgotten);
    world.play(gather(0b101)).unwrap();
    assert_eq!(world.find_way_back(), Ok(()));

    let removal_is_forgotten = [
        strike(Accident::Wipe, 0),
        gather(0b111),
        strike(Accident::Recover, 1),
        gather(0b110),
        rejoin(2),
        strike(Accident::Recover, 2),
        gather(0b110),
        rejoin(1),
    ];
    let world = after(World::of_go_etcd(Setup::Flags, 3), &removal_is_forgotten);
    assert_eq!(world.find_way_back(), Ok(()));
}

#[test]
fn a_recovery_also_replaces_the_history_that_a_reverted_leader_has_committed() {
    let story = [
        gather(0b001),
        gather(0b110),
        strike(Accident::Revert, 1),
        strike(Accident::Revert, 0),
        Event::GoWrite(Group(0b011)),
        gather(0b111),
        strike(Accident::Recover, 0),
        gather(0b011),
    ];
    assert!(!after(World::of_go_etcd(Setup::Flags, 3), &story).machines[1].runs);
}

/// Three pods that have a write, after these events.
fn pods_after(events: &[Event]) -> World {
    let mut world = World::new(Setup::Pods, 3);
    world.grow();
    world.play(Event::Gather(world.all(), Proposal::Write)).unwrap();
    after(world, events)
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn pods_that_fill_an_emptied_object_without_the_others_are_found_out() {
    let recovered = [strike(Accident::Outage, 0), strike(Accident::Force, 1), gather(0b010)];
    let restored = [strike(Accident::RestoreAll, 0), gather(0b111), strike(Accident::Wipe, 0)];
    let mut rotated = World::with_cas(3);
    rotated.play(strike(Accident::RotatedCas, 2)).unwrap();
    for (bug, first, expected) in [
        (Bug::EmptyRecordConfirms, pods_after(&recovered), Violation::LeftHistory),
        (Bug::RestoreWaitsForNobody, pods_after(&restored), Violation::RepeatedRestore),
        (Bug::FirstCopyRefills, rotated, Violation::OutdatedCas),
    ] {
        let short = Bounds { max_steps: 2, ..bounds(Grain::Coarse, first.accidents.len() + 1) };
        assert_eq!(search(first.clone(), short).report(), "");
        assert_causes(bug, &first, short, expected);
    }
}

/// The long searches, in one module for each of [`first_states`].
macro_rules! long_searches {
    ($($module:ident: $name:literal),*) => {
        #[test]
        fn every_setup_has_its_long_searches() {
            assert!(first_states(3).iter().map(|(name, _)| name).eq([$($name),*]));
        }

        $(mod $module {
            use super::*;

            #[test]
            #[ignore = "takes minutes; the release tier runs it"]
            fn every_order_of_starts_and_calls_with_one_accident() {
                search_setup($name, 3, bounds(Grain::Fine, 1));
            }

            #[test]
            #[ignore = "takes minutes; the release tier runs it"]
            fn every_life_with_three_accidents() {
                search_setup($name, 3, bounds(Grain::Coarse, 3));
            }

            #[test]
            #[ignore = "takes minutes; the release tier runs it"]
            fn short_lives_of_five_machines_with_two_accidents() {
                search_setup($name, 5, Bounds { max_steps: 1, ..bounds(Grain::Coarse, 2) });
            }
        })*
    };
}

fn search_setup(name: &str, count: usize, bounds: Bounds) {
    search_each(first_states(count).into_iter().filter(|(it, _)| it == name).collect(), bounds);
}

long_searches!(
    flags: "Flags",
    auto_rejoin: "AutoRejoin",
    packages: "Packages",
    pods: "Pods",
    pods_with_cas: "Pods, with CAs",
    converted_flags: "Flags, converted",
    converted_auto_rejoin: "AutoRejoin, converted"
);
