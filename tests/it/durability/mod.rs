//! What a crash, a power cut, a failing or a full disk must not do to what was acknowledged.

mod content;
mod crash;
mod damage;
mod decay;
mod faults;
mod full;
mod full_at_once;
mod full_in_a_cluster;
mod history;
mod killed;
mod power;
mod replay;
pub(crate) mod shim;
mod subject;
mod tools;
mod trace;
mod upgrade;

/// A number from the environment.
fn number(name: &str, default: usize) -> usize {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    }
}
