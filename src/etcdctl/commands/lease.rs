//! The `lease` commands.

use std::time::Duration;

use tonic::{Response, Status};

use crate::commands::{command, exactly};
use crate::concurrency::lease_keep_alive::LeaseKeeper;
use crate::global_flags::DIAL_TIMEOUT;
use crate::print::lease::LeaseOutput;
use crate::session::{Environment, Session, block_on, log_failed_call};
use etcd_base::args::{Flag, Parsed};
use etcd_base::types::go_formats;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
};

pub(super) static GROUP: Command = command("lease", "<subcommand> [flags]", "Lease management");

fn lease_id(text: &str) -> Result<i64, Failure> {
    go_formats::parse_int(text, 16)
        .map_err(|why| Failure::bad_args(format!("bad lease ID arg ({why}), expecting ID in Hex")))
}

/// etcd's `etcdctl` exits with the code for a bad connection when these lease calls fail.
fn connection_failure(status: &Status) -> Failure {
    Failure::new(ExitKind::BadConnection, describe(status))
}

pub(super) static GRANT: Command = Command {
    run: Some(|_, parsed, environment| block_on(grant(parsed, environment))),
    description: "Prints the ID of a new lease. Keys that `put --lease` attaches to the lease \
                  are deleted\n\
                  when the lease expires, which happens if it is not renewed for TTL seconds.",
    example: "lease grant 60",
    ..command("lease grant", "<ttl> [flags]", "Grants a lease")
};

async fn grant(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [ttl] = exactly(parsed, "lease grant command needs TTL argument")?;
    let ttl = go_formats::parse_int(&ttl, 10)
        .map_err(|why| Failure::bad_args(format!("bad TTL ({why})")))?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let request = LeaseGrantRequest { ttl, id: 0 };
    let granted = session.call(&session.client, session.client.lease().lease_grant(request)).await;
    let response = granted.map_err(|status| {
        Failure::new(ExitKind::Error, format!("failed to grant lease ({})", describe(&status)))
    })?;
    show(&LeaseOutput::grant(&response).render(session.output)?)
}

pub(super) static REVOKE: Command = Command {
    run: Some(|_, parsed, environment| block_on(revoke(parsed, environment))),
    example: "lease revoke 694d8e9e05c52164",
    description: "Revokes a lease immediately and deletes the keys attached to it.",
    ..command("lease revoke", "<leaseID> [flags]", "Revokes a lease")
};

async fn revoke(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [id] = exactly(parsed, "lease revoke command needs 1 argument")?;
    let id = lease_id(&id)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let request = LeaseRevokeRequest { id };
    let revoked = session.call(&session.client, session.client.lease().lease_revoke(request)).await;
    let response = revoked.map_err(|status| {
        Failure::new(ExitKind::Error, format!("failed to revoke lease ({})", describe(&status)))
    })?;
    show(&LeaseOutput::revoke(id, &response).render(session.output)?)
}

const KEYS: Flag<bool> = Flag::new("keys", "get the keys attached to the lease");

pub(super) static TIMETOLIVE: Command = Command {
    flags: &[KEYS.spec],
    run: Some(|_, parsed, environment| block_on(time_to_live(parsed, environment))),
    example: "lease timetolive 694d8e9e05c52164 --keys",
    ..command(
        "lease timetolive",
        "<leaseID> [options] [flags]",
        "Prints the granted and remaining TTL of a lease",
    )
};

async fn time_to_live(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [id] = exactly(parsed, "lease timetolive command needs lease ID as argument")?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let keys = parsed.values.get(&KEYS);
    let request = LeaseTimeToLiveRequest { id: lease_id(&id)?, keys };
    let mut client = session.client.lease();
    let result = session.call(&session.client, client.lease_time_to_live(request)).await;
    let response = result.map_err(|status| connection_failure(&status))?;
    show(&LeaseOutput::time_to_live(&response, keys).render(session.output)?)
}

pub(super) static LIST: Command = Command {
    run: Some(|_, parsed, environment| block_on(list(parsed, environment))),
    example: "lease list",
    ..command("lease list", "[flags]", "Lists the active leases")
};

async fn list(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let mut client = session.client.lease();
    let result = session.call(&session.client, client.lease_leases(LeaseLeasesRequest {})).await;
    let response = result.map_err(|status| connection_failure(&status))?;
    show(&LeaseOutput::list(&response).render(session.output)?)
}

const ONCE: Flag<bool> = Flag::new("once", "renew the lease once and exit");

pub(super) static KEEP_ALIVE: Command = Command {
    flags: &[ONCE.spec],
    run: Some(|_, parsed, environment| block_on(keep_alive(parsed, environment))),
    example: "lease keep-alive 694d8e9e05c52164",
    description: "Renews a lease three times per TTL, until you stop the command or the lease no \
         longer exists.",
    ..command("lease keep-alive", "[options] <leaseID> [flags]", "Keeps a lease alive")
};

/// Added to `--dial-timeout` for the first renewal's timeout, as in etcd's client.
const FIRST_RENEWAL_MARGIN: Duration = Duration::from_secs(1);

async fn keep_alive(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [id] = exactly(parsed, "lease keep-alive command needs lease ID as argument")?;
    let id = lease_id(&id)?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    if parsed.values.get(&ONCE) {
        return keep_alive_once(&session, id).await;
    }
    let timeout = parsed.values.get(&DIAL_TIMEOUT).saturating_add(FIRST_RENEWAL_MARGIN);
    let mut keeper = LeaseKeeper::new(session.client.clone(), id, timeout);
    loop {
        let renewed = keeper.next().await;
        let renewed = renewed.inspect_err(|status| log_failed_call(&session.client, status));
        match renewed.map_err(|status| connection_failure(&status))? {
            Some(response) => show(&LeaseOutput::renewal(&response).render(session.output)?)?,
            None if session.output.format == Format::Simple => {
                let text = format!("lease {} expired or revoked.\n", go_formats::hex_id(id));
                return show(text.as_bytes());
            }
            None => return Ok(()),
        }
    }
}

async fn keep_alive_once(session: &Session, id: i64) -> Result<(), Failure> {
    let mut keeper = LeaseKeeper::new(session.client.clone(), id, Duration::MAX);
    let renewing = async { keeper.next().await.map(Response::new) };
    let renewed = session.call(&session.client, renewing).await;
    match renewed.map_err(|status| connection_failure(&status))? {
        Some(response) => show(&LeaseOutput::renewal(&response).render(session.output)?),
        None => {
            let text = "etcdserver: requested lease not found";
            Err(Failure::new(ExitKind::BadConnection, text))
        }
    }
}
