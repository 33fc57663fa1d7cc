//! `endpoint health`, `status`, `hashkv` and `encryption`, which query each endpoint separately.

pub(super) mod certificate_expiry;
pub(super) mod encryption;
pub(super) mod hashkv;
pub(super) mod health;
pub(super) mod status;

use crate::commands::command;
use crate::session::Session;
use etcd_base::args::{Flag, Parsed};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_proto::etcdserverpb::MemberListRequest;

pub(super) const CLUSTER: Flag<bool> =
    Flag::new("cluster", "use all endpoints from the member list of the cluster");

pub(crate) static GROUP: Command = Command {
    inherited: &[CLUSTER.spec],
    ..command(
        "endpoint",
        "<subcommand> [flags]",
        "Shows the health, status and hashes of endpoints",
    )
};

/// The endpoints to query: `--endpoints`, or with `--cluster` the client URLs of all members.
pub(crate) async fn target_endpoints(
    session: &Session,
    parsed: &Parsed,
) -> Result<Vec<String>, Failure> {
    if parsed.values.get(&CLUSTER) {
        members(session).await
    } else {
        Ok(session.endpoints().to_vec())
    }
}

async fn members(session: &Session) -> Result<Vec<String>, Failure> {
    let request = MemberListRequest { linearizable: true };
    let mut cluster = session.client.cluster();
    let response =
        session.call(&session.client, cluster.member_list(request)).await.map_err(|status| {
            let why = describe(&status);
            let text = format!("failed to fetch endpoints from etcd cluster member list: {why}");
            Failure::new(ExitKind::Error, text)
        })?;
    for member in response.members.iter().filter(|member| member.client_ur_ls.is_empty()) {
        eprintln!(
            "hint: member {:x} at {} is left out because it has no client URL: the member has \
             not started yet, or still runs the Go etcd",
            member.id,
            member.peer_ur_ls.join(",")
        );
    }
    Ok(response.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}
