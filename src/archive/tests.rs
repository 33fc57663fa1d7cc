//! Property tests of chains, spans and retention, on the names of generated archives.

use std::fs;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::catalog::{Catalog, Listed, Position, Timeline};
use super::history::Target;
use super::names::{FORMAT, Folder, SegmentName, SnapshotName, Time, TimelineId};
use super::retention::{self, Deletion, Retention};
use super::store::Store;
use etcd_test_support::proptest_config;

const TICK: i64 = 10;
const FOLDER_SEGMENTS: usize = 3;

/// A cluster's history, in which each active run seals a segment at every tick.
#[derive(Clone, Debug)]
struct History {
    began: i64,
    /// The number of revisions in each tick.
    writes: Vec<i64>,
    /// The first and the last tick of each run.
    runs: Vec<(usize, usize)>,
    /// The ticks after which a snapshot was taken.
    snapshots: Vec<usize>,
}

impl History {
    fn revision_after(&self, ticks: usize) -> i64 {
        1 + self.writes[..ticks].iter().sum::<i64>()
    }

    fn time(&self, tick: usize) -> Time {
        Time(self.began + TICK * (tick as i64 + 1))
    }

    fn timeline(&self) -> Timeline {
        let mut segments = Vec::new();
        for (run, (first, last)) in (0..).zip(&self.runs) {
            segments.extend((*first..=*last).map(|tick| {
                let began = self.time(tick - (tick - first) % FOLDER_SEGMENTS);
                let name = SegmentName {
                    folder: Folder { began, run },
                    sequence: (tick - first) as u64,
                    after: self.revision_after(tick),
                    last: self.revision_after(tick + 1),
                    time: self.time(tick),
                    term: 2,
                    digest: 0,
                    last_digest: 0,
                    is_late: false,
                    is_encrypted: false,
                };
                Listed { name, bytes: 1 }
            }));
        }
        let snapshots = self.snapshots.iter().map(|tick| {
            let revision = self.revision_after(tick + 1);
            let time = Time(self.time(*tick).0 + 1);
            Listed { name: SnapshotName { revision, time, is_encrypted: false }, bytes: 1 }
        });
        let ticks = self.writes.len();
        let written = Position { revision: self.revision_after(ticks), time: self.time(ticks) };
        let id = TimelineId { began: Time(self.began), cluster: 1, nonce: 0 };
        Timeline {
            id,
            snapshots: snapshots.collect(),
            segments,
            written: Some(written),
            is_live: false,
            end: None,
        }
    }
}

fn histories(began: i64) -> impl Strategy<Value = History> {
    let takeovers = vec((any::<Index>(), 0..4usize), 0..4);
    (vec(0..3i64, 2..24), takeovers, vec(any::<Index>(), 1..5)).prop_map(
        move |(writes, takeovers, snapshots)| {
            let ticks = writes.len();
            let mut starts: Vec<(usize, usize)> =
                takeovers.iter().map(|(at, overlap)| (1 + at.index(ticks - 1), *overlap)).collect();
            starts.sort_unstable();
            starts.dedup_by_key(|(start, _)| *start);
            let ends = starts.iter().map(|(start, overlap)| (start - 1 + overlap).min(ticks - 1));
            let firsts = [0].into_iter().chain(starts.iter().map(|(start, _)| *start));
            let runs = firsts.zip(ends.chain([ticks - 1])).collect();
            let mut snapshots: Vec<usize> = snapshots.iter().map(|at| at.index(ticks)).collect();
            snapshots.sort_unstable();
            snapshots.dedup();
            History { began, writes, runs, snapshots }
        },
    )
}

fn lose(timeline: &mut Timeline, lost: &[Index]) {
    for index in lost {
        if !timeline.segments.is_empty() {
            timeline.segments.remove(index.index(timeline.segments.len()));
        }
    }
}

fn catalog(timelines: Vec<Timeline>) -> Catalog {
    Catalog { timelines, heartbeat: None, damage: Vec::new() }
}

