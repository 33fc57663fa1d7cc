//! The sd_notify messages, received on a socket of the test, and socket activation.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;

use etcd::certs::Purpose;

use crate::support::cluster::{Cluster, Plan, address};
use crate::support::http;
use crate::support::manager::Manager;
use crate::support::own_network;
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::server::{ALONE, Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::{LIMIT, eventually, within};

fn status(lines: &[String]) -> &str {
    lines.iter().find_map(|line| line.strip_prefix("STATUS=")).unwrap()
}

#[test]
fn systemd_is_notified_of_start_reload_and_stop() {
    let manager = Manager::new();
    let path = manager.path();
    let environment = [("NOTIFY_SOCKET", path.to_str().unwrap()), ("WATCHDOG_USEC", "200000")];
    let mut server = Server::start_in(&Kind::Ours, "http", &[], &environment);
    let (ready, before) = manager.wait_for_with_earlier("READY=1");
    let text = status(&ready);
    assert!(
        text.starts_with("serving as leader in term ") && text.ends_with("; 1 member"),
        "{text}"
    );
    assert!(before.iter().any(|line| line.starts_with("STATUS=starting: ")), "{before:?}");
    assert!(!before.iter().any(|line| line.starts_with("WATCHDOG=")), "{before:?}");
    // A second ping shows that pings repeat.
    manager.wait_for("WATCHDOG=1");
    manager.wait_for("WATCHDOG=1");
    server.process.signal("HUP");
    let reloading = manager.wait_for("RELOADING=1");
    assert!(reloading.iter().any(|line| line.starts_with("MONOTONIC_USEC=")), "{reloading:?}");
    assert!(status(&manager.wait_for("READY=1")).starts_with("serving as leader"));
    server.process.signal("TERM");
    assert!(status(&manager.wait_for("STOPPING=1")).starts_with("stopping: "));
    manager.wait_for("EXTEND_TIMEOUT_USEC=42000000");
    let status = server.process.wait_end();
    // etcd ends by the signal it was sent; the service manager counts that as clean.
    assert!(!status.success());
    assert_eq!(status.signal(), Some(15));
}

#[test]
fn the_status_says_why_a_start_failed() {
    let manager = Manager::new();
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(Kind::Ours.program("etcd"));
    // No interface has an address of TEST-NET-1 (RFC 5737).
    command.current_dir(home.path()).env("NOTIFY_SOCKET", manager.path()).args([
        "--listen-peer-urls=http://192.0.2.1:2380",
        "--listen-client-urls=http://192.0.2.1:2379",
        "--advertise-client-urls=http://192.0.2.1:2379",
    ]);
    let mut process = Process::start(&mut command);
    let lines = manager.wait_for("STATUS=failed to start: ");
    assert!(status(&lines).ends_with("put the new address into the member's URLs"), "{lines:?}");
    assert_eq!(process.wait_end().code(), Some(1));
}

#[test]
fn sigint_stops_a_server_without_systemd() {
    let mut server = Server::start(&Kind::Ours);
    server.process.signal("INT");
    let status = server.process.wait_end();
    assert_eq!(status.signal(), Some(2));
}

/// PID 1 cannot die by re-raising SIGTERM, because the kernel ignores signals without a handler for
/// it.
#[test]
fn the_first_process_of_a_container_ends_with_success() {
    let programs = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    let script = "
        (until ./etcdctl get key; do sleep 0.1; done; kill -TERM 1) &
        exec ./etcd
    ";
    let Some(printed) = own_network::run(script, &programs) else { return };
    assert_eq!(printed, "");
}

#[test]
fn the_status_shows_the_certificate_that_expires_first() {
    let pki = Pki::new();
    pki.issue("server", Purpose::Server, &["127.0.0.1"], valid());
    let manager = Manager::new();
    let path = manager.path();
    let flags = pki.server_flags();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let environment = [("NOTIFY_SOCKET", path.to_str().unwrap())];
    let _server = Server::start_in(&Kind::Ours, "https", &flags, &environment);
    let ready = manager.wait_for("READY=1");
    let text = status(&ready);
    // The test's certificates expire within a day.
    assert!(text.contains("; server.crt expires in 2") && text.ends_with(" hours"), "{text}");
}

/// `JOURNAL_STREAM` names a device and inode; a standard error that was redirected elsewhere gets
/// no prefix.
#[test]
fn lines_for_the_journal_carry_their_priority() {
    for is_journal in [true, false] {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("stream");
        let file = std::fs::File::create(&path).unwrap().metadata().unwrap();
        let inode = if is_journal { file.ino() } else { file.ino() + 1 };
        let daemon = Kind::Ours.daemon(home.path(), "http", ALONE);
        let mut command = Command::new("sh");
        command.current_dir(home.path()).env("JOURNAL_STREAM", format!("{}:{inode}", file.dev()));
        command.args(["-c", "exec \"$0\" \"$@\" 2>stream"]);
        command.arg(daemon.get_program()).args(daemon.get_args());
        let _process = Process::start(&mut command);
        let line = eventually("the line", || {
            let text = std::fs::read_to_string(&path).unwrap();
            let found = text.lines().find(|line| line.contains("ready to serve client requests"));
            found.map(str::to_owned)
        });
        assert_eq!(line.starts_with("<6>{"), is_journal, "{line}");
        assert_eq!(line.starts_with('{'), !is_journal, "{line}");
    }
}

/// One member of three is not ready, reports why, and keeps extending its start timeout, because no
/// unit is known to restart it. `tests/changes` has the other case.
#[test]
fn a_member_without_a_quorum_reports_it_and_extends_its_timeout() {
    let manager = Manager::new();
    let home = tempfile::tempdir().unwrap();
    let mut command = Kind::Ours.daemon(home.path(), "http", "http://127.0.0.1:1");
    // No process listens on these privileged ports.
    let cluster =
        "--initial-cluster=default=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";
    command.arg(cluster).env("NOTIFY_SOCKET", manager.path());
    let mut process = Process::start(&mut command);
    let waits = "STATUS=waiting for quorum: 1 of 3 members reachable, 2 needed";
    let (_, before) = manager.wait_for_with_earlier(waits);
    assert!(!before.iter().any(|line| line.starts_with("READY=")), "{before:?}");
    manager.wait_for("EXTEND_TIMEOUT_USEC=60000000");
    manager.wait_for("EXTEND_TIMEOUT_USEC=60000000");
    process.signal("TERM");
    manager.wait_for("STOPPING=1");
    assert_eq!(process.wait_end().signal(), Some(15));
}

/// Starts the server as systemd's socket activation would, passing `listener` under `name`.
fn start_with_socket(home: &Path, name: &str, listener: TcpListener) -> Process {
    let daemon = Kind::Ours.daemon(home, "http", ALONE);
    let mut command = Command::new("bash");
    command.current_dir(home).env("LISTEN_FDS", "1").env("LISTEN_FDNAMES", name);
    command.args(["-c", "export LISTEN_PID=$$; exec \"$0\" \"$@\" 3<&0 0</dev/null"]);
    command.arg(daemon.get_program()).args(daemon.get_args());
    Process::start_on(&mut command, OwnedFd::from(listener).into())
}

#[tokio::test]
async fn activated_sockets_are_served() {
    let line = |process: &mut Process, what: &str| {
        process.wait_line(what, |line| {
            let line: serde_json::Value = serde_json::from_str(line).ok()?;
            let says = line["msg"].as_str()?.starts_with(what);
            says.then(|| line["address"].as_str().map(str::to_owned)).flatten()
        })
    };
    for name in ["client", "peer"] {
        let home = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut process = start_with_socket(home.path(), name, listener);
        let client = line(&mut process, "serving client traffic");
        let peer = line(&mut process, "serving peer traffic");
        let peer = peer.trim_start_matches("http://").to_owned();
        assert_eq!((client == address, peer == address), (name == "client", name == "peer"));
        let mut session = Session::connect(&format!("http://{client}")).await;
        within("a put", session.kv.put(put_request("k", "v"))).await.unwrap();
        assert_eq!(http::request(&peer, "GET", "/version").status, 200);
    }
}

#[test]
fn an_activated_socket_without_a_matching_url_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut process = start_with_socket(home.path(), "admin", listener);
    assert_eq!(process.wait_end().code(), Some(1));
    let text = process.output().join(
        "
",
    );
    let wanted = format!("at {address}, passed by the service manager, matches no listen URL");
    assert!(text.contains(&wanted), "{text}");
}

