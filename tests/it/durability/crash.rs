//! Kills a member at every fail point in random order, half of the time with a power cut.
//! `CRASH_ROUNDS` sets the number of rounds and draws a new seed, and `CRASH_SEED` repeats a run.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::ExitStatus;

use etcd::failpoint::Point;
use fastrand::Rng;

use super::history::History;
use super::number;
use super::power::Disk;
use super::subject::{Start, Subject};
use crate::support::process::Process;

/// Acknowledged transactions after which a round ends if its fail point is not reached.
const ENOUGH: usize = 400;
/// From this many rounds on, every fail point must have been reached.
const LONG: usize = 400;
/// A shim rule that keeps the WAL from ever having a prepared segment.
const NO_SPARE: &str = "write spare.tmp slow 600000";
/// Scales segments down to 64 KiB, so that they rotate and are purged within seconds.
const SCALE: &str = "256";
const FLAGS: [&str; 3] =
    ["--snapshot-count=60", "--experimental-snapshot-catchup-entries=20", "--log-level=info"];

/// Fail points at which the start after a power cut dies too, in the middle of recovery.
const AGAIN: [Point; 3] = [Point::RecoveryRewritten, Point::RecoveryErased, Point::StartState];

/// A member, with the history of its acknowledged writes and a model of its disk.
struct Member {
    subject: Subject,
    history: History,
    disk: Disk,
    lives: usize,
}

impl Member {
    fn new() -> Self {
        let subject = Subject::new(&FLAGS);
        std::fs::DirBuilder::new().mode(0o700).create(subject.data()).unwrap();
        let disk = Disk::settled(&subject.data());
        Self { subject, history: History::default(), disk, lives: 0 }
    }

    fn trace(&self) -> PathBuf {
        self.subject.home().join(format!("trace-{}", self.lives))
    }

    fn start(&mut self, fail_point: Option<&str>) -> Start {
        self.lives += 1;
        let trace = self.trace();
        let mut environment =
            vec![("STORAGE_SCALE", SCALE), ("SHIM_TRACE", trace.to_str().unwrap())];
        environment.extend(fail_point.map(|point| ("FAIL_POINT", point)));
        self.subject.start_on_shim(&environment)
    }

    /// Feeds the trace of the process that just ended into the disk model.
    fn replay_trace(&mut self) {
        let trace = self.trace();
        self.disk.replay(&trace);
        let _absent = std::fs::remove_file(trace);
    }

    /// Starts the member and lets it die at the first visit of `point`, or kills it once it serves.
    fn die_starting(&mut self, point: Point) {
        match self.start(Some(&format!("{}:1", point.name()))) {
            Start::Serving(mut process, _) => process.kill(),
            Start::Ended(status, lines) => assert_died(status, &lines),
        }
        self.replay_trace();
    }

    /// Starts the member without faults, and checks it against the acknowledged history.
    async fn check(&mut self, description: &str) {
        let (mut process, url) = self.start(None).serving(description);
        self.history.check(&url).await;
        process.kill();
        self.replay_trace();
    }
}

/// The plan for one round of the crash test.
struct Script {
    point: Point,
    visits: usize,
    power_cut: bool,
    /// The fail point at which the first start after the power cut dies.
    again: Option<Point>,
    /// Stop with SIGTERM, so that fail points in the shutdown path are reached.
    orderly: bool,
}

impl Script {
    fn draw(point: Point, rng: &mut Rng) -> Self {
        use Point::{
            ApplyCommitted, ApplyUnanswered, ApplyUncommitted, HeaderRenamed, HeaderWritten,
            LogAppend, MergeAfter, MergeBefore, RecoveryErased, RecoveryRewritten, WalSynced,
            WalUnwritten, WalWritten,
        };
        // How often one run of a member typically passes each fail point.
        let max_visits = match point {
            LogAppend | WalUnwritten | WalWritten | WalSynced | ApplyUnanswered => 120,
            // The state is committed after the responses, for many requests at once.
            ApplyUncommitted | ApplyCommitted => 10,
            HeaderWritten | HeaderRenamed => 7,
            // The WAL is recovered once per run, and one merge leaves little for a second.
            RecoveryRewritten | RecoveryErased | MergeBefore | MergeAfter => 1,
            point if point.is_first_start() || needs_no_spare(point) => 1,
            _ => 2,
        };
        let visits = 1 + rng.usize(..max_visits);
        // Without a spare segment, a graceful shutdown takes too long.
        let power_cut = rng.bool();
        let orderly = rng.usize(..4) == 0 && !needs_no_spare(point);
        let again = (rng.usize(..3) == 0).then(|| AGAIN[rng.usize(..AGAIN.len())]);
        Self { point, visits, power_cut, again, orderly }
    }