proptest! {
    #![proptest_config(proptest_config(512, 1))]

    #[test]
    fn an_intact_timeline_is_one_span_whatever_its_runs(history in histories(0)) {
        let timeline = history.timeline();
        let spans = timeline.spans();
        prop_assert_eq!(spans.len(), 1);
        prop_assert_eq!(spans[0].from.time, timeline.snapshots[0].name.time);
        prop_assert_eq!((Some(spans[0].to), spans[0].gap), (timeline.written, None));
    }

    #[test]
    fn a_chain_skips_no_revision_and_ends_early_only_at_a_gap(
        history in histories(0),
        lost in vec(any::<Index>(), 1..5),
    ) {
        let mut timeline = history.timeline();
        lose(&mut timeline, &lost);
        let newest = timeline.written.unwrap().revision;
        for chain in timeline.chains() {
            let mut reached = chain.base.revision;
            for segment in chain.segments() {
                prop_assert!(segment.name.after <= reached);
                reached = reached.max(segment.name.last);
            }
            prop_assert_eq!(reached, chain.end.revision);
            prop_assert!(chain.gap.is_some() || reached == newest);
        }
        let spans = timeline.spans();
        for target in (0..=newest + 1).map(Target::Revision) {
            let is_listed = spans.iter().any(|span| span.has(target));
            prop_assert_eq!(timeline.chains_to(target).next().is_some(), is_listed);
        }
    }

    #[test]
    fn a_hole_in_a_run_is_a_gap_even_without_a_revision_in_it(
        history in histories(0),
        lost: Index,
    ) {
        let ticks = history.writes.len();
        // A run that begins after the hole does not make up for it.
        let runs = vec![(0, ticks - 1), (ticks, ticks)];
        let writes = [history.writes.as_slice(), &[0]].concat();
        let history = History { runs, writes, ..history };
        let mut timeline = history.timeline();
        let tick = lost.index(ticks - 1);
        timeline.segments.remove(tick);
        for (chain, base) in timeline.chains().zip(&history.snapshots) {
            if tick > *base {
                prop_assert!(chain.gap.is_some() && chain.end.time < history.time(tick));
            } else if tick < *base {
                prop_assert_eq!(chain.gap, None);
            }
        }
    }

    #[test]
    fn one_whole_run_makes_up_for_any_loss_in_the_others(
        history in histories(0),
        lost in vec(any::<Index>(), 1..8),
    ) {
        let mut timeline = history.timeline();
        lose(&mut timeline, &lost);
        let whole = History { runs: vec![(0, history.writes.len() - 1)], ..history };
        timeline.segments.extend(whole.timeline().segments.into_iter().map(|mut segment| {
            segment.name.folder.run = u64::MAX;
            segment
        }));
        for chain in timeline.chains() {
            prop_assert_eq!((Some(chain.end), chain.gap), (timeline.written, None));
        }
    }
}

/// Writes the names of timelines into a directory, and opens it as a store.
fn write(dir: &tempfile::TempDir, timelines: &[Timeline]) -> Store {
    fs::write(dir.path().join(FORMAT), "etcd archive 1\n").unwrap();
    for timeline in timelines {
        let snapshots = timeline.snapshots.iter().map(|it| it.name.path(timeline.id));
        for object in snapshots.chain(timeline.segments.iter().map(|it| it.name.path(timeline.id)))
        {
            let path = dir.path().join(object);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "x").unwrap();
        }
    }
    Store::open(dir.path().to_str().unwrap()).unwrap()
}

/// Asserts that every remaining snapshot leads as far as before, and that no time after the cutoff
/// was lost.
fn assert_nothing_kept_is_lost(before: &Timeline, now: &Timeline, cutoff: Time) {
    for chain in now.chains() {
        let earlier = before.chains().find(|earlier| earlier.base == chain.base).unwrap();
        assert_eq!(chain.span(), earlier.span());
    }
    let spans = now.spans();
    for span in before.spans() {
        for time in (span.from.time.0.max(cutoff.0 + 1)..=span.to.time.0).map(Time) {
            assert!(spans.iter().any(|span| span.has(Target::Time(time))), "{time:?} is lost");
        }
    }
}

