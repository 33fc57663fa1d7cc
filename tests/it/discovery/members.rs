//! Members that form a cluster by v2 or v3 discovery.

use std::process::Command;

use etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use etcd::proto::etcdserverpb::{Member, MemberListRequest};
use tempfile::TempDir;

use crate::support::cluster::address;
use crate::support::http::send_form;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::within;

/// A member that is configured with discovery flags and can be started.
pub(super) struct Starting {
    home: TempDir,
    pub(super) client: String,
    pub(super) peer: String,
    pub(super) command: Command,
}

impl Starting {
    pub(super) fn new(kind: &Kind, name: &str, discovery: &[String]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let client = format!("http://{}", address::reserve());
        let peer = format!("http://{}", address::reserve());
        let mut command = kind.command("etcd");
        command
            .current_dir(home.path())
            .args(["--name", name, "--data-dir=data", "--logger=zap"])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(discovery);
        Self { home, client, peer, command }
    }

    pub(super) fn start(&mut self) -> Process {
        Process::start(&mut self.command)
    }
}

pub(super) fn serving(process: &mut Process) {
    process.wait_line("the member to serve", |line| {
        line.contains("ready to serve client requests").then_some(())
    });
}

pub(super) async fn members(url: &str) -> Vec<Member> {
    let session = Session::connect(url).await;
    let list = MemberListRequest { linearizable: true };
    let mut cluster = ClusterClient::new(session.channel());
    within("the members", cluster.member_list(list)).await.unwrap().into_inner().members
}

/// Creates a discovery URL for three members, by writing the size key or through `/new`.
fn discovery_url(service: &Server, by_hand: bool) -> String {
    if !by_hand {
        let url = send_form(service.address(), "GET", "/new?size=3", "").body;
        assert!(url.starts_with(&service.url()), "{url}");
        return url;
    }
    let size = "/v2/keys/discovery/6c007a14875d53d9bf0ef5a6fc0257c817f0fb83/_config/size";
    assert_eq!(send_form(service.address(), "PUT", size, "value=3").status, 201);
    format!("{}{}", service.url(), size.trim_end_matches("/_config/size"))
}

/// Forms a cluster of three through a v2 discovery service, and checks that a fourth is refused.
async fn meet(service: &Kind, member: &Kind, by_hand: bool) {
    let service = Server::start_with(service, "http", &["--enable-v2"]);
    let url = discovery_url(&service, by_hand);
    let flags = ["--discovery".to_owned(), url, "--discovery-fallback=exit".to_owned()];
    let mut all: Vec<Starting> = ["etcd1", "etcd2", "etcd3"]
        .iter()
        .map(|name| Starting::new(member, name, &flags))
        .collect();
    let mut running: Vec<Process> = all.iter_mut().map(Starting::start).collect();
    running.iter_mut().for_each(serving);
    let mut names: Vec<String> =
        members(&all[0].client).await.into_iter().map(|member| member.name).collect();
    names.sort();
    assert_eq!(names, ["etcd1", "etcd2", "etcd3"]);
    if *member != Kind::Ours {
        return;
    }
    let mut late = Starting::new(member, "etcd4", &flags);
    let mut process = late.start();
    assert_eq!(process.wait_end().code(), Some(1));
    assert!(process.output().join("\n").contains("discovery: cluster is full"));
    // Once the cluster exists, members restart without the discovery service.
    drop(service);
    running.remove(2).kill();
    running.push(all[2].start());
    serving(&mut running[2]);
    let mut session = Session::connect(&all[2].client).await;
    within("a put", session.kv.put(put_request("a", "b"))).await.unwrap();
    assert!(all[2].home.path().join("data").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_meet_at_an_etcd_with_version_2() {
    meet(&Kind::Ours, &Kind::Ours, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn members_of_either_program_meet_at_the_other() {
    let dir = reference::folder();
    meet(&Kind::Reference(dir.clone()), &Kind::Ours, true).await;
    meet(&Kind::Ours, &Kind::Reference(dir), true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_meet_at_keys_of_version_3() {
    let registry = Server::start(&Kind::Ours);
    let mut session = Session::connect(&registry.url()).await;
    let size = put_request("/_etcd/registry/t/_config/size", "2");
    within("a put", session.kv.put(size)).await.unwrap();
    let flags =
        ["--discovery-token=t".to_owned(), format!("--discovery-endpoints={}", registry.url())];
    let mut all = ["a", "b"].map(|name| Starting::new(&Kind::Ours, name, &flags));
    let mut running = all.each_mut().map(Starting::start);
    running.iter_mut().for_each(serving);
    assert_eq!(members(&all[1].client).await.len(), 2);
}

#[test]
fn a_bad_discovery_url_is_explained() {
    let registry = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let put = |path: &str, form| send_form(registry.address(), "PUT", path, form);
    put("/v2/keys/zero/_config/size", "value=0");
    for (path, reported) in [
        ("/v2/keys/none", "size key not found"),
        ("/v2/keys/zero", "size key is bad"),
        ("/version", "bad discovery endpoint"),
        ("", "names no token"),
    ] {
        let flags = [format!("--discovery={}{path}", registry.url())];
        let mut starting = Starting::new(&Kind::Ours, "a", &flags);
        let mut member = starting.start();
        assert_eq!(member.wait_end().code(), Some(1), "{path}");
        let output = member.output().join("\n");
        assert!(output.contains(reported), "{path}: {output}");
    }
}
