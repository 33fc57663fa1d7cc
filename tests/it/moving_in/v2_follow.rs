//! Live migration of v2 keys.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::block_in_place;

use super::follower::Follower;
use super::go_etcd::GoEtcd;
use super::v2::{assert_goes_on, counted, get, guard, index, nodes, send, write_at_random};
use super::{assert_says, etcdctl_ok};
use crate::support::cluster::address::reserve;
use crate::support::http::request;
use crate::support::reference;
use crate::support::relay::Relay;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

#[test]
#[ignore = "needs real etcd"]
fn keys_come_along_over_tls_with_those_written_after_the_freeze() {
    let plain = reserve().to_string();
    let tls = format!("https://{}", reserve());
    let mut old = Server::start_with(
        &Kind::Reference(reference::patched()),
        "http",
        &["--enable-v2", "--auto-tls", &format!("--listen-client-urls=http://{plain},{tls}")],
    );
    eventually("both listeners", || super::try_etcdctl(&plain, "put k v").0.then_some(()));
    eventually("a cluster version", || {
        (request(&plain, "GET", "/v2/auth/enable").status == 200).then_some(())
    });
    write_at_random(&plain, 7, 80);
    send(&plain, "POST", "queue", "value=old&ttl=5000");
    let mut follower = Follower::alone(&tls, &["--insecure-skip-tls-verify"]).ready();
    send(&plain, "DELETE", "_d?recursive=true", "");
    send(&plain, "PUT", "_d/_e/f", "value=hidden");
    let plain = &plain;
    let is_noticed = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            eventually("the end of the writes", || {
                send(plain, "PUT", "busy", "value=1");
                is_noticed.load(Ordering::Relaxed).then_some(())
            });
        });
        etcdctl_ok(plain, "freeze");
        let waits =
            |line: &str| line.starts_with("waiting for writes of API version 2").then_some(());
        follower.process.wait_line("the wait for clients", waits);
        is_noticed.store(true, Ordering::Relaxed);
    });
    let expected = nodes(plain);
    let last = index(plain);
    let (ours, said) = follower.serve();
    old.process.kill();
    assert_eq!(nodes(ours.address()), expected);
    assert_says(&said, &format!("keys 1, leases 0, users 0, roles 0, {}", counted(&expected)));
    assert_says(&said, &format!("API version 2 was imported up to index {last}."));
    assert_goes_on(ours.address(), last);
}

/// A relay to `server` that delays each response, so that a test can act between two of them.
async fn slow_relay(server: String) -> Relay {
    Relay::start(move |mut client| {
        let server = server.clone();
        async move {
            let Ok(mut server) = TcpStream::connect(server).await else { return };
            let (mut requests, mut to_client) = client.split();
            let (mut responses, mut to_server) = server.split();
            let respond = async {
                let mut buffer = vec![0; 1 << 20];
                while let Ok(length @ 1..) = responses.read(&mut buffer).await {
                    tokio::time::sleep(Duration::from_millis(40)).await;
                    if to_client.write_all(&buffer[..length]).await.is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                _ = tokio::io::copy(&mut requests, &mut to_server) => {}
                () = respond => {}
            }
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_v2_write_or_a_new_user_during_the_completion_is_copied_or_fails_the_migration() {
    for changes_users in [false, true] {
        let old = block_in_place(|| GoEtcd::start(&reference::patched(), &["--enable-v2"]));
        let relay = slow_relay(old.address.clone()).await;
        block_in_place(|| {
            let mut follower = Follower::alone(&relay.address.to_string(), &[]).ready();
            old.ctl("freeze");
            follower.wait_line("completing the new data directory");
            follower.process.signal("STOP");
            if changes_users {
                old.ctl("user add late:password");
            } else {
                send(&old.address, "PUT", "late", "value=1");
            }
            follower.process.signal("CONT");
            if !follower.process.wait_end().success() {
                return assert_says(&follower.refusal(), "the copy is incomplete");
            }
            let (ours, _) = follower.serve();
            assert_eq!(nodes(ours.address()), nodes(&old.address));
            assert_eq!(etcdctl_ok(ours.address(), "user list"), old.ctl("user list"));
        });
    }
}

#[test]
#[ignore = "needs real etcd"]
fn what_cannot_be_read_or_carried_is_refused_before_the_freeze() {
    let old = GoEtcd::start(&reference::patched(), &["--enable-v2", "--unsafe-no-fsync"]);
    let follow = |flags: &[&str]| Follower::alone(&old.address, flags);
    send(&old.address, "PUT", "dir/_hidden", "value=1");
    // Write more than the 1000 events that the Go etcd keeps.
    for _ in 0..1001 {
        send(&old.address, "PUT", "k", "value=1");
    }
    assert_says(&follow(&[]).refusal(), "list the hidden keys with --v2-hidden");
    assert_says(&follow(&["--v2-hidden=/_typo"]).refusal(), "\"/_typo\", which the old cluster");
    guard(&old.address);
    let hidden = "--v2-hidden=/dir/_hidden";
    let root = "--v2-user=root:pw";
    assert_says(&follow(&[hidden]).refusal(), "requires authentication for API version 2");
    let lost = "v2 users 1, v2 roles 1, v2 authentication enabled";
    assert_says(&follow(&[hidden, root]).refusal(), lost);

    let with_keys = follow(&[hidden, root, "--drop-v2-auth"]).ready();
    let without = follow(&["--drop-v2"]).ready();
    old.ctl("freeze");
    let (ours, said) = with_keys.serve();
    assert_says(&said, &format!("left behind: {lost}"));
    assert_eq!(get(ours.address(), "dir/_hidden")["node"]["value"], "1");
    assert_eq!(get(without.serve().0.address(), "k")["errorCode"], 100);
}

#[test]
fn keys_of_our_own_cluster_come_along_once() {
    let old = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    write_at_random(old.address(), 3, 30);
    let follower = Follower::alone(old.address(), &[]).ready();
    send(old.address(), "PUT", "late", "value=1&ttl=5000");
    etcdctl_ok(old.address(), "freeze");
    let (ours, _) = follower.serve();
    assert_eq!(nodes(ours.address()), nodes(old.address()));
    assert_eq!(index(ours.address()), index(old.address()));
}
