//! Commands that clean up after a signal, while members of a production cluster are cut off.

use crate::support::cluster::{Cluster, Plan};
use crate::support::command::bare_etcdctl;
use crate::support::process::Process;
use crate::support::wait::eventually;

const PREFIX: &str = "/etcdctl-check-perf/";

fn start(cluster: &Cluster, members: &[usize], words: &[&str]) -> Process {
    let urls: Vec<String> = members.iter().map(|one| cluster.members[*one].client_url()).collect();
    Process::start(bare_etcdctl(&urls.join(",")).args(cluster.client_flags()).args(words))
}

fn has_keys(cluster: &Cluster, member: usize) -> bool {
    !cluster.etcdctl(member, &["get", PREFIX, "--prefix", "--keys-only", "--limit=1"]).is_empty()
}

/// Starts `check perf` and waits until it writes.
fn start_check(cluster: &Cluster, members: &[usize]) -> Process {
    let check = start(cluster, members, &["check", "perf", "--command-timeout=1h"]);
    eventually("the first writes", || has_keys(cluster, members[0]).then_some(()));
    check
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_deletes_its_keys_elsewhere_if_its_member_is_cut_off() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let leader = cluster.leader().await;
    let first = (leader + 1) % 3;
    let second = (leader + 2) % 3;
    // The client chooses an endpoint at random, so leave it only one.
    cluster.kill(second);
    let mut check = start_check(&cluster, &[first, second]);
    cluster.restart(second).await;
    cluster.network().part(&[first], &[leader, second]);
    check.signal("TERM");
    check.wait_end();
    let output = check.output().join("\n");
    assert!(output.contains("retrying of unary invoker failed"), "no delete failed: {output}");
    assert!(output.contains("\nStopped after ") && !output.contains("may have keys"), "{output}");
    assert!(!has_keys(&cluster, second), "{output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_ends_commands_that_cannot_clean_up_without_a_quorum() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let leader = cluster.leader().await;
    let holders = [&["lock", "l", "--ttl=600"][..], &["elect", "e", "me"]].map(|words| {
        let mut holder = start(&cluster, &[leader], words);
        let prefix = format!("{}/", words[1]);
        holder.wait_line("the key", |line| line.starts_with(&prefix).then_some(()));
        holder
    });
    let mut check = start_check(&cluster, &[leader]);
    (1..3).for_each(|other| cluster.kill((leader + other) % 3));
    holders.iter().chain([&check]).for_each(|command| command.signal("TERM"));
    for mut holder in holders {
        assert_eq!(holder.wait_end().code(), Some(1), "{:?}", holder.output());
    }
    let code = check.wait_end().code();
    let output = check.output().join("\n");
    let advice = format!("may have keys. Delete with 'etcdctl del --prefix {PREFIX}'");
    assert!(code == Some(1) && output.contains(&advice), "{code:?}: {output}");
}
