//! The commands in the manual work as they are printed.

use std::process::Command;

use crate::support::command::{TIMEOUT_VARIABLES, stdout_of};
use crate::support::server::{Kind, Server};

#[test]
fn the_first_commands_of_the_page_on_etcdctl_work() {
    let page = include_str!("../../../docs/reference/etcdctl.md");
    let mut scripts = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    let script = scripts.find(|script| script.starts_with("etcdctl put")).unwrap();

    let server = Server::start(&Kind::Ours);
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().current_dir(server.home()).args(["-ec", script]);
    let programs = Kind::Ours.program("etcdctl").with_file_name("");
    shell.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
    let printed = stdout_of(shell.env("ETCDCTL_ENDPOINTS", server.url()).envs(TIMEOUT_VARIABLES));
    assert!(printed.starts_with("OK\napp/colour\nblue\n"), "{printed}");
}
