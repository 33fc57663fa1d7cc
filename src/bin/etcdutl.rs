//! The tool for data directories and snapshot files.

mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    allocator::tune();
    etcd::files::distrust_other_users();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    etcd::cli::utl::run(&arguments, environment)
}
