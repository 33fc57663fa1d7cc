//! `etcd config survey`: records the members that this machine has besides the package's.

use super::args::Args;
use super::handler::{command, perform_as};
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::machine::survey::{Sight, Survey};
use crate::report::Report;
use etcd_command::Command;
use etcd_command::go_flags::{OUTPUT, WRITE_OUT};

pub(crate) static COMMAND: Command = Command {
    description: "\
The package runs this as root when it is installed. It records the members that other units or a shell
have started, in /etc/etcd/other-members.json. etcd.service then creates no store in their place, even
after a reboot.",
    hidden: true,
    example: "config survey",
    inherited: &[OUTPUT.spec, WRITE_OUT.spec],
    run: Some(|_, parsed, env| perform_as("etcd config survey", run, parsed, env)),
    ..command("config survey", "[flags]", "Records the members that this machine has")
};

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    if let Some(word) = args.rest.first() {
        return Err(CommandError::Usage(format!("unexpected argument {word:?}")));
    }
    // The installer's variables are no settings of a member.
    let unit_path = context.env.iter().filter(|(name, _)| name == "SYSTEMD_UNIT_PATH");
    let context = Context { now: context.now, env: unit_path.cloned().collect() };
    let survey = Survey::for_package(Sight::Whole, &context)?;
    survey.record(&[])?;
    let mut report = Report::default();
    if let Some(member) = survey.hidden_member() {
        report.say(format!(
            "etcd: found the member {} with the data in {}; etcd.service will not start in its place \
             until `etcd init` or `etcd join` has taken it over",
            member.name,
            member.data_dir.display()
        ));
    }
    Ok(report)
}
