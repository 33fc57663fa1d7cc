//! Reverts the keys of a prefix to an earlier state, in a running cluster.
//!
//! [`plan`] only reads. [`apply`] guards each write by the mod revision that the plan saw, so that
//! a transaction whose outcome is unknown can be sent again.

mod calls;
mod deletion;
mod diff;
mod earlier;
mod namespace;
pub(crate) mod older;
mod repetition;
mod search;
mod write;

use std::time::Duration;

use bytes::Bytes;
use tonic::Status;

use self::earlier::Earlier;
use etcd_archive::ArchiveError;
use etcd_archive::history::{Point, Source, Target};
use etcd_archive::names::TimelineId;
use etcd_base::types::range::KeyRange;
use etcd_net::client::Client;
use etcd_proto::mvccpb::KeyValue;

pub(crate) use namespace::Namespace;
pub(crate) use write::apply;

const FROM_ARCHIVE: &str = "to go back further, find the deletion with `etcdctl archive history \
    PREFIX --prefix --deletions --archive ARCHIVE`, and pass --archive with --deletion";

#[derive(Debug, thiserror::Error)]
pub(crate) enum UndoError {
    #[error("cannot {what}: {}", status.message())]
    Rpc { what: &'static str, status: Box<Status> },
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("no key with this prefix was ever deleted; to undo other changes, pass --to-revision")]
    NeverDeleted,
    #[error(
        "no key with this prefix was deleted after revision {compacted}, and the earlier history \
         has been compacted; {FROM_ARCHIVE}"
    )]
    NoDeletionSince { compacted: i64 },
    #[error(
        "nothing was restored, because every deleted key with this prefix had a lease that has \
         ended; to undo the newest such deletion (revision {revision}), pass --restore-expired{}",
        unsearched_history(*compacted)
    )]
    OnlyExpiries { revision: i64, compacted: i64 },
    #[error(
        "revision {revision} deleted no key with this prefix: check the prefix, or leave out \
         --deletion and pass --dry-run to list the deletions"
    )]
    NoDeletionAt { revision: i64 },
    #[error(
        "etcd {} does not report reliably how far back its history goes, so a deletion \
         cannot be found: pass --to-revision",
        version.escape_debug()
    )]
    TooOld { version: String },
    #[error(
        "cannot tell which deletion to undo: the newest deletion (revision {revision}) may \
         itself be the result of `etcdctl undo`, because many revisions before it revert each \
         other: pass --deletion or --to-revision"
    )]
    Alternating { revision: i64 },
    #[error(
        "the cluster has compacted revision {revision}: pass --archive to read that revision \
         from an archive"
    )]
    Compacted { revision: i64 },
    #[error(
        "the cluster compacted its history while this command was reading it: run the \
         command again"
    )]
    Overtaken,
    #[error("revision {revision} is in the future: the cluster is at revision {newest}")]
    Future { revision: i64, newest: i64 },
    #[error("a cluster does not record when keys change: --to-time needs --archive")]
    NeedsArchive,
    #[error(
        "the requested revision or time is in the archive's timeline {timeline} (an \
         unbroken run of archived changes), {why}; to use that data anyway, pass \
         --timeline={timeline}"
    )]
    OtherHistory { timeline: TimelineId, why: &'static str },
    #[error(
        "this would bring back the Kubernetes namespace {} without its objects, and Kubernetes \
         would delete it again",
        .0.name.escape_debug()
    )]
    OnlyNamespace(Namespace),
    #[error(
        "the cluster's history does not show when Kubernetes began to delete the namespace \
         {name:?}. Check the name and the prefix, or pass --to-time with a time before the deletion. \
         If the history has been compacted, also pass --archive"
    )]
    NamespaceNotInHistory { name: String },
    #[error(
        "at revision {revision}, the namespace {name:?} did not exist or was already being \
         deleted: check the name and the prefix, or choose an earlier revision or time"
    )]
    NamespaceNotActive { name: String, revision: i64 },
}

fn unsearched_history(compacted: i64) -> String {
    match compacted {
        0 => String::new(),
        _ => format!(". The history up to revision {compacted} has been compacted; {FROM_ARCHIVE}"),
    }
}

/// The client and the options of an undo.
pub(crate) struct Undo {
    pub(crate) client: Client,
    /// The timeout of one request.
    pub(crate) timeout: Duration,
    pub(crate) range: KeyRange,
    /// Whether keys that conflict are overwritten.
    pub(crate) force: bool,
    /// Whether keys whose lease has ended are restored, without a lease.
    pub(crate) restore_expired: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Recreate,
    Revert,
    Delete,
}

/// A key whose current state differs from its earlier one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) key: Bytes,
    /// The earlier value and lease; `None` if the key did not exist.
    wanted: Option<(Bytes, i64)>,
    /// The key's mod revision when the plan was made; 0 if it did not exist.
    seen: i64,
    /// The bytes that the write adds to a quota; negative if it frees some.
    growth: i64,
    /// The revision that had created the key which is restored or deleted.
    created: i64,
    /// The revision that had written the value which is restored or deleted. Only changes that agree
    /// in this share a transaction: Kubernetes writes one key per revision, and its watchers resume
    /// after a revision of which they have seen one key.
    written: i64,
    /// Whether it is written before all others.
    is_first: bool,
    /// Whether the write would overwrite something that is not part of what is undone, or put the key
    /// on a live lease or take it off one.
    pub(crate) is_conflict: bool,
    /// Whether the earlier lease has ended.
    pub(crate) is_expired: bool,
}

