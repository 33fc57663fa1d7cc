//! `etcd config set` and `etcd config unset`: change settings in the files that the member reads.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::problems::Problems;
use crate::cert::context::{self, Context};
use crate::commands::args::Args;
use crate::commands::handler::{command, perform_as};
use crate::error::CommandError;
use crate::machine::{read_settings, service, systemctl, write_keeping_access};
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::args::suggest::nearest;
use etcd_command::Command;
use etcd_command::go_flags::{OUTPUT, WRITE_OUT};
use etcd_command::guard::DRY_RUN;
use etcd_config::stack::Layer;
use etcd_config::{Launch, Loaded, server_flags};
use etcd_installation::{Advice, Change, Edit, Installation, Syntax};
use etcd_pki::certs::{Step, remove_file};
use etcd_storage::datadir::may_hold_data;

flags! { FLAGS + [DRY_RUN, WRITE_OUT, OUTPUT];
    CONFIG_FILE: String = "config-file",
        "The member's configuration file, if the member is not etcd.service.", placeholder("FILE");
}

const DESCRIPTION: &str = "\
Edits the file that the member takes the setting from: the YAML file, the environment file or
the systemd unit. NAME is the name of the server's flag. If the new settings are not valid, the
files stay as they are. The change takes effect when the member restarts.";

pub(crate) static SET: Command = Command {
    description: DESCRIPTION,
    example: "config set auto-compaction-retention=24h",
    flags: FLAGS,
    inherited: &[],
    run: Some(|_, parsed, env| perform_as("etcd config set", set, parsed, env)),
    ..command("config set", "NAME=VALUE... [flags]", "Changes settings of this member")
};

pub(crate) static UNSET: Command = Command {
    description: DESCRIPTION,
    example: "config unset force-new-cluster",
    flags: FLAGS,
    inherited: &[],
    run: Some(|_, parsed, env| perform_as("etcd config unset", unset, parsed, env)),
    ..command("config unset", "NAME... [flags]", "Removes settings of this member")
};

fn set(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let mut changes = Vec::new();
    for word in &args.rest {
        match word.split_once('=') {
            Some((name, value)) if !value.contains(char::is_control) => {
                changes.push((name, Some(value)));
            }
            _ => return Err(CommandError::Usage("write NAME=VALUE, on one line".to_owned())),
        }
    }
    apply(&changes, args, context)
}

fn unset(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let changes: Vec<_> = args.rest.iter().map(|name| (name.as_str(), None)).collect();
    apply(&changes, args, context)
}

