//! The takeover of running members. A script stands in for systemd, so the sandbox and clusters of
//! several machines are left to `tests/packages`.

use crate::support::own_network;
use crate::support::server::Kind;

fn passes(checks: &str) {
    let programs = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    let script = [include_str!("transition_machine.sh"), checks].concat();
    let Some(printed) = own_network::run(&script, &programs) else { return };
    assert_eq!(printed.lines().last(), Some("all checks have passed"), "{printed}");
}

#[test]
fn the_transition_follows_the_old_files_and_names_their_dates() {
    passes(include_str!("transition.sh"));
}

#[test]
fn clients_that_follow_the_member_list_move_to_tls_before_the_end() {
    passes(include_str!("transition_list.sh"));
}

#[test]
fn a_member_refuses_its_old_command_until_an_abort_and_doctor_names_its_process() {
    passes(include_str!("transition_old_command.sh"));
}

#[test]
fn no_empty_store_takes_the_place_of_a_member_that_has_stopped() {
    passes(include_str!("transition_stopped.sh"));
}
