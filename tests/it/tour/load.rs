//! Limits keep one application from taking the space of the others.

use crate::support::home::Home;

#[test]
fn a_full_prefix_refuses_writes_until_keys_are_deleted() {
    let home = Home::new();
    let member = home.start("");
    member.etcdctl("limit set prefix /small/ --quota 20B");
    member.etcdctl("put /small/a 12345");

    let put = format!("etcdctl --endpoints={} put /small/b 12345", member.address);
    let refused = home.error(&put);
    assert!(refused.contains("prefix quota exceeded"), "{refused}");
    assert_eq!(member.etcdctl("put /other/b 12345"), "OK\n");

    member.etcdctl("del /small/a");
    assert_eq!(home.ok(&put), "OK\n");
}
