//! Plays every short life of a cluster through [`super::decide`] and the rules for members that
//! meet, breadth first, so that a failure comes with its shortest story.
//!
//! Raft is trusted, and is one step: a leader is elected, and its quorum takes its log. Any machine
//! may be down or cut off at any step, so that is a choice of each step and not part of the state.
//!
//! | file | subject |
//! |---|---|
//! | `world.rs` | the machines, their disks and their abstract logs |
//! | `entries.rs` | the entries of a log, and their trail |
//! | `events.rs` | what can happen next: steps and accidents |
//! | `starts.rs` | a start and `etcd rejoin`, with the facts that they would find |
//! | `pods.rs` | the ConfigMap, the Secret of the CAs, and what volumes remember of them |
//! | `raft.rs` | calls, elections and writes |
//! | `recovering.rs` | `etcd recover`, and the members that stop for it |
//! | `comparing.rs` | members that differ, and second processes |
//! | `properties.rs` | what must hold, and the named exceptions |
//! | `refusals.rs` | machines that wait, and what a refusal must protect |
//! | `way_back.rs` | the advised commands |
//! | `fingerprint.rs` | which states count as the same |

mod comparing;
mod entries;
mod events;
mod fingerprint;
mod pods;
mod properties;
mod raft;
mod recovering;
mod refusals;
mod starts;
mod tests;
mod way_back;
mod world;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::fmt;

use events::{Accident, Bounds, Event};
use properties::{Exception, Violation};
use world::{Bug, World};

/// What a search has seen.
#[derive(Default)]
struct Outcome {
    states: usize,
    /// The shortest story that needs each exception.
    exceptions: BTreeMap<Exception, String>,
    /// The violations that no exception covers, once for each set of accidents, as they were found.
    failures: Vec<Failure>,
}

impl Outcome {
    fn has(&self, violation: Violation) -> bool {
        self.failures.iter().any(|failure| failure.violation == violation)
    }

    fn report(&self) -> String {
        self.failures.iter().map(Failure::to_string).collect()
    }
}

struct Failure {
    violation: Violation,
    accidents: Vec<Accident>,
    story: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?} with {:?}, after\n{}", self.violation, self.accidents, self.story)
    }
}

/// How each state was first reached: from which earlier one, and by which event.
struct Paths(Vec<(usize, Event)>);

impl Paths {
    /// State 0 is the first one, and state `n` is the result of entry `n - 1`.
    fn story(&self, mut state: usize, last: Option<Event>) -> String {
        let mut events = Vec::from_iter(last);
        while let Some(entry) = state.checked_sub(1) {
            let (parent, event) = self.0[entry];
            events.push(event);
            state = parent;
        }
        events.iter().rev().map(|event| format!("  {event}\n")).collect()
    }
}

struct Search {
    bounds: Bounds,
    outcome: Outcome,
    paths: Paths,
    seen: HashSet<u64>,
    queue: VecDeque<(usize, World)>,
    /// The results of accidents, by fingerprint. They wait until all lives with fewer accidents are
    /// played, so that each state is seen with the fewest.
    struck: BTreeMap<u64, (usize, Event, World)>,
}

/// Continues after a violation, so that one fault cannot hide another.
fn search(first: World, bounds: Bounds) -> Outcome {
    search_until(first, bounds, |_| false)
}

/// A planted bug may cause several violations, whose order depends on the fingerprints.
#[track_caller]
fn assert_causes(bug: Bug, first: &World, bounds: Bounds, expected: Violation) {
    let planted = World { bug: Some(bug), ..first.clone() };
    let outcome = search_until(planted, bounds, |outcome| outcome.has(expected));
    assert!(outcome.has(expected), "{bug:?} causes no {expected:?}:\n{}", outcome.report());
}

fn search_until(first: World, bounds: Bounds, is_enough: impl Fn(&Outcome) -> bool) -> Outcome {
    let mut search = Search {
        bounds,
        outcome: Outcome::default(),
        paths: Paths(Vec::new()),
        seen: HashSet::from([first.fingerprint()]),
        queue: VecDeque::from([(0, first)]),
        struck: BTreeMap::new(),
    };
    while !is_enough(&search.outcome) {
        match search.queue.pop_front() {
            Some((state, world)) => search.expand(state, &world),
            None if search.struck.is_empty() => break,
            None => {
                let mut struck = Vec::from_iter(std::mem::take(&mut search.struck).into_values());
                struck.sort_by_key(|(parent, ..)| *parent);
                for (parent, event, world) in struck {
                    search.reach(parent, event, world);
                }
            }
        }
    }
    Outcome { states: search.seen.len(), ..search.outcome }
}

impl Search {
    fn expand(&mut self, state: usize, world: &World) {
        let mut leads_on = false;
        for event in world.events(self.bounds) {
            let mut next = world.clone();
            if let Err(violation) = next.play(event)
                && !self.judge(&next, violation, state, Some(event))
            {
                continue;
            }
            if let Event::Strike(..) = event {
                next.steps = 0;
                self.struck.entry(next.fingerprint()).or_insert((state, event, next));
            } else if next != *world {
                next.steps += 1;
                leads_on |= self.reach(state, event, next) && event.needs_no_operator();
            }
        }
        // A state that leads to a later one by itself has that one's way back.
        if !leads_on && let Err(violation) = world.clone().find_way_back() {
            self.judge(world, violation, state, None);
        }
    }

    /// Returns whether the state is new.
    fn reach(&mut self, parent: usize, event: Event, world: World) -> bool {
        let is_new = self.seen.insert(world.fingerprint());
        if is_new {
            self.paths.0.push((parent, event));
            self.queue.push_back((self.paths.0.len(), world));
        }
        is_new
    }

    /// Returns whether the life continues.
    fn judge(
        &mut self,
        world: &World,
        violation: Violation,
        state: usize,
        last: Option<Event>,
    ) -> bool {
        let story = || self.paths.story(state, last);
        match Exception::covering(violation, world) {
            Some(exception) => {
                self.outcome.exceptions.entry(exception).or_insert_with(story);
                matches!(violation, Violation::SecondHistory | Violation::UnnoticedByStrangers)
            }
            None => {
                let is_same =
                    |it: &Failure| it.violation == violation && it.accidents == world.accidents;
                if !self.outcome.failures.iter().any(is_same) {
                    let accidents = world.accidents.clone();
                    self.outcome.failures.push(Failure { violation, accidents, story: story() });
                }
                false
            }
        }
    }
}
