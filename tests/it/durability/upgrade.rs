//! Power cuts while a store of an earlier release is upgraded with `member/format`.

use std::fs;
use std::process::Command;

use etcd::proto::etcdserverpb::RangeRequest;
use fastrand::Rng;

use super::power::Disk;
use super::subject::Subject;
use super::trace;
use crate::support::session::Session;
use crate::support::wait::within;

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0e19d5d/three.tgz");
const KEYS: i64 = 60;

/// The lines of the outer header that earlier releases read.
fn phase(subject: &Subject) -> Vec<String> {
    let text = fs::read_to_string(subject.data().join("format")).unwrap();
    text.lines().take(3).map(str::to_owned).collect()
}

#[tokio::test]
async fn a_power_cut_during_the_upgrade_leaves_a_store_for_both_releases() {
    let subject = Subject::new(&["--force-new-cluster"]);
    fs::create_dir(subject.data()).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-xzf", STORE, "--no-same-owner", "--strip-components=2", "-C"]).arg(subject.data());
    assert!(tar.arg("c3/a").status().unwrap().success());
    let before = Disk::settled(&subject.data());
    let old_phase = phase(&subject);
    let record = subject.home().join("trace");
    let environment = [("SHIM_TRACE", record.to_str().unwrap()), ("FAIL_POINT", "start-state:1")];
    drop(subject.start_on_shim(&environment));
    let record = fs::read(record).unwrap();
    let mut has_header = Vec::new();
    for (step, end) in trace::steps(&record).iter().enumerate() {
        let mut disk = before.clone();
        disk.play_all(&record[..*end]);
        disk.cut_power(&mut Rng::with_seed(step as u64));
        has_header.push(subject.data().join("member/format").exists());
        assert_eq!(phase(&subject), old_phase, "step {step}");
        // The outer header is the last file that changes.
        let is_done =
            fs::read_to_string(subject.data().join("format")).unwrap().contains("store: ");
        let (_process, url) = subject.start(&[]).serving(&format!("step {step}"));
        let mut session = Session::connect(&url).await;
        let all =
            RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
        let found = within("a range", session.kv.range(all)).await.unwrap().into_inner();
        assert_eq!(found.count, KEYS, "step {step}");
        assert_eq!(phase(&subject), old_phase, "step {step}");
        if is_done {
            break;
        }
    }
    assert!(has_header.contains(&false) && has_header.contains(&true), "{has_header:?}");
}
