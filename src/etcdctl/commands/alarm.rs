//! The `alarm` commands.

use crate::commands::command;
use crate::print::alarms::alarms;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse};

pub(super) static GROUP: Command = command("alarm", "<subcommand> [flags]", "Alarm management");

/// Checks that the command has no arguments, connects, and lists the active alarms.
async fn raised(
    command: &str,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<(Session, AlarmResponse), Failure> {
    if !parsed.arguments.is_empty() {
        return Err(Failure::bad_args(format!("alarm {command} command accepts no arguments")));
    }
    let session = Session::open(&mut parsed.values, environment).await?;
    let raised =
        session.request(session.client.maintenance().alarm(AlarmRequest::default())).await?;
    Ok((session, raised))
}

pub(super) static LIST: Command = Command {
    run: Some(|_, parsed, environment| block_on(list(parsed, environment))),
    example: "alarm list",
    ..command("alarm list", "[flags]", "Lists all alarms")
};

async fn list(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let (session, raised) = raised("list", parsed, environment).await?;
    show(&alarms(session.output, &raised)?)
}

pub(super) static DISARM: Command = Command {
    run: Some(|_, parsed, environment| block_on(disarm(parsed, environment))),
    description: "Before you disarm a NOSPACE alarm, bring the database size below its quota. \
        Otherwise the alarm is raised again.",
    example: "alarm disarm",
    ..command("alarm disarm", "[flags]", "Disarms all alarms")
};

async fn disarm(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let (session, raised) = raised("disarm", parsed, environment).await?;
    // Only `-w fields` prints the response header. etcdctl 3.5 lacks it and panics; 3.7 has zeros.
    let header = raised
        .header
        .filter(|_| session.output.format == Format::Fields && session.output.level == Level::V3_5);
    let mut cleared = AlarmResponse { header, alarms: Vec::new() };
    for AlarmMember { member_id, alarm } in raised.alarms {
        let request = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
        let response = session.request(session.client.maintenance().alarm(request)).await?;
        cleared.alarms.extend(response.alarms);
    }
    show(&alarms(session.output, &cleared)?)
}
