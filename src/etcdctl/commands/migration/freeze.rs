//! `freeze`: makes a cluster read-only, so that `follow` can finish the migration.

use std::time::Duration;

use super::follow::failed;
use crate::commands::command;
use crate::global_flags::COMMAND_TIMEOUT;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, flags};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_migration::live::{self, ANNOUNCEMENT_TTL, Followers, RollCall};

flags! { FLAGS;
    FORCE: bool = "force", "do not check that the `etcdctl follow` processes are ready";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(freeze(parsed, environment))),
    description: "Makes a cluster refuse all writes until `etcdctl alarm disarm`. Reads and watches continue, and no\n\
                  lease expires. Every `etcdctl follow` of this cluster then completes its data directory.\n\n\
                  During a migration, the command first waits up to --command-timeout for the\n\
                  follow process of every new member to be ready. If that wait times out, the\n\
                  cluster keeps accepting writes.\n\n\
                  The Go etcd still accepts writes of API version 2: stop those clients first.",
    example: "freeze --endpoints=https://10.0.0.1:2379",
    ..command(
        "freeze",
        "[flags]",
        "Blocks all writes, so that `etcdctl follow` can finish a migration",
    )
};

async fn freeze(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    if !parsed.arguments.is_empty() {
        return Err(Failure::bad_args("freeze accepts no arguments"));
    }
    let session = Session::open(&mut parsed.values, environment).await?;
    if parsed.values.get(&FORCE) {
        eprintln!(
            "--force is set, so the `etcdctl follow` processes were not checked for \
             readiness"
        );
    } else {
        check_followers(&session, parsed.values.get(&COMMAND_TIMEOUT)).await?;
    }
    let revision = session.within(live::freeze(&session.client)).await?.map_err(failed)?;
    show(format!("Writes stopped at revision {revision}\n").as_bytes())?;
    eprintln!("`etcdctl alarm disarm` lets this cluster accept writes again");
    Ok(())
}

async fn check_followers(session: &Session, limit: Duration) -> Result<(), Failure> {
    let Some(call) = session.within(RollCall::begin(&session.client)).await?.map_err(failed)?
    else {
        eprintln!(
            "the cluster refuses writes already; the `etcdctl follow` processes were not checked for \
             readiness"
        );
        return Ok(());
    };
    let clusters = call.end(limit).await.map_err(failed)?;
    if clusters.is_empty() {
        eprintln!("no `etcdctl follow` process was found: no new cluster is ready to take over");
    }
    clusters.iter().for_each(|followers| eprintln!("{}", describe(followers)));
    if clusters.iter().all(|followers| followers.missing.is_empty()) {
        return Ok(());
    }
    let text = format!(
        "not all follow processes are ready, so the cluster still accepts writes: run `etcdctl \
         follow` with the same --initial-cluster for each new member, and wait for its line \
         \"Ready at revision\". An abandoned migration stops blocking this command \
         {ANNOUNCEMENT_TTL} seconds \
         after its last follow process stops; --force skips this check"
    );
    Err(Failure::new(ExitKind::Error, text))
}

fn describe(Followers { ready, missing }: &Followers) -> String {
    let count = ready.len();
    let size = ready.len() + missing.len();
    let text = format!("`etcdctl follow` processes that are ready: {count} of {size}");
    if missing.is_empty() {
        return text;
    }
    let numbers: Vec<String> = missing.iter().map(u8::to_string).collect();
    format!(
        "{text}; not ready: number {} in the alphabetically sorted list of member names from \
         --initial-cluster",
        numbers.join(", ")
    )
}
