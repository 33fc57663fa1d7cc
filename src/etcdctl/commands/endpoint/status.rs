//! `endpoint status`.

use crate::commands::command;
use crate::commands::endpoint::{certificate_expiry, target_endpoints};
use crate::print::endpoints::{ServerStatus, statuses};
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::StatusRequest;

pub(crate) static COMMAND: Command = Command {
    run: Some(|_, parsed, environment| block_on(status(parsed, environment))),
    description: "Prints for each endpoint: endpoint, ID, version, db size, is leader, is\n\
                  learner, raft term, raft index, raft applied index, errors. The table also\n\
                  shows when the certificate of a server reached by TLS expires. With\n\
                  --emulated-version=3.7 the output has the same 16 columns as in etcd 3.7.",
    example: "endpoint status --cluster -w table",
    ..command("endpoint status", "[flags]", "Prints the status of the endpoints")
};

async fn status(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = Session::open(&mut parsed.values, environment).await?;
    let mut all = Vec::new();
    let mut failed = false;
    for endpoint in target_endpoints(&session, parsed).await? {
        let client = session.at(&endpoint)?;
        match session.call(&client, client.maintenance().status(StatusRequest {})).await {
            Ok(status) => {
                let expiry = match (session.output.format, session.output.level) {
                    (Format::Table, Level::V3_5) => certificate_expiry::describe(&client).await,
                    _ => None,
                };
                all.push(ServerStatus { endpoint, status, expiry });
            }
            Err(status) => {
                failed = true;
                let why = describe(&status);
                eprintln!("Failed to get the status of endpoint {endpoint} ({why})");
            }
        }
    }
    show(statuses(session.output, &all)?.as_bytes())?;
    if failed { Err(Failure::silent(ExitKind::Error)) } else { Ok(()) }
}
