//! Compares both `etcdctl` programs on three-member clusters of both servers. Each cluster uses the
//! tutorial's ports in its own network namespace.

use etcd::types::version::Level;

use crate::support::server::Kind;
use crate::support::{own_network, reference};

fn play(program: &Kind, server: &Kind) -> Option<String> {
    let programs = [("etcd", server.program("etcd")), ("etcdctl", program.program("etcdctl"))];
    // etcd's own programs only warn about these variables.
    let level = reference::level();
    let variables =
        format!("export ETCD_EMULATED_VERSION={level} ETCDCTL_EMULATED_VERSION={level}\n");
    let script = concat!(include_str!("../../../support/waiting.sh"), include_str!("three.sh"));
    own_network::run(&(variables + script), &programs)
}

/// Separates the lines to compare from those of commands on which etcd's `etcdctl` panics.
fn split_fixed(printed: &str) -> (Vec<&str>, Vec<&str>) {
    printed.lines().partition(|line| !line.starts_with("mended "))
}

#[test]
#[ignore = "needs real etcd"]
fn etcdctl_output_matches_etcd_on_three_members() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let ours = Kind::Ours;
    let Some(expected) = play(&real, &real) else { return };
    for part in ["Leadership transferred from LEADER to FOLLOWER\n", "\nmoved\n"] {
        assert!(expected.contains(part), "{part}: {expected}");
    }
    let has_bug = reference::level() == Level::V3_5;
    let (expected, broken) = split_fixed(&expected);
    for format in ["json", "fields", "table", "protobuf"].iter().filter(|_| has_bug) {
        let panic = format!("mended {format}: panic: ");
        assert!(
            broken.iter().any(|line| line.starts_with(&panic)),
            "fixed in etcd meanwhile? {broken:?}"
        );
    }
    for (program, server) in [(&ours, &real), (&real, &ours), (&ours, &ours)] {
        let printed = play(program, server).unwrap();
        let (got, mended) = split_fixed(&printed);
        let differ = expected.iter().zip(&got).filter(|(one, other)| one != other);
        let differ: Vec<_> = differ.take(12).collect();
        assert!(differ.is_empty(), "{program:?} on {server:?}: {differ:#?}\n{printed}");
        assert_eq!(expected.len(), got.len(), "{program:?} on {server:?}: {printed}");
        if has_bug && program == &ours {
            assert_eq!(
                mended.iter().filter(|line| line.ends_with(": => 0")).count(),
                2,
                "{mended:?}"
            );
            assert_eq!(
                mended.iter().filter(|line| line.ends_with(": => 4")).count(),
                2,
                "{mended:?}"
            );
            assert!(mended.contains(&"mended json: ID:NEW"), "{mended:?}");
        }
    }
}
