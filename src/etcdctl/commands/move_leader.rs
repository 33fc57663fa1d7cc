//! `etcdctl move-leader`: transfers leadership to another member.

use crate::commands::command;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_base::types::go_formats;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::{MoveLeaderRequest, StatusRequest};

pub(crate) static COMMAND: Command = Command {
    run: Some(|_, parsed, environment| block_on(move_leader(parsed, environment))),
    description: "The leader must be among --endpoints: only the leader can transfer its leadership.",
    example: "move-leader 8e9e05c52164694d --endpoints=https://10.0.0.1:2379",
    ..command(
        "move-leader",
        "<transferee-member-id> [flags]",
        "Transfers leadership to another member",
    )
};

async fn move_leader(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [word] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args("move-leader command needs 1 argument"));
    };
    let target_id =
        go_formats::parse_uint(&word.to_string_lossy(), 16).map_err(Failure::bad_args)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    for endpoint in session.endpoints() {
        let client = session.at(endpoint)?;
        let refused = |status: &tonic::Status| Failure::new(ExitKind::Error, describe(status));
        let status = session.call(&client, client.maintenance().status(StatusRequest {})).await;
        let status = status.map_err(|status| refused(&status))?;
        let id = status.header.map_or(0, |header| header.member_id);
        if id != status.leader {
            continue;
        }
        let request = MoveLeaderRequest { target_id };
        let response = session.call(&client, client.maintenance().move_leader(request)).await;
        response.map_err(|status| refused(&status))?;
        return match session.output.format {
            Format::Simple => {
                show(format!("Leadership transferred from {id:x} to {target_id:x}\n").as_bytes())
            }
            // etcd's MoveLeader response has no header, and scripts expect the empty object.
            Format::Json => show(b"{}\n"),
            Format::Protobuf => Ok(()),
            Format::Fields => Err(Failure::unsupported("fields")),
            Format::Table => Err(Failure::unsupported("table")),
        };
    }
    let all = session.endpoints().join(" ");
    Err(Failure::bad_args(format!("no leader endpoint given at [{all}]")))
}
