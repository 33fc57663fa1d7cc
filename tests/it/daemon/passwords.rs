//! Passwords in URLs and on the command line reach no log and no output.

use etcd::types::url::mask_logins;

use crate::support::http;
use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};

fn assert_masked(text: &str) {
    assert!(text.contains("u:***@") && !text.contains("SECRET"), "{text}");
}

#[test]
fn only_logins_are_masked() {
    for (text, masked) in [
        ("at http://u:p@h:1/x, a@b", "at http://u:***@h:1/x, a@b"),
        ("a=http://u:p@q@h,b=s3://u:p/q@i", "a=http://u:***@h,b=s3://u:***@i"),
        (r#"["https://token@h","a@b"]"#, r#"["https://***@h","a@b"]"#),
    ] {
        assert_eq!(mask_logins(text), masked);
    }
    for text in ["http://h:1/a@b", "spiffe://h/a@b", "unix://@a:1", "http://[::1]:1,a@b", "a:b@c"] {
        assert_eq!(mask_logins(text), text);
    }
}

#[test]
fn a_start_logs_no_password() {
    let proxy = [("ETCD_DISCOVERY_PROXY", "http://u:SECRET@127.0.0.1:0")];
    let flags = ["--discovery-proxy", "u:a SECRET@127.0.0.1:0", "-discovery-password", "a=SECRET"];
    for server in [
        Server::start_in(&Kind::Ours, "http", &["--discovery-password=SECRET"], &proxy),
        Server::start_with(&Kind::Ours, "http", &flags),
    ] {
        assert_masked(&server.process.output().join("\n"));
    }
}

#[test]
fn no_debug_page_shows_a_password() {
    let flags = [
        "--enable-pprof",
        "--discovery-password=SECRET",
        "--discovery-proxy",
        "u:SECRET@127.0.0.1:0",
    ];
    let server = Server::start_with(&Kind::Ours, "http", &flags);
    for path in ["/debug/vars", "/debug/pprof/cmdline"] {
        assert_masked(&http::request(server.address(), "GET", path).body);
    }
    let proxy = Proxy::start(&format!("http://u:SECRET@{}", server.address()), &["--enable-pprof"]);
    assert_masked(&http::request(&proxy.address, "GET", "/debug/pprof/cmdline").body);
}

#[test]
fn no_command_prints_the_password_of_a_url() {
    let server = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let login = format!("u:SECRET@{}", server.address());
    let run = |api: &str, program: &str, line: &str| {
        let mut command = Kind::Ours.command(program);
        command.current_dir(server.home()).env("ETCDCTL_API", api);
        let output = command.args(line.replace("LOGIN", &login).split(' ')).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for (program, line) in [
        ("etcd", "config show --discovery-proxy=LOGIN"),
        ("etcd", "--listen-client-urls=http://LOGIN"),
        ("etcdctl", "--endpoints=http://LOGIN endpoint status"),
        ("etcdctl", "--endpoints=http://LOGIN --debug doctor --bundle=bundle"),
        ("etcdctl", "archive verify --archive=ftp://LOGIN"),
        ("etcdutl", "snapshot restore x --initial-advertise-peer-urls=http://LOGIN"),
    ] {
        assert_masked(&run("3", program, line));
    }
    assert_masked(&run("2", "etcdctl", "--endpoints=http://LOGIN --no-sync --debug ls"));
    assert!(!std::fs::read_to_string(server.home().join("bundle")).unwrap().contains("SECRET"));
}
