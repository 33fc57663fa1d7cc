//! `undo`: brings the keys of a prefix back to an earlier state, in the running cluster.

mod advice;
mod print;

use std::io::{IsTerminal, stdin, stdout};

use bytes::Bytes;

use self::advice::Advice;
use self::print::{Preview, Style, keys};
use crate::commands::archive::flags::{
    ARCHIVE, IDENTITY, KEY, OLD_KEYS, SCRATCH_DIR, TIMELINE, TO_REVISION, TO_TIME, failed, source,
    target,
};
use crate::commands::command;
use crate::commands::kv::key_range::bytes;
use crate::global_flags::{COMMAND_TIMEOUT, WRITE_OUT};
use crate::progress::Progress;
use crate::session::{Environment, Session, block_on};
use crate::undo::older::{self, Depth, Older};
use crate::undo::{self, Applied, Change, Goal, Namespace, Plan, Reason, Undo, UndoError};
use etcd_base::args::{Parsed, Values, flags};
use etcd_base::types::range::{KeyRange, UNBOUNDED};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::RangeRequest;

flags! { FLAGS + [TO_REVISION, TO_TIME, ARCHIVE, IDENTITY, KEY, OLD_KEYS, TIMELINE, SCRATCH_DIR];
    ALL_KEYS: bool = "all-keys", "undo changes to all keys, instead of one prefix";
    DELETION: i64 = "deletion", "undo the deletion of this revision, instead of the newest one";
    DRY_RUN: bool = "dry-run", "only show what would change";
    FORCE: bool = "force", "overwrite keys that conflict";
    NAMESPACE: String = "kubernetes-namespace",
        "bring back this deleted namespace and its objects; the prefix is the API server's, usually /registry/";
    RESTORE_EXPIRED: bool = "restore-expired",
        "also restore keys whose lease expired or was revoked, as keys without a lease";
    YES: bool = "yes", "do not prompt for confirmation", short('y');
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    min_prefix: 2,
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "Reverts the newest revision that deleted a key with this prefix, skips lease expiries, and\n\
                  lists older deletions, which --deletion reverts. With --to-revision or --to-time the command\n\
                  brings all keys with the prefix back to that moment, and deletes the keys created since.\n\
                  Compacted revisions are read from --archive, which --to-time always needs.\n\n\
                  The command shows the changes first, and applies them as new writes. A key that was written\n\
                  after the deletion, was deleted and created again, or changes after the preview is a conflict. A\n\
                  key that would be attached to or detached from a live lease, such as a lock, is also a conflict.\n\
                  Conflicting keys are skipped. The exit code is 1 if a key conflicts, or if nothing is restored.",
    example: "undo /config/\nundo /config/ --deletion 1042\nundo /registry/ --kubernetes-namespace shop",
    ..command("undo", "<prefix> [flags]", "Reverts a deletion, or all changes of a prefix")
};

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let prefix = prefix(parsed)?;
    let typed = parsed.values.clone();
    let session = Session::open(&mut parsed.values, environment).await?;
    let values = &parsed.values;
    let style = match session.output.format {
        Format::Simple => Style::Text { is_cut: stdout().is_terminal() },
        Format::Json => Style::Json,
        _ => return Err(Failure::unsupported(values.text(&WRITE_OUT))),
    };
    let goal = goal(values)?;
    let has_archive = !matches!(goal, Goal::NewestDeletion) && values.non_empty(&ARCHIVE).is_some();
    if values.is_given(&TIMELINE) && !has_archive {
        let text = "--timeline needs --archive, and --deletion, --to-revision or --to-time";
        return Err(Failure::bad_args(text));
    }
    let archive = has_archive.then(|| source(values)).transpose()?;
    // The session explains why a cluster cannot be reached.
    let key = if prefix.is_empty() { UNBOUNDED.into() } else { prefix.clone() };
    let probe = RangeRequest { key, count_only: true, ..RangeRequest::default() };
    session.request(session.client.kv().range(probe)).await?;
    let namespace = values.given(&NAMESPACE).map(|name| Namespace::new(&prefix, name));
    let mut undo = Undo {
        client: session.client.clone().requiring_leader(),
        timeout: values.get(&COMMAND_TIMEOUT),
        range: KeyRange::prefix(prefix.clone()),
        force: values.get(&FORCE),
        restore_expired: values.get(&RESTORE_EXPIRED),
    };
    let mut progress = Progress::new();
    progress.update(|| "reading the history".to_owned());
    let plan = match (&namespace, goal) {
        (Some(one), Goal::Since(target)) => one.plan(&undo, Some(target), archive.as_ref()).await,
        (Some(one), _) => one.plan(&undo, None, None).await,
        (None, goal) => undo::plan(&undo, goal, archive.as_ref()).await,
    };
    let advice = Advice::new(&prefix, &typed, values);
    let mut plan = plan.map_err(|error| failure(error, &advice))?;
    let will_write = !plan.changes.is_empty() && !values.get(&DRY_RUN);
    let depth = if will_write { Depth::Quick } else { Depth::WholeHistory };
    let older = older::list(&undo, &plan, depth).await.map_err(|error| failure(error, &advice))?;
    drop(progress);
    if let Some(warning) = plan.point.as_ref().and_then(|point| point.warning.as_ref()) {
        eprintln!("warning: {warning}");
    }
    let preview = Preview { prefix: &prefix, plan: &plan, older: &older, advice: &advice };
    show(style.preview(&preview).as_bytes())?;
    if values.get(&DRY_RUN) {
        let would_write = !plan.changes.is_empty();
        return if would_write { Ok(()) } else { verdict(&plan, &Applied::default(), &older) };
    }
    if will_write && !values.get(&YES) {
        confirm(plan.changes.len())?;
    }
    // Controllers fill a namespace as soon as it is back, with objects that the old ones must replace.
    undo.force |= namespace.is_some();
    let applied = apply(&undo, std::mem::take(&mut plan.changes)).await?;
    show(style.applied(&applied).as_bytes())?;
    verdict(&plan, &applied, &older)
}

