//! `snapshot restore`.

use crate::backup::restore::{self, Snapshot};
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::{Flag, Kind, Parsed};
use crate::cli::command::{Command, switch, text};
use crate::cli::utl::commands::command;
use crate::cli::utl::data_dir::path;
use crate::cli::utl::new_cluster::{
    ADVERTISE, INITIAL_CLUSTER, NAME, NEW_WAL_DIR, TOKEN, added, new_cluster,
};
use crate::cli::utl::offline::{perform, refused, stop};
use crate::cli::utl::snapshot_file::argument;
use crate::storage::new_data_dir::NewDataDir;

static FLAGS: &[Flag] = &flags("10737418240");

/// Of `snapshot restore`, here and in `etcdctl`, which differ in the default of one.
pub(in crate::cli) const fn flags(memory_map: &'static str) -> [Flag; 10] {
    [
        count("bump-revision", "0", "how much to increase the latest revision"),
        text("data-dir", "", "output data directory (NAME.etcd if not given)"),
        ADVERTISE,
        INITIAL_CLUSTER,
        TOKEN,
        count(
            "initial-memory-map-size",
            memory_map,
            "has no effect: the file is read piece by piece, not mapped",
        ),
        switch("mark-compacted", "mark the latest revision as compacted; needs --bump-revision"),
        NAME,
        switch(
            "skip-hash-check",
            "ignore the integrity hash, which a copy of member/snap/db lacks",
        ),
        NEW_WAL_DIR,
    ]
}

const fn count(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag { name, short: None, kind: Kind::Count, default, help }
}

pub(in crate::cli::utl) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, _| perform(restore, parsed)),
    description: "Makes the data directory of a member of a new cluster from a snapshot. For a cluster of\n\
                  several members, run it once for each with the same file and the same --initial-cluster,\n\
                  and start them together.\n\n\
                  The data directory of a stopped member may stand for the file, also as DIR/member/snap/db.\n\n\
                  Clients that remember revisions, as Kubernetes does, need --bump-revision 1000000000\n\
                  --mark-compacted if anything was written after the snapshot.",
    example: "snapshot restore backup.db --data-dir /var/lib/etcd",
    ..command("snapshot restore", "<filename> [flags]", "Restores a snapshot to a data directory")
};

pub(in crate::cli) fn restore(parsed: &Parsed) -> Result<(), Failure> {
    let file = argument(parsed, "snapshot restore")?;
    let values = &parsed.values;
    let bump = values.text("bump-revision");
    let bump: i64 = bump.parse().map_err(|_| {
        Failure::bad_args(format!("--bump-revision={bump} is more than a revision can be"))
    })?;
    if (bump > 0) != values.on("mark-compacted") {
        let text = "--bump-revision and --mark-compacted need each other: \
                    --mark-compacted required if --revision-bump > 0";
        return Err(Failure::bad_args(text));
    }
    let fault = |text: String| Failure::new(Exit::Error, text);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| fault(format!("cannot start the runtime: {error}")))?;
    let (identity, members) = runtime.block_on(new_cluster(parsed))?;
    let data_dir =
        path(parsed, "data-dir").unwrap_or_else(|| format!("{}.etcd", values.text("name")).into());
    let wal_dir = path(parsed, "wal-dir");
    let stop = stop()?;
    let new = NewDataDir::begin(&data_dir, wal_dir.as_deref());
    let new = new.map_err(|error| fault(error.to_string()))?;
    eprintln!("restoring snapshot {} into {}", file.display(), data_dir.display());
    let snapshot = Snapshot { path: &file, check_hash: !values.on("skip-hash-check"), bump };
    let added = added(&members);
    let restored = restore::restore(&snapshot, new, (identity, members), &stop);
    let built = restored.map_err(refused)?;
    eprintln!(
        "{added}restored snapshot: revision {}, {} records; the directory is of member {} of cluster {}",
        built.revision, built.records, identity.member, identity.cluster
    );
    Ok(())
}
