//! Acknowledged writes must survive crashes, power cuts, and failing or full disks.

mod crash;
pub(crate) mod damage;
mod decay;
mod encrypted;
mod faults;
mod first_start;
mod format_page;
pub(crate) mod full;
mod full_at_once;
mod full_in_a_cluster;
mod history;
mod killed;
mod large_batches;
mod leftovers;
pub(crate) mod power;
mod released;
mod replay;
mod subject;
mod tools;
mod trace;
mod upgrade;

/// Reads a number from an environment variable.
fn number(name: &str, default: usize) -> usize {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    }
}

/// The seed in the variable `name`. Without it, a run whose length the variable `rounds` sets makes
/// new choices, and any other makes the same ones every time.
fn seed(name: &str, rounds: &str) -> usize {
    let is_long = std::env::var_os(rounds).is_some();
    number(name, if is_long { usize::try_from(std::process::id()).unwrap() } else { 1 })
}
