//! Keys of API version 2 move in machine by machine, and back.

use std::fs;
use std::process::Command;

use etcd::storage::datadir::foreign_stores_set_aside;

use super::exchange::{WAITING, launch_by, refusal, wait_log};
use super::past::OldCluster;
use super::revert::Log;
use super::v2::{assert_goes_on, get, index, nodes, send, write_at_random};
use super::{assert_says, etcdutl, run, try_etcdctl};
use crate::support::http::{post, request};
use crate::support::reference;
use crate::support::server::Kind;
use crate::support::wait::eventually;

fn set(address: &str, path: &str, form: &str) {
    eventually("a v2 write", || send(address, "PUT", path, form).get("node").map(drop));
}

fn revert(old: &OldCluster, member: usize) -> (bool, String) {
    etcdutl(old.cluster.members[member].home(), &["revert", "--data-dir=data"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_cluster_of_etcd_3_3_moves_in_and_back_twice_without_a_flag() {
    let mut old = OldCluster::start(&reference::oldest(), 3, &[]).await;
    let address = old.address(1);
    send(&address, "POST", "queue", "value=old");
    for round in 0..2 {
        write_at_random(&address, round, 40);
        old.preflight(0).passes(&["ETCDCTL_API=2", "error 401", "was converted"]);
        old.cluster.kill(0);
        old.cluster.launch(0);
        wait_log(&mut old.cluster.members[0], &[WAITING]);
        set(&address, "meanwhile", "value=1&ttl=5000");
        write_at_random(&address, round + 10, 40);
        let expected = nodes(&address);
        let last = index(&address);
        for member in [1, 2] {
            old.cluster.kill(member);
            old.cluster.restart(member).await;
        }
        old.wait_ready().await;
        old.all().for_each(|member| assert_eq!(nodes(&old.address(member)), expected));
        assert_goes_on(&address, last);

        write_at_random(&address, round + 20, 40);
        old.cluster.kill(1);
        old.cluster.restart(1).await;
        assert_eq!(foreign_stores_set_aside(&old.cluster.members[1].data()), 0);
        let expected = nodes(&address);
        let last = index(&address);
        old.all().for_each(|member| old.cluster.stop(member));
        old.all().for_each(|member| assert_says(&revert(&old, member).1, "v2 data was written to"));
        old.start_go().await;
        old.wait_for_version();
        old.all().for_each(|member| assert_eq!(nodes(&old.address(member)), expected));
        assert!(index(&address) >= last);
    }
}

/// One member goes back from before the writes, and has them in its log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn uncommitted_v2_writes_give_the_go_etcd_the_same_nodes_and_index() {
    for release in [reference::oldest(), reference::patched()] {
        let mut old = OldCluster::start(&release, 2, &["--enable-v2"]).await;
        let address = old.address(0);
        set(&address, "a/b", "value=1");
        set(&address, "brief", "value=1&ttl=2");
        old.kill_all();
        old.start_ours().await;
        eventually("expiry", || (get(&address, "brief")["errorCode"] == 100).then_some(()));
        old.cluster.same_everywhere().await;
        old.cluster.stop(0);
        let data = old.cluster.members[0].data();
        let before = data.with_file_name("before");
        assert!(run(Command::new("/bin/cp").arg("-a").args([&data, &before])).0);
        old.cluster.restart(0).await;
        set(&address, "brief", "value=1&ttl=1");
        set(&address, "q/x/y", "value=2&ttl=5000");
        old.ctl(0, "put k v");
        set(&address, "q/x/y", "value=3&prevValue=2");
        send(&address, "POST", "q", "value=4");
        send(&address, "DELETE", "a?recursive=true", "");
        eventually("expiry", || (get(&address, "brief")["errorCode"] == 100).then_some(()));
        let expected = nodes(&address);
        old.all().for_each(|member| old.cluster.stop(member));
        let frames = Log::open(&old.cluster.members[0]).frames();
        fs::remove_dir_all(&data).unwrap();
        fs::rename(before, data).unwrap();
        Log::open(&old.cluster.members[0]).extend(frames);

        assert_says(&revert(&old, 0).1, "the next leader will commit or drop");
        assert_says(&revert(&old, 1).1, "v2 data was written to");
        old.start_go().await;
        old.all().for_each(|member| assert_eq!(nodes(&old.address(member)), expected));
        eventually("one index", || (index(&address) == index(&old.address(1))).then_some(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn another_member_takes_over_from_one_that_dies_while_it_writes_them_under_an_alarm() {
    let flags = ["--enable-v2", "--max-request-bytes=2000"];
    let mut old = OldCluster::start(&reference::patched(), 3, &flags).await;
    let address = old.address(1);
    set(&address, "large", &format!("value={}", "x".repeat(3000)));
    old.preflight(1).refuses("--max-request-bytes=");
    send(&address, "DELETE", "large", "");
    old.wait_ready().await;
    old.cluster.kill(0);
    (0..20).for_each(|number| set(&address, &format!("a/{number}"), "value=1&ttl=5000"));
    let expected = nodes(&address);
    old.ctl(1, "freeze");
    old.kill_all();

    old.cluster.launch(0);
    launch_by(&mut old.cluster, 1, &["env", "FAIL_POINT=v2-nodes:2"]);
    wait_log(&mut old.cluster.members[1], &["fail point v2-nodes reached"]);
    old.cluster.members[1].wait_end();
    assert_says(&revert(&old, 1).1, "has not served clients since its conversion");
    for member in [2, 1] {
        old.cluster.restart(member).await;
    }
    old.wait_ready().await;
    old.all().for_each(|member| assert_eq!(nodes(&old.address(member)), expected));
    assert_says(&old.ctl(0, "alarm list"), "CORRUPT");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn the_defaults_of_etcd_3_3_apply_only_to_its_members() {
    for (release, status) in [(reference::oldest(), 200), (reference::patched(), 404)] {
        let mut old = OldCluster::start(&release, 1, &[]).await;
        let address = old.address(0);
        let access = || {
            let headers = request(&address, "GET", "/version").headers;
            let allows_pages =
                headers.iter().any(|(name, _)| name == "access-control-allow-origin");
            (request(&address, "GET", "/v2/keys/").status, allows_pages)
        };
        let before = access();
        old.kill_all();
        old.start_ours().await;
        assert_eq!((access(), before.0), (before, status));
        old.kill_all();
        assert_says(&revert(&old, 0).1, "reverted member");
        old.start_ours().await;
        assert_eq!(access(), before);
        old.kill_all();
        old.cluster.launch_with(0, &["--enable-v2=false", "--cors=*"]);
        old.wait_ready().await;
        assert_eq!(access(), (404, true));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_member_that_joins_empty_serves_version_2_if_its_cluster_came_from_etcd_3_3() {
    for (release, status) in [(reference::oldest(), 200), (reference::patched(), 404)] {
        let mut old = OldCluster::start(&release, 3, &[]).await;
        old.kill_all();
        old.start_ours().await;
        let status_at = |address: String| request(&address, "GET", "/v2/keys/").status;
        old.cluster.kill(2);
        fs::remove_dir_all(old.cluster.members[2].data()).unwrap();
        old.cluster.launch_with(2, &["--auto-rejoin"]);
        old.cluster.wait_ready(2).await;
        eventually("the rejoined member", || (status_at(old.address(2)) == status).then_some(()));
        let added = old.cluster.grow(0).await;
        old.cluster.kill(added);
        old.cluster.restart(added).await;
        assert_eq!(status_at(old.address(added)), status);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_store_converts_once_its_v2_authentication_is_off_wherever_it_is_kept() {
    for flags in [&[][..], &["--experimental-enable-v2v3=/p"]] {
        let mut old = OldCluster::start(&reference::oldest(), 1, flags).await;
        let address = old.address(0);
        let ctl = format!("etcdctl --endpoints=http://{address} --timeout=60s --total-timeout=60s");
        for line in ["mkdir /a", "set /a/b 1", "user add root:pw", "auth enable"] {
            old.tool(0, "2", &format!("{ctl} {line}"));
        }
        let expected = get(&address, "a/b");
        old.kill_all();
        old.cluster.launch(0);
        assert_says(&refusal(&mut old.cluster.members[0]), "etcdctl auth disable");
        old.start_go().await;
        old.tool(0, "2", &format!("{ctl} --username=root:pw auth disable"));
        // A sole Go member may acknowledge its last entry before that entry is in the WAL.
        old.tool(0, "2", &format!("{ctl} get --quorum /a/b"));
        old.kill_all();
        old.start_ours().await;
        assert_eq!(get(&address, "a/b"), expected);

        assert_eq!(post(&address, "/v3alpha/kv/range", &[], r#"{"key":"YQ=="}"#).status, 200);
        for line in ["get /a/b", "set /a/b 2", "mk /c 1", "cluster-health"] {
            assert_says(&try_etcdctl(&address, line).1, "ETCDCTL_API=2");
        }
        assert_eq!(old.ctl(0, "get /a/other"), "");

        old.cluster.stop(0);
        assert_says(&revert(&old, 0).1, "v2 data was written to");
        if !flags.is_empty() {
            // The prefix counts only while version 2 is served.
            old.cluster.launch_with(0, &["--enable-v2"]);
            assert_says(&refusal(&mut old.cluster.members[0]), "remove --experimental-enable-v2v3");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_late_member_brings_no_key_into_a_cluster_that_has_gone_on_without() {
    let mut old = OldCluster::start(&reference::oldest(), 3, &[]).await;
    let late = old.isolate_leader().await;
    let [one, other] = [1, 2].map(|step| (late + step) % 3);
    assert_eq!(send(&old.address(late), "PUT", "a", "value=1")["errorCode"], 300);
    old.cluster.kill(late);
    old.cluster.launch(one);
    old.cluster.restart(other).await;
    let health = old.ctl(other, "endpoint health --cluster");
    assert_says(&health, &format!("{} is left out", old.cluster.members[late].peer_url()));
    // After a restart, they no longer say where their logs ended.
    for member in [one, other] {
        old.cluster.wait_ready(member).await;
        old.cluster.stop(member);
        old.cluster.restart(member).await;
    }
    old.cluster.kill(other);
    old.cluster.launch(late);
    wait_log(
        &mut old.cluster.members[late],
        &["start the unreachable members", &format!("m{other}")],
    );
    old.cluster.launch(other);
    old.wait_ready().await;
    old.all().for_each(|member| assert_eq!(get(&old.address(member), "a")["errorCode"], 100));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn keys_that_no_conversion_brought_go_back_by_the_advice_of_revert() {
    let mut old = OldCluster::start(&reference::oldest(), 1, &[]).await;
    let address = old.address(0);
    old.kill_all();
    old.start_ours().await;
    set(&address, "a/b", "value=1&ttl=5000");
    let expected = nodes(&address);
    old.cluster.stop(0);
    assert_says(&revert(&old, 0).1, "revert every member with --keep-v2");
    old.start_ours().await;
    old.cluster.stop(0);
    let words = ["revert", "--data-dir=data", "--keep-v2"];
    assert_says(&etcdutl(old.cluster.members[0].home(), &words).1, "v2 data was written to");
    old.start_go().await;
    assert_eq!(nodes(&address), expected);
}

#[test]
fn a_flag_that_only_version_2_has_names_the_variable() {
    for (line, is_old) in [
        ("--version", true),
        ("--ca-file=a member list", true),
        ("-C a ls", true),
        ("get --quorum a", true),
        ("get a --nothing", false),
        ("nothing", false),
    ] {
        let program = Kind::Ours.program("etcdctl");
        let (is_done, said) = run(Command::new(program).args(line.split(' ')));
        assert_eq!(
            (is_done, said.contains("which needs ETCDCTL_API=2")),
            (false, is_old),
            "{line}: {said}"
        );
    }
}
