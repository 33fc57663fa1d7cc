//! `follow`: builds a new data directory from a running cluster.

use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::Mode;
use rustix::process::umask;

use crate::commands::command;
use crate::progress::Progress;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, Values, flags};
use etcd_base::files::Reading;
use etcd_base::types::byte_size::byte_size as size;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_command::{Arguments, Command};
use etcd_migration::live;
use etcd_migration::live::{FollowError, Followed, Step, V2Options};
use etcd_snapshot::SnapshotError;
use etcd_storage::StorageError;
use etcd_storage::datadir::{as_owner, pinned_target};
use etcd_storage::new_data_dir::NewDataDir;
use etcdutl::encryption::{KEY, master_keys};
use etcdutl::new_cluster::{
    ADVERTISE, INITIAL_CLUSTER, NAME, NEW_WAL_DIR, TOKEN, added, new_cluster,
};
use etcdutl::offline::{backup_failure, interrupt_flag, print_carried};

flags! { FLAGS + [ADVERTISE, INITIAL_CLUSTER, TOKEN, NAME, NEW_WAL_DIR, KEY];
    DATA_DIR: String = "data-dir", "new data directory (required)";
    DROP_V2: bool = "drop-v2", "do not import keys, users and roles of API version 2";
    DROP_V2_AUTH: bool = "drop-v2-auth",
        "skip users and roles of API version 2 instead of failing";
    V2_ENDPOINTS: Vec<String> = "v2-endpoints",
        "URLs of the old cluster's v2 API, if different from --endpoints";
    V2_HIDDEN: Vec<String> = "v2-hidden",
        "hidden v2 paths to import; list every key and directory whose name begins with _";
    V2_USER: String = "v2-user", "v2 login as root:PASSWORD, if v2 authentication is enabled";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| block_on(follow(parsed, environment))),
    description: "Builds a new data directory from a running cluster of the Go etcd or of etcd in\n\
                  Rust. The command copies all keys with their revision history, leases, users,\n\
                  roles and v2 API keys. It prints \"Ready at revision N\" on standard output,\n\
                  follows every change, and exits when `etcdctl freeze` stops the writes. You can\n\
                  then start the new member.\n\n\
                  For a cluster of several members, run the command once per member, with the\n\
                  same --initial-cluster.",
    example: "follow --endpoints=https://10.0.0.1:2379 --data-dir=/var/lib/etcd/new",
    ..command(
        "follow",
        "[flags]",
        "Copies a running cluster into a new data directory, for a migration",
    )
};

/// Minimum interval between progress lines that stay on standard error.
const REPORT: Duration = Duration::from_secs(10);

async fn follow(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let path = |flag| parsed.values.non_empty(flag).map(PathBuf::from);
    let Some(data_dir) = path(&DATA_DIR) else {
        return Err(Failure::bad_args("follow needs --data-dir, the new data directory"));
    };
    let wal = path(&NEW_WAL_DIR);
    let unusable = |error: StorageError| Failure::new(ExitKind::Error, error.to_string());
    let (root, wal) = pinned_target(&data_dir, wal.as_deref());
    let _owner = as_owner(root, wal, Reading::All).map_err(unusable)?;
    NewDataDir::mark(root, wal).map_err(unusable)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let founding = new_cluster(parsed).await?;
    let added = added(&founding.members);
    let v2 = v2_options(&parsed.values, &session)?;
    let stop = interrupt_flag()?;
    // The new data directory holds all keys, so only its owner may read it, as with a server's.
    let _inherited = umask(Mode::from_raw_mode(0o077));
    let keys = master_keys(&parsed.values)?;
    let new = NewDataDir::begin_with(root, wal, &keys).map_err(unusable)?;
    let mut report =
        Report { progress: Progress::new(), last: None, endpoints: session.endpoints() };
    let client = session.client.clone().requiring_leader();
    let progress = |step| report.update(step);
    let warn = |text: &str| eprintln!("{text}");
    let followed = live::follow(client, new, founding, &v2, &stop, progress, &warn).await;
    drop(report);
    let followed = followed.map_err(failed)?;
    eprint!("{added}");
    summarize(&followed, &data_dir)
}