async fn check_retention(mut before: [Timeline; 2], retention: Retention, now: Time) {
    before.iter_mut().for_each(|timeline| timeline.written = None);
    let dir = tempfile::tempdir().unwrap();
    let store = write(&dir, &before);
    let cutoff = Time(now.0 - retention.age.as_millis() as i64);
    let mut left = before.clone();
    for deletion in retention::plan(&store, retention, None, now).await.unwrap() {
        let (Deletion::Snapshot(id, _) | Deletion::Folder(id, _) | Deletion::End(id)) = deletion;
        let index = usize::from(id == before[1].id);
        match deletion {
            Deletion::Snapshot(_, snapshot) => left[index].snapshots.retain(|it| *it != snapshot),
            Deletion::End(_) => {}
            // The objects of a folder are deleted in any order.
            Deletion::Folder(_, folder) => {
                for sequence in [1, 2, 0] {
                    left[index]
                        .segments
                        .retain(|it| it.name.folder != folder || it.name.sequence % 3 != sequence);
                    assert_nothing_kept_is_lost(&before[index], &left[index], cutoff);
                }
            }
        }
        assert_nothing_kept_is_lost(&before[index], &left[index], cutoff);
    }
    let times = |all: &[Timeline]| -> Vec<Time> {
        all.iter().flat_map(|it| &it.snapshots).map(|it| it.name.time).rev().collect()
    };
    let all = times(&before);
    let kept = times(&left);
    assert!(all.iter().take(retention.count).all(|time| kept.contains(time)));
    let expired = kept.iter().skip(retention.count).filter(|time| **time <= cutoff);
    assert!(expired.count() <= 2, "more than one old snapshot for each timeline stays");

    let dry = retention::prune(&store, retention, None, now, true).await.unwrap();
    assert_eq!(retention::prune(&store, retention, None, now, false).await.unwrap(), dry);
    let found = Catalog::read(&store).await.unwrap().timelines;
    let names = |all: &[Timeline]| -> Vec<_> {
        let all = all.iter().filter(|it| it.bytes() > 0);
        all.map(|it| (it.snapshots.clone(), it.segments.clone())).collect()
    };
    assert_eq!(names(&found), names(&left));
    assert_eq!(
        dry.bytes,
        before.iter().zip(&left).map(|(a, b)| a.bytes() - b.bytes()).sum::<u64>()
    );
    assert_eq!(retention::plan(&store, retention, None, now).await.unwrap(), []);
}

proptest! {
    #![proptest_config(proptest_config(32, 2))]

    #[test]
    fn retention_keeps_what_a_kept_moment_needs_after_every_deletion(
        old in histories(0),
        new in histories(250),
        age in 0..500u64,
        count in 1..4usize,
    ) {
        let retention = Retention { age: Duration::from_millis(age), count };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(check_retention([old.timeline(), new.timeline()], retention, Time(500)));
    }
}

fn steady(began: i64, snapshots: &[usize]) -> Timeline {
    History { began, writes: vec![1; 12], runs: vec![(0, 11)], snapshots: snapshots.to_vec() }
        .timeline()
}

#[tokio::test]
async fn retention_deletes_an_old_timeline_and_the_folders_before_the_kept_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let store = write(&dir, &[steady(0, &[0]), steady(200, &[0, 9])]);
    let retention = Retention { age: Duration::ZERO, count: 1 };
    let pruned = retention::prune(&store, retention, None, Time(500), false).await.unwrap();
    assert_eq!((pruned.snapshots, pruned.segments), (2, 12 + 6));
}

