//! Every finding of `etcdctl doctor` and every alert names a runbook that mentions it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{SOURCE, sources};

const DOCTOR: &str = "src/etcdctl/commands/doctor";

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(SOURCE).join(path))
        .unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn assert_covers(page: &str, name: &str) {
    let text = read(&format!("docs/runbooks/{page}"));
    assert!(text.contains(&format!("`{name}`")), "{page} does not mention {name}");
    assert!(read("docs/runbooks/index.md").contains(&format!("]({page})")), "{page} is not listed");
}

#[test]
fn every_finding_has_a_runbook() {
    let mut code = String::new();
    sources(&Path::new(SOURCE).join(DOCTOR), &mut code);
    let calls = code.split("Finding::new(").skip(1);
    let reported: BTreeSet<&str> = calls.map(|call| call.split('"').nth(1).unwrap()).collect();
    assert!(reported.len() > 50, "{reported:?}");

    let mapping = read(&format!("{DOCTOR}/runbooks.rs"));
    let (_, arms) = mapping.split_once("match id {").unwrap();
    let (arms, _) = arms.split_once("_ =>").unwrap();
    let reference = read("docs/reference/findings.md");
    let mut mapped = BTreeSet::new();
    let literals: Vec<&str> = arms.split('"').skip(1).step_by(2).collect();
    for arm in literals.split_inclusive(|literal| literal.contains('.')) {
        let (page, ids) = arm.split_last().unwrap();
        for id in ids {
            assert_covers(page, id);
            let link = format!("[`{id}`](../runbooks/{page})");
            assert!(reference.contains(&link), "findings.md lacks {link}");
            mapped.insert(*id);
        }
    }
    assert_eq!(reported, mapped);
}

#[test]
fn every_alert_has_a_runbook() {
    let rules = read("packaging/alerts.yml");
    let alerts: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(alerts.len() > 40, "{alerts:?}");
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        let prefix = "runbook: /usr/share/doc/etcd/docs/runbooks/";
        let page = alert.lines().find_map(|line| line.trim().strip_prefix(prefix));
        assert_covers(page.unwrap_or_else(|| panic!("{name} has no runbook")), name);
    }
}
