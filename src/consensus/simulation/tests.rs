//! The simulation's tests: random seeds, scenarios, injected bugs and determinism.
//!
//! `SIMULATION_SEEDS` sets the number of seeds and `SIMULATION_FIRST` the first, while
//! `SIMULATION_SEED` runs only one. `SIMULATION_DEBUGGER=rust-gdb` opens the run in that debugger;
//! build with `CARGO_PROFILE_DEV_DEBUG=2` and `CARGO_PROFILE_DEV_OPT_LEVEL=0` for it. Such a run
//! reports no result, so its test fails afterwards.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::{
    accidents, child, forwarding, leases, lost_data, partitions, run, time_bounds, watches,
};

/// The prefix of the summary line of a successful seed.
const SUCCESS: &str = "all is right: ";
/// Seeds in an ordinary test run; `.ci/run seeds` runs more.
const SEEDS: u64 = 40;
/// Seeds that may be tried to expose an injected bug. Only about one in twenty exposes the rarest.
const SEARCHED_SEEDS: u64 = 200;

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

/// Runs a seed; returns its summary line, or its whole output if it failed.
fn play(seed: u64) -> Result<String, String> {
    play_broken(seed, "")
}

/// Runs a seed with an injected bug.
fn play_broken(seed: u64, broken: &str) -> Result<String, String> {
    play_steps(seed, broken, Path::new(""))
}

/// Runs a seed with an injected bug and a scenario, either of which may be empty.
fn play_steps(seed: u64, broken: &str, script: &Path) -> Result<String, String> {
    report_of(&child::run("one_seed_in_this_process", seed, broken, script))
}

/// The first seed that fails with one of the `signs` of an injected bug, and its output.
fn expose(broken: &str, script: &Path, signs: &[&str]) -> (u64, String) {
    let found = (1..=SEARCHED_SEEDS).find_map(|seed| {
        let output_text = play_steps(seed, broken, script).err()?;
        signs.iter().any(|sign| output_text.contains(sign)).then_some((seed, output_text))
    });
    found.unwrap_or_else(|| panic!("nobody noticed the broken {broken}"))
}

/// The summary line of a successful child process, or its whole output as the error.
fn report_of(output: &Output) -> Result<String, String> {
    let output_text = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let report = output_text.lines().find(|line| line.starts_with(SUCCESS)).map(str::to_owned);
    report.filter(|_| output.status.success()).ok_or_else(|| format!("{stderr}\n{output_text}"))
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn whatever_fails_no_promise_is_broken() {
    if let Some(seed) = variable("SIMULATION_SEED") {
        println!(
            "{}",
            play(seed).unwrap_or_else(|output_text| panic!("seed {seed}: {output_text}"))
        );
        return;
    }
    let seeds = variable("SIMULATION_SEEDS").unwrap_or(SEEDS);
    let first = variable("SIMULATION_FIRST").unwrap_or(1);
    let began = Instant::now();
    let next = AtomicU64::new(first);
    let failed = AtomicUsize::new(0);
    let reports = parking_lot::Mutex::new(Vec::new());
    let lane = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + seeds {
                return;
            }
            match play(seed) {
                Ok(report) => reports.lock().push(report),
                Err(output_text) => {
                    failed.fetch_add(1, Ordering::Relaxed);
                    eprintln!(
                        "{output_text}\nagain: SIMULATION_SEED={seed} cargo test -p etcd-consensus whatever_fails -- --ignored"
                    );
                }
            }
        }
    };
    let lanes = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        (0..lanes).for_each(|_| {
            scope.spawn(lane);
        });
    });
    let failed = failed.into_inner();
    let took = Instant::now() - began;
    println!("{seeds} seeds from {first} on took {took:?}, {failed} failed");
    assert_eq!(failed, 0, "seeds failed; what they said stands above");
    if seeds >= SEEDS {
        let mut reports = reports.into_inner();
        // Every change of timing redraws the seeds, so a rare case may need further ones.
        let mut further = first + seeds..first + SEARCHED_SEEDS;
        for counter in [&accidents::COUNTERS[..], &leases::COUNTERS, &watches::COUNTERS].concat() {
            while total(&reports, counter) == 0 {
                let Some(seed) = further.next() else {
                    panic!("no seed has counted any {counter}")
                };
                reports.push(play(seed).unwrap_or_else(|output| panic!("seed {seed}: {output}")));
            }
        }
    }
}

/// The sum of a counter over summary lines.
fn total(reports: &[String], counter: &str) -> usize {
    let words = reports.iter().flat_map(|report| report.split(' '));
    let counts = words.filter_map(|word| word.strip_prefix(counter)?.strip_prefix('='));
    counts.map(|count| count.parse::<usize>().unwrap()).sum()
}

