//! `etcd config setup`: root's work on directories and settings, before each start of a unit.

use crate::cert::context::Context;
use crate::commands::args::Args;
use crate::commands::handler::{command, perform_as};
use crate::error::CommandError;
use crate::machine::survey::{Sight, Survey};
use crate::machine::systemctl;
use crate::report::Report;
use etcd_base::telemetry::logging::log_about_unit;
use etcd_command::Command;
use etcd_command::go_flags::{OUTPUT, WRITE_OUT};
use etcd_config::{Service, last_start};
use etcd_installation::{Installation, ServiceUser, prepare_directories};

pub(crate) static COMMAND: Command = Command {
    description: "\
etcd-setup@.service runs this as root before each start of a service of the package. It creates
the package's directories and gives them to the user of UNIT, and lets that user know the unit's
settings. It records the machine's other members, which etcd.service cannot see from its sandbox.
It closes a file with the secrets of a backup service to other users. If the sandbox, an
owner or a mode denies UNIT a path or a port, the command writes the cause and the cure to the
journal of UNIT. If UNIT is running, the command does nothing.",
    hidden: true,
    example: "config setup etcd.service",
    inherited: &[OUTPUT.spec, WRITE_OUT.spec],
    run: Some(|_, parsed, env| perform_as("etcd config setup", run, parsed, env)),
    ..command("config setup", "UNIT [flags]", "Prepares the directories of a packaged service")
};

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [unit] = args.rest.as_slice() else {
        return Err(CommandError::Usage("name one unit, such as etcd.service".to_owned()));
    };
    let service = Service::find_unit(unit, None);
    let service =
        service.ok_or_else(|| CommandError::Failed(format!("{unit} is not installed")))?;
    let mut report = Report::default();
    // Until the next daemon-reload, systemd uses another user than the files may name.
    let [user, group, process] = systemctl::properties(unit, ["User", "Group", "MainPID"])?;
    if process.is_some_and(|process| process != "0") {
        return Ok(report);
    }
    let user = ServiceUser::named(user.as_deref(), group.as_deref()).ok();
    let mut errors: Vec<_> = user.iter().flat_map(|user| prepare_directories(unit, user)).collect();
    let installation = Installation::of_found(&service).map_err(CommandError::Failed)?;
    // The member's own files are read by commands of other users.
    if unit == "etcd.service" {
        let recorded = Survey::for_package(Sight::Whole, context).and_then(|it| it.record(&[]));
        errors.extend(recorded.err().map(|error| error.message()));
    } else {
        errors.extend(installation.close_secret_files());
    }
    let denial = installation.denial().map(|denial| denial.to_string());
    if let Some(ServiceUser { uid, .. }) = user {
        // systemd also says so after harmless changes, so this is shown only if the start fails.
        let text = denial.clone().or_else(|| systemctl::pending_reload(unit)).unwrap_or_default();
        errors.extend(last_start::write_denial(unit, &text, uid).err());
        errors.extend(service.publish(uid).err());
    }
    for error in errors.into_iter().chain(denial) {
        if log_about_unit(unit, &error).is_err() {
            report.warn(error);
        }
    }
    Ok(report)
}
