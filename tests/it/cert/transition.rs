//! The takeover of a member with certificates of another CA. A script stands in for systemd, so the
//! sandbox and clusters of several members are left to `tests/packages`.

use crate::support::own_network;
use crate::support::server::Kind;

#[test]
fn the_transition_follows_the_old_files_and_names_their_dates() {
    let programs = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    let Some(printed) = own_network::run(include_str!("transition.sh"), &programs) else { return };
    assert_eq!(printed.lines().last(), Some("all checks have passed"), "{printed}");
}
