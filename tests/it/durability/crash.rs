//! Death at every place, in an order of chance, half of the time with a power cut; docs/testing.md says how
//! to run this for longer.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::ExitStatus;

use etcd::failpoint::Point;

use super::history::History;
use super::number;
use super::power::{Dice, Disk};
use super::subject::{Start, Subject};
use crate::support::process::Process;

/// Acknowledged transactions in a round in which the chosen place is not reached.
const ENOUGH: usize = 400;
/// So many rounds come to every place.
const LONG: usize = 400;
/// No segment is ever ready before it is needed.
const NO_SPARE: &str = "write spare.tmp slow 600000";
/// Segments of 64 KiB, so that they roll and go within seconds.
const SCALE: &str = "256";
const FLAGS: [&str; 3] =
    ["--snapshot-count=60", "--experimental-snapshot-catchup-entries=20", "--log-level=info"];

/// Where the start after a power cut dies too: what it mends is half mended then.
const AGAIN: [Point; 3] = [Point::RecoveryRewritten, Point::RecoveryErased, Point::StartState];

/// A member, what it was told to keep, and what its disk would keep.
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

    /// Takes note of what the last life did to the disk.
    fn buried(&mut self) {
        let trace = self.trace();
        self.disk.replay(&trace);
        let _absent = std::fs::remove_file(trace);
    }

    /// Dies at once on the way to serving, if it comes to that place.
    fn die_starting(&mut self, point: Point) {
        match self.start(Some(&format!("{}:1", point.name()))) {
            Start::Serving(mut process, _) => process.kill(),
            Start::Ended(status, lines) => assert_died(status, &lines),
        }
        self.buried();
    }

    /// Starts undisturbed and compares with what was acknowledged.
    async fn check(&mut self, fate: &str) {
        let (mut process, url) = self.start(None).serving(fate);
        self.history.check(&url).await;
        process.kill();
        self.buried();
    }
}

/// What to do in one round.
struct Script {
    point: Point,
    visits: usize,
    power_cut: bool,
    /// Where the start after a power cut dies, before there is another.
    again: Option<Point>,
    /// Ends by SIGTERM, so that places on the way out are come to.
    orderly: bool,
}

impl Script {
    fn draw(point: Point, dice: &mut Dice) -> Self {
        use Point::{
            ApplyCommitted, ApplyUnanswered, ApplyUncommitted, HeaderRenamed, HeaderWritten,
            LogAsked, MergeAfter, MergeBefore, RecoveryErased, RecoveryRewritten, WalSynced,
            WalUnwritten, WalWritten,
        };
        // As a rule a member comes there so often in one life.
        let most = match point {
            LogAsked | WalUnwritten | WalWritten | WalSynced | ApplyUnanswered => 120,
            // The state is written behind the answers, for many of them at once.
            ApplyUncommitted | ApplyCommitted => 10,
            HeaderWritten | HeaderRenamed => 7,
            // The log is opened once, and after a merge there is little left to merge.
            RecoveryRewritten | RecoveryErased | MergeBefore | MergeAfter => 1,
            point if point.is_first_start() || in_a_hurry(point) => 1,
            _ => 2,
        };
        let visits = 1 + dice.below(most);
        // Without a spare the way out is long.
        let (power_cut, orderly) = (dice.heads(), dice.below(4) == 0 && !in_a_hurry(point));
        let again = (dice.below(3) == 0).then(|| AGAIN[dice.below(AGAIN.len())]);
        Self { point, visits, power_cut, again, orderly }
    }

    /// Lets the member die and looks at what is left; tells whether it came to the place.
    async fn play(&self, member: &mut Member, dice: &mut Dice, fate: &str) -> bool {
        eprintln!("{fate}");
        if in_a_hurry(self.point) {
            member.subject.set_rules(NO_SPARE);
        }
        let reached = self.die(member).await;
        if in_a_hurry(self.point) {
            member.subject.clear_rules();
        }
        if self.power_cut {
            member.disk.cut_power(dice);
            if let Some(point) = self.again {
                member.die_starting(point);
                member.disk.cut_power(dice);
            }
        }
        member.check(fate).await;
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
                member.buried();
                return true;
            }
        };
        let reached = reached(process);
        member.buried();
        reached
    }
}

/// The places that are still to come before any comes again.
#[derive(Default)]
struct Deck(Vec<Point>);

impl Deck {
    fn draw(&mut self, dice: &mut Dice) -> Point {
        if self.0.is_empty() {
            self.0.extend(places());
        }
        self.0.swap_remove(dice.below(self.0.len()))
    }
}

/// Where a member without others comes to: it never takes over a state.
fn places() -> impl Iterator<Item = Point> {
    Point::ALL.iter().copied().filter(|point| !point.needs_others())
}

/// Whether a member comes here only when it needs a segment and none is ready.
fn in_a_hurry(point: Point) -> bool {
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
    let rounds = number("CRASH_ROUNDS", places().count());
    let seed = number("CRASH_SEED", usize::try_from(std::process::id()).unwrap());
    eprintln!("CRASH_SEED={seed} CRASH_ROUNDS={rounds}");
    let mut dice = Dice::new(seed as u64);
    let (mut deck, mut old) = (Deck::default(), Member::new());
    let mut count: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for round in 0..rounds {
        let script = Script::draw(deck.draw(&mut dice), &mut dice);
        let fate = format!(
            "CRASH_SEED={seed}, round {round}: {}:{}, power cut: {}, then {:?}",
            script.point.name(),
            script.visits,
            script.power_cut,
            script.again.filter(|_| script.power_cut),
        );
        let mut fresh = script.point.is_first_start().then(Member::new);
        let member = fresh.as_mut().unwrap_or(&mut old);
        let reached = script.play(member, &mut dice, &fate).await;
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
    assert!(died * 2 > rounds, "too few rounds came to their place:\n{table}");
    let missed = |name: &&str| count.get(name).is_none_or(|(hits, _)| *hits == 0);
    let missed: Vec<&str> = places().map(Point::name).filter(missed).collect();
    assert!(rounds < LONG || missed.is_empty(), "never reached: {missed:?}\n{table}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn death_while_a_segment_is_made_in_a_hurry_loses_nothing() {
    let mut dice = Dice::new(1);
    for point in [Point::SegmentUnnamed, Point::SegmentNamed] {
        for power_cut in [false, true] {
            // The first visit makes the first segment, before anything is served.
            let script = Script { point, visits: 2, power_cut, again: None, orderly: false };
            let fate = format!("{}, power cut: {power_cut}", point.name());
            let reached = script.play(&mut Member::new(), &mut dice, &fate).await;
            assert!(reached, "{fate}: not reached");
        }
    }
}
