//! Verifies an archive: restores each snapshot with the changes after it, and compares the result
//! with the hashes that the cluster reported.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::ArchiveError;
use super::attachments;
use super::catalog::{self, Position, Timeline};
use super::chain::Chain;
use super::folder;
use super::history::{Source, Target};
use super::job::{Job, Step};
use super::names::{SegmentName, Time};
use super::replay::{Limit, Replayed};
use super::restore::{load, temporary_member};
use super::scratch::scratch_file;
use super::settings::Settings;
use etcd_consensus::RestorePoint;
use etcd_proto::archive::Hash;
use etcd_proto::etcdserverpb::CompactionRequest;
use etcd_proto::internal::TrimV2;
use etcd_proto::internal::request::Op;
use etcd_snapshot::appender::Appender;
use etcd_snapshot::offline::{self, Purpose};
use etcd_snapshot::{SnapshotError, fill as snapshot};
use etcd_state::Reader;

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub is_ok: bool,
    pub text: String,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", if self.is_ok { "ok" } else { "FAILED" }, self.text)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Snapshots that were restored with their changes.
    pub snapshots: usize,
    /// Recorded hashes that were found equal.
    pub hashes: usize,
    pub failures: usize,
    /// The newest revision and time that the current timeline, or the named one, can restore.
    pub end: Option<Position>,
}

/// Reports a [`Verdict`] for each snapshot, and one for each gap or other damaged object. An error
/// means that the verification could not be completed. Snapshots from before `since` are skipped with
/// their changes, except for the newest.
pub async fn verify(
    source: &Source,
    since: Time,
    stop: Arc<AtomicBool>,
    report: impl Fn(Step) + Send + Sync + 'static,
) -> Result<Verified, ArchiveError> {
    Job::run(source, stop, report, move |job| {
        let catalog = job.catalog()?;
        let timelines = catalog.named(job.source.timeline.as_deref())?;
        let mut verifier = Verifier { job, read: HashSet::new(), verified: Verified::default() };
        let mut damage = catalog.damage.clone();
        catalog::unless_damaged(job.wait(Settings::stored(&job.source.store)), &mut damage)?;
        damage.iter().for_each(|damage| verifier.fail(damage));
        let newest = if let [named] = timelines[..] { Some(named) } else { catalog.current() };
        verifier.verified.end = newest.and_then(|newest| Some(newest.spans().last()?.to));
        for timeline in &timelines {
            let is_newest = newest.is_some_and(|newest| newest.id == timeline.id);
            if let Some(last) = timeline.snapshots.last() {
                verifier.timeline(
                    timeline,
                    if is_newest { since.min(last.name.time) } else { since },
                )?;
            } else if is_newest {
                verifier.fail(&timeline.refusal(Target::Newest));
            } else {
                let id = timeline.id;
                job.report(Step::Warning(format!(
                    "skipping timeline {id} (a sequence of archived changes), because it has no \
                     snapshot to restore from"
                )));
            }
        }
        verifier.attachments()?;
        Ok(verifier.verified)
    })
    .await
}

struct Verifier<'a> {
    job: &'a Job,
    /// Run and sequence number of the current timeline's segments that a restore has read.
    read: HashSet<(u64, u64)>,
    verified: Verified,
}

