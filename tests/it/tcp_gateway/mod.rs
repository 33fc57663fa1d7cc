//! `etcd gateway start`.

use std::process::Command;

use crate::support::cluster::address;
use crate::support::http;
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::within;

const READY: &str = "ready to proxy client requests";

fn start(flags: &[String]) -> Process {
    let mut command = Kind::Ours.command("etcd");
    Process::start(command.args(["gateway", "start"]).args(flags))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_go_to_a_reachable_member() {
    let server = Server::start(&Kind::Ours);
    let endpoints = format!("--endpoints={},http://{}", address::reserve(), server.address());
    let mut gateway = start(&["--listen-addr=127.0.0.1:0".to_owned(), endpoints]);
    let address = gateway.wait_address(READY);
    for number in 0..3 {
        let mut session = Session::connect(&format!("http://{address}")).await;
        within("a put", session.kv.put(put_request(&format!("{number}"), "v"))).await.unwrap();
    }
    gateway.signal("TERM");
    assert!(!gateway.wait_end().success());
}

#[test]
fn a_member_that_comes_back_is_used_again() {
    let addr = address::reserve();
    let flags = ["--listen-addr=127.0.0.1:0", "--retry-delay=50ms", &format!("--endpoints={addr}")];
    let mut gateway = start(&flags.map(str::to_owned));
    let address = gateway.wait_address(READY);
    let _refused = std::net::TcpStream::connect(&address).unwrap();
    assert_eq!(gateway.wait_address("deactivated endpoint"), addr.to_string());
    let _server =
        Server::start_with(&Kind::Ours, "http", &[&format!("--listen-client-urls=http://{addr}")]);
    gateway.wait_address("activated");
    assert_eq!(http::request(&address, "GET", "/version").status, 200);
}

#[test]
fn invalid_endpoints_and_flags_are_rejected() {
    let own = address::reserve();
    for (flags, expected) in [
        (vec!["--endpoints=nowhere".to_owned()], "error parsing endpoint \"nowhere\""),
        (vec!["--endpoints=".to_owned()], "no endpoints found"),
        (
            vec![format!("--listen-addr={own}"), format!("--endpoints={own}")],
            "should not resolve to the gateway listen addr",
        ),
        (vec!["--bogus".to_owned()], "unknown flag: --bogus"),
    ] {
        let mut gateway = start(&flags);
        assert_eq!(gateway.wait_end().code(), Some(1), "{flags:?}");
        let output = gateway.output().join("\n");
        assert!(output.contains(expected), "{flags:?}: {output}");
    }
}

#[test]
fn it_may_open_as_many_files_as_the_system_allows() {
    let mut command = Command::new("sh");
    command
        .args(["-c", "ulimit -Sn 64; exec \"$0\" gateway start --listen-addr=127.0.0.1:0 \"$1\""]);
    command.arg(Kind::Ours.program("etcd")).arg(format!("--endpoints={}", address::reserve()));
    let mut gateway = Process::start(&mut command);
    gateway.wait_address(READY);
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", gateway.pid())).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    let [soft, hard, _] = files.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{files}")
    };
    assert_eq!(soft, hard);
}