fn apply(changes: &[Change<'_>], args: &Args, context: &Context) -> Result<Report, CommandError> {
    check_names(changes)?;
    let installation = find(args, context)?;
    let edits = installation.edits(changes)?;
    if changes.iter().all(|(_, value)| value.is_some()) {
        with_flags(&installation, changes)?;
        check_private_tmp(&installation, changes)?;
    }
    let mut report = Report::default();
    if args.on(&DRY_RUN) {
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

/// Whether a file with settings has changed since the member was started. `None` unless the member
/// is an active service.
pub(crate) fn needs_restart(on: &Installation) -> Option<bool> {
    let unit = on.unit()?;
    let started = systemctl::started_at()?;
    let sources = on.launch.sources.values().filter_map(|source| source.rsplit_once(':'));
    let files = sources
        .map(|(path, _)| PathBuf::from(path))
        .chain(on.launch.file().map(PathBuf::from))
        .chain(unit.environment_files.iter().chain(&unit.command_file).cloned());
    let mut times = files.filter_map(|path| path.metadata().ok()?.modified().ok());
    Some(times.any(|changed| changed >= started))
}

/// Edits the files. They stay as they are unless the member would then have the changes.
pub(crate) fn make(on: &Installation, changes: &[Change<'_>]) -> Result<Vec<Step>, CommandError> {
    let edits = on.edits(changes)?;
    let unknown = on.launch.unknown_settings().len();
    let store = on.load().ok().map(|it| it.config.member.data_dir).filter(|dir| may_hold_data(dir));
    let check = || {
        let after = on.read_again().map_err(CommandError::Failed)?;
        verify(&after, changes, unknown)?;
        store.map_or(Ok(()), |store| check_keeps_data(&store, &after))
    };
    let steps = write(&edits, check)?;
    if edits.iter().any(|edit| edit.syntax == Syntax::Unit) && systemctl::is_booted() {
        systemctl::reload_units()?;
    }
    Ok(steps)
}

fn check_names(changes: &[Change<'_>]) -> Result<(), CommandError> {
    let names = || server_flags().map(|flag| flag.name);
    let problem = match changes.iter().find(|(name, _)| names().all(|known| known != *name)) {
        Some((name, _)) => {
            let as_flag = name.trim_start_matches("ETCD_").to_lowercase().replace('_', "-");
            let similar = names().find(|it| *it == as_flag).or_else(|| nearest(&as_flag, names()));
            let hint = similar.map(|name| format!(" (did you mean {name}?)"));
            format!("there is no setting {name:?}{}", hint.unwrap_or_default())
        }
        None if changes.is_empty() => "name a setting".to_owned(),
        None => return Ok(()),
    };
    Err(CommandError::Usage(format!("{problem}; `etcd config show` lists the settings")))
}

fn find(args: &Args, context: &Context) -> Result<Installation, CommandError> {
    let Some(file) = args.get(&CONFIG_FILE) else {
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

/// The installation in which the new values override everything else.
fn changed(installation: &Installation, changes: &[Change<'_>]) -> Installation {
    let mut installation = installation.clone();
    let flags = changes.iter().filter_map(|&(name, value)| Some(format!("--{name}={}", value?)));
    installation.launch.args.extend(flags.map(OsString::from));
    installation
}

fn with_flags(installation: &Installation, changes: &[Change<'_>]) -> Result<Loaded, CommandError> {
    let loaded = changed(installation, changes).load();
    loaded.map_err(|exit| CommandError::of_settings("nothing was changed", &exit))
}

/// Only new errors count, so that several can be fixed one after the other.
fn check_private_tmp(on: &Installation, changes: &[Change<'_>]) -> Result<(), CommandError> {
    let known = on.private_tmp_errors();
    match changed(on, changes).private_tmp_errors().iter().find(|it| !known.contains(it)) {
        Some(error) => Err(CommandError::Failed(format!("nothing was changed, because {error}"))),
        None => Ok(()),
    }
}

/// Fails unless the member, as its files describe it `after` the edit, has the changes.
fn verify(
    after: &Installation,
    changes: &[Change<'_>],
    unknown_before: usize,
) -> Result<(), CommandError> {
    let found = with_flags(after, &[])?.provenance;
    let wanted = with_flags(after, changes)?.provenance;
    for (found, wanted) in found.iter().zip(&wanted) {
        let holds = match changes.iter().rfind(|(name, _)| *name == found.name) {
            Some((_, Some(_))) => found.value == wanted.value,
            Some((_, None)) => {
                matches!(found.layer(), None | Some(Layer::Derived))
                    || is_of_unit(after, found.name)
            }
            None => true,
        };
        if !holds {
            return Err(CommandError::Failed(format!(
                "nothing was changed, because {} would still be {:?} ({}); edit that source of \
                 the setting by hand",
                found.name, found.value, found.origin
            )));
        }
    }
    if after.launch.unknown_settings().len() > unknown_before {
        let why = "nothing was changed, because the setting has a different name in a YAML file; \
                   edit the file by hand";
        return Err(CommandError::Failed(why.to_owned()));
    }
    Ok(())
}

/// The name counts too, because the default data directory follows from it.
fn check_keeps_data(store: &Path, after: &Installation) -> Result<(), CommandError> {
    let new = with_flags(after, &[])?.config.member.data_dir;
    if may_hold_data(&new) {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "nothing was changed, because the member's data is in {}, and the new data directory {} \
         holds no data; stop the member and move its data first",
        store.display(),
        new.display()
    )))
}

/// Whether the setting is back at the default that the package's unit gives it.
fn is_of_unit(installation: &Installation, name: &str) -> bool {
    let variable = etcd_command::variables::name("etcd", name);
    let source = installation.launch.sources.get(&variable);
    installation.unit().zip(source).is_some_and(|(unit, source)| {
        installation.is_packaged()
            && source.starts_with(&format!("{}:", unit.service.unit.display()))
    })
}

/// Writes the files, and puts the former ones back if that or `check` fails.
fn write(
    edits: &[Edit],
    check: impl FnOnce() -> Result<(), CommandError>,
) -> Result<Vec<Step>, CommandError> {
    let mut former: Vec<(&PathBuf, Option<Vec<u8>>)> = Vec::new();
    let written = edits.iter().map(|edit| {
        let old = read_settings(&edit.path)?;
        let step = write_keeping_access(&edit.path, &edit.contents())?;
        former.push((&edit.path, old));
        Ok(step)
    });
    let result = written.collect::<Result<_, _>>().and_then(|steps| check().map(|()| steps));
    for (path, text) in former.into_iter().filter(|_| result.is_err()) {
        if let Some(text) = text {
            write_keeping_access(path, &text)?;
        } else {
            remove_file(path)?;
        }
    }
    result
}