fn goal(values: &Values) -> Result<Goal, Failure> {
    let has_target = values.is_given(&TO_REVISION) || values.is_given(&TO_TIME);
    if !values.is_given(&DELETION) {
        return Ok(if has_target { Goal::Since(target(values)?) } else { Goal::NewestDeletion });
    }
    if has_target || values.is_given(&NAMESPACE) {
        return Err(Failure::bad_args(
            "--deletion cannot be combined with --to-revision, --to-time or --kubernetes-namespace",
        ));
    }
    match values.get(&DELETION) {
        ..2 => Err(Failure::bad_args("--deletion takes the revision of a deletion, at least 2")),
        revision => Ok(Goal::Deletion(revision)),
    }
}

fn prefix(parsed: &Parsed) -> Result<Bytes, Failure> {
    match (parsed.arguments.as_slice(), parsed.values.get(&ALL_KEYS)) {
        ([], true) => Ok(Bytes::new()),
        ([prefix], false) if !prefix.is_empty() => Ok(bytes(prefix)),
        ([_], false) => Err(Failure::bad_args(
            "the prefix is empty; if you mean all keys of the cluster, pass --all-keys instead",
        )),
        _ => Err(Failure::bad_args("undo takes either one prefix or --all-keys")),
    }
}

fn confirm(count: usize) -> Result<(), Failure> {
    if !stdin().is_terminal() {
        let text = "nothing was changed: without a terminal, pass --yes to make these changes";
        return Err(Failure::bad_args(text));
    }
    eprint!("Change {}? [y/N] ", keys(count));
    let mut line = String::new();
    let is_read = stdin().read_line(&mut line).is_ok();
    if is_read && matches!(line.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(Failure::new(ExitKind::Error, "nothing was changed"))
}

async fn apply(undo: &Undo, changes: Vec<Change>) -> Result<Applied, Failure> {
    let all = changes.len();
    let mut applied = Applied::default();
    let mut progress = Progress::new();
    let report = move |done| progress.update(|| format!("changed {done} of {all} keys"));
    if let Err(error) = undo::apply(undo, changes, &mut applied, report).await {
        let text = format!(
            "{error}; at least {} of {} changed before this error. Fix the cause, and run the \
             command again \
             to revert the remaining keys",
            applied.changed,
            keys(all)
        );
        return Err(Failure::new(ExitKind::Error, text));
    }
    Ok(applied)
}

/// An undo succeeds if it has changed a key, and has left none but those whose lease has ended.
fn verdict(plan: &Plan, applied: &Applied, older: &Older) -> Result<(), Failure> {
    let count =
        |wanted| plan.left.iter().chain(&applied.left).filter(|one| one.1 == wanted).count();
    let text = match (count(Reason::Conflict), count(Reason::TooLarge)) {
        (0, 0) if applied.changed > 0 => return Ok(()),
        (0, 0) => nothing_restored(plan, count(Reason::Expired), older),
        (0, large) => {
            format!(
                "did not revert {} because of the request size limit: raise the server's \
                 --max-request-bytes",
                keys(large)
            )
        }
        (conflicts, 0) => {
            format!(
                "did not revert {} because of conflicts with later changes or active leases; \
                 --force overwrites the conflicting keys",
                keys(conflicts)
            )
        }
        (conflicts, large) => format!(
            "did not revert {} because of conflicts (pass --force to overwrite), and {} \
             because of the request size limit (raise the server's --max-request-bytes)",
            keys(conflicts),
            keys(large)
        ),
    };
    Err(Failure::new(ExitKind::Error, text))
}

fn nothing_restored(plan: &Plan, expired: usize, older: &Older) -> String {
    let cause = match expired {
        0 => format!("the keys already have their values of revision {}", plan.revision),
        count => format!(
            "the lease of {} has ended; --restore-expired restores such keys without a lease",
            keys(count)
        ),
    };
    let has_older = !older.deletions.is_empty();
    let next = if has_older { ". To undo an older deletion, run its listed command" } else { "" };
    format!("nothing was restored, because {cause}{next}")
}

fn failure(error: UndoError, advice: &Advice<'_>) -> Failure {
    match error {
        UndoError::OnlyNamespace(ref namespace) => {
            let command = advice.for_namespace(namespace);
            Failure::new(ExitKind::Error, format!("{error}: run `{command}`"))
        }
        UndoError::Archive(error) => failed(error),
        UndoError::NeedsArchive => Failure::bad_args(error.to_string()),
        error => Failure::new(ExitKind::Error, error.to_string()),
    }
}
