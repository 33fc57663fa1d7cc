//! `etcd config show` prints the effective settings, and `etcd config check` validates them.
//! Neither starts a server or writes anything.

pub(crate) mod change;

use std::ffi::OsString;
use std::fmt::Write as _;

use crate::daemon_help::{is_help_flag, is_help_word};
use crate::key_advice::advise_for;
use crate::machine::key_files::{certificates, key_file_error};
use crate::machine::problems::{Problems, denials};
use etcd_base::memory;
use etcd_base::types::phrase::Phrase;
use etcd_config::{self as config, Checked, Config, Discovery, Exit, Launch, Loaded, MemberFile};
use etcd_installation::{Installation, Starter};
use etcd_net::transport::peer_faults;
use etcd_storage::datadir;

const USAGE: &str = "\
Usage:

  etcd config show [flags]
    Show the settings a server with these flags would start with, and where each comes from.
    Without flags and ETCD_* variables, show the settings of etcd.service if it is installed.

  etcd config check [FILE]
    List every error of a configuration file, and every variable that weakens its TLS or selects an empty data directory.
    Without FILE, or with an environment file of etcd.service, list what would keep that service from starting.

  etcd config set NAME=VALUE... [--config-file FILE]
  etcd config unset NAME... [--config-file FILE]
    Change settings in the file from which the member reads them.
";

