//! `etcd preflight`: what a start in the place of a Go etcd would refuse or do differently. It
//! changes nothing.

mod binaries;
mod data;
mod jobs;
mod memory;
mod peers;
mod report;
mod running;
mod scratch;
pub(crate) mod settings;
mod source;

use std::ffi::OsString;

use serde_json::json;

use self::report::Report;
use self::running::Access;
use self::source::Source;
use etcd_base::args::flags;
use etcd_command::go_flags::Output;
use etcd_command::go_flags::{OUTPUT, WRITE_OUT};
use etcd_config::{Exit, Launch, misspelt_protections};

flags! { pub(super) FLAGS + [WRITE_OUT, OUTPUT];
    PID: String = "pid", "read the settings from this running process";
}

const USAGE: &str = "\
Usage:

  etcd preflight [flags of the server]
  etcd preflight --pid PID

Checks whether this binary can replace a Go etcd. It reports what would be refused, what would behave
differently, and how much space, time and memory the conversion takes. It changes nothing.
It names the binary to replace, the Go programs that come first in PATH, and the jobs of cron and
systemd that copy member/snap.

Run it as root on each machine. It converts a copy of the data in TMPDIR, by default /var/tmp, and
connects to the other members with this member's certificates.

The settings are the given flags and ETCD_* variables, or those of the process PID. Without any, they
are those of etcd.service or, if there is none or it runs a script, of the one process named etcd.

A running member is reached with ETCDCTL_CERT, ETCDCTL_KEY, ETCDCTL_CACERT, ETCDCTL_USER and
ETCDCTL_PASSWORD, if they are set.

With -w json, --write-out json or --output json, the report is a JSON object.

The exit code is 0 if no check found a blocking problem, 2 for a usage error, and otherwise 1.
";

/// Runs the command. `args` are the arguments after `etcd preflight`.
pub fn run(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> Exit {
    if args.iter().any(|word| ["-h", "-help", "--help"].iter().any(|help| word == help)) {
        return Exit { code: 0, stdout: USAGE.into(), stderr: String::new() };
    }
    let (output, args) = match Output::split(args) {
        Ok(split) => split,
        Err(reason) => return failure(2, &reason, USAGE, Output::Text),
    };
    let current = Launch::new(&args, env);
    let source = match process_id(&args) {
        Ok(Some(process)) => Source::of_process(process),
        Ok(None) => Source::find(&current),
        Err(reason) => return failure(2, &reason, USAGE, output),
    };
    match source.and_then(|source| check(&source, &current)) {
        Ok(report) => report.into_exit(output),
        Err(reason) => failure(1, &format!("nothing was checked: {reason}"), "", output),
    }
}

fn failure(code: i32, reason: &str, usage: &str, output: Output) -> Exit {
    let stdout = match output {
        Output::Text => String::new(),
        Output::Json => format!("{:#}\n", json!({ "error": reason })),
    };
    Exit { code, stdout, stderr: format!("{reason}\n{usage}") }
}

/// Why a start would refuse the settings of `launch` or the files that they name, and the
/// configuration if it is valid. Changes to the server's working directory.
#[cfg(feature = "tools")]
pub fn start_refusals(launch: Launch) -> (Vec<String>, Option<etcd_config::Config>) {
    let source = Source::of_flags(launch);
    if let Err(reason) = source.enter() {
        return (vec![reason], None);
    }
    let mut report = Report::default();
    let config = settings::check(&source.launch, &mut report).map(|loaded| loaded.config);
    (report.refusals(), config)
}

/// The value of `--pid`, which stands alone.
fn process_id(args: &[OsString]) -> Result<Option<u32>, String> {
    let flag = format!("--{}", PID.name);
    let words: Vec<_> = args.iter().map(|word| word.to_string_lossy()).collect();
    let words: Vec<&str> = words.iter().flat_map(|word| word.splitn(2, '=')).collect();
    match words.as_slice() {
        [first, value] if *first == flag => value
            .parse()
            .map(Some)
            .map_err(|_| format!("{flag} takes one process ID, not {value:?}")),
        words if words.contains(&flag.as_str()) => {
            Err(format!("{flag} takes one process ID, and cannot be combined with other flags"))
        }
        _ => Ok(None),
    }
}

fn check(source: &Source, current: &Launch) -> Result<Report, String> {
    let access = Access::of(current);
    let temporary = current.variable("TMPDIR").and_then(|dir| std::path::absolute(dir).ok());
    let temporary = temporary.unwrap_or_else(|| "/var/tmp".into());
    source.enter()?;
    let mut report = Report::default();
    report.fact("Settings", &source.description);
    binaries::name_members(source, &mut report);
    match settings::check(&source.launch, &mut report) {
        Some(loaded) => {
            for (name, meant) in misspelt_protections(&source.launch, &loaded.provenance) {
                report.refused(format!(
                    "{name} is ignored, so the member would run without the intended security \
                     setting: rename the setting to {meant}, or remove it"
                ));
            }
            source.check_same_directory(&loaded.config.member.data_dir)?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|error| error.to_string())?;
            let limit = source.memory_limit(loaded.config.member.memory_limit);
            memory::adopt(limit);
            let is_rehearsed = data::check(&loaded, &access, &temporary, &runtime, &mut report);
            memory::check(limit, is_rehearsed, &mut report);
        }
        None => report.unchecked(
            "certificates and data cannot be checked until you fix the errors in the settings",
        ),
    }
    binaries::check_path(current.variable("PATH"), &mut report);
    jobs::check(current.variable("SYSTEMD_UNIT_PATH"), &mut report);
    Ok(report)
}
