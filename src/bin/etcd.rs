//! The daemon, and the commands that share its name, which `etcd help` lists.

mod allocator;
mod entrypoint;
mod exit;
mod tls_environment;

use std::ffi::OsString;
use std::process::ExitCode;

use etcd::config::{self, Exit};
use etcd::server::{self, Ending};
use etcd::telemetry::logging::{Severity, journal_stream};
use etcd::types::url::mask_logins;
use etcd_command::output::{severity, show};

fn main() {
    exit::at_once(run());
}

fn run() -> ExitCode {
    if let Some(code) = entrypoint::dispatch() {
        return code;
    }
    allocator::tune();
    etcd::types::version::set_commit(option_env!("ETCD_GIT_SHA"));
    let mut arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let environment = tls_environment::operator_variables;
    if let Some((_, topic)) = arguments.split_first().filter(|(first, _)| *first == "help") {
        match etcd_admin::daemon_help::resolve(topic) {
            Ok(resolved) => arguments = resolved,
            Err(exit) => return print_exit(&exit),
        }
    }
    let members = etcd_admin::daemon::member_commands().map(|command| command.path);
    let mut administrative = members.chain(["cert", "config", "preflight"]);
    if arguments.first().is_some_and(|first| administrative.any(|name| first == name)) {
        etcd::files::distrust_other_users();
    }
    if let Some(code) = etcd_admin::daemon::run(&arguments, environment()) {
        return code;
    }
    match arguments.split_first() {
        Some((first, rest)) if first == "config" => {
            return print_exit(&etcd_admin::config::run(rest, environment()));
        }
        Some((first, rest)) if first == "preflight" => {
            return print_exit(&etcd_admin::preflight::run(rest, environment()));
        }
        Some((first, _)) if first == "label-pods" => {
            return print_exit(&etcd_admin::label_pods::run());
        }
        Some((first, rest)) if first == "reload" => {
            return print_exit(&etcd_admin::reload::run(rest, environment()));
        }
        Some((first, _)) if first == "completion" => {
            return etcd_admin::daemon::completion(&arguments);
        }
        Some((first, rest)) if first == "gateway" => {
            return print_exit(&etcd_proxy::tcp_gateway::run(rest));
        }
        Some((first, rest)) if first == "grpc-proxy" => {
            return match etcd_proxy::command::run(rest) {
                Ok(signal) => end_by(signal.number()),
                Err(exit) => print_exit(&exit),
            };
        }
        _ => {}
    }
    let load = || config::load(&arguments, environment());
    let ending = load().map(|loaded| {
        tls_environment::publish(&loaded.config.client_tls, &loaded.config.peer_tls);
        server::run(loaded, &load)
    });
    match ending {
        Err(mut exit) => {
            exit.stderr.extend(etcd_admin::daemon_help::hint(&arguments));
            // As in etcd the usage goes to standard error, and must come before the long list of flags.
            print_stderr(&exit);
            exit.stderr.clear();
            print_exit(&exit)
        }
        Ok(Ok(Ending::Signal(signal))) => end_by(signal.number()),
        Ok(Ok(Ending::Removed)) => ExitCode::SUCCESS,
        Ok(Ok(Ending::Failed)) => ExitCode::FAILURE,
        Ok(Err(error)) => {
            print_error(&format!("etcd: {error}\n"));
            ExitCode::FAILURE
        }
    }
}

fn print_exit(exit: &Exit) -> ExitCode {
    let shown = show(mask_logins(&exit.stdout).as_bytes());
    print_stderr(exit);
    if let Err(failure) = shown {
        if let Some(message) = failure.message {
            print_error(&format!("etcd: {message}\n"));
        }
        return ExitCode::from(failure.exit.code());
    }
    ExitCode::from(u8::try_from(exit.code).unwrap_or(u8::MAX))
}

fn print_stderr(exit: &Exit) {
    journal_stream::print(severity(exit), &mask_logins(&exit.stderr));
}

fn print_error(text: &str) {
    journal_stream::print(Severity::Error, &mask_logins(text));
}

/// Ends the process by the signal's default action, as etcd does: systemd and shells check for it.
fn end_by(signal: i32) -> ExitCode {
    // The kernel ignores the default action for PID 1 of a container; etcd exits with 0 there.
    if std::process::id() == 1 {
        return ExitCode::SUCCESS;
    }
    journal_stream::wait_until_filed();
    // Re-raising returns only if the signal cannot be sent; exit code 128 + N then reports it.
    let _unsent = signal_hook::low_level::emulate_default_handler(signal);
    ExitCode::from(u8::try_from(128 + signal).unwrap_or(u8::MAX))
}