/// Runs the subcommand in `args`, the arguments after `etcd config`. The exit code is 0 for a valid
/// configuration, 1 for an invalid one, and 2 for a usage error.
pub fn run(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> Exit {
    let word = args.first().map(|word| word.to_string_lossy().into_owned());
    match (word.as_deref(), &args[args.len().min(1)..]) {
        (Some("show"), flags) => show(&Launch::new(flags, env)).unwrap_or_else(|exit| exit),
        (Some("check"), words) if words.iter().any(|word| is_help_flag(word)) => {
            end(0, USAGE.into(), String::new())
        }
        (Some("check"), []) => match service(&Launch::new(&[], env)) {
            Ok(Some(service)) => check_service(&service),
            Ok(None) => end(2, String::new(), USAGE.into()),
            Err(reason) => end(1, String::new(), format!("{reason}\n")),
        },
        (Some("check"), [file]) => check(&file.to_string_lossy(), &Launch::new(&[], env)),
        (Some(_), _) if args.iter().all(|word| is_help_word(word)) => {
            end(0, USAGE.into(), String::new())
        }
        _ => end(2, String::new(), USAGE.into()),
    }
}

fn end(code: i32, stdout: String, stderr: String) -> Exit {
    Exit { code, stdout, stderr }
}

pub(super) fn service(current: &Launch) -> Result<Option<Installation>, String> {
    Installation::of_service(current.variable("SYSTEMD_UNIT_PATH"))
}

/// Shows the settings of the installed service, unless there is none or `current` has settings of
/// its own.
fn show(current: &Launch) -> Result<Exit, Exit> {
    let service = service(current);
    if let Some(setting) = current.first_setting() {
        let mut loaded = current.load(datadir::contents)?;
        let unit = service.iter().flatten().filter_map(Installation::unit);
        loaded.notes.extend(unit.map(|unit| {
            let unit = unit.service.unit.display();
            format!(
                "the settings of {unit} are not shown, because {setting} is given on this command \
             line or in the environment"
            )
        }));
        return Ok(table(&loaded));
    }
    let service = service.map_err(|reason| end(1, String::new(), format!("{reason}\n")))?;
    let Some(Installation { starter: Starter::Unit(settings), launch, .. }) = service else {
        return Ok(table(&current.load(datadir::contents)?));
    };
    let unit = settings.service.unit.display();
    let directory = launch.directory.display();
    let note = format!("these are the settings of {unit}; {} {directory}", Phrase::RelativePaths);
    match launch.load(datadir::contents) {
        Ok(mut loaded) => {
            loaded.notes.push(note);
            loaded.warnings.extend(settings.wrapper);
            Ok(table(&loaded))
        }
        // The packages read the notes when they replace a Go etcd, which used only its file.
        Err(exit) => {
            let file = launch.file().map(|path| format!("{} {path}", Phrase::LoadedFile));
            let notes = Vec::from_iter(file.into_iter().chain([note]));
            let remarks = remarks(settings.wrapper.as_slice(), &notes);
            let reasons = &exit.stderr;
            let stderr =
                format!("{unit} would not start with its current settings:\n{reasons}{remarks}");
            Err(Exit { stderr, ..exit })
        }
    }
}

/// One row for each setting that has an effect or was set.
fn table(loaded: &Loaded) -> Exit {
    let rows: Vec<_> =
        loaded.provenance.iter().filter(|one| one.serves || one.layer().is_some()).collect();
    let names = rows.iter().map(|row| row.name.len()).max().unwrap_or_default();
    // A long value, such as JSON, overflows its column instead of widening it.
    let values = rows.iter().map(|row| row.value.len()).filter(|width| *width <= 48);
    let values = values.max().unwrap_or_default();
    let mut table = format!("{:names$}  {:values$}  {}\n", "SETTING", "VALUE", "FROM");
    for row in rows {
        let value = if row.value.is_empty() { "\"\"" } else { &row.value };
        let _ = writeln!(table, "{:names$}  {value:values$}  {}", row.name, row.origin);
    }
    end(0, table, remarks(&loaded.warnings, &loaded.notes))
}

fn remarks(warnings: &[String], notes: &[String]) -> String {
    let warnings = warnings.iter().map(|line| format!("warning: {line}\n"));
    warnings.chain(notes.iter().map(|line| format!("note: {line}\n"))).collect()
}

fn check(path: &str, current: &Launch) -> Exit {
    let service = service(current);
    if let Some(service) = service.iter().flatten().find(|it| has_environment_file(it, path)) {
        return check_service(service);
    }
    let Checked { mut errors, mut warnings, config } = config::check_file(path, datadir::contents);
    service.iter().flatten().filter(|it| it.launch.reads(path)).for_each(advise_for);
    if let Some(config) = config {
        certificates(&config, &mut errors, &mut warnings);
        peer_certificates(&config, &mut errors, &mut warnings);
        warnings.extend(config.member.memory_limit.and_then(memory::setting_warning));
        errors.extend(key_file_error(config.encryption));
    }
    errors.extend(current.risky_overrides(path, datadir::contents));
    match service {
        Ok(Some(service)) if service.launch.reads(path) => {
            errors.extend(service.launch.risky_overrides(path, datadir::contents));
            errors.extend(denials(&service));
            warnings.extend(service.launch.warnings);
        }
        Err(reason) => warnings
            .push(format!("the environment variables of etcd.service are not checked: {reason}")),
        _ => {}
    }
    verdict(path, "a server would start with this file", &errors, &warnings)
}

fn has_environment_file(service: &Installation, path: &str) -> bool {
    let mut files = service.unit().into_iter().flat_map(|unit| &unit.environment_files);
    files.any(|file| datadir::is_same(file, path.as_ref())) && !service.launch.reads(path)
}

fn check_service(service: &Installation) -> Exit {
    let Problems { mut errors, mut warnings } = Problems::of(service);
    if let Ok(loaded) = service.load() {
        peer_certificates(&loaded.config, &mut errors, &mut warnings);
    }
    let checked = if service.can_find_denial() {
        "the service may use its files and ports"
    } else {
        "the sandbox and the owners were not checked (see the manual's reference/sandbox.md)"
    };
    verdict("etcd.service", checked, &errors, &warnings)
}

/// `checked` is a clause about what else holds if there are no errors.
fn verdict(path: &str, checked: &str, errors: &[String], warnings: &[String]) -> Exit {
    let stderr: String = errors
        .iter()
        .map(|line| format!("fault: {line}\n"))
        .chain(warnings.iter().map(|line| format!("warning: {line}\n")))
        .collect();
    match errors.len() {
        0 => end(0, format!("{path}: the settings are valid; {checked}\n"), stderr),
        1 => end(1, format!("{path}: 1 fault\n"), stderr),
        many => end(1, format!("{path}: {many} faults\n"), stderr),
    }
}

/// A member starts with peer certificates that the others refuse, and needs none while it is alone.
fn peer_certificates(config: &Config, errors: &mut Vec<String>, warnings: &mut Vec<String>) {
    let Config { member, cluster, .. } = config;
    let recorded = member.member_file.as_deref().and_then(|path| MemberFile::read(path).ok()?);
    let has_others = match recorded {
        Some(recorded) => recorded.members.len() > 1,
        None => cluster.initial_members.len() > 1 || cluster.discovery != Discovery::Static,
    };
    let faults = peer_faults(&config.peer_tls, &member.initial_advertise_peer_urls);
    let list = if has_others { errors } else { warnings };
    list.extend(faults.iter().map(|fault| format!("peer: {fault}")));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(args: &[&str]) -> Exit {
        let args: Vec<OsString> = args.iter().map(OsString::from).collect();
        super::run(&args, [("ETCD_NAME".to_owned(), "v".to_owned())])
    }

    #[test]
    fn show_names_value_and_origin_of_every_setting() {
        let exit = run(&["show", "--max-txn-ops=0x10", "--max-wals=3"]);
        assert_eq!(exit.code, 0, "{}", exit.stderr);
        let row = |name: &str| {
            let line = exit.stdout.lines().find(|line| line.split(' ').next() == Some(name));
            line.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        };
        assert_eq!(row("name").as_deref(), Some("name v environment ETCD_NAME"));
        assert_eq!(row("max-txn-ops").as_deref(), Some("max-txn-ops 16 flag --max-txn-ops"));
        assert_eq!(row("max-wals").as_deref(), Some("max-wals 3 flag --max-wals"));
        assert_eq!(row("data-dir").as_deref(), Some("data-dir v.etcd follows from --name"));
        assert_eq!(row("wal-dir").as_deref(), Some("wal-dir \"\" default"));
        assert_eq!(row("max-snapshots"), None);
        assert!(exit.stderr.contains("warning: max-wals"));
        assert_eq!(run(&["show", "--heartbeat-interval=0"]).code, 1);
    }

    #[test]
    fn check_reports_every_error_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.yml");
        let check = |text: &str| {
            std::fs::write(&path, text).unwrap();
            run(&["check", path.to_str().unwrap()])
        };
        assert_eq!(check("name: x\n").code, 0);
        for (limit, warning) in [("256", "sized for at least"), ("900000GiB", "has only")] {
            let exit = check(&format!("memory-limit: {limit}\n"));
            assert!(exit.code == 0 && exit.stderr.contains(warning), "{}", exit.stderr);
        }
        let bad = check("nmae: x\nelection-timeout: 3\nlogger: x\n");
        assert_eq!((bad.code, bad.stderr.lines().count()), (1, 3), "{}", bad.stderr);
        assert!(bad.stdout.ends_with(": 3 faults\n"));
        let tls = check(
            "listen-client-urls: https://127.0.0.1:0\nclient-transport-security:\n  \
             cert-file: /nope/c\n  key-file: /nope/k\n",
        );
        assert!(tls.stderr.contains("/nope/"), "{}", tls.stderr);
        let made = check(
            "listen-client-urls: https://127.0.0.1:0\nlisten-peer-urls: https://127.0.0.1:0\n\
             client-transport-security: {auto-tls: true, trusted-ca-file: /nope/ca}\n\
             peer-transport-security: {auto-tls: true, trusted-ca-file: /nope/peer-ca}\n",
        );
        assert_eq!(made.stderr.matches("cannot read").count(), 2, "{}", made.stderr);
        assert!(check("encryption-key: /nope/key\n").stderr.contains("cannot read the master key"));
        assert_eq!(check("encryption-key: credential:key\n").code, 0);
        let suites = check("cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA255, FOO]\n");
        assert!(suites.stderr.contains("did you mean TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256?"));
        assert_eq!((suites.code, suites.stderr.lines().count()), (1, 2), "{}", suites.stderr);
        assert_eq!((tls.code, run(&["check", "/nope.yml"]).code), (1, 1));
    }

    #[test]
    fn check_does_not_take_the_help_flag_for_a_file() {
        for args in [["check", "--help"].as_slice(), &["check", "-h"], &["check", "a", "--help"]] {
            let exit = run(args);
            assert_eq!((exit.code, exit.stdout.as_str()), (0, USAGE), "{args:?}");
        }
    }

    #[test]
    fn unknown_arguments_print_the_usage() {
        for args in [[].as_slice(), &["bogus"], &["check", "a", "b"]] {
            let exit = run(args);
            assert_eq!((exit.code, exit.stderr.as_str()), (2, USAGE), "{args:?}");
        }
        assert_eq!(run(&["--help"]).code, 0);
    }
}
