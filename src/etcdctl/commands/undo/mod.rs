//! `undo`: brings the keys of a prefix back to an earlier state, in the running cluster.

mod print;

use std::io::{IsTerminal, stdin, stdout};

use bytes::Bytes;

use self::print::{Style, keys};
use crate::commands::archive::flags::{
    ARCHIVE, IDENTITY, SCRATCH_DIR, TIMELINE, TO_REVISION, TO_TIME, failed, source, target,
};
use crate::commands::command;
use crate::commands::kv::key_range::bytes;
use crate::global_flags::{COMMAND_TIMEOUT, WRITE_OUT};
use crate::progress::Progress;
use crate::session::{Environment, Session, block_on};
use crate::undo::{self, Applied, Namespace, Plan, Reason, Undo, UndoError};
use etcd_base::args::{Parsed, flags};
use etcd_base::types::range::{KeyRange, UNBOUNDED};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::RangeRequest;

flags! { FLAGS + [TO_REVISION, TO_TIME, ARCHIVE, IDENTITY, TIMELINE, SCRATCH_DIR];
    ALL_KEYS: bool = "all-keys", "undo changes to all keys, instead of one prefix";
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
    description: "Reverts the newest revision that deleted a key with this prefix. With --to-revision or --to-time\n\
                  the command brings all keys with the prefix back to that moment, and deletes the keys created\n\
                  since. Compacted revisions are read from --archive, which --to-time always needs.\n\n\
                  The command shows the changes first, and applies them as new writes. A key that was written\n\
                  after the deletion, was deleted and created again, or changes after the preview is a conflict. A\n\
                  key that would be attached to or detached from a live lease, such as a lock, is also a conflict.\n\
                  Conflicting keys are skipped, and the exit code is 1.",
    example: "undo /config/\nundo /registry/ --kubernetes-namespace shop",
    ..command("undo", "<prefix> [flags]", "Reverts a deletion, or all changes of a prefix")
};

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let prefix = prefix(parsed)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let values = &parsed.values;
    let style = match session.output.format {
        Format::Simple => Style::Text { is_cut: stdout().is_terminal() },
        Format::Json => Style::Json,
        _ => return Err(Failure::unsupported(values.text(&WRITE_OUT))),
    };
    let has_target = values.is_given(&TO_REVISION) || values.is_given(&TO_TIME);
    let has_archive = has_target && values.non_empty(&ARCHIVE).is_some();
    if values.is_given(&TIMELINE) && !has_archive {
        let text = "--timeline needs --archive, and --to-revision or --to-time";
        return Err(Failure::bad_args(text));
    }
    let target = has_target.then(|| target(values)).transpose()?;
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
    let plan = match &namespace {
        Some(namespace) => namespace.plan(&undo, target, archive.as_ref()).await,
        None => undo::plan(&undo, target, archive.as_ref()).await,
    };
    let plan = plan.map_err(failure)?;
    drop(progress);
    if let Some(warning) = plan.point.as_ref().and_then(|point| point.warning.as_ref()) {
        eprintln!("warning: {warning}");
    }
    show(style.plan(&prefix, &plan).as_bytes())?;
    if values.get(&DRY_RUN) {
        return Ok(());
    }
    if !plan.changes.is_empty() && !values.get(&YES) {
        confirm(plan.changes.len())?;
    }
    // Controllers fill a namespace as soon as it is back, with objects that the old ones must replace.
    undo.force |= namespace.is_some();
    apply(&undo, plan, style).await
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

async fn apply(undo: &Undo, plan: Plan, style: Style) -> Result<(), Failure> {
    let all = plan.changes.len();
    let mut applied = Applied::default();
    let mut progress = Progress::new();
    let report = move |done| progress.update(|| format!("changed {done} of {all} keys"));
    if let Err(error) = undo::apply(undo, plan.changes, &mut applied, report).await {
        let text = format!(
            "{error}; at least {} of {} changed before this error. Fix the cause, and run the \
             command again \
             to revert the remaining keys",
            applied.changed,
            keys(all)
        );
        return Err(Failure::new(ExitKind::Error, text));
    }
    show(style.applied(&applied).as_bytes())?;
    let count =
        |wanted| plan.left.iter().chain(&applied.left).filter(|one| one.1 == wanted).count();
    let text = match (count(Reason::Conflict), count(Reason::TooLarge)) {
        (0, 0) => return Ok(()),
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

fn failure(error: UndoError) -> Failure {
    match error {
        UndoError::Archive(error) => failed(error),
        UndoError::NeedsArchive => Failure::bad_args(error.to_string()),
        error => Failure::new(ExitKind::Error, error.to_string()),
    }
}