fn v2_options(values: &Values, session: &Session) -> Result<V2Options, Failure> {
    if values.get(&DROP_V2) {
        let unused = [V2_ENDPOINTS.spec, V2_HIDDEN.spec, V2_USER.spec];
        if let Some(flag) = unused.iter().find(|flag| values.is_given(flag)) {
            let text = format!(
                "--{} has no effect with --drop-v2: pass only one of the two flags",
                flag.name
            );
            return Err(Failure::bad_args(text));
        }
        return Ok(V2Options::default());
    }
    let named = values.get(&V2_ENDPOINTS);
    let endpoints = if named.is_empty() { session.endpoints() } else { &named };
    let credentials = values.given(&V2_USER).map(|text| {
        let pair = text.split_once(':').map(|(user, password)| (user.into(), password.into()));
        pair.ok_or_else(|| Failure::bad_args("--v2-user takes USER:PASSWORD"))
    });
    Ok(V2Options {
        members: endpoints.iter().map(|endpoint| session.at(endpoint)).collect::<Result<_, _>>()?,
        credentials: credentials.transpose()?,
        drop_auth: values.get(&DROP_V2_AUTH),
        hidden: values.is_given(&V2_HIDDEN).then(|| values.get(&V2_HIDDEN)),
    })
}

fn summarize(followed: &Followed, data_dir: &Path) -> Result<(), Failure> {
    if !followed.dropped.is_empty() {
        eprintln!("left behind: {}", followed.dropped);
    }
    if let Some(index) = followed.v2_index {
        eprintln!(
            "the data of API version 2 was imported up to index {index}. The old cluster still \
             accepts v2 writes, but they are no longer copied: stop the old members before v2 \
             clients resume"
        );
    }
    print_carried(&followed.carried);
    show(
        format!(
            "Copied the cluster at revision {} with {} leases and {} users into {}\n",
            followed.revision,
            followed.leases,
            followed.users,
            data_dir.display()
        )
        .as_bytes(),
    )
}

pub(super) fn failed(error: FollowError) -> Failure {
    match error {
        FollowError::Snapshot(SnapshotError::Interrupted) => {
            Failure::new(ExitKind::Interrupted, error.to_string())
        }
        FollowError::Snapshot(error) => backup_failure(error),
        error => Failure::new(ExitKind::Error, error.to_string()),
    }
}

/// Reports progress: continuously on a terminal, and as a log line every [`REPORT`].
struct Report<'a> {
    progress: Progress,
    last: Option<Instant>,
    endpoints: &'a [String],
}

impl Report<'_> {
    fn update(&mut self, step: Step) {
        let text = match step {
            Step::FoundV2(counts) => format!(
                "found {counts}; `etcdctl freeze` does not stop writes of API version 2: \
                 stop the v2 clients before you run that command"
            ),
            Step::WaitsForV2 => {
                "waiting for writes of API version 2 to end: stop the v2 clients".to_owned()
            }
            Step::Receives { bytes, all } => format!("received {} of {}", size(bytes), size(all)),
            Step::Builds => "building the new data directory".to_owned(),
            Step::Follows { revision, newest } => {
                format!("following, at revision {revision} of {newest}")
            }
            Step::Ready { revision } => format!(
                "the copy matches the old cluster up to revision {revision}: run `etcdctl \
                 freeze --endpoints={}` next, which stops writes to the old cluster \
                 and hands over to the new cluster",
                self.endpoints.join(",")
            ),
            Step::Completes => "the old cluster no longer accepts writes; completing the new \
                 data directory"
                .to_owned(),
        };
        let now = Instant::now();
        let is_frequent = matches!(step, Step::Receives { .. } | Step::Follows { .. });
        if is_frequent && self.last.is_some_and(|last| now.duration_since(last) < REPORT) {
            return self.progress.update(|| text);
        }
        self.last = Some(now);
        // Dropping the old `Progress` clears its line on the terminal.
        self.progress = Progress::new();
        eprintln!("{text}");
        if let Step::Ready { revision } = step {
            // A script may have closed standard output; the migration must continue regardless.
            let _ = writeln!(stdout(), "Ready at revision {revision}");
        }
    }
}
