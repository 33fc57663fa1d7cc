//! The server as a process: where its settings come from, and whose its data directory is.

use crate::support::command::stdout_of;
use crate::support::home::Home;
use crate::support::process::Process;

#[test]
fn config_show_says_where_each_setting_comes_from() {
    let home = Home::new();
    home.write("etcd.yml", "name: from-file\nmax-txn-ops: 7\nheartbeat-interval: 50\n");
    let mut show = home.program("etcd");
    show.args(["config", "show", "--config-file=etcd.yml", "--name=from-flag"]);
    let table = stdout_of(show.env("ETCD_NAME", "from-variable").env("ETCD_MAX_TXN_OPS", "8"));

    let rows: Vec<String> =
        table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    for row in [
        "name from-flag flag --name",
        "max-txn-ops 8 environment ETCD_MAX_TXN_OPS",
        "heartbeat-interval 50 file etcd.yml:3",
    ] {
        assert!(rows.iter().any(|shown| shown == row), "{row} is not in\n{table}");
    }
}

#[test]
fn a_misspelt_setting_stops_the_server_before_it_has_data() {
    let home = Home::new();
    home.write("etcd.yml", "client-transport-security:\n  client-cert-aut: true\n");
    let mut server = Process::start(home.daemon().arg("--config-file=etcd.yml"));
    assert_eq!(server.wait_end().code(), Some(1));
    assert!(server.has_logged("etcd.yml:2") && server.has_logged("client-cert-auth"));
    assert!(!home.path("data").exists());
}
