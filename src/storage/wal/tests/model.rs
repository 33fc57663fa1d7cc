//! Model test: random calls, reopenings and crashes of the WAL, compared with a `BTreeMap`.

use std::collections::BTreeMap;
use std::fs;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::{append, append_here, entry, open, pos, purge, take, truncate, vote};
use crate::wal::{Frame, Inspection, LogPos, Wal};

/// One WAL call. Indexes are relative to the log range, so they stay valid when proptest shrinks.
#[derive(Clone, Debug)]
enum Step {
    Append { lengths: Vec<usize>, inline: bool },
    Vote(u64),
    Truncate(Index),
    Purge { index: Index, beyond: u64 },
    Read { from: Index, count: u64 },
    Reopen,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    // The longest generated entries are larger than a WAL segment.
    let lengths = vec(prop_oneof![39 => 0..700_usize, 1 => 0..20_000_usize], 1..13);
    let beyond = prop_oneof![7 => Just(0_u64), 1 => Just(5_u64)];
    prop_oneof![
        15 => (lengths, any::<bool>()).prop_map(|(lengths, inline)| Step::Append { lengths, inline }),
        6 => any::<u64>().prop_map(Step::Vote),
        3 => any::<Index>().prop_map(Step::Truncate),
        6 => (any::<Index>(), beyond).prop_map(|(index, beyond)| Step::Purge { index, beyond }),
        8 => (any::<Index>(), 0..20_u64).prop_map(|(from, count)| Step::Read { from, count }),
        2 => Just(Step::Reopen),
        2 => Just(Step::Crash),
    ]
}

fn below(index: Index, end: u64) -> u64 {
    index.index(end as usize) as u64
}

#[derive(Default)]
struct Model {
    entries: BTreeMap<u64, Frame>,
    purged: Option<LogPos>,
    vote: Option<Bytes>,
    version: u64,
}

impl Model {
    fn last(&self) -> Option<LogPos> {
        let newest = self.entries.values().next_back();
        let newest = newest.map(|frame| LogPos { index: frame.index, id: frame.id.clone() });
        newest.or_else(|| self.purged.clone())
    }

    fn all(&self) -> Vec<Frame> {
        self.entries.values().cloned().collect()
    }

    fn check(&self, wal: &Wal) {
        let positions = wal.positions();
        assert_eq!((&positions.purged, &positions.last), (&self.purged, &self.last()));
        assert_eq!(wal.read(0..u64::MAX).unwrap(), self.all());
    }

    /// Applies a call to both the WAL and the model.
    fn apply(&mut self, wal: &Wal, step: Step) {
        let next = self.last().map_or(0, |last| last.index + 1);
        match step {
            Step::Append { lengths, inline } => {
                let frames = (next..).zip(lengths).map(|(at, len)| entry(at, self.version, len));
                let frames: Vec<_> = frames.collect();
                let append = if inline { append_here } else { append };
                append(wal, frames.clone()).unwrap();
                self.entries.extend(frames.into_iter().map(|frame| (frame.index, frame)));
            }
            Step::Vote(number) => {
                vote(wal, &number.to_string()).unwrap();
                self.vote = Some(number.to_string().into());
            }
            Step::Truncate(index) => {
                let first = self.entries.keys().next().copied().unwrap_or(next);
                let from = first + below(index, next - first + 1);
                self.version += 1;
                truncate(wal, from).unwrap();
                self.entries.split_off(&from);
            }
            Step::Purge { index, beyond } => {
                let to = pos(below(index, next + 1) + beyond, self.version);
                purge(wal, to.clone()).unwrap();
                if self.purged.as_ref().is_none_or(|old| old.index < to.index) {
                    self.entries = self.entries.split_off(&(to.index + 1));
                    self.purged = Some(to);
                }
            }
            Step::Read { from, count } => {
                let from = below(from, next + 3);
                let expected = self.entries.range(from..from + count).map(|(_, it)| it.clone());
                assert_eq!(wal.read(from..from + count).unwrap(), expected.collect::<Vec<_>>());
            }
            Step::Reopen | Step::Crash => {}
        }
    }
}

fn run(steps: Vec<Step>) {
    let mut dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(dir.path());
    let mut model = Model::default();
    for step in steps {
        match step {
            Step::Reopen => wal.close().unwrap(),
            Step::Crash => {
                // Simulate a crash: continue on a copy of the files of the still open WAL.
                let copy = tempfile::tempdir().unwrap();
                for (name, bytes) in take(dir.path()) {
                    fs::write(copy.path().join(name), bytes).unwrap();
                }
                drop(wal);
                dir = copy;
            }
            call => {
                model.apply(&wal, call);
                model.check(&wal);
                continue;
            }
        }
        let inspection = Inspection::with_cipher(dir.path(), None).unwrap();
        assert_eq!(inspection.read(0..u64::MAX, u64::MAX).unwrap(), model.all());
        let (reopened, found) = open(dir.path());
        assert_eq!((&found.vote, &found.purged), (&model.vote, &model.purged));
        assert_eq!((found.last, found.torn), (model.last(), None));
        model.check(&reopened);
        wal = reopened;
    }
}

fn config() -> ProptestConfig {
    let cases = std::env::var("WAL_MODEL_SEEDS").map_or(12, |text| text.parse().unwrap());
    let rng_seed = RngSeed::Fixed(1);
    ProptestConfig { cases, rng_seed, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config())]

    /// After changing the WAL, run more cases: `WAL_MODEL_SEEDS=400 cargo test -p etcd-storage the_log_agrees`.
    #[test]
    fn the_log_agrees_with_a_map(steps in vec(step(), 1..340)) {
        run(steps);
    }
}
