//! `etcdctl` prints what scripts expect, and has commands that etcd's lacks.

use serde_json::Value;

use crate::support::home::Home;

#[test]
fn keys_are_printed_as_text_or_as_json() {
    let home = Home::new();
    let member = home.start("");
    assert_eq!(member.etcdctl("put foo bar"), "OK\n");
    assert_eq!(member.etcdctl("get foo"), "foo\nbar\n");
    let json: Value = serde_json::from_str(&member.etcdctl("get foo -w json")).unwrap();
    assert_eq!(json["kvs"][0]["value"], "YmFy", "values are in base64");
    assert_eq!(member.etcdctl("del foo"), "1\n");
    assert_eq!(member.etcdctl("get foo"), "");
}

#[test]
fn undo_brings_back_a_deleted_prefix() {
    let home = Home::new();
    let member = home.start("");
    member.etcdctl("put /config/a 1");
    member.etcdctl("put /config/b 2");
    assert_eq!(member.etcdctl("del --prefix /config/"), "2\n");

    member.etcdctl("undo /config/ --yes");
    assert_eq!(member.etcdctl("get --prefix /config/"), "/config/a\n1\n/config/b\n2\n");
}
