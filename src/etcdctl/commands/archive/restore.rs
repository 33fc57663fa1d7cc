//! `archive restore`: makes a data directory from an archive.

use super::flags::{
    ARCHIVE, IDENTITY, SCRATCH_DIR, TIMELINE, TO_REVISION, TO_TIME, failed, offline, source, target,
};
use super::report::reporter;
use crate::commands::command;
use etcd_archive::history::Target;
use etcd_archive::moment::display;
use etcd_archive::restore::{self, NewMember, Restored};
use etcd_base::args::{Parsed, flags};
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_command::{Arguments, Command};
use etcdutl::encryption::{KEY, OLD_KEYS, master_keys};
use etcdutl::new_cluster::{
    ADVERTISE, BUMP_REVISION, INITIAL_CLUSTER, MARK_COMPACTED, NAME, NEW_WAL_DIR, OUTPUT_DIR,
    OutputDir, TOKEN, added, bump, new_cluster,
};
use etcdutl::offline::interrupt_flag;

flags! { FLAGS + [
    ARCHIVE, TO_REVISION, TO_TIME, TIMELINE, IDENTITY, SCRATCH_DIR, OUTPUT_DIR, NEW_WAL_DIR, NAME,
    INITIAL_CLUSTER, ADVERTISE, TOKEN, BUMP_REVISION, MARK_COMPACTED, KEY, OLD_KEYS,
];}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| offline(environment, restore(parsed))),
    description: "Creates the data directory of a member of a new cluster, with the history up to\n\
                  --to-revision or --to-time (by default, up to the newest change). For a cluster\n\
                  of several members, run the command once per member, with the same\n\
                  --initial-cluster and the flags that the first run prints.\n\n\
                  The snapshot is downloaded to the disk of the data directory, unless\n\
                  --scratch-dir is given.\n\n\
                  Clients that remember revisions, as Kubernetes does, need --bump-revision\n\
                  1000000000 --mark-compacted if anything was written after the restore point.",
    example: "archive restore --archive /backup/etcd --to-time '10m ago' --data-dir /var/lib/etcd",
    ..command(
        "archive restore",
        "[flags]",
        "Restores the data at a revision or a time to a data directory",
    )
};

async fn restore(parsed: &Parsed) -> Result<(), Failure> {
    let values = &parsed.values;
    let target = target(values)?;
    let bump = bump(values)?;
    let output = OutputDir::of(parsed)?;
    let source = source(values)?;
    let founding = new_cluster(parsed).await?;
    let added = added(&founding.members);
    let has_others = founding.members.len() > 1;
    let stop = interrupt_flag()?;
    let (data_dir, dir) = output.begin(&master_keys(values)?, &stop)?;
    let uses_scratch_dir = values.non_empty(&SCRATCH_DIR).is_some();
    let member = NewMember { dir, founding, bump, uses_scratch_dir };
    let restored = restore::restore(&source, target, member, stop, reporter()).await;
    let Restored { point, revision, base, changes, identity, exact } = restored.map_err(failed)?;
    eprintln!(
        "{added}applied {changes} changes to the snapshot of revision {base}; the directory \
         belongs to member {} of cluster {}",
        identity.member, identity.cluster
    );
    let time = display(point.time);
    let dir = data_dir.display();
    let mut out = format!("Restored revision {} as of {time} into {dir}\n", point.revision);
    if bump > 0 {
        out += &format!("The member starts at revision {revision}\n");
    }
    if has_others {
        let flag = match exact {
            Target::Time(time) => format!(" --to-time={}", display(time)),
            Target::Revision(revision) => format!(" --to-revision={revision}"),
            Target::Newest => String::new(),
        };
        out += &format!("Restore the other members with --timeline={}{flag}\n", point.timeline);
    }
    show(out.as_bytes())
}
