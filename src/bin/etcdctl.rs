//! The command-line client.
//!
//! The modules that only this program uses are compiled here, not in the library, so that a build
//! of the daemon does not pay for them.

mod allocator;
#[path = "../archive/mod.rs"]
mod archive;
#[path = "../ctl/mod.rs"]
mod ctl;
mod exit;
#[path = "../undo/mod.rs"]
mod undo;

// With these, `crate::` means the same here as in the library's build for tests and fuzzing.
use etcd::{
    args, backup, certs, cli, client, config, files, key_sources, migration, proto, state, storage,
    tasks, telemetry, transport, types,
};

fn main() {
    allocator::tune();
    files::distrust_other_users();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    // Skip variables that are not UTF-8: none of them can be an `ETCDCTL_*` setting.
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    exit::at_once(ctl::run(&arguments, environment));
}