impl Change {
    fn new(key: Bytes, before: Option<KeyValue>, current: Option<&KeyValue>) -> Self {
        let size = |pair: Option<&KeyValue>| pair.map_or(0, |pair| key.len() + pair.value.len());
        let subject = before.as_ref().or(current);
        Self {
            created: subject.map_or(0, |pair| pair.create_revision),
            written: subject.map_or(0, |pair| pair.mod_revision),
            growth: size(before.as_ref()) as i64 - size(current) as i64,
            wanted: before.map(|before| (before.value, before.lease)),
            seen: current.map_or(0, |pair| pair.mod_revision),
            key,
            is_first: false,
            is_conflict: false,
            is_expired: false,
        }
    }

    pub(crate) fn action(&self) -> Action {
        match (&self.wanted, self.seen) {
            (None, _) => Action::Delete,
            (Some(_), 0) => Action::Recreate,
            (Some(_), _) => Action::Revert,
        }
    }

    /// The lease to attach the key to; 0 for none.
    fn lease(&self) -> i64 {
        self.wanted.as_ref().filter(|_| !self.is_expired).map_or(0, |(_, lease)| *lease)
    }

    /// Whether a key in the state `current` needs no write.
    fn is_met_by(&self, current: Option<&KeyValue>) -> bool {
        let wanted = self.wanted.as_ref().map(|(value, _)| (value, self.lease()));
        wanted == current.map(|pair| (&pair.value, pair.lease))
    }
}

/// Why a key is left as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Conflict,
    Expired,
    /// The cluster refuses a request with its value.
    TooLarge,
}

/// Where the earlier state is from.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    History,
    Archive,
}

/// What the operator wants to revert.
#[derive(Clone, Copy)]
pub(crate) enum Goal {
    /// The newest deletion that is neither an expiry nor itself an undo.
    NewestDeletion,
    /// The deletion of this revision.
    Deletion(i64),
    /// All changes after this point.
    Since(Target),
}

/// The deletion that a plan reverts.
pub(crate) struct Chosen {
    pub(crate) revision: i64,
    /// Whether the operator gave the revision.
    pub(crate) is_named: bool,
    /// The number of newer deletions that were skipped as expiries.
    pub(crate) expiries: usize,
    /// A later revision whose deletions were taken for an earlier run of this undo.
    pub(crate) undone_by: Option<i64>,
}

pub(crate) struct Plan {
    pub(crate) origin: Origin,
    /// The revision to which the keys are reverted.
    pub(crate) revision: i64,
    /// That revision in the archive, if the archive was used.
    pub(crate) point: Option<Point>,
    /// `None` if all changes after `revision` are reverted.
    pub(crate) deletion: Option<Chosen>,
    /// The changes to make. They are sorted by key, as is `left`.
    pub(crate) changes: Vec<Change>,
    pub(crate) left: Vec<(Bytes, Reason)>,
}

/// What [`apply`] has done so far.
#[derive(Default)]
pub(crate) struct Applied {
    /// The number of keys that now have their earlier state.
    pub(crate) changed: usize,
    /// Planned changes that were not made.
    pub(crate) left: Vec<(Bytes, Reason)>,
}

pub(crate) async fn plan(
    undo: &Undo,
    goal: Goal,
    archive: Option<&Source>,
) -> Result<Plan, UndoError> {
    match goal {
        Goal::Since(target) => diff::plan(undo, earlier::at(undo, target, archive).await?).await,
        Goal::Deletion(revision) => {
            let chosen = Chosen { revision, is_named: true, expiries: 0, undone_by: None };
            plan_deletion(undo, deletion::before(undo, revision, archive).await?, chosen).await
        }
        Goal::NewestDeletion => plan_newest_deletion(undo).await,
    }
}

async fn plan_newest_deletion(undo: &Undo) -> Result<Plan, UndoError> {
    let newest = deletion::history_end(undo).await?;
    let search::Newest { revision, expiries } = search::newest(undo, newest).await?;
    let last = deletion::read(undo, revision, newest).await?.ok_or(UndoError::Overtaken)?;
    let mistake = repetition::undone_by(undo, &last, newest).await?;
    let undone_by = mistake.as_ref().map(|_| last.number);
    let mistake = mistake.unwrap_or(last);
    let chosen = Chosen { revision: mistake.number, is_named: false, expiries, undone_by };
    plan_deletion(undo, mistake.into_earlier(newest), chosen).await
}

async fn plan_deletion(undo: &Undo, earlier: Earlier, chosen: Chosen) -> Result<Plan, UndoError> {
    let mut plan = diff::plan(undo, earlier).await?;
    let namespace =
        |change: &Change| Namespace::terminating(&change.key, &change.wanted.as_ref()?.0);
    if let Some(namespace) = plan.changes.iter().find_map(namespace) {
        return Err(UndoError::OnlyNamespace(namespace));
    }
    // A transaction that also wrote keys is reverted at once, as far as the server's limits allow.
    if plan.changes.iter().any(|change| change.action() != Action::Recreate) {
        plan.changes.iter_mut().for_each(|change| change.written = 0);
    }
    // After an interruption, a key that is back shows that the deletions were those of an undo.
    if plan.changes.iter().any(|change| change.action() == Action::Delete) {
        let recreated = plan.changes.iter_mut().filter(|one| one.action() == Action::Recreate);
        if let Some(smallest) = recreated.min_by_key(|change| change.growth) {
            smallest.is_first = true;
        }
    }
    Ok(Plan { deletion: Some(chosen), ..plan })
}
