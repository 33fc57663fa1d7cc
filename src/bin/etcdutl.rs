//! The tool for data directories and snapshot files.

mod allocator;
mod exit;

fn main() {
    allocator::tune();
    etcd::files::distrust_other_users();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    exit::at_once(etcdutl::run(&arguments, environment));
}
