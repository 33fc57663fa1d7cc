//! The properties that hold in every state.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::Graph;
use super::moves::{Failure, Move, Verb};
use super::world::{Old, Record, World};

static GRAPH: LazyLock<Graph> = LazyLock::new(Graph::explore);

/// Fails with the shortest story of each problem.
fn holds(problem: impl Fn(World) -> Option<String>) {
    assert!(GRAPH.states.len() > 500, "only {} states were reached", GRAPH.states.len());
    let found = GRAPH.states.keys().filter_map(|world| Some((problem(*world)?, *world)));
    let mut stories = Vec::from_iter(found.map(|(problem, world)| (GRAPH.story(world), problem)));
    stories.sort_by_key(|(story, _)| (story.lines().count(), story.len()));
    let mut seen = BTreeSet::new();
    let distinct = stories.iter().filter(|(_, problem)| seen.insert(problem)).take(8);
    let told = Vec::from_iter(distinct.map(|(story, problem)| format!("{story}\n{problem}")));
    assert!(told.is_empty(), "{} states, such as:\n{}", stories.len(), told.join("\n\n"));
}

fn outcome(world: World, taken: Move) -> String {
    match &GRAPH.effects[&(world, taken)].failure {
        Some(Failure::Refused { text, .. } | Failure::Failed(text)) => format!("{taken:?}: {text}"),
        None => format!("{taken:?} succeeds"),
    }
}

#[test]
#[ignore = "a search"]
fn no_empty_store_is_served_where_a_members_data_is_known() {
    holds(|world| world.has_hidden_data.then(|| "the unit has served in its place".to_owned()));
}

#[test]
#[ignore = "a search"]
fn no_store_is_set_aside_without_consent() {
    holds(|world| world.has_dropped_data.then(|| "a store with keys is gone".to_owned()));
}

#[test]
#[ignore = "a search"]
fn a_refusal_changes_nothing() {
    let moves = Move::all();
    holds(|world| {
        moves.iter().find_map(|taken| {
            let effect = &GRAPH.effects[&(world, *taken)];
            let Some(Failure::Refused { text, before }) = &effect.failure else { return None };
            (effect.world != *before)
                .then(|| format!("{taken:?} leaves {:?}: {text}", effect.world))
        })
    });
}

#[test]
#[ignore = "a search"]
fn the_advice_of_every_command_leads_to_a_serving_member() {
    let mut moves = Move::all();
    moves.retain(|taken| matches!(taken, Move::Run(_) | Move::Enable));
    holds(|world| {
        let serves = |world: &World| world.runs || world.old_runs;
        let stuck = moves.iter().find(|taken| !GRAPH.advice_leads(world, **taken, serves))?;
        Some(outcome(world, *stuck))
    });
}

#[test]
#[ignore = "a search"]
fn a_known_member_can_be_taken_over_from_every_state() {
    holds(|world| {
        let is_known = world.record == Record::Kept || world.old_runs;
        let is_movable = [Old::Shell, Old::Unit].contains(&world.old);
        if !is_known || !is_movable || world.wants_separate || world.has_replaced_old() {
            return None;
        }
        let is_done = |world: &World| world.is_taken_over() && world.runs;
        let mut moves = [Verb::Init, Verb::Join].map(Move::run).into_iter();
        let stuck = moves.find(|taken| !GRAPH.advice_leads(world, *taken, is_done))?;
        Some(outcome(world, stuck))
    });
}