impl Verifier<'_> {
    fn fail(&mut self, why: &impl fmt::Display) {
        self.verified.failures += 1;
        self.job.report(Step::Verified(Verdict { is_ok: false, text: why.to_string() }));
    }

    fn attachments(&mut self) -> Result<(), ArchiveError> {
        let job = self.job;
        let Source { store, identities, timeline, .. } = &job.source;
        let found = job.wait(attachments::newest(store, identities, timeline.as_deref()));
        match found.map(|found| found.warning) {
            Ok(None) => {}
            Ok(Some(warning)) => job.report(Step::Warning(warning)),
            Err(error @ ArchiveError::Damaged { .. }) => self.fail(&format!(
                "{error}; delete this object from the archive; if an archive agent is running, \
                 the agent will upload a new copy within three minutes"
            )),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn timeline(&mut self, timeline: &Timeline, since: Time) -> Result<(), ArchiveError> {
        self.read.clear();
        let revision = |index: usize| timeline.snapshots.get(index).map(|it| it.name.revision);
        let mut gaps = Vec::new();
        for (index, chain) in timeline.chains().enumerate().filter(|(_, it)| it.base.time >= since)
        {
            // Replay up to the first hash after the next snapshot, since that hash covers all
            // changes before it.
            let last = revision(index + 2).unwrap_or(i64::MAX);
            let mut limit =
                Limit::new(Target::Newest, last.clamp(chain.base.revision, chain.end.revision));
            limit.hash_from = revision(index + 1);
            self.chain(&chain, limit)?;
            if let Some(gap) = chain.gap.filter(|gap| !gaps.contains(&gap.to)) {
                gaps.push(gap.to);
                self.fail(&format!("gap in timeline {}: {gap}", timeline.id));
            }
        }
        let is_read = |name: &SegmentName| self.read.contains(&(name.folder.run, name.sequence));
        let recent = timeline.segments.iter().filter(|it| it.name.time >= since);
        let unread = recent.filter(|it| !is_read(&it.name)).copied();
        let job = self.job;
        for (name, records) in job.segments(timeline.id, unread) {
            match records {
                Err(error @ ArchiveError::Damaged { .. }) => {
                    // Pruning may have deleted the segment since the listing. If a snapshot needed
                    // it, that snapshot's restore has already failed.
                    let found = job.wait(folder::fetch(&job.source.store, timeline.id, &[name]))?;
                    if found.iter().any(Option::is_some) {
                        self.fail(&error);
                    }
                }
                records => drop(records?),
            }
        }
        Ok(())
    }

    fn chain(&mut self, chain: &Chain<'_>, limit: Limit) -> Result<(), ArchiveError> {
        let id = chain.timeline.id;
        let base = chain.base.revision;
        let error = match self.restore(chain, limit) {
            Ok((revision, equal)) => {
                self.verified.snapshots += 1;
                self.verified.hashes += equal.len();
                let hashes = match equal.iter().max() {
                    Some(newest) => format!(
                        "the restored data matches the cluster: the hashes are equal up to \
                         revision {newest}"
                    ),
                    None => {
                        "the restored data was not compared with the cluster, because no hash was \
                         recorded in the archive"
                            .to_owned()
                    }
                };
                let text =
                    format!("timeline {id}: restored revisions {base} to {revision}; {hashes}");
                self.job.report(Step::Verified(Verdict { is_ok: true, text }));
                return Ok(());
            }
            Err(error @ ArchiveError::Interrupted) => return Err(error),
            Err(error) => error,
        };
        let name = format!("timeline {id}, snapshot of revision {base}");
        let listed = self.job.wait(catalog::snapshots(&self.job.source.store, id))?;
        if listed.iter().all(|it| it.name.time > chain.base.time) && !listed.is_empty() {
            self.job.report(Step::Warning(format!(
                "{name}: pruned while the verification was running"
            )));
            return Ok(());
        }
        match error {
            ArchiveError::Damaged { .. }
            | ArchiveError::Unrestorable(_)
            | ArchiveError::Backup(SnapshotError::Entry { .. } | SnapshotError::Unknown { .. }) => {
                self.fail(&format!("{name}: {error}"));
                Ok(())
            }
            error => Err(error),
        }
    }

    /// Restores a chain into a temporary directory. Returns the revision that it reached, and those
    /// of the hashes that it compared.
    fn restore(
        &mut self,
        chain: &Chain<'_>,
        limit: Limit,
    ) -> Result<(i64, Vec<i64>), ArchiveError> {
        let job = self.job;
        let (_owner, dir, member) = temporary_member(job)?;
        let file = scratch_file(&job.source.scratch)?;
        let contents = job.snapshot(chain.timeline.id, chain.base, file)?;
        let engine = snapshot::open(&dir)?;
        let mut last = RestorePoint::after(contents.applied()?.1, vec![member]);
        let (loaded, replayed) = load(job, &engine, chain, &contents, &last, limit, 0)?;
        drop(contents);
        self.read.extend(replayed.segments.iter().map(|name| (name.folder.run, name.sequence)));
        job.report(Step::Hashes);
        loaded.finish(&engine, &replayed.metadata(), |lease| replayed.ttl(lease))?;
        // See `Engine::load` for why it is reopened.
        drop(engine);
        let (mut machine, reader) = offline::open_machine(snapshot::open(&dir)?, Purpose::Scan)?;
        let mut appender = Appender { machine: &mut machine, last: &mut last };
        Ok((replayed.revision, compare(job, &replayed, &reader, &mut appender)?))
    }
}

/// Compares the recorded hashes with the restored state's, and returns their revisions.
fn compare(
    job: &Job,
    replayed: &Replayed,
    reader: &Reader,
    appender: &mut Appender<'_>,
) -> Result<Vec<i64>, ArchiveError> {
    let mut equal = Vec::new();
    for recorded in &replayed.hashes {
        job.check_stop()?;
        let Hash { revision, hash: expected, .. } = *recorded;
        if !prepare(recorded, reader, appender)? {
            continue;
        }
        let got = reader.hash_kv(revision).map_err(SnapshotError::from)?.hash;
        if got != expected {
            return Err(ArchiveError::Unrestorable(format!(
                "the restored history up to revision {revision} has the hash {got}, but the \
                 cluster reported {expected}"
            )));
        }
        equal.push(revision);
    }
    Ok(equal)
}

/// Compacts the state as the cluster was when it computed a hash. Returns `false` if the state
/// cannot give that hash, as when a lagging member computed it.
fn prepare(
    hash: &Hash,
    reader: &Reader,
    appender: &mut Appender<'_>,
) -> Result<bool, SnapshotError> {
    let Hash { revision, compacted, v2_trimmed, .. } = *hash;
    // A trim up to the compacted revision does not change the hash.
    let is_trimmed_further = reader.v2_trimmed() > v2_trimmed.max(compacted).max(0);
    if compacted.max(0) < reader.compacted()
        || is_trimmed_further
        || !(compacted.max(1)..=reader.revision()).contains(&revision)
        || v2_trimmed >= reader.revision()
    {
        return Ok(false);
    }
    let compaction = CompactionRequest { revision: compacted, physical: false };
    let compaction = (compacted > reader.compacted()).then_some(Op::Compaction(compaction));
    let trim = (v2_trimmed > 0).then_some(Op::TrimV2(TrimV2 { revision: v2_trimmed }));
    appender.append(compaction.into_iter().chain(trim).collect())?;
    Ok(reader.is_hash_comparable(revision)?)
}
