//! Known bugs and quirks of etcd's `etcdctl`. Each is either kept, because scripts may depend on
//! it, or fixed. Each entry gives the reason and the evidence: lines of the comparison tables, a
//! test, or a command with the expected output of both programs.

mod list;

use Evidence::{Both, Lines, Test};
use etcd::types::version::Level;
use list::ALL;

use super::script::Line;
use super::{run, tables};
use crate::support::reference;
use crate::support::server::{Kind, Server};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Kept,
    Fixed,
}

/// The evidence for a decision.
#[derive(Clone, Copy, Debug)]
enum Evidence {
    Lines(&'static [&'static str]),
    Test(&'static str),
    /// A command, a part of etcd's result, and a part of ours.
    Both(Line, &'static str, &'static str),
}

struct Trap {
    what: &'static str,
    decision: Decision,
    reason: &'static str,
    evidence: Evidence,
}

const fn trap(
    what: &'static str,
    decision: Decision,
    reason: &'static str,
    evidence: Evidence,
) -> Trap {
    Trap { what, decision, reason, evidence }
}

fn played() -> Vec<&'static str> {
    let groups = tables::GROUPS.iter().flat_map(|group| group.iter());
    let others = tables::QUERIES.iter().chain(tables::NO_SPACE).chain([tables::ALARMED]);
    groups.chain(others).flat_map(|table| table.lines.iter().map(|line| line.arguments)).collect()
}

/// The names of all integration tests.
fn tests() -> String {
    let listed = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--list", "--format=terse"])
        .output()
        .unwrap();
    String::from_utf8_lossy(&listed.stdout).into_owned()
}

/// Whether a unit test of this name exists, judged by the source text.
fn is_beside_code(name: &str) -> bool {
    let Some((module, test)) = name.split_once("::tests::") else { return false };
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/src/");
    let path = format!("{root}{}.rs", module.replace("::", "/"));
    std::fs::read_to_string(path).is_ok_and(|text| text.contains(&format!("fn {test}()")))
}

#[test]
fn every_quirk_has_a_reason_and_evidence() {
    let played = played();
    let tests = tests();
    for trap in ALL.iter().copied().flatten() {
        let Trap { what, reason, evidence, .. } = trap;
        assert!(!reason.is_empty(), "{what}");
        match evidence {
            Lines(lines) => {
                for line in *lines {
                    assert!(played.contains(line), "{what}: nobody plays {line}");
                }
            }
            Test(name) => {
                let listed = tests.lines().any(|line| line == format!("{name}: test"));
                assert!(listed || is_beside_code(name), "{what}: no test {name}");
            }
            // Only a fixed quirk can have different results in the two programs.
            Both(..) => assert_eq!(trap.decision, Decision::Fixed, "{what}"),
        }
    }
}

#[test]
#[ignore = "needs real etcd"]
fn fixed_quirks_are_still_present_in_etcd() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let server = Server::start(&real);
    for trap in ALL.iter().copied().flatten() {
        let Both(line, theirs, ours) = trap.evidence else { continue };
        let outcome = |program: &Kind| run(program, &server, &[], &line);
        let original = outcome(&real);
        let mended = outcome(&Kind::Ours);
        if reference::level() == Level::V3_7 && trap.what.ends_with("(3.5)") {
            // etcd 3.7 has fixed it too, so the two must agree.
            assert_eq!(original, mended, "{}", trap.what);
            continue;
        }
        assert!(original.contains(theirs), "{}: fixed in etcd meanwhile? {original}", trap.what);
        assert!(mended.contains(ours), "{}: {mended}", trap.what);
        assert!(!mended.contains(theirs) || theirs == "Some(", "{}: {mended}", trap.what);
    }
}
