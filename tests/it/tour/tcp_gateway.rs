//! The TCP gateway gives clients one address for all members.

use crate::support::cluster::address;
use crate::support::command::{etcdctl, stdout_of};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};

#[test]
fn the_gateway_passes_over_a_member_that_is_down() {
    let server = Server::start(&Kind::Ours);
    let down = address::reserve();
    let mut command = Kind::Ours.command("etcd");
    command.args(["gateway", "start", "--listen-addr=127.0.0.1:0"]);
    let mut gateway =
        Process::start(command.arg(format!("--endpoints={down},{}", server.address())));
    let address = gateway.wait_address("ready to proxy client requests");

    assert_eq!(stdout_of(&mut etcdctl(&address, "put colour blue")), "OK\n");
    assert_eq!(stdout_of(&mut etcdctl(&address, "get colour")), "colour\nblue\n");
}
