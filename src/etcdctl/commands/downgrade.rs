//! `downgrade validate`, `enable` and `cancel`, which etcd 3.6 introduced.

use crate::commands::command;
use crate::global_flags::level;
use crate::print::downgrade::downgrade;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::DowngradeRequest;
use etcd_proto::etcdserverpb::downgrade_request::DowngradeAction;

pub(super) static GROUP: Command =
    command("downgrade", "<subcommand> [flags]", "Downgrades the cluster to an older version");

/// Sends a Downgrade request. All actions but `cancel` take the target version as their argument.
async fn request(
    action: DowngradeAction,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<(), Failure> {
    let cancel = action == DowngradeAction::Cancel;
    let version = match parsed.arguments.as_slice() {
        [] if cancel => String::new(),
        // etcdctl 3.7 ignores the arguments of `downgrade cancel`.
        _ if cancel && level(&parsed.values) == Level::V3_7 => String::new(),
        [version] if !cancel => version.to_string_lossy().into_owned(),
        [] => return Err(Failure::bad_args("TARGET_VERSION not provided")),
        _ => return Err(Failure::bad_args("too many arguments")),
    };
    let session = Session::open(&mut parsed.values, environment).await?;
    let request = DowngradeRequest { action: action.into(), version };
    let response = session.request(session.client.maintenance().downgrade(request)).await?;
    let done = match action {
        DowngradeAction::Validate => "validate",
        DowngradeAction::Enable => "enable",
        DowngradeAction::Cancel => "cancel",
    };
    let sentence = format!("Downgrade {done} success, cluster version {}", response.version);
    show(&downgrade(session.output, &response, &sentence)?)
}

pub(super) static VALIDATE: Command = Command {
    run: Some(|_, parsed, environment| {
        block_on(request(DowngradeAction::Validate, parsed, environment))
    }),
    example: "downgrade validate 3.5",
    ..command(
        "downgrade validate",
        "<TARGET_VERSION> [flags]",
        "Checks whether the cluster can be downgraded to a version",
    )
};

pub(super) static ENABLE: Command = Command {
    run: Some(|_, parsed, environment| {
        block_on(request(DowngradeAction::Enable, parsed, environment))
    }),
    example: "downgrade enable 3.5",
    ..command("downgrade enable", "<TARGET_VERSION> [flags]", "Starts a downgrade")
};

pub(super) static CANCEL: Command = Command {
    run: Some(|_, parsed, environment| {
        block_on(request(DowngradeAction::Cancel, parsed, environment))
    }),
    example: "downgrade cancel",
    ..command("downgrade cancel", "[flags]", "Cancels a downgrade")
};
