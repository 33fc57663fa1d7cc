//! `import`.

use std::path::{Path, PathBuf};

use crate::backup::go_directory::rank;
use crate::backup::import::{self, Old};
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::{Flag, Kind, Parsed};
use crate::cli::command::{Arguments, Command, switch, text};
use crate::cli::utl::commands::command;
use crate::cli::utl::data_dir::path;
use crate::cli::utl::offline::{perform, print_carried, refused, stop};
use crate::storage::new_data_dir::NewDataDir;

static FLAGS: &[Flag] = &[
    text("data-dir", "", "new data directory (required)"),
    switch("drop-v2", "leave keys, users and roles of API version 2 behind"),
    switch("drop-v2-auth", "leave users and roles of API version 2 behind instead of refusing"),
    Flag {
        kind: Kind::List,
        ..text("from", "", "data directories of the Go etcd, which are only read (required)")
    },
    Flag {
        kind: Kind::List,
        ..text("from-wal-dir", "", "WAL directory of each, if it is not in the data directory")
    },
    text(
        "name",
        "",
        "member that the new directory is for, by name or id, if the cluster has several",
    ),
    text("wal-dir", "", "new WAL directory (DATA-DIR/member/wal if not given)"),
];

pub(in crate::cli::utl) static COMMAND: Command = Command {
    flags: FLAGS,
    required: &["data-dir", "from"],
    arguments: Arguments::None,
    run: Some(|_, parsed, _| perform(import, parsed)),
    description: "Makes a new data directory from that of a stopped member of the Go etcd, 3.3 to 3.7:\n\
                  with the same history, leases, users, keys of API version 2, member ID and cluster ID.\n\
                  The old one stays as it is.\n\n\
                  The members of a cluster go on together only from the same directory: stop all of them, copy that of\n\
                  one to every machine, and import it there with --name. Given the directories of several members,\n\
                  it takes the most advanced.",
    example: "import --from /var/lib/etcd --data-dir /var/lib/etcd-new",
    ..command("import", "[flags]", "Imports a data directory of the Go etcd")
};

fn import(parsed: &Parsed) -> Result<(), Failure> {
    let (from, from_wal) = source(parsed)?;
    let (data_dir, wal) = (path(parsed, "data-dir").unwrap_or_default(), path(parsed, "wal-dir"));
    let name = Some(parsed.values.text("name")).filter(|name| !name.is_empty());
    let stop = stop()?;
    let new = NewDataDir::begin(&data_dir, wal.as_deref());
    let new = new.map_err(|error| Failure::new(Exit::Error, error.to_string()))?;
    let (drop_v2, drop_v2_auth) = (parsed.values.on("drop-v2"), parsed.values.on("drop-v2-auth"));
    let old =
        Old { data_dir: &from, wal_dir: from_wal.as_deref(), member: name, drop_v2, drop_v2_auth };
    let imported = import::import(old, new, &stop).map_err(refused)?;
    if !imported.dropped.is_empty() {
        eprintln!("left behind: {}", imported.dropped);
    }
    let (identity, built) = (imported.identity, imported.built);
    let members = imported.members.iter().map(|member| {
        let kind = if member.is_learner { ", learner" } else { "" };
        format!("{}={} ({}{kind})", member.name, member.peer_urls.join(","), member.id)
    });
    eprintln!(
        "imported revision {} up to entry {} of term {}: member {} of cluster {}; members: {}",
        built.revision,
        imported.newest.1,
        imported.newest.0,
        identity.member,
        identity.cluster,
        members.collect::<Vec<_>>().join(" ")
    );
    print_carried(&imported.carried);
    Ok(())
}

/// The data directory to import, and the folder of its log if that lies elsewhere.
fn source(parsed: &Parsed) -> Result<(PathBuf, Option<PathBuf>), Failure> {
    let (from, wals) = (paths(parsed, "from"), paths(parsed, "from-wal-dir"));
    if !wals.is_empty() && wals.len() != from.len() {
        return Err(Failure::bad_args("--from-wal-dir needs one directory for each of --from"));
    }
    let wal = |number: usize| wals.get(number).map(PathBuf::as_path);
    let all: Vec<_> = from.iter().enumerate().map(|(n, dir)| (dir.as_path(), wal(n))).collect();
    let mut chosen = all.first().copied();
    if all.len() > 1 {
        let ends = rank(&all).map_err(refused)?;
        for (place, end) in ends.iter().enumerate() {
            let verdict = if place == 0 { "the most advanced, imported" } else { "not needed" };
            let (path, member, index, term) =
                (end.data_dir.display(), end.member, end.index, end.term);
            eprintln!("{path} of member {member} ends at entry {index} of term {term}: {verdict}");
        }
        chosen = ends.first().map(|end| (end.data_dir, end.wal_dir));
    }
    let (data_dir, wal_dir) = chosen.ok_or_else(|| Failure::bad_args("--from is empty"))?;
    Ok((data_dir.to_path_buf(), wal_dir.map(Path::to_path_buf)))
}

/// The directories of a list. One that exists may have commas in its name.
fn paths(parsed: &Parsed, flag: &str) -> Vec<PathBuf> {
    match path(parsed, flag).filter(|whole| whole.is_dir()) {
        Some(whole) => vec![whole],
        None => parsed.values.list(flag).into_iter().map(PathBuf::from).collect(),
    }
}
