//! What start scripts conclude from `member/snap` and `member/wal`.

use super::{Host, WAL};

fn visible(host: &Host, data: &str) -> Vec<&'static str> {
    let exists = |name: &&str| host.path(&format!("{data}/member/{name}")).is_dir();
    ["snap", "wal"].into_iter().filter(exists).collect()
}

#[test]
fn the_directories_appear_when_the_member_has_a_cluster() {
    let host = Host::new();
    host.refuses(&["--name=unknown"], "couldn't find local name");
    assert!(visible(&host, "data").is_empty());
    host.start(&[]).etcdctl("put k new");
    host.restore("data --data-dir=restored");
    host.succeeds("backup --data-dir=data --backup-dir=copy");
    for data in ["data", "restored", "copy"] {
        assert_eq!(visible(&host, data), ["snap", "wal"], "{data}");
    }
    // Earlier releases did not make it, and some ways of copying drop empty directories.
    host.shell("rmdir data/member/snap");
    assert_eq!(host.serves(&[]), "new");
    assert_eq!(visible(&host, "data"), ["snap", "wal"]);
}

#[test]
fn a_log_that_is_elsewhere_does_not_show_in_the_member() {
    let host = Host::used(&[WAL]);
    host.succeeds("defrag --data-dir=data");
    host.refuses(&[], "started before");
    assert_eq!(visible(&host, "data"), ["snap"]);
}

#[test]
fn empty_directories_are_no_data_but_any_file_in_snap_is() {
    for flags in [&[][..], &[WAL]] {
        let host = Host::new();
        host.shell("mkdir -p data/member/snap data/member/wal; touch data/member/snap/1-2.snap");
        host.refuses(flags, "holds a data directory of the Go etcd");
        host.shell("rm data/member/snap/*");
        host.start(flags).etcdctl("put k new");
        assert_eq!(host.serves(flags), "new");
    }
}
