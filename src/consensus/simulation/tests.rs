//! Many seeds; the same seed twice; one.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use super::{child, cuts, run};
use crate::types::clock::Clock;

/// How the line of a seed begins that went well.
const RIGHT: &str = "all is right: ";
/// Seeds of a usual run; `.ci/run faults` plays more.
const SEEDS: u64 = 40;

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

/// What a seed that went well says last; the rest of its output otherwise.
fn play(seed: u64) -> Result<String, String> {
    play_broken(seed, "")
}

/// The same with something broken on purpose.
fn play_broken(seed: u64, broken: &str) -> Result<String, String> {
    play_steps(seed, broken, Path::new(""))
}

/// The same with the steps of a scenario.
fn play_steps(seed: u64, broken: &str, script: &Path) -> Result<String, String> {
    told(&child::run("one_seed_in_this_process", seed, broken, script))
}

/// What a process says last if all went well; the rest of its output otherwise.
fn told(output: &Output) -> Result<String, String> {
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    let report = said.lines().find(|line| line.starts_with(RIGHT)).map(str::to_owned);
    report.filter(|_| output.status.success()).ok_or_else(|| format!("{told}\n{said}"))
}

#[test]
fn whatever_fails_no_promise_is_broken() {
    if let Some(seed) = variable("SIMULATION_SEED") {
        println!("{}", play(seed).unwrap_or_else(|said| panic!("seed {seed}: {said}")));
        return;
    }
    let seeds = variable("SIMULATION_SEEDS").unwrap_or(SEEDS);
    let first = variable("SIMULATION_FIRST").unwrap_or(1);
    let began = Clock.now();
    let (next, failed) = (AtomicU64::new(first), AtomicUsize::new(0));
    let lane = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + seeds {
                return;
            }
            if let Err(said) = play(seed) {
                failed.fetch_add(1, Ordering::Relaxed);
                eprintln!("{said}\nagain: SIMULATION_SEED={seed} cargo test --lib simulation");
            }
        }
    };
    let lanes = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        (0..lanes).for_each(|_| {
            scope.spawn(lane);
        });
    });
    let (failed, took) = (failed.into_inner(), Clock.now() - began);
    println!("{seeds} seeds from {first} on took {took:?}, {failed} failed");
    assert_eq!(failed, 0, "seeds failed; what they said stands above");
}

#[test]
fn scenarios_written_by_hand_go_well() {
    let mut scripts: Vec<PathBuf> = match std::env::var_os("SIMULATION_SCRIPT") {
        Some(path) => vec![path.into()],
        None => {
            let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/consensus/simulation/scenarios");
            std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
        }
    };
    scripts.sort();
    for script in scripts {
        for seed in 1..=3 {
            let played = play_steps(seed, "", &script);
            assert!(played.is_ok(), "{}, seed {seed}: {}", script.display(), played.unwrap_err());
        }
    }
}

#[test]
fn the_lock_scenario_finds_a_cleanup_that_deletes_the_key_of_a_later_call() {
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/consensus/simulation/scenarios/lock-is-abandoned-at-a-partitioned-member.txt"
    );
    let said = play_steps(1, "cleanups", Path::new(script)).unwrap_err();
    assert!(said.contains("two holders"), "{said}");
}

#[test]
fn promises_that_are_broken_are_found_out() {
    let signs: [(&str, &[&str]); 3] = [
        ("answers", &["lost:", "no register", "does not start"]),
        ("reads", &["no register"]),
        ("cleanups", &["two holders"]),
    ];
    for (broken, signs) in signs {
        let found = (1..=30).find_map(|seed| {
            let said = play_broken(seed, broken).err()?;
            signs.iter().any(|sign| said.contains(sign)).then_some((seed, said))
        });
        let Some((seed, said)) = found else { panic!("nobody noticed the broken {broken}") };
        let again = play_broken(seed, broken).err().unwrap_or_default();
        // What follows is the panic's, with numbers of threads and its time.
        let finding = |said: &str| said.lines().next().map(str::to_owned);
        assert_eq!(
            finding(&again),
            finding(&said),
            "seed {seed} fails in another way when played again"
        );
    }
}

#[test]
fn a_seed_is_played_again_event_by_event() {
    for seed in [1, 2, 3] {
        assert_eq!(play(seed), play(seed), "seed {seed}");
    }
}

/// Members of the clusters whose networks are cut, and how many processes share them.
const CUT: [(usize, usize); 3] = [(3, 1), (4, 2), (5, 6)];

/// The seeds of those processes: `count * 100 + lane`.
#[test]
fn whoever_is_connected_with_enough_others_goes_on_soon() {
    let lanes =
        CUT.iter().flat_map(|(count, lanes)| (0..*lanes).map(move |lane| count * 100 + lane));
    let next = std::sync::Mutex::new(lanes);
    let work = || {
        let mut failed = Vec::new();
        loop {
            let Some(seed) = next.lock().unwrap().next() else { return failed };
            match told(&child::run("cuts_in_this_process", seed as u64, "", Path::new(""))) {
                Ok(said) => println!("{said}"),
                Err(said) => failed.push(said),
            }
        }
    };
    let processes = std::thread::available_parallelism().map_or(1, usize::from);
    let failed: Vec<String> = std::thread::scope(|scope| {
        let all: Vec<_> = (0..processes).map(|_| scope.spawn(work)).collect();
        all.into_iter().flat_map(|one| one.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
#[ignore = "is started by another one, in a process prepared for it"]
fn cuts_in_this_process() {
    in_this_process(async |seed, folder| {
        let (count, lane) =
            (usize::try_from(seed).unwrap() / 100, usize::try_from(seed).unwrap() % 100);
        let lanes = CUT.iter().find(|(members, _)| *members == count).unwrap().1;
        cuts::play(seed, folder, count, (lane, lanes)).await
    });
}

#[test]
#[ignore = "is started by the others, in a process prepared for it"]
fn one_seed_in_this_process() {
    in_this_process(run::play);
}

fn in_this_process(play: impl AsyncFnOnce(u64, &Path) -> Result<String, String>) {
    let seed = variable("SIMULATION_SEED").expect("SIMULATION_SEED says which");
    let folder = PathBuf::from(std::env::var_os("SIMULATION_FOLDER").expect("SIMULATION_FOLDER"));
    super::RUNS.store(true, Ordering::Relaxed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // Time moves with each look at what else has happened, and consensus waits for microseconds now and
    // then: looking seldom would make it wait for long.
    let runtime = builder.enable_all().event_interval(3).build().unwrap();
    let played = runtime.block_on(play(seed, &folder));
    match &played {
        // On a line of its own: the test program has begun one.
        Ok(report) => println!("\n{RIGHT}{report}"),
        Err(what) => eprintln!("seed {seed}: {what}"),
    }
    let well = played.is_ok();
    runtime.shutdown_timeout(Duration::ZERO);
    assert!(well, "seed {seed} failed");
}
