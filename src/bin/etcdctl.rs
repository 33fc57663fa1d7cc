//! The command-line client.

mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    allocator::tune();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    // Skip variables that are not UTF-8: none of them can be an `ETCDCTL_*` setting.
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    etcd::cli::ctl::run(&arguments, environment)
}