#[test]
fn a_revision_in_two_timelines_needs_a_name_even_if_one_has_a_gap_there() {
    let old = steady(0, &[0]);
    let mut new = steady(200, &[0]);
    new.segments.remove(4);
    let name = new.id.to_string();
    let catalog = catalog(vec![old, new]);
    assert_eq!(catalog.gap_before(&catalog.timelines[1]), Some((Time(130), Time(211))));
    let target = Target::Revision(6);
    let error = catalog.select(None, target).unwrap_err().to_string();
    assert!(error.contains("several timelines") && error.contains(&name), "{error}");
    let error = catalog.select(Some("1970"), target).unwrap_err().to_string();
    assert!(error.contains("more of the ID"), "{error}");

    let named = catalog.select(Some(&name[..20]), target).unwrap();
    assert!(named.chains_to(target).next().is_none());
    let error = named.refusal(target).to_string();
    assert!(
        error.contains("revision 6 is missing") && error.contains("--to-revision 5"),
        "{error}"
    );
    assert_eq!(catalog.select(None, Target::Time(Time(50))).unwrap().id.began, Time(0));
    let error = catalog.select(None, Target::Time(Time(190))).unwrap_err().to_string();
    assert!(
        error.contains("nearest range that can be restored is revisions 2 to 5")
            && error.contains(&name),
        "{error}"
    );
}

#[test]
fn the_newest_is_refused_if_the_last_segment_or_the_only_snapshot_is_missing() {
    let mut timeline = steady(0, &[0]);
    timeline.segments.pop();
    assert!(timeline.chains_to(Target::Newest).next().is_none());
    assert!(timeline.refusal(Target::Newest).to_string().contains("revision 13 is missing"));

    let catalog = catalog(vec![steady(0, &[0]), steady(200, &[])]);
    let newest = catalog.select(None, Target::Newest).unwrap();
    assert!(newest.refusal(Target::Newest).to_string().contains("has no snapshot"));
}

#[test]
fn a_running_agents_heartbeat_may_be_ahead_of_the_segments_but_a_hole_stays_a_gap() {
    let mut timeline = Timeline { is_live: true, ..steady(0, &[0]) };
    timeline.segments.pop();
    assert_eq!(timeline.chains_to(Target::Newest).next().unwrap().end.revision, 12);
    timeline.segments.remove(5);
    assert!(timeline.chains_to(Target::Newest).next().is_none());
}

#[test]
fn the_newest_needs_a_name_if_a_timeline_of_format_1_went_further_than_the_next_began() {
    let error =
        catalog(vec![steady(0, &[0]), steady(200, &[0])]).select(None, Target::Newest).err();
    assert!(error.unwrap().to_string().contains("choose with --timeline"));
    let continued = catalog(vec![steady(0, &[0]), steady(200, &[11])]);
    assert_eq!(continued.select(None, Target::Newest).unwrap().id.began, Time(200));
}

#[test]
fn a_revision_is_restored_from_a_snapshot_before_it_if_there_is_one() {
    let timeline = steady(0, &[0, 3, 6]);
    let bases = |revision| -> Vec<i64> {
        timeline.chains_to(Target::Revision(revision)).map(|chain| chain.base.revision).collect()
    };
    assert_eq!((bases(8), bases(9)), (vec![5, 2, 8], vec![8, 5, 2]));
}

#[test]
fn late_segments_extend_the_revisions_of_a_span_but_not_its_times() {
    let mut timeline = Timeline { written: None, ..steady(0, &[0]) };
    timeline.segments[3..].iter_mut().for_each(|segment| segment.name.is_late = true);
    let timely = timeline.segments[2].name;
    let last = timeline.segments.last().unwrap().name;
    assert_eq!(timeline.spans()[0].to, Position { revision: last.last, time: timely.time });
}

#[test]
fn the_newest_is_in_the_timeline_that_is_written_even_if_another_began_later() {
    let written = steady(0, &[0]);
    let abandoned = Timeline { written: None, ..steady(5, &[0]) };
    let id = written.id;
    assert_eq!(catalog(vec![written, abandoned]).select(None, Target::Newest).unwrap().id, id);
}
