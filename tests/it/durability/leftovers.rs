//! A copy of a stopped sole member is unpacked over its newer data directory.

use std::fs;
use std::process::Command;

use etcd::proto::etcdserverpb::RangeRequest;

use super::damage::{SMALL, cut, stop};
use super::subject::{Start, Subject};
use crate::support::session::{Session, fill, put_request};
use crate::support::wait::within;

const PACK: &str = "tar -cSf copy.tar data $(ls -d log 2>/dev/null)";
const UNPACK: &str = "tar -xf copy.tar";

fn shell(subject: &Subject, line: &str) {
    let status = Command::new("sh").current_dir(subject.home()).args(["-c", line]).status();
    assert!(status.unwrap().success(), "{line}");
}

/// Starts the member, writes `count` keys, of which eight fill a segment, and stops it.
async fn write(subject: &Subject, prefix: &str, count: usize, is_orderly: bool) {
    let (process, url) = subject.start(&SMALL).serving(prefix);
    let value = "v".repeat(30_000);
    let put = |number| put_request(&format!("{prefix}{number}"), &value);
    fill(&mut Session::connect(&url).await, count, put).await;
    stop(process, is_orderly);
}

async fn served_keys(subject: &Subject) -> Vec<String> {
    let (_process, url) = subject.start(&SMALL).serving("a start");
    let mut session = Session::connect(&url).await;
    let all = RangeRequest { key: "a".into(), range_end: "z".into(), ..RangeRequest::default() };
    let kvs = within("a range", session.kv.range(all)).await.unwrap().into_inner().kvs;
    kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect()
}

fn refusal(subject: &Subject) -> String {
    let Start::Ended(_, lines) = subject.start(&SMALL) else { panic!("it serves") };
    lines.into_iter().find(|line| line.contains(r#""fatal""#)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_are_left_over_are_named_with_a_cure_that_works() {
    // The smaller number of writes just passes the prepared segments, which the copy may have too
    // and then replaces. The larger one purges the segments of the copy.
    for (flags, newer) in [(&["--wal-dir=log"], 40), (&["--snapshot-count=10"], 300)] {
        let subject = Subject::new(flags);
        write(&subject, "old", 2, true).await;
        shell(&subject, PACK);
        write(&subject, "new", newer, true).await;
        shell(&subject, UNPACK);
        for said in [refusal(&subject), refusal(&subject)] {
            assert!(said.contains("left over") && said.contains(".wal)"), "{said}");
        }
        shell(&subject, refusal(&subject).split('`').nth(1).unwrap());
        shell(&subject, UNPACK);
        assert_eq!(served_keys(&subject).await, ["old0", "old1"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_segment_that_has_lost_its_frames_is_still_damage() {
    let subject = Subject::new(&[]);
    write(&subject, "old", 12, true).await;
    let first = subject.data().join("member/wal/0000000000000001.wal");
    let size = fs::metadata(&first).unwrap().len();
    cut(&first, 4096);
    cut(&first, size);
    let said = refusal(&subject);
    assert!(said.contains("is damaged") && !said.contains("left over"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_checkpoint_that_is_left_over_is_never_used() {
    let subject = Subject::new(&[]);
    write(&subject, "old", 1, false).await;
    shell(&subject, PACK);
    write(&subject, "new", 1, true).await;
    shell(&subject, "rm data/member/wal/*.wal");
    shell(&subject, UNPACK);
    write(&subject, "other", 0, false).await;
    assert!(!subject.data().join("member/index/checkpoint-1").exists());
    assert_eq!(served_keys(&subject).await, ["old0"]);
}
