//! `freeze`: makes a cluster read-only, so that `follow` can finish the migration.

use super::follow::failed;
use crate::args::Parsed;
use crate::cli::command::Command;
use crate::cli::command::failure::Failure;
use crate::cli::command::output::show;
use crate::cli::ctl::commands::command;
use crate::cli::ctl::session::{Environment, Session, block_on};
use crate::migration::live;

pub(in crate::cli::ctl) static COMMAND: Command = Command {
    run: Some(|_, parsed, environment| block_on(freeze(parsed, environment))),
    description: "Lets a cluster refuse all writes until `etcdctl alarm disarm`. Reads and watches go on, and no lease\n\
                  runs out. Every `etcdctl follow` of this cluster completes its data directory then.\n\n\
                  The Go etcd still accepts writes of API version 2: stop those clients first.",
    example: "freeze --endpoints=https://10.0.0.1:2379",
    ..command("freeze", "[flags]", "Stops the writes of a cluster that another one takes over")
};

async fn freeze(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    if !parsed.arguments.is_empty() {
        return Err(Failure::bad_args("freeze accepts no arguments"));
    }
    let session = Session::open(&mut parsed.values, environment).await?;
    let revision = session.within(live::freeze(&session.client)).await?.map_err(failed)?;
    show(format!("Writes stopped at revision {revision}\n").as_bytes())?;
    eprintln!("`etcdctl alarm disarm` lets this cluster write again");
    Ok(())
}
