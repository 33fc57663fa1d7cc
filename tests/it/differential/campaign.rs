//! Runs many random sequences in parallel, and shrinks, saves and reports those that differ.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use super::compare::{Counts, Difference, Verdict, side_by_side};
use super::generate;
use super::shrink::shrink;
use super::step::Sequence;
use crate::support::server::Kind;

/// Number of differences after which a campaign stops.
const ENOUGH: usize = 5;
/// Percentage of sequences that may be void because the machine was too slow.
const MAX_VOID_PERCENT: usize = 20;

/// Settings of a campaign, from the `ETCD_DIFFERENTIAL_*` variables.
#[derive(Clone, Copy, Debug)]
struct Settings {
    /// The first seed; the next sequences take the next numbers.
    seed: u64,
    /// Total number of operations to run.
    operations: usize,
    /// Operations per sequence, each of which runs on a fresh pair of servers.
    length: usize,
    /// Minimum duration of the campaign.
    duration: Duration,
    /// Number of server pairs that run at once.
    lanes: usize,
    /// Maximum replays spent on shrinking one failing sequence.
    replays: usize,
}

fn setting(name: &str, default: u64) -> u64 {
    let name = format!("ETCD_DIFFERENTIAL_{name}");
    let Ok(text) = std::env::var(&name) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{name}={text}: expected a whole number"))
}

impl Settings {
    fn from_environment() -> Self {
        let size = |name: &str, default: u64| usize::try_from(setting(name, default)).unwrap();
        Self {
            seed: setting("SEED", 1),
            operations: size("OPERATIONS", 10_000),
            length: size("LENGTH", 500).max(1),
            duration: Duration::from_secs(setting("SECONDS", 0)),
            lanes: size("LANES", 3).max(1),
            replays: size("REPLAYS", 80),
        }
    }
}

#[derive(Default)]
struct Progress {
    started: u64,
    ended: usize,
    operations: usize,
    counts: Counts,
    void: Vec<u64>,
    findings: Vec<String>,
}

/// The two servers that get the same requests. Where they differ, `reference` is right.
pub(super) struct Kinds {
    pub(super) reference: Kind,
    pub(super) subject: Kind,
}

/// Runs a campaign. On a difference it panics with the shortest sequence found and the path where
/// that is saved.
pub(super) async fn run(kinds: &Kinds) {
    let settings = Settings::from_environment();
    let begun = Instant::now();
    let progress = Mutex::new(Progress::default());
    let lane = async || {
        while let Some(seed) = next_seed(&settings, &progress, Instant::now() - begun).await {
            let sequence = generate::sequence(seed, settings.length);
            let verdict = side_by_side(&kinds.reference, &kinds.subject, &sequence).await;
            file(kinds, &settings, &progress, sequence, verdict).await;
        }
    };
    futures::future::join_all((0..settings.lanes).map(|_| lane())).await;
    let progress = progress.lock().await;
    let seconds = (Instant::now() - begun).as_secs();
    eprintln!(
        "{} sequences from seed {} on: {} operations, {} lines compared, {} of them events, {} left \
         out, {} sequences void {:?}, {} findings, {seconds} s",
        progress.ended,
        settings.seed,
        progress.operations,
        progress.counts.lines,
        progress.counts.events,
        progress.counts.left_out,
        progress.void.len(),
        progress.void,
        progress.findings.len(),
    );
    assert!(progress.findings.is_empty(), "\n{}", progress.findings.join("\n"));
    let max = max_void(progress.ended);
    assert!(progress.void.len() <= max, "the machine is too slow to compare leases that run out");
}

fn max_void(sequences: usize) -> usize {
    sequences * MAX_VOID_PERCENT / 100 + 2
}

/// The seed of the next sequence; `None` once enough has been run or found.
async fn next_seed(
    settings: &Settings,
    progress: &Mutex<Progress>,
    elapsed: Duration,
) -> Option<u64> {
    let mut progress = progress.lock().await;
    let started = usize::try_from(progress.started).unwrap();
    let planned = (started - progress.void.len()) * settings.length;
    if progress.findings.len() >= ENOUGH
        || progress.void.len() > max_void(started)
        || (planned >= settings.operations && elapsed >= settings.duration)
    {
        return None;
    }
    progress.started += 1;
    Some(settings.seed + progress.started - 1)
}

async fn file(
    kinds: &Kinds,
    settings: &Settings,
    progress: &Mutex<Progress>,
    sequence: Sequence,
    verdict: Verdict,
) {
    let finding = match verdict {
        Verdict::Differs(found) => Some(report(kinds, settings, &sequence, found).await),
        Verdict::Same(counts) => {
            let mut progress = progress.lock().await;
            progress.counts.lines += counts.lines;
            progress.counts.events += counts.events;
            progress.counts.left_out += counts.left_out;
            progress.operations += sequence.steps.len();
            None
        }
        Verdict::Void(_) => {
            progress.lock().await.void.push(sequence.seed);
            None
        }
    };
    let mut progress = progress.lock().await;
    progress.ended += 1;
    if let Some(finding) = finding {
        eprintln!("FINDING: {finding}");
        progress.findings.push(finding);
    }
    if progress.ended % 100 == 0 {
        eprintln!("{} sequences, {} operations", progress.ended, progress.operations);
    }
}

/// Shrinks and saves a failing sequence, and describes the difference and how to replay it.
async fn report(
    kinds: &Kinds,
    settings: &Settings,
    sequence: &Sequence,
    found: Difference,
) -> String {
    let first = save(sequence, "whole");
    let (shortest, difference) = shortened(kinds, settings.replays, sequence, found).await;
    let short = save(&shortest, "short");
    format!(
        "{}{} steps; again with\n  ETCD_DIFFERENTIAL_REPLAY={}\nor, all {} of them,\n  {}\n",
        difference.describe(&shortest),
        shortest.steps.len(),
        short.display(),
        sequence.steps.len(),
        first.display(),
    )
}

/// Shrinks a failing sequence within `replays` runs. Returns it with its difference.
pub(super) async fn shortened(
    Kinds { reference, subject }: &Kinds,
    replays: usize,
    sequence: &Sequence,
    found: Difference,
) -> (Sequence, Difference) {
    let steps: Vec<_> = sequence.steps.iter().take(found.step + 1).cloned().collect();
    let mut shortest = sequence.clone();
    let mut difference = found;
    shrink(steps, replays, async |steps| {
        let candidate = Sequence { seed: sequence.seed, steps: steps.to_vec() };
        match side_by_side(reference, subject, &candidate).await {
            Verdict::Differs(found) => {
                shortest = candidate;
                difference = found;
                true
            }
            _ => false,
        }
    })
    .await;
    (shortest, difference)
}

fn save(sequence: &Sequence, name: &str) -> PathBuf {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("differential");
    std::fs::create_dir_all(&dir).unwrap();
    let path = dir.join(format!("{}-{name}.steps", sequence.seed));
    std::fs::write(&path, sequence.to_text()).unwrap();
    path
}