#[test]
fn scenarios_written_by_hand_go_well() {
    let mut scripts: Vec<PathBuf> = match std::env::var_os("SIMULATION_SCRIPT") {
        Some(path) => vec![path.into()],
        None => {
            let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/simulation/scenarios");
            std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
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
#[ignore = "takes long; `.ci/run searches` runs it"]
fn the_lock_scenario_finds_a_cleanup_that_deletes_the_key_of_a_later_call() {
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/simulation/scenarios/lock-is-abandoned-at-a-partitioned-member.txt"
    );
    expose("cleanups", Path::new(script), &["two holders"]);
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn injected_bugs_are_detected() {
    let signs: [(&str, &[&str]); 5] = [
        ("early-acks", &["lost:", "not linearizable", "does not start"]),
        ("reads", &["not linearizable"]),
        ("cleanups", &["two holders"]),
        ("renewals", &["expired early"]),
        ("watches", &["wrong events"]),
    ];
    for (broken, signs) in signs {
        let (seed, output_text) = expose(broken, Path::new(""), signs);
        let again = play_broken(seed, broken).err().unwrap_or_default();
        // Compare only the first line: the panic message after it has thread IDs and timings.
        let finding = |output_text: &str| output_text.lines().next().map(str::to_owned);
        assert_eq!(
            finding(&again),
            finding(&output_text),
            "seed {seed} fails in another way when played again"
        );
    }
}

#[test]
fn a_seed_replays_deterministically() {
    for seed in [1, 2, 3] {
        assert_eq!(play(seed), play(seed), "seed {seed}");
    }
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn a_write_outlasts_its_connection_and_its_leader_and_is_applied_once() {
    let output = child::run("forwarding_in_this_process", 1, "", Path::new(""));
    report_of(&output).unwrap_or_else(|output_text| panic!("{output_text}"));
}

#[test]
#[ignore = "is started by another one, in a process prepared for it"]
fn forwarding_in_this_process() {
    in_this_process(forwarding::play);
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn a_wiped_member_never_votes_and_a_second_founding_stays_apart() {
    for seed in 1..=variable("SIMULATION_SEEDS").unwrap_or(12) {
        let output = child::run("lost_data_in_this_process", seed, "", Path::new(""));
        report_of(&output).unwrap_or_else(|output_text| panic!("seed {seed}: {output_text}"));
    }
}

#[test]
#[ignore = "is started by another one, in a process prepared for it"]
fn lost_data_in_this_process() {
    in_this_process(lost_data::play);
}

/// Even seeds have three members, and odd ones five.
#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn all_members_agree_on_a_leader_soon_after_every_kind_of_fault() {
    for seed in 1..=4 {
        let output = child::run("every_fault_in_this_process", seed, "", Path::new(""));
        report_of(&output).unwrap_or_else(|output_text| panic!("seed {seed}: {output_text}"));
    }
}

#[test]
#[ignore = "is started by another one, in a process prepared for it"]
fn every_fault_in_this_process() {
    in_this_process(async |seed, dir| {
        time_bounds::play_faults(seed, dir, if seed.is_multiple_of(2) { 3 } else { 5 }).await
    });
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn a_transfer_a_lost_member_or_a_firewall_delays_nobody_for_long() {
    for seed in 1..=3 {
        let output = child::run("service_in_this_process", seed, "", Path::new(""));
        report_of(&output).unwrap_or_else(|output_text| panic!("seed {seed}: {output_text}"));
    }
}

#[test]
#[ignore = "is started by another one, in a process prepared for it"]
fn service_in_this_process() {
    in_this_process(time_bounds::play_service);
}

/// The cluster sizes for partition tests, each with the number of processes that share its
/// topologies.
const CUT: [(usize, usize); 3] = [(3, 1), (4, 2), (5, 6)];

/// The seed tells a child process which topologies to test: cluster size * 100 + shard number.
#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn a_connected_quorum_makes_progress_in_every_topology() {
    let lanes =
        CUT.iter().flat_map(|(count, lanes)| (0..*lanes).map(move |lane| count * 100 + lane));
    let next = std::sync::Mutex::new(lanes);
    let work = || {
        let mut failed = Vec::new();
        loop {
            let Some(seed) = next.lock().unwrap().next() else { return failed };
            match report_of(&child::run("cuts_in_this_process", seed as u64, "", Path::new(""))) {
                Ok(output_text) => println!("{output_text}"),
                Err(output_text) => failed.push(output_text),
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
    in_this_process(async |seed, dir| {
        let count = usize::try_from(seed).unwrap() / 100;
        let lane = usize::try_from(seed).unwrap() % 100;
        let lanes = CUT.iter().find(|(members, _)| *members == count).unwrap().1;
        partitions::play(seed, dir, count, lane, lanes).await
    });
}

#[test]
#[ignore = "is started by the others, in a process prepared for it"]
fn one_seed_in_this_process() {
    in_this_process(run::play);
}

fn in_this_process(play: impl AsyncFnOnce(u64, &Path) -> Result<String, String>) {
    let seed = variable("SIMULATION_SEED").expect("SIMULATION_SEED says which");
    let dir = PathBuf::from(std::env::var_os("SIMULATION_FOLDER").expect("SIMULATION_FOLDER"));
    super::IS_SIMULATED.store(true, Ordering::Relaxed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // Virtual time advances each time tokio polls for events, and openraft sometimes waits for
    // microseconds. Polling rarely would stretch those waits.
    let runtime = builder.enable_all().event_interval(3).build().unwrap();
    let played = runtime.block_on(play(seed, &dir));
    match &played {
        // Start a new line, since the test harness has left one open.
        Ok(report) => println!("\n{SUCCESS}{report}"),
        Err(what) => eprintln!("seed {seed}: {what}"),
    }
    let well = played.is_ok();
    runtime.shutdown_timeout(Duration::ZERO);
    assert!(well, "seed {seed} failed");
}
