//! `archive verify`: proves that an archive can be restored.

use std::time::Duration;

use super::flags::{
    ARCHIVE, IDENTITY, KEY, OLD_KEYS, SCRATCH_DIR, TIMELINE, failed, offline, source,
};
use super::report::reporter;
use crate::commands::command;
use etcd_archive::moment::{self, display, display_length};
use etcd_archive::names::Time;
use etcd_archive::verify::{self, Verified};
use etcd_base::args::{Parsed, flags};
use etcd_base::types::duration;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_command::{Arguments, Command};
use etcdutl::offline::interrupt_flag;

flags! { FLAGS + [ARCHIVE, IDENTITY, KEY, OLD_KEYS, TIMELINE, SCRATCH_DIR];
    MAX_AGE: String = "max-age", "fail if the latest restore point is older than this duration, \
        such as 1h";
    SINCE: String = "since",
        "verify only snapshots and changes since this time; the newest snapshot is always verified";
}

/// An archive that ends further in the future than this has no known age.
const MAX_SKEW: Duration = Duration::from_secs(60);

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| offline(environment, verify(parsed))),
    description: "Reads every object, restores each snapshot with the changes after it, and\n\
                  compares the result with hashes that the cluster reported. The command fails if\n\
                  it finds damage, a gap or a hash mismatch, and prints the newest archived\n\
                  revision. To also check that the archive is up to date, pass --max-age.\n\
                  --scratch-dir needs room for a snapshot and a data directory.",
    example: "archive verify --archive /backup/etcd --identity archive.key",
    ..command("archive verify", "[flags]", "Checks an archive by restoring it")
};

async fn verify(parsed: &Parsed) -> Result<(), Failure> {
    let max_age = parsed.values.given(&MAX_AGE).map(duration::parse).transpose();
    let max_age = max_age.map_err(|why| Failure::bad_args(format!("--max-age: {why}")))?;
    let since = parsed.values.given(&SINCE).map(|text| moment::parse(text, Time::now()));
    let since = since.transpose().map_err(|why| Failure::bad_args(format!("--since: {why}")))?;
    // The age is that of the listing, however long the verification takes.
    let source = source(&parsed.values)?;
    let began = Time::now();
    let verified =
        verify::verify(&source, since.unwrap_or_default(), interrupt_flag()?, reporter()).await;
    let Verified { snapshots, hashes, failures, end } = verified.map_err(failed)?;
    let mut counts = format!("snapshots restored {snapshots}, hashes equal {hashes}");
    counts.extend(since.map(|since| format!("; data before {} was skipped", display(since))));
    let Some(end) = end.filter(|_| failures == 0 && snapshots > 0) else {
        let text = format!(
            "the archive failed verification: failures {failures}, {counts}; `etcdctl archive \
             list` shows what can be restored"
        );
        return Err(Failure::new(ExitKind::Error, text));
    };
    let age = began.since(end.time);
    let ahead = end.time.since(Time::now());
    let relative = if ahead > MAX_SKEW {
        format!("{} ahead of this machine's clock", display_length(ahead))
    } else {
        format!("{} ago", display_length(age))
    };
    let ends = format!("ends at revision {}, {} ({relative})", end.revision, display(end.time));
    if max_age.is_some_and(|max_age| age > max_age || ahead > MAX_SKEW) {
        let text = format!(
            "the archive is intact, but fails the --max-age check: the archived history \
             {ends}; check that the archive agent is running"
        );
        return Err(Failure::new(ExitKind::Error, text));
    }
    show(format!("The archive {ends}\nVerified: {counts}\n").as_bytes())
}
