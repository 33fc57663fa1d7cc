//! Continuous backup saves every change, so that any revision can be restored.

use serde_json::Value;

use crate::support::home::Home;
use crate::support::process::Process;
use crate::support::wait::eventually;

#[test]
fn an_archive_restores_the_revision_before_a_mistake() {
    let home = Home::new();
    let member = home.start("");
    let archive = format!("--archive={}", home.path("archive").display());
    let mut run = home.command("etcdctl archive run --flush-interval=50ms --endpoints");
    let mut agent = Process::start(run.args([&member.address, &archive]));
    agent.wait_line("a first snapshot", |line| line.starts_with("Restorable from").then_some(()));

    // A new store is at revision 1, so these are revisions 2 and 3.
    member.etcdctl("put colour blue");
    member.etcdctl("put colour mistake");
    eventually("the archive to hold both writes", || {
        let list = home.ok(&format!("etcdctl archive list -w json {archive}"));
        let list: Value = serde_json::from_str(&list).unwrap();
        (list["timelines"][0]["spans"][0]["to"]["revision"] == 3).then_some(())
    });

    let elsewhere = Home::new();
    let flags = format!("{archive} --data-dir=data {}", Home::alone());
    elsewhere.ok(&format!("etcdctl archive restore --to-revision=2 {flags}"));
    assert_eq!(elsewhere.start("").etcdctl("get colour"), "colour\nblue\n");
}
