//! The server keeps its service manager informed. A socket of the test stands in for systemd.

use crate::support::manager::Manager;
use crate::support::server::{Kind, Server};

#[test]
fn the_service_manager_hears_when_the_server_is_ready_and_when_it_stops() {
    let manager = Manager::new();
    let socket = manager.path();
    let environment = [("NOTIFY_SOCKET", socket.to_str().unwrap())];
    let mut server = Server::start_in(&Kind::Ours, "http", &[], &environment);
    let ready = manager.wait_for("READY=1");
    assert!(ready.iter().any(|line| line.starts_with("STATUS=serving as leader")), "{ready:?}");

    server.process.signal("TERM");
    manager.wait_for("STOPPING=1");
    server.process.wait_end();
}
