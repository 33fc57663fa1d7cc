//! `import`.

use crate::backup::import::{self, Old};
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::{Flag, Parsed};
use crate::cli::command::{Arguments, Command, switch, text};
use crate::cli::utl::commands::command;
use crate::cli::utl::data_dir::path;
use crate::cli::utl::offline::{perform, refused, stop};
use crate::storage::new_data_dir::NewDataDir;

static FLAGS: &[Flag] = &[
    text("data-dir", "", "new data directory (required)"),
    switch("drop-v2", "leave keys, users and roles of API version 2 behind instead of refusing"),
    text("from", "", "data directory of the Go etcd, which is only read (required)"),
    text("from-wal-dir", "", "WAL directory, if it is not in the data directory"),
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
    description: "Makes a new data directory from that of a stopped member of the Go etcd, 3.4 or later:\n\
                  with the same history, leases, users, member ID and cluster ID. The old one stays as it is.\n\n\
                  The members of a cluster go on together only from the same directory: stop all of them, copy that of\n\
                  one to every machine, and import it there with --name.",
    example: "import --from /var/lib/etcd --data-dir /var/lib/etcd-new",
    ..command("import", "[flags]", "Imports a data directory of the Go etcd")
};

fn import(parsed: &Parsed) -> Result<(), Failure> {
    let (from, data_dir) =
        (path(parsed, "from").unwrap_or_default(), path(parsed, "data-dir").unwrap_or_default());
    let (from_wal, wal) = (path(parsed, "from-wal-dir"), path(parsed, "wal-dir"));
    let name = Some(parsed.values.text("name")).filter(|name| !name.is_empty());
    let stop = stop()?;
    let new = NewDataDir::begin(&data_dir, wal.as_deref());
    let new = new.map_err(|error| Failure::new(Exit::Error, error.to_string()))?;
    let drop_v2 = parsed.values.on("drop-v2");
    let old = Old { data_dir: &from, wal_dir: from_wal.as_deref(), member: name, drop_v2 };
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
    Ok(())
}
