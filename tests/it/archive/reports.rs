//! What the commands show: listings, metrics, progress, and refusals at the start.

use etcd::types::clock::unix_time;

use super::harness::state::State;
use super::harness::{Archive, assert_mentions, endpoints, single, write};
use super::restore::as_root;
use crate::support::server::Kind;
use crate::support::terminal::Terminal;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listings_and_metrics_show_how_far_the_archive_reaches() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let began = unix_time().as_secs() as f64;
    write(&client, "before", 2).await;
    let before = State::of(&client).await;
    let mut agent = archive.agent(&endpoints(&cluster), &["--agent-name=db1"]);
    assert_eq!(agent.process.printed(), ["Restorable from revision 3"]);
    assert_eq!(State::of(&client).await, before, "the agent only reads");
    agent.wait_revision(write(&client, "after", 4).await);
    agent.catch_up();

    assert_eq!((agent.metric("active"), agent.metric("revision")), (1.0, 7.0));
    let lag = agent.metric("lag_seconds");
    let times =
        ["success", "snapshot"].map(|last| agent.metric(&format!("last_{last}_timestamp_seconds")));
    let now = unix_time().as_secs_f64();
    assert!(
        lag <= now - began && times.iter().all(|time| (began..=now).contains(time)),
        "{lag} {times:?}"
    );
    agent.wait_metric("spool_bytes", |bytes| bytes == 0.0);

    let timeline = archive.timelines().remove(0);
    assert_eq!(archive.spans(), [(3, 7)]);
    assert_mentions(
        &archive.succeeds(&["list"]),
        &[&timeline, "restorable: revisions 3 to 7", "\"db1\""],
    );
    let table = archive.succeeds(&["list", "-w", "table"]).replace(' ', "");
    assert_mentions(&table, &[&format!("|{timeline}|restorable|3|7|")]);
    let verified = archive.succeeds(&["verify"]);
    assert_mentions(&verified, &["restored revisions 3 to 7", "hashes are equal", "Verified"]);
    agent.stop();
    assert_eq!(archive.list()["agent"]["stopped"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_is_shown_on_a_terminal_and_nowhere_else() {
    const CLEAR_LINE: &str = "\r\x1b[K";
    let cluster = single().await;
    let archive = Archive::new();
    write(&cluster.client(0), "value", 3).await;
    let on_terminal = |words: &str| {
        let etcdctl = Kind::Ours.program("etcdctl");
        let line = format!("exec env -i {} archive {words} --archive=archive", etcdctl.display());
        Terminal::start(&line, archive.home())
    };
    let mut agent = on_terminal(&format!("run {}", endpoints(&cluster).join(" ")));
    agent.wait(&format!("{CLEAR_LINE}receives a snapshot: "));
    agent.wait("Restorable from revision 4");
    agent.interrupt();
    assert_eq!(agent.end().1, Some(0));

    for (words, result) in
        [("restore --data-dir=shown", "Restored revision 4"), ("verify", "Verified")]
    {
        let (shown, code) = on_terminal(words).end();
        assert_eq!(code, Some(0), "{shown}");
        assert_mentions(&shown, &[CLEAR_LINE, result]);
    }
    for words in [&["restore", "--data-dir=piped"][..], &["verify"]] {
        let printed = archive.succeeds(words);
        assert!(!printed.contains(['\r', '\x1b']), "{printed:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_cannot_work_says_so_at_its_start() {
    let cluster = single().await;
    let archive = Archive::new();
    let url = cluster.members[0].client_url();
    for line in [
        "user add root:root-password",
        "user grant-role root root",
        "user add app:secret",
        "auth enable",
    ] {
        as_root(&url, line);
    }
    for (flag, message) in [
        ("--user=app:secret", "needs the role root"),
        ("--user=root:wrong", "authentication failed"),
        ("--agent-name=anonymous", "needs the role root"),
        ("--scratch-dir=absent/scratch", "absent/scratch"),
        ("--flush-interval=0s", "--flush-interval must be at least"),
        ("--archive=ftp://host/path", "s3://BUCKET/PREFIX"),
    ] {
        let mut agent = archive.launch(&endpoints(&cluster), &[flag]);
        assert!(!agent.process.wait_end().success(), "{flag}");
        assert_mentions(&agent.process.output().join("\n"), &[message]);
    }
}
