//! `follow`: fills a new data directory from a cluster that goes on working.

use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::Mode;
use rustix::process::umask;

use crate::backup::BackupError;
use crate::backup::live_migration::{self, Followed, Step, V2Options};
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::{Flag, Kind, Parsed, Values};
use crate::cli::command::output::show;
use crate::cli::command::{Command, switch, text};
use crate::cli::ctl::commands::command;
use crate::cli::ctl::print::progress::Progress;
use crate::cli::ctl::session::{Environment, Session, block_on};
use crate::cli::utl::new_cluster::{
    ADVERTISE, INITIAL_CLUSTER, NAME, NEW_WAL_DIR, TOKEN, added, new_cluster,
};
use crate::cli::utl::offline::{print_carried, refused, stop};
use crate::storage::new_data_dir::NewDataDir;
use crate::types::byte_size::byte_size as size;
use crate::types::clock::Clock;

static FLAGS: &[Flag] = &[
    text("data-dir", "", "new data directory (required)"),
    switch("drop-v2", "leave keys, users and roles of API version 2 behind"),
    switch("drop-v2-auth", "leave users and roles of API version 2 behind instead of refusing"),
    ADVERTISE,
    INITIAL_CLUSTER,
    TOKEN,
    NAME,
    Flag {
        kind: Kind::List,
        ..text("v2-endpoints", "", "where members serve HTTP, if not at --endpoints")
    },
    Flag {
        kind: Kind::List,
        ..text("v2-hidden", "", "paths of all hidden keys and directories of API version 2")
    },
    text("v2-user", "", "root:PASSWORD of API version 2, if its authentication is enabled"),
    NEW_WAL_DIR,
];

pub(in crate::cli::ctl) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(follow(parsed, environment))),
    description: "Fills a new data directory from a cluster of the Go etcd, or of this one, that goes on working:\n\
                  with the same history, revisions, leases, users, roles and keys of API version 2. It prints\n\
                  \"Ready at revision N\" on standard output, follows every change, and ends when `etcdctl freeze`\n\
                  stops the writes: start the new member then.\n\n\
                  For a cluster of several members, run it once for each, with the same --initial-cluster.",
    example: "follow --endpoints=https://10.0.0.1:2379 --data-dir=/var/lib/etcd/new",
    ..command("follow", "[flags]", "Takes over a running cluster without a long pause")
};

/// How often a line says how far it is.
const REPORT: Duration = Duration::from_secs(10);

/// Fills a new data directory from a cluster, up to its last write.
async fn follow(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = Session::open(&mut parsed.values, environment).await?;
    let path = |name| {
        let text = parsed.values.text(name);
        Some(text).filter(|text| !text.is_empty()).map(PathBuf::from)
    };
    let Some(data_dir) = path("data-dir") else {
        return Err(Failure::bad_args("follow needs --data-dir, the new data directory"));
    };
    let founders = new_cluster(parsed).await?;
    let added = added(&founders.1);
    let v2 = v2_options(&parsed.values, &session)?;
    let stop = stop()?;
    // What is written holds all keys: it is for its owner alone, as what the daemon writes.
    let _inherited = umask(Mode::from_raw_mode(0o077));
    let new = NewDataDir::begin(&data_dir, path("wal-dir").as_deref());
    let new = new.map_err(|error| Failure::new(Exit::Error, error.to_string()))?;
    let mut report =
        Report { progress: Progress::new(), last: None, endpoints: session.endpoints() };
    let client = session.client.clone().requiring_leader();
    let followed =
        live_migration::follow(client, new, founders, &v2, &stop, |step| report.tell(step)).await;
    drop(report);
    let followed = followed.map_err(failed)?;
    eprint!("{added}");
    summarize(&followed, &data_dir)
}

fn v2_options(values: &Values, session: &Session) -> Result<V2Options, Failure> {
    if values.on("drop-v2") {
        return Ok(V2Options::default());
    }
    let named = values.list("v2-endpoints");
    let endpoints = if named.is_empty() { session.endpoints() } else { &named };
    let credentials = values.given("v2-user").map(|text| {
        let pair = text.split_once(':').map(|(user, password)| (user.into(), password.into()));
        pair.ok_or_else(|| Failure::bad_args("--v2-user takes USER:PASSWORD"))
    });
    Ok(V2Options {
        members: endpoints.iter().map(|endpoint| session.at(endpoint)).collect::<Result<_, _>>()?,
        credentials: credentials.transpose()?,
        drop_auth: values.on("drop-v2-auth"),
        hidden: values.is_given("v2-hidden").then(|| values.list("v2-hidden")),
    })
}

fn summarize(followed: &Followed, data_dir: &Path) -> Result<(), Failure> {
    if !followed.dropped.is_empty() {
        eprintln!("left behind: {}", followed.dropped);
    }
    if let Some(index) = followed.v2_index {
        eprintln!(
            "API version 2 came along up to index {index}; the old cluster still accepts its writes, which would be \
             lost: stop the old members before its clients go on"
        );
    }
    print_carried(&followed.carried);
    show(
        format!(
            "Took over revision {} with {} leases and {} users into {}\n",
            followed.revision,
            followed.leases,
            followed.users,
            data_dir.display()
        )
        .as_bytes(),
    )
}

pub(super) fn failed(error: BackupError) -> Failure {
    match error {
        BackupError::Interrupted => Failure::new(Exit::Interrupted, error.to_string()),
        error => refused(error),
    }
}

/// Says how far it is: all the time at a terminal, and in a line now and then.
struct Report<'a> {
    progress: Progress,
    last: Option<Instant>,
    endpoints: &'a [String],
}

impl Report<'_> {
    fn tell(&mut self, step: Step) {
        let text = match step {
            Step::FoundV2(counts) => format!(
                "found {counts}; a freeze does not stop writes of API version 2: stop its clients before the freeze"
            ),
            Step::WaitsForV2 => {
                "waits for writes of API version 2 to end: stop its clients".to_owned()
            }
            Step::Receives { bytes, all } => format!("receives {} of {}", size(bytes), size(all)),
            Step::Builds => "builds the new data directory".to_owned(),
            Step::Follows { revision, newest } => {
                format!("is at revision {revision} of {newest}")
            }
            Step::Ready { revision } => format!(
                "the history up to revision {revision} is the same here: `etcdctl freeze --endpoints={}` hands over",
                self.endpoints.join(",")
            ),
            Step::Completes => "the old cluster writes nothing more; completes the rest".to_owned(),
        };
        let now = Clock.now();
        let passes = matches!(step, Step::Receives { .. } | Step::Follows { .. });
        if passes && self.last.is_some_and(|last| now.duration_since(last) < REPORT) {
            return self.progress.tell(|| text);
        }
        self.last = Some(now);
        // Ends the line that is written over and over.
        self.progress = Progress::new();
        eprintln!("{text}");
        if let Step::Ready { revision } = step {
            // A script may have stopped reading; that is no reason to give up.
            let _ = writeln!(stdout(), "Ready at revision {revision}");
        }
    }
}
