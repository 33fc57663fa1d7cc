//! `etcd rejoin` for members without a unit and without our CA.

use std::fs;

use super::{NO_RECONFIG_CHECK, exits_with, votes, write};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::CommandOutput;
use crate::support::server::Kind;
use crate::support::terminal::Terminal;
use crate::support::wait::eventually;

/// A standing says that there is a quorum only if a read succeeds within the election timeout.
fn plan(size: usize) -> Plan {
    Plan::of(size).paced(100, 2_000).flags(&[NO_RECONFIG_CHECK])
}

fn rejoin(cluster: &Cluster, member: usize, more: &[&str]) -> CommandOutput {
    let member = &cluster.members[member];
    let mut command = Kind::Ours.command("etcd");
    CommandOutput::run(
        command.current_dir(member.home()).arg("rejoin").args(member.arguments(more)),
    )
}

fn rejoin_at_a_terminal(cluster: &Cluster, member: usize) -> Terminal {
    let member = &cluster.members[member];
    let program = Kind::Ours.command("etcd").get_program().to_owned();
    let words = [program, "rejoin".into()].into_iter().chain(member.arguments(&[]));
    let words: Vec<String> = words.map(|word| format!("'{}'", word.to_string_lossy())).collect();
    Terminal::start(&format!("env -i {}", words.join(" ")), member.home())
}

async fn returns_with(cluster: &mut Cluster, member: usize, key: &str) {
    cluster.restart(member).await;
    votes(cluster, member).await;
    assert!(cluster.has_key(member, key).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_another_ca_rejoins_by_its_flags_after_a_forced_start() {
    let mut cluster = Cluster::start(plan(2).with_mutual_tls()).await;
    write(&cluster, 0, "before").await;
    (0..2).for_each(|member| cluster.kill(member));
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    write(&cluster, 0, "after").await;

    let shown = rejoin(&cluster, 1, &["--dry-run"]).good().stdout;
    assert!(shown.contains("aside") && shown.contains("Nothing was changed"), "{shown}");
    assert!(!cluster.members[1].data().join("set-aside").exists());
    assert_eq!(cluster.list(0).await.len(), 1);
    assert_eq!(rejoin(&cluster, 1, &["--output=json"]).good().json()["changed"], true);

    // The only member that knows the new ID is slow to respond.
    cluster.pause(0);
    cluster.launch(1);
    eventually("the second call", || {
        cluster.members[1].has_logged("did not respond; asking them again").then_some(())
    });
    cluster.resume(0);
    cluster.wait_ready(1).await;
    votes(&cluster, 1).await;
    assert!(cluster.has_key(1, "after").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_names_no_other_member_stays_as_it_is() {
    let mut cluster = Cluster::start(plan(3)).await;
    write(&cluster, 0, "kept").await;
    cluster.same_everywhere().await;
    cluster.kill(0);
    cluster.members[0].wipe();
    write(&cluster, 1, "kept").await;
    exits_with(&mut cluster, 0, &[], "has already been bootstrapped");

    let member = &cluster.members[0];
    let entry = member.entry();
    let file = member.home().join("own.yml");
    let text = format!(
        "name: m0\ndata-dir: {}\ninitial-advertise-peer-urls: {}\ninitial-cluster: {entry}\n",
        member.data().display(),
        member.peer_url()
    );
    fs::write(&file, &text).unwrap();
    let mut command = Kind::Ours.command("etcd");
    let said =
        CommandOutput::run(command.args(["rejoin", "--config-file"]).arg(&file)).good().stdout;
    assert!(said.contains("has no data") && !said.contains("old store"), "{said}");
    assert_eq!(fs::read_to_string(&file).unwrap(), text);
    cluster.launch_with(0, &[&format!("--initial-cluster={entry}")]);
    cluster.wait_ready(0).await;
    votes(&cluster, 0).await;
    assert!(cluster.has_key(0, "kept").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_copy_of_the_data_is_set_aside_only_with_consent() {
    let mut cluster = Cluster::start(plan(3)).await;
    write(&cluster, 2, "old").await;
    (0..3).for_each(|member| cluster.kill(member));
    for member in 0..2 {
        cluster.members[member].wipe();
        cluster.launch(member);
    }
    for member in 0..2 {
        cluster.wait_ready(member).await;
        write(&cluster, member, "new").await;
    }
    let refusal = rejoin(&cluster, 2, &["--yes"]);
    assert!(refusal.stderr.contains("may hold the last copy"), "{}", refusal.stderr);
    assert!(!cluster.members[2].data().join("set-aside").exists());
    rejoin(&cluster, 2, &["--accept-loss=data"]).good();
    returns_with(&mut cluster, 2, "new").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_that_ran_alone_needs_consent_only_for_its_keys() {
    let mut cluster = Cluster::found(plan(2));
    let alone = format!("--initial-cluster={}", cluster.entries([0]));
    cluster.launch_with(0, &[&alone]);
    cluster.wait_ready(0).await;
    cluster.launch(1);
    let shown = eventually("a plan without a loss", || {
        Some(rejoin(&cluster, 0, &["--dry-run"])).filter(|it| it.code == Some(0))
    });
    assert!(shown.stdout.contains("aside"), "{}", shown.stdout);

    write(&cluster, 0, "alone").await;
    cluster.kill(0);
    let refusal = rejoin(&cluster, 0, &["--yes"]);
    assert!(refusal.stderr.contains("has keys up to revision"), "{}", refusal.stderr);

    // The other member goes away while the question waits.
    let mut terminal = rejoin_at_a_terminal(&cluster, 0);
    terminal.wait("to accept that loss");
    cluster.kill(1);
    terminal.type_line("data");
    let (said, code) = terminal.end();
    assert!(code == Some(1) && said.contains("has changed since you were prompted"), "{said}");
    assert!(!cluster.members[0].data().join("set-aside").exists());

    cluster.launch(1);
    eventually("the repair", || {
        (rejoin(&cluster, 0, &["--accept-loss=data"]).code == Some(0)).then_some(())
    });
    cluster.restart(0).await;
    assert_eq!(cluster.list(0).await.len(), 2);
    assert!(!cluster.has_key(0, "alone").await);
}
