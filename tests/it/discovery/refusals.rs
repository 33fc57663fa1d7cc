//! A refused member prints the remedy, and leaves nothing behind that blocks its next start.

use std::process::Command;

use super::members::{Starting, members, serving};
use crate::support::http::{request, send_form};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};

fn service() -> Server {
    Server::start_with(&Kind::Ours, "http", &["--enable-v2"])
}

fn token(service: &Server, size: usize) -> String {
    send_form(service.address(), "GET", &format!("/new?size={size}"), "").body
}

/// Starts a member that must exit with code 1, and returns its output.
fn refused(starting: &mut Starting) -> String {
    let mut member = starting.start();
    assert_eq!(member.wait_end().code(), Some(1));
    member.output().join("\n")
}

/// Extracts the command that follows `before` in a member's output.
fn command(reported: &str, before: &str) -> String {
    let (_, rest) =
        reported.split_once(before).unwrap_or_else(|| panic!("{before:?} is not in {reported}"));
    rest.split(['"', ';', ')']).next().unwrap().to_owned()
}

fn run(command: &str) {
    let done = Command::new("sh").args(["-c", command]).output().unwrap();
    assert!(done.status.success(), "{command}: {done:?}");
}

fn waiting(process: &mut Process) {
    process.wait_line("the member to wait", |line| line.contains("waiting for more").then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_duplicate_member_is_refused_before_it_registers() {
    let service = service();
    let url = token(&service, 2);
    let flags = [format!("--discovery={url}"), "--discovery-fallback=exit".into()];
    let mut first = Starting::new(&Kind::Ours, "etcd1", &flags);
    let mut running = first.start();
    waiting(&mut running);
    let mut second = Starting::new(&Kind::Ours, "etcd1", &flags);
    let reported = refused(&mut second);
    assert!(reported.contains("found duplicate name") && reported.contains("--name"), "{reported}");
    // The refusal has spoiled neither the token nor the data directory.
    second.command.arg("--name=etcd2");
    let mut joined = second.start();
    serving(&mut joined);
    serving(&mut running);
    assert_eq!(members(&first.client).await.len(), 2);
    // A full cluster refuses a third member, whose data directory then works with a new token.
    let mut third = Starting::new(&Kind::Ours, "etcd3", &flags);
    let reported = refused(&mut third);
    assert!(
        reported.contains("cluster is full") && reported.contains("etcdctl member add"),
        "{reported}"
    );
    third.command.arg(format!("--discovery={}", token(&service, 1)));
    serving(&mut third.start());
}

#[test]
fn a_conflicting_registration_is_removed_by_the_printed_command() {
    let service = service();
    let url = token(&service, 2);
    let flags = [format!("--discovery={url}")];
    let mut gone = Starting::new(&Kind::Ours, "etcd1", &flags);
    let mut process = gone.start();
    waiting(&mut process);
    process.kill();
    let mut anew = Starting::new(&Kind::Ours, "etcd1", &flags);
    run(&command(&refused(&mut anew), "remove that registration: "));
    waiting(&mut anew.start());
}

#[test]
fn a_missing_or_bad_size_is_fixed_by_the_printed_command() {
    let service = service();
    for (value, before) in [("", "set the number of members: "), ("value=0", "set it: ")] {
        let directory = format!("/v2/keys/discovery/t{}", value.len());
        if !value.is_empty() {
            send_form(service.address(), "PUT", &format!("{directory}/_config/size"), value);
        }
        let flags = [format!("--discovery={}{directory}", service.url())];
        let mut member = Starting::new(&Kind::Ours, "a", &flags);
        run(&command(&refused(&mut member), before));
        waiting(&mut member.start());
    }
}

#[test]
fn the_service_takes_no_more_than_clusters_need() {
    let service = Server::start_command(&["discovery", "serve"], "http", &[]);
    let address = service.address();
    let url = token(&service, 3);
    let path = url.strip_prefix(&service.url()).unwrap();
    let put =
        |below: &str, form: &str| send_form(address, "PUT", &format!("{path}{below}"), form).status;
    assert_eq!(put("/a", "value=a=http://a:1"), 201);
    assert_eq!(put("/a/b", "value=x"), 403);
    assert_eq!(put("/_config/size", "value=9"), 403);
    assert_eq!(put("/../../x", "value=x"), 404);
    assert_eq!(put("/b", &format!("value={}", "x".repeat(5000))), 413);
    let entries: Vec<_> = (0..30).map(|number| put(&format!("/m{number}"), "value=x")).collect();
    assert_eq!(entries.last(), Some(&403));
    assert_eq!(request(address, "GET", "/size/3/a/_config/size").status, 200);
    assert_eq!(request(address, "GET", "/size/0/a/_config/size").status, 400);
    // The discovery service does not expose its key space.
    for hidden in ["/v2/keys", "/v3/kv/range", "/debug/vars"] {
        assert_eq!(request(address, "GET", hidden).status, 404, "{hidden}");
    }
    assert!(request(address, "GET", "/").body.contains("/new?size=3"));
    assert_eq!(request(address, "GET", "/health").status, 200);
    let responses: Vec<u16> = (0..20).map(|_| request(address, "GET", "/new").status).collect();
    assert_eq!((responses[0], responses[19]), (200, 429), "{responses:?}");
}
