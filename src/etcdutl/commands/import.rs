//! `etcdutl import`: converts a data directory of the Go etcd.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::commands::command;
use crate::data_dir::{failed, path};
use crate::encryption::{KEY, master_keys};
use crate::offline::{backup_failure, interrupt_flag, print_carried, with_private_umask};
use etcd_base::args::{Flag, Parsed, flags};
use etcd_base::files::Reading;
use etcd_base::types::ids::MemberId;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::guard::{ACCEPT_LOSS, GuardError, Harm, Plan};
use etcd_command::{Arguments, Command};
use etcd_migration::go::directory::rank;
use etcd_migration::import::{Import, Imported, Old};
use etcd_storage::datadir::{as_owner, pinned_target};
use etcd_storage::new_data_dir::NewDataDir;

flags! { FLAGS + [KEY, ACCEPT_LOSS];
    DATA_DIR: String = "data-dir", "new data directory (required)";
    DROP_V2: bool = "drop-v2", "do not import keys, users and roles of API version 2";
    DROP_V2_AUTH: bool = "drop-v2-auth",
        "skip users and roles of API version 2 instead of failing";
    FROM: Vec<String> = "from", "data directories of the Go etcd, which are only read (required)";
    FROM_WAL_DIR: Vec<String> = "from-wal-dir",
        "WAL directory for each --from directory, if the WAL is outside the data directory";
    NAME: String = "name",
        "name or ID of the member that will use the new directory, in a multi-member cluster";
    WAL_DIR: String = "wal-dir", "new WAL directory (DATA-DIR/member/wal if not given)";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    required: &[DATA_DIR.spec, FROM.spec],
    arguments: Arguments::None,
    run: Some(|_, parsed, _| with_private_umask(import, parsed)),
    description: "Creates a new data directory from the directory of a stopped member of the Go etcd, 3.3 to\n\
                  3.7: with the same history, leases, users, keys of API version 2, member ID and cluster ID.\n\
                  The old directory is not changed.\n\n\
                  etcd runs this import automatically when it starts on such a directory.\n\n\
                  For a cluster, stop all members, and import the directory of each on its machine, with --name.\n\
                  Given the directories of several members, the command imports the most up-to-date directory.\n\
                  If you pass the directories of a majority, the result has every acknowledged write.\n\
                  An import that may lack such writes needs --accept-loss=data.",
    example: "import --from /var/lib/etcd --data-dir /var/lib/etcd-new",
    ..command("import", "[flags]", "Imports a data directory of the Go etcd")
};

fn import(parsed: &Parsed) -> Result<(), Failure> {
    let (from, from_wal, compared) = source(parsed)?;
    let data_dir = path(parsed, &DATA_DIR).unwrap_or_default();
    let wal = path(parsed, &WAL_DIR);
    let name = parsed.values.non_empty(&NAME);
    let stop = interrupt_flag()?;
    let (root, wal) = pinned_target(&data_dir, wal.as_deref());
    let _owner = as_owner(root, wal, Reading::All).map_err(|error| failed(&error))?;
    let new = NewDataDir::begin_with(root, wal, &master_keys(&parsed.values)?);
    let new =
        new.map_err(|error| Failure::new(ExitKind::Error, error.to_string()))?.marked_if(&stop);
    let drop_v2 = parsed.values.get(&DROP_V2);
    let drop_v2_auth = parsed.values.get(&DROP_V2_AUTH);
    let old =
        Old { data_dir: &from, wal_dir: from_wal.as_deref(), member: name, drop_v2, drop_v2_auth };
    let import = Import::read(old).map_err(backup_failure)?;
    if let Some(cause) = import.possible_loss(&compared) {
        require_consent(&cause, parsed)?;
    }
    let imported = import.write(new, &stop).map_err(backup_failure)?;
    if !imported.dropped.is_empty() {
        eprintln!("left behind: {}", imported.dropped);
    }
    let identity = imported.identity;
    let members = imported.members.iter().map(|member| {
        let kind = if member.is_learner { ", learner" } else { "" };
        format!("{}={} ({}{kind})", member.name, member.peer_urls.join(","), member.id)
    });
    eprintln!(
        "imported revision {} up to entry {} of term {}: member {} of cluster {}; members: {}",
        imported.revision,
        imported.newest.1,
        imported.newest.0,
        identity.member,
        identity.cluster,
        members.collect::<Vec<_>>().join(" ")
    );
    print_carried(&imported.carried);
    print_conditions(&imported);
    Ok(())
}

/// Never prompts: Ctrl-C only sets a flag in this command, and could not end a prompt.
fn require_consent(cause: &str, parsed: &Parsed) -> Result<(), Failure> {
    let mut plan = Plan::default();
    plan.harm(Harm::Data, Harm::Data.with_consent(cause));
    let is_accepted = parsed.values.get(&ACCEPT_LOSS).iter().any(|kind| kind == Harm::Data.name());
    if !is_accepted {
        return Err(Failure::new(ExitKind::Error, GuardError::Refused(plan.text()).to_string()));
    }
    eprintln!("{}", plan.announcement());
    Ok(())
}

/// Says what the result still depends on.
fn print_conditions(imported: &Imported) {
    if imported.unapplied > 0 {
        let count = imported.unapplied;
        eprintln!(
            "later Raft log entries: {count}; these are imported but not applied until the \
             members start and agree on which entries are committed"
        );
    }
    if imported.needs_same_log {
        eprintln!(
            "import the same directories for every member, or the members may refuse each other. \
             All members need the same Raft log, because the data contains keys of API version 2, \
             a write freeze or an unfinished membership change"
        );
    }
}

/// The data directory to import and its separate WAL directory, if any. Of several, the one with
/// the most advanced log, and the members whose logs were compared.
fn source(parsed: &Parsed) -> Result<(PathBuf, Option<PathBuf>, BTreeSet<MemberId>), Failure> {
    let from = paths(parsed, &FROM);
    let wals = paths(parsed, &FROM_WAL_DIR);
    if !wals.is_empty() && wals.len() != from.len() {
        return Err(Failure::bad_args(
            "--from-wal-dir needs one directory for each directory in --from",
        ));
    }
    let wal = |number: usize| wals.get(number).map(PathBuf::as_path);
    let all: Vec<_> = from.iter().enumerate().map(|(n, dir)| (dir.as_path(), wal(n))).collect();
    let mut chosen = all.first().copied();
    let mut compared = BTreeSet::new();
    if all.len() > 1 {
        let ends = rank(&all).map_err(backup_failure)?;
        for (position, end) in ends.iter().enumerate() {
            let verdict = if position == 0 { "the most advanced, imported" } else { "not needed" };
            let path = end.data_dir.display();
            let member = end.member;
            let index = end.index;
            let term = end.term;
            eprintln!("{path} of member {member} ends at entry {index} of term {term}: {verdict}");
        }
        compared.extend(ends.iter().map(|end| end.member));
        chosen = ends.first().map(|end| (end.data_dir, end.wal_dir));
    }
    let (data_dir, wal_dir) = chosen.ok_or_else(|| Failure::bad_args("--from is empty"))?;
    Ok((data_dir.to_path_buf(), wal_dir.map(Path::to_path_buf), compared))
}

/// Splits a list of directories. A value that is itself an existing directory may contain commas.
fn paths(parsed: &Parsed, flag: &Flag<Vec<String>>) -> Vec<PathBuf> {
    match path(parsed, flag).filter(|whole| whole.is_dir()) {
        Some(whole) => vec![whole],
        None => parsed.values.get(flag).into_iter().map(PathBuf::from).collect(),
    }
}
