//! Tries the plans on a model of a packaged machine: each kind of machine, each command, an
//! interruption after each step, a reboot, and then each command again.
//!
//! The plans, the guard of the unit's start and the texts of refusals are the product's. What a
//! step does to the machine, and what the cluster answers, is modelled.

mod moves;
mod tests;
mod world;

use std::collections::{BTreeSet, HashMap, VecDeque};

use moves::{Effect, Move};
use world::World;

/// Every state that the moves lead to from the kinds of machines.
struct Graph {
    /// Each with the state and the move by which it was first reached.
    states: HashMap<World, Option<(World, Move)>>,
    effects: HashMap<(World, Move), Effect>,
}

impl Graph {
    fn explore() -> Self {
        let mut graph = Self { states: HashMap::new(), effects: HashMap::new() };
        let mut queue = VecDeque::from(World::kinds());
        graph.states.extend(queue.iter().map(|world| (*world, None)));
        while let Some(world) = queue.pop_front() {
            for taken in Move::all() {
                let effect = taken.apply(world);
                for next in effect.interrupted.iter().chain([&effect.world]) {
                    if !graph.states.contains_key(next) {
                        graph.states.insert(*next, Some((world, taken)));
                        queue.push_back(*next);
                    }
                }
                graph.effects.insert((world, taken), effect);
            }
        }
        graph
    }

    /// The moves that lead to `world`, for a failure's message.
    fn story(&self, world: World) -> String {
        match self.states[&world] {
            None => describe(world),
            Some((before, taken)) => {
                format!("{}\n  {taken:?}\n{}", self.story(before), describe(world))
            }
        }
    }

    /// Whether an operator gets to `goal` who makes the `first` move, repeats it, and follows any
    /// advice that is printed on the way.
    fn advice_leads(&self, from: World, first: Move, goal: impl Fn(&World) -> bool) -> bool {
        let mut worlds = BTreeSet::from([from]);
        let mut moves = BTreeSet::from([first]);
        loop {
            let effects = worlds.iter().flat_map(|it| moves.iter().map(|taken| (*it, *taken)));
            let effects = Vec::from_iter(effects.map(|key| &self.effects[&key]));
            let before = (worlds.len(), moves.len());
            for effect in effects {
                if goal(&effect.world) {
                    return true;
                }
                worlds.insert(effect.world);
                moves.extend(&effect.advice);
            }
            if before == (worlds.len(), moves.len()) {
                return false;
            }
        }
    }
}

/// The fields that differ from those of a new machine.
fn describe(world: World) -> String {
    let [new, this] = [World::default(), world].map(|it| format!("{it:#?}"));
    let changed = this.lines().zip(new.lines()).filter(|(this, new)| this != new);
    Vec::from_iter(changed.map(|(line, _)| line.trim())).join(" ")
}
