//! A data directory is converted from the format of the Go etcd, and back to it.

use crate::support::home::Home;

#[test]
fn a_store_survives_the_way_to_the_format_of_the_go_etcd_and_back() {
    let home = Home::new();
    let member = home.start("");
    member.etcdctl("put colour blue");
    member.etcdctl("put colour green");
    member.stop();

    let go_database = home.path("data/member/snap/db");
    home.ok("etcdutl revert --data-dir=data");
    assert!(go_database.is_file());

    // The server converts such a directory at startup.
    let member = home.start("");
    assert!(!go_database.exists());
    assert_eq!(member.etcdctl("get colour"), "colour\ngreen\n");
    assert_eq!(member.etcdctl("get colour --rev=2"), "colour\nblue\n");
}
