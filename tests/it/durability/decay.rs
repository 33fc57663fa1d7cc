//! Damages random bytes of random files in the state database.
//! `DECAY_ROUNDS` sets the number of rounds and draws a new seed, and `DECAY_SEED` repeats a run.

use std::fs;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use super::damage::{SMALL, copy, cut, flip, outcome, stop, used, write_and_compact};
use super::number;
use super::power::walk;
use super::subject::Subject;

/// Default number of rounds; `DECAY_ROUNDS` overrides it.
const ROUNDS: usize = 12;

fn files(root: &Path) -> Vec<PathBuf> {
    let all = walk(root).into_iter();
    let mut files: Vec<PathBuf> =
        all.filter(|(_, is_folder)| !is_folder).map(|(path, _)| path).collect();
    files.sort();
    files
}

/// Damages a file at random, and returns a description.
fn harm(path: &Path, rng: &mut Rng) -> String {
    // A journal is mostly preallocated zeros, so usually aim at the used part.
    let length = fs::metadata(path).unwrap().len();
    let end = if rng.usize(..4) == 0 { length } else { used(path) };
    let way = rng.usize(..5);
    if way == 0 || end == 0 {
        fs::remove_file(path).unwrap();
        return "is deleted".to_owned();
    }
    let offset = rng.usize(..usize::try_from(end).unwrap()) as u64;
    if way == 1 {
        cut(path, offset);
        return format!("ends at byte {offset}");
    }
    let bit = rng.usize(..8);
    flip(path, offset, bit);
    format!("has another bit {bit} in byte {offset}")
}

/// The member must never serve wrong data. It may refuse to start or read if it names the damage,
/// and may ignore damage to unused data or data that the WAL replays.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_anywhere_in_the_state_is_named_or_does_no_harm() {
    let rounds = number("DECAY_ROUNDS", ROUNDS);
    let seed = super::seed("DECAY_SEED", "DECAY_ROUNDS");
    eprintln!("DECAY_SEED={seed} DECAY_ROUNDS={rounds}");
    let mut rng = Rng::with_seed(seed as u64);
    let killed = Subject::new(&[]);
    let (process, url) = killed.start(&SMALL).serving("a start");
    let expected_hash = write_and_compact(&url).await;
    stop(process, false);
    let stopped = copy(&killed);
    let (process, _) = stopped.start(&SMALL).serving("a start after a kill");
    stop(process, true);
    for round in 0..rounds {
        let (original, end) = if rng.bool() { (&killed, "a kill") } else { (&stopped, "a stop") };
        let subject = copy(original);
        let files = files(&subject.data().join("member/state"));
        let path = &files[rng.usize(..files.len())];
        let harm = harm(path, &mut rng);
        eprintln!("DECAY_SEED={seed}, round {round}, after {end}: {} {harm}", path.display());
        let (outcome, said) = outcome(&subject, path, expected_hash).await;
        eprintln!("{outcome:?} {said}");
    }
}
