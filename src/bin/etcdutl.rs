//! The tool for data at rest.

mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    allocator::tune();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    etcd::cli::utl::run(&arguments)
}
