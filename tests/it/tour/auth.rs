//! Users log in, and their roles decide which keys they may use.

use crate::support::home::{Home, Member};

/// Starts a member at which the user `app` may read and write the keys below `/app/`.
fn with_users(home: &Home) -> Member<'_> {
    let member = home.start("");
    for line in [
        "user add root:root-password",
        "user add app:app-password",
        "role add app",
        "role grant-permission app readwrite --prefix /app/",
        "user grant-role app app",
        "auth enable",
    ] {
        member.etcdctl(line);
    }
    member
}

#[test]
fn a_user_may_write_only_the_keys_of_its_role() {
    let home = Home::new();
    let member = with_users(&home);
    let as_app = format!("etcdctl --endpoints={} --user=app:app-password", member.address);
    assert_eq!(home.ok(&format!("{as_app} put /app/colour blue")), "OK\n");
    let refused = home.error(&format!("{as_app} put /other/colour blue"));
    assert_eq!(refused, "Error: etcdserver: permission denied");
}

#[test]
fn a_client_without_the_right_password_reads_nothing() {
    let home = Home::new();
    let member = with_users(&home);
    let get = format!("etcdctl --endpoints={} get /app/colour", member.address);
    assert_eq!(home.error(&get), "Error: etcdserver: user name is empty");
    let refused = home.error(&format!("{get} --user=app:wrong"));
    assert!(refused.contains("authentication failed"), "{refused}");
}
