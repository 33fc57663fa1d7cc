//! A restore without `--wal-dir`, followed by a start with it.

use super::{Host, Process, WAL};

fn restore(host: &Host) {
    host.shell("rm -rf data wal");
    host.restore("s.db --data-dir=data");
}

#[test]
fn the_first_start_moves_the_log_and_later_ones_miss_it() {
    let host = Host::used(&[]);
    restore(&host);
    host.succeeds("defrag --data-dir=data");
    host.shell("mkdir -p wal/lost+found; cp -a data unstarted");
    let member = host.start(&[WAL]);
    assert_eq!(member.etcdctl("get k --print-value-only"), "old\n");
    member.etcdctl("put k newer");
    drop(member);
    assert_eq!(host.serves(&[WAL]), "newer");
    host.refuses(&[], "started before");
    host.refuses(&["--wal-dir=empty"], "started before");
    // A copy from before the start must not overwrite the log.
    assert_eq!(host.serves(&[WAL, "--data-dir=unstarted"]), "newer");
}

#[test]
fn a_stale_copy_does_not_replace_a_lost_log() {
    let host = Host::used(&[]);
    restore(&host);
    host.shell("cp -a data/member/wal stale");
    host.start(&[WAL]).etcdctl("put k newer");
    host.shell("mv wal lost; cp -a stale/* data/member/wal");
    host.refuses(&[WAL], "this member has a write-ahead log in data/member/wal");
    host.shell("mv lost/* wal");
    assert_eq!(host.serves(&[WAL]), "newer");
}

#[test]
fn an_interrupted_move_continues() {
    let host = Host::used(&[]);
    for point in ["header-written:1", "header-renamed:1", "header-written:2", "header-renamed:2"] {
        restore(&host);
        let mut command = host.0.daemon();
        Process::start(command.arg(WAL).env("FAIL_POINT", point)).wait_end();
        assert_eq!(host.serves(&[WAL]), "old", "{point}");
        host.shell("rmdir data/member/wal");
    }
}
