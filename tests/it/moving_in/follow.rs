//! Live migration from running servers with `etcdctl follow`.

use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use etcd::proto::mvccpb::KeyValue;
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};

use super::documented::documented;
use crate::support::cluster::address::reserve;
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{err, succeeds};
use crate::support::process::Process;
use crate::support::reference;
use crate::support::sample::{compare, follow, populate, query, references, run, start, start_all};
use crate::support::server::{ALONE, Kind, Server};
use crate::support::session::{Session, opening, put_request};
use crate::support::wait::{comes_true, eventually_for};

fn as_root(server: &str, line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    let more = ["--user=root:pw", "--endpoints", server];
    let ended = run(&Kind::Ours, "etcdctl", &[&words[..], &more].concat());
    assert!(ended.status.success(), "{line}: {}", err(&ended));
}

#[test]
#[ignore = "needs real etcd"]
fn users_that_change_while_a_server_is_followed_are_taken_over() {
    for real in references() {
        let source = start(&real);
        populate(&real, source.address());
        let home = tempfile::tempdir().unwrap();
        let cluster = [
            format!("--initial-cluster=default={ALONE}"),
            format!("--initial-advertise-peer-urls={ALONE}"),
        ];
        let mut follower =
            follow(source.address(), home.path(), &cluster.each_ref().map(String::as_str));
        follower.wait_line("the same history", |line| line.contains("hands over").then_some(()));
        for line in ["user add later:word", "user grant-role later reader", "user delete someone"] {
            as_root(source.address(), line);
        }
        for line in ["user add someone:other", "put last x", "del k1", "freeze"] {
            as_root(source.address(), line);
        }
        assert!(follower.wait_end().success(), "{}", follower.output().join("\n"));
        let mut ours = Server::start_on(&Kind::Ours, home, &[]);
        as_root(source.address(), "alarm disarm");
        let leases = query(&real, source.address(), "lease list");
        let ids = leases["leases"].as_array().unwrap().iter().map(|it| it["id"].as_i64().unwrap());
        for id in ids.filter(|id| id.to_be_bytes().starts_with(b"foll")) {
            as_root(source.address(), &format!("lease revoke {id:x}"));
        }
        compare(&real, source.address(), ours.address());
        for login in ["later:word", "root:pw"] {
            let words = ["get", "k2", "--endpoints", ours.address(), "--user", login];
            let read = run(&real, "etcdctl", &words);
            assert!(read.status.success(), "{login}: {}", err(&read));
        }
        ours.restart();
        let written = query(&real, ours.address(), "put after x");
        let there = query(&real, source.address(), "put after x");
        assert_eq!(written["header"]["revision"], there["header"]["revision"]);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn each_member_of_a_new_cluster_follows_on_its_own() {
    let real = Kind::Reference(reference::patched());
    let source = start(&real);
    populate(&real, source.address());
    let mut cluster = Cluster::found(Plan::of(3).steady());
    let everybody = format!("--initial-cluster={}", cluster.entries(0..3));
    let mut followers = Vec::new();
    for member in &cluster.members {
        let words = [
            &*everybody,
            "--initial-cluster-token=test-cluster",
            &format!("--name={}", member.name),
            &format!("--initial-advertise-peer-urls={}", member.peer_url()),
        ];
        let mut follower = follow(source.address(), member.home(), &words);
        follower.wait_line("the same history", |line| line.contains("hands over").then_some(()));
        followers.push(follower);
        // Advance the source, so that the next member starts from a different snapshot.
        let newest = query(&real, source.address(), "put more x");
        as_root(source.address(), &format!("compaction {}", newest["header"]["revision"]));
        as_root(source.address(), "put more y");
    }
    as_root(source.address(), "freeze");
    for follower in &mut followers {
        assert!(follower.wait_end().success(), "{}", follower.output().join("\n"));
    }
    start_all(&real, &mut cluster);
    let expected = query(&real, source.address(), "endpoint hashkv");
    for member in &cluster.members {
        assert_eq!(query(&real, &member.client_address(), "endpoint hashkv"), expected);
    }
    for member in &cluster.members {
        let address = member.client_address();
        let written = query(&real, &address, &format!("put {} x", member.name));
        assert!(written["header"].is_object(), "{written}");
    }
}

const MEGABYTE: usize = 1 << 20;

/// Clients write and watch at one address while its server is replaced. `ETCD_TAKEOVER_MEGABYTES`
/// sets the size of the store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn clients_pause_for_seconds_and_watches_go_on() {
    let real = Kind::Reference(reference::folder());
    let megabytes =
        std::env::var("ETCD_TAKEOVER_MEGABYTES").map_or(4, |text| text.parse().unwrap());
    let address = reserve();
    let at = [
        format!("--listen-client-urls=http://{address}"),
        format!("--advertise-client-urls=http://{address}"),
        "--quota-backend-bytes=8589934592".to_owned(),
    ];
    let flags = at.each_ref().map(String::as_str);
    let source = block_in_place(|| Server::start_with(&real, "http", &flags));
    write_in_parallel(&source.url(), megabytes).await;
    let home = tempfile::tempdir().unwrap();
    let url = source.url();
    let old = [("https://10.0.0.1:2379", &*url), ("--user root", "")];
    let new = [
        ("/var/lib/etcd/new", "data"),
        ("--name db1", ""),
        ("db1=https://10.0.0.5:2380", "default=http://127.0.0.1:0"),
        ("https://10.0.0.5:2380", ALONE),
    ];
    let mut following = documented("alternatives.md", "etcdctl follow", &[&old[..], &new].concat());
    let mut follower = Process::start(following.command.current_dir(home.path()));
    let mut freeze = documented("alternatives.md", "etcdctl freeze", &old);
    let ready = |line: &str| line.contains("hands over").then_some(());
    let limit = Duration::from_secs(60 + megabytes as u64);
    block_in_place(|| {
        eventually_for(limit, "the same history", || {
            follower.output().iter().find_map(|line| ready(line))
        })
    });

    let (stop, stopped) = watch::channel(false);
    let mut clients = JoinSet::new();
    clients.spawn(write(source.url(), stopped.clone()));
    let mut watching = JoinSet::new();
    watching.spawn(see(source.url(), stopped));
    let mut session = Session::connect(&source.url()).await;
    wait_for_load(&mut session, |load| load.version > 100).await;
    let (ours, frozen) = block_in_place(|| {
        let frozen = succeeds(&mut freeze.command);
        assert!(follower.wait_end().success(), "{}", follower.output().join("\n"));
        drop(source);
        (Server::start_on(&Kind::Ours, home, &flags), frozen)
    });
    let mut session = Session::connect(&ours.url()).await;
    let taken_over = session.kv.put(put_request("new", "x")).await.unwrap().into_inner();
    let taken_over = taken_over.header.unwrap().revision;
    wait_for_load(&mut session, |load| load.mod_revision > taken_over + 100).await;
    stop.send_replace(true);
    let pause = clients.join_next().await.unwrap().unwrap();
    let seen = watching.join_next().await.unwrap().unwrap();
    eprintln!("clients paused for {pause:?} at {megabytes} MB");
    assert!(seen > taken_over, "{seen}");
    following.assert_shows(&follower.output().join("\n"));
    freeze.assert_shows(&frozen);
}

/// Waits until the key `load`, which the writer updates, satisfies `is_far`.
async fn wait_for_load(session: &mut Session, is_far: impl Fn(&KeyValue) -> bool) {
    comes_true("writes", async || {
        let load = RangeRequest { key: "load".into(), ..RangeRequest::default() };
        let response = session.kv.range(load).await.ok()?.into_inner();
        response.kvs.first().filter(|load| is_far(load)).map(|_| ())
    })
    .await;
}

async fn write_in_parallel(url: &str, megabytes: usize) {
    let session = Session::connect(url).await;
    let value = "v".repeat(1000);
    let mut filling = JoinSet::new();
    for part in 0..16 {
        let mut kv = session.kv.clone();
        let value = value.clone();
        filling.spawn(async move {
            for number in 0..megabytes * MEGABYTE / 1000 / 16 {
                kv.put(put_request(&format!("{part}/{number}"), &value)).await.unwrap();
            }
        });
    }
    filling.join_all().await;
}

/// Puts in a loop, reconnecting after failures. Returns the longest gap between two successful
/// puts.
async fn write(url: String, stopped: watch::Receiver<bool>) -> Duration {
    let mut last = Instant::now();
    let mut longest = Duration::ZERO;
    loop {
        if let Some(mut session) = Session::try_connect(&url).await {
            while session.kv.put(put_request("load", "x")).await.is_ok() {
                longest = longest.max(last.elapsed());
                last = Instant::now();
                if *stopped.borrow() {
                    return longest;
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Watches a key, resuming at the next revision whenever the stream breaks, and asserts that no
/// event is missing or repeated. Returns the last revision.
async fn see(url: String, mut stopped: watch::Receiver<bool>) -> i64 {
    let mut version = 0;
    let mut newest = 0;
    loop {
        let mut stream = match Session::try_connect(&url).await {
            Some(mut session) => session.watch(),
            None => {
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
        };
        let create = WatchCreateRequest {
            key: "load".into(),
            start_revision: newest + 1,
            ..WatchCreateRequest::default()
        };
        stream.send(opening(create)).await;
        loop {
            let response = tokio::select! {
                response = stream.receive() => response,
                _ = stopped.changed() => return newest,
            };
            let Ok(response) = response else { break };
            for kv in response.events.into_iter().filter_map(|event| event.kv) {
                assert!(kv.version == version + 1 && kv.mod_revision > newest, "{kv:?}");
                version = kv.version;
                newest = kv.mod_revision;
            }
        }
    }
}