    /// Crashes the member and checks what survives. Returns whether the fail point was reached.
    async fn play(&self, member: &mut Member, rng: &mut Rng, description: &str) -> bool {
        eprintln!("{description}");
        if needs_no_spare(self.point) {
            member.subject.set_rules(NO_SPARE);
        }
        let reached = self.die(member).await;
        if needs_no_spare(self.point) {
            member.subject.clear_rules();
        }
        if self.power_cut {
            member.disk.cut_power(rng);
            if let Some(point) = self.again {
                member.die_starting(point);
                member.disk.cut_power(rng);
            }
        }
        member.check(description).await;
        reached
    }

    async fn die(&self, member: &mut Member) -> bool {
        let fail_point = format!("{}:{}", self.point.name(), self.visits);
        let process = match member.start(Some(&fail_point)) {
            Start::Serving(mut process, url) => {
                member.history.load(&url, ENOUGH).await;
                if self.orderly && !process.has_ended() {
                    process.signal("TERM");
                    process.wait_end();
                }
                process.kill();
                process
            }
            Start::Ended(status, lines) => {
                assert_died(status, &lines);
                member.replay_trace();
                return true;
            }
        };
        let reached = reached(process);
        member.replay_trace();
        reached
    }
}

/// Draws fail points without replacement, so that each is used before any repeats.
#[derive(Default)]
struct Deck(Vec<Point>);

impl Deck {
    fn draw(&mut self, rng: &mut Rng) -> Point {
        if self.0.is_empty() {
            self.0.extend(fail_points());
        }
        self.0.swap_remove(rng.usize(..self.0.len()))
    }
}

/// The fail points that a single member can reach; it never installs a snapshot, and has no
/// files of the Go etcd.
fn fail_points() -> impl Iterator<Item = Point> {
    Point::ALL.iter().copied().filter(|point| !point.needs_others() && *point != Point::Exchange)
}

/// Whether the fail point is reached only when the WAL needs a segment and none is prepared.
fn needs_no_spare(point: Point) -> bool {
    matches!(point, Point::SegmentUnnamed | Point::SegmentNamed)
}

fn assert_died(status: ExitStatus, lines: &[String]) {
    let reached = lines.iter().any(|line| line.starts_with("fail point"));
    assert!(reached, "ended by itself: {status}\n{}", lines.join("\n"));
}

fn reached(mut process: Process) -> bool {
    process.wait_end();
    process.output().iter().any(|line| line.starts_with("fail point"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_acknowledged_survives_death_anywhere() {
    let rounds = number("CRASH_ROUNDS", fail_points().count());
    let seed = super::seed("CRASH_SEED", "CRASH_ROUNDS");
    eprintln!("CRASH_SEED={seed} CRASH_ROUNDS={rounds}");
    let mut rng = Rng::with_seed(seed as u64);
    let mut deck = Deck::default();
    let mut old = Member::new();
    let mut count: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for round in 0..rounds {
        let script = Script::draw(deck.draw(&mut rng), &mut rng);
        let description = format!(
            "CRASH_SEED={seed}, round {round}: {}:{}, power cut: {}, then {:?}",
            script.point.name(),
            script.visits,
            script.power_cut,
            script.again.filter(|_| script.power_cut),
        );
        let mut fresh = script.point.is_first_start().then(Member::new);
        let member = fresh.as_mut().unwrap_or(&mut old);
        let reached = script.play(member, &mut rng, &description).await;
        let (hits, tries) = count.entry(script.point.name()).or_default();
        *hits += usize::from(reached);
        *tries += 1;
    }
    let mut table = String::new();
    for (point, (hits, tries)) in &count {
        writeln!(table, "{point}: reached in {hits} of {tries}").unwrap();
    }
    eprintln!("{table}");
    let died: usize = count.values().map(|(hits, _)| hits).sum();
    assert!(died * 2 > rounds, "too few rounds reached their fail point:\n{table}");
    let missed = |name: &&str| count.get(name).is_none_or(|(hits, _)| *hits == 0);
    let missed: Vec<&str> = fail_points().map(Point::name).filter(missed).collect();
    assert!(rounds < LONG || missed.is_empty(), "never reached: {missed:?}\n{table}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn death_while_a_segment_is_made_in_a_hurry_loses_nothing() {
    let mut rng = Rng::with_seed(1);
    for point in [Point::SegmentUnnamed, Point::SegmentNamed] {
        for power_cut in [false, true] {
            // Die at the second visit: the first creates the initial segment, before anything is
            // served.
            let script = Script { point, visits: 2, power_cut, again: None, orderly: false };
            let description = format!("{}, power cut: {power_cut}", point.name());
            let reached = script.play(&mut Member::new(), &mut rng, &description).await;
            assert!(reached, "{description}: not reached");
        }
    }
}
