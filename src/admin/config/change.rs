//! Changes settings for the operator, and says what the member needs in order to use them.

use crate::cert::context::{self, Context};
use crate::error::CommandError;
use crate::machine::change::{changed, make, needs_restart, with_flags};
use crate::machine::problems::Problems;
use crate::machine::{read_settings, service};
use crate::report::Report;
use etcd_config::Launch;
use etcd_installation::{Advice, Change, Installation};

/// What `etcd config set` or `etcd config unset` is asked to do.
pub(crate) struct Request {
    /// The names of the server's flags, each with its new value, or `None` to remove it.
    pub(crate) changes: Vec<(String, Option<String>)>,
    pub(crate) config_file: Option<String>,
    pub(crate) is_dry_run: bool,
}

pub(crate) fn run(request: &Request, context: &Context) -> Result<Report, CommandError> {
    let changes = request.changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
    let changes: &[Change<'_>] = &Vec::from_iter(changes);
    let installation = find(request.config_file.as_deref(), context)?;
    let edits = installation.edits(changes)?;
    if changes.iter().all(|(_, value)| value.is_some()) {
        with_flags(&installation, changes)?;
        check_private_tmp(&installation, changes)?;
    }
    let mut report = Report::default();
    if request.is_dry_run {
        let mut paths = Vec::new();
        for edit in &edits {
            if read_settings(&edit.path)? != Some(edit.contents()) {
                report.say(format!("The command would edit {}.", edit.path.display()));
                paths.push(edit.path.display().to_string());
            }
        }
        if paths.is_empty() {
            report.say("The command would not change any file.");
        }
        warn_of_problems(&changed(&installation, changes), &mut report);
        report.set("would_edit", paths.into());
        report.set("needs_restart", needs_restart(&installation).into());
        report.set("changed", false.into());
        return Ok(report);
    }
    report.steps(&make(&installation, changes)?);
    let after = installation.read_again().map_err(CommandError::Failed)?;
    report.set("needs_restart", needs_restart(&after).into());
    warn_of_problems(&after, &mut report);
    if edits.is_empty() {
        report.say("None of the member's configuration files contains that setting.");
    }
    report
        .next(&[format!("to apply the settings, {}", Advice::Restart.instruction(&installation))]);
    Ok(report)
}

/// These are no errors, because scripts change one setting, file or drop-in after the other.
fn warn_of_problems(on: &Installation, report: &mut Report) {
    let limit = on.load().ok().and_then(|loaded| loaded.config.member.memory_limit);
    if let Some(warning) = limit.and_then(etcd_base::memory::setting_warning) {
        report.warn(warning);
    }
    if on.can_find_denial() {
        Problems::of(on).errors.into_iter().for_each(|error| report.warn(error));
    }
}

fn find(file: Option<&str>, context: &Context) -> Result<Installation, CommandError> {
    let Some(file) = file else {
        let hint = "etcd.service is not installed; specify the member's configuration \
         file with --config-file";
        return service(context)?.ok_or_else(|| CommandError::Usage(hint.to_owned()));
    };
    let path = context::absolute(file)?;
    if !path.is_file() {
        return Err(CommandError::Usage(format!("--config-file: {file} is not a file")));
    }
    let flag = format!("--config-file={}", path.display());
    let service = service(context).ok().flatten();
    let service = service.filter(|it| it.has_known_settings() && it.launch.reads(file));
    Ok(service.unwrap_or_else(|| Installation::by_hand(Launch::new(&[flag.into()], []))))
}

/// Only new errors count, so that several can be fixed one after the other.
fn check_private_tmp(on: &Installation, changes: &[Change<'_>]) -> Result<(), CommandError> {
    let known = on.private_tmp_errors();
    match changed(on, changes).private_tmp_errors().iter().find(|it| !known.contains(it)) {
        Some(error) => Err(CommandError::Failed(format!("nothing was changed, because {error}"))),
        None => Ok(()),
    }
}