/// `etcd.conf` or a drop-in can make `etcd.service` run any of these.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxies_and_the_gateway_ping_the_watchdog() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let endpoint = cluster.members[0].client_address();
    let members = cluster.entries([0]);
    let [proxy, grpc_proxy, gateway] = [(); 3].map(|()| address::reserve());
    for line in [
        format!("--proxy=on --initial-cluster={members} --listen-client-urls=http://{proxy}"),
        format!("grpc-proxy start --endpoints={endpoint} --listen-addr={grpc_proxy}"),
        format!("gateway start --endpoints={endpoint} --listen-addr={gateway}"),
    ] {
        let manager = Manager::new();
        let home = tempfile::tempdir().unwrap();
        let mut command = Kind::Ours.command("etcd");
        command.current_dir(home.path()).args(line.split(' '));
        command.env("NOTIFY_SOCKET", manager.path()).env("WATCHDOG_USEC", "400000");
        let _running = Process::start(&mut command);
        manager.wait_for_pings();
    }
}

#[test]
fn a_watchdog_that_is_off_or_for_another_process_gets_no_pings() {
    for (usec, pid) in [("200000", "1"), ("0", "")] {
        let manager = Manager::new();
        let path = manager.path();
        let socket = ("NOTIFY_SOCKET", path.to_str().unwrap());
        let environment = [socket, ("WATCHDOG_USEC", usec), ("WATCHDOG_PID", pid)];
        let server = Server::start_in(&Kind::Ours, "http", &[], &environment);
        manager.wait_for("READY=1");
        server.process.signal("HUP");
        let (_, mut lines) = manager.wait_for_with_earlier("READY=1");
        server.process.signal("TERM");
        lines.extend(manager.wait_for_with_earlier("STOPPING=1").1);
        assert!(!lines.iter().any(|line| line.starts_with("WATCHDOG=")), "{lines:?}");
    }
}

#[test]
fn readiness_reaches_an_abstract_socket() {
    let unique = tempfile::tempdir().unwrap();
    let name = format!("etcd{}", unique.path().file_name().unwrap().display());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    let _server =
        Server::start_in(&Kind::Ours, "http", &[], &[("NOTIFY_SOCKET", &format!("@{name}"))]);
    let mut buffer = [0; 4096];
    while !buffer.starts_with(b"READY=1\n") {
        socket.recv(&mut buffer).unwrap();
    }
}
