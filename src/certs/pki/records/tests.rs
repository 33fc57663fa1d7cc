use std::path::Path;
use std::time::Duration;

use super::*;
use crate::certs::{Files, Key, Layout, Leaf, Purpose, Request};

const NOW: Duration = Duration::from_secs(1_800_000_000);
const DAY: Duration = Duration::from_secs(86_400);

fn pki(dir: &Path) -> Pki {
    let pki = Pki::create(Layout::of(dir), None, NOW).unwrap();
    pki.ensure_authorities(3650 * DAY, false).unwrap();
    pki
}

fn replace_authorities(pki: &Pki) {
    pki.start_rotation(3650 * DAY).unwrap();
    pki.sign_with(true).unwrap();
}

/// What several machines are called that were let in by one token.
fn app(pki: &Pki) -> Leaf {
    let (hosts, validity) = (Vec::new(), pki.validity(90 * DAY));
    Leaf { common_name: "app".to_owned(), hosts, purpose: Purpose::Client, validity }
}

fn pair(pki: &Pki, machine: &str) -> Files {
    let files = pki.layout().files(&format!("clients/{machine}"));
    pki.ensure_leaf(&files, &app(pki), false).unwrap();
    files
}

fn facts(files: &Files) -> Facts {
    Facts::from_pem("", &read(&files.certificate).unwrap().unwrap()).unwrap().remove(0)
}

/// Has a key certified, as the issuer does.
fn ask(pki: &Pki, key: &Key, replaced: Option<&Facts>) -> Facts {
    let leaf = app(pki);
    let request = Request::read("", &Request::make(&leaf, key).unwrap()).unwrap();
    let answer = pki.answer(&request, &leaf, replaced).unwrap();
    Facts::from_pem("", &answer).unwrap().remove(0)
}

#[test]
fn a_machine_that_renews_replaces_no_other_of_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let machines = ["one", "two"].map(|machine| pair(&pki, machine));
    let second = facts(&machines[1]);
    replace_authorities(&pki);
    pki.renew(&machines[0], &[], None).unwrap();
    assert_eq!(pki.outstanding().unwrap(), [second]);
    pki.renew(&machines[1], &[], None).unwrap();
    assert!(pki.outstanding().unwrap().is_empty());
}

#[test]
fn an_answer_that_got_lost_holds_nothing_up() {
    let dir = tempfile::tempdir().unwrap();
    let (before, first) = (pki(dir.path()), Key::generate().unwrap());
    let old = facts(&pair(&before, "one"));
    ask(&before, &Key::generate().unwrap(), Some(&old));
    ask(&before, &first, None);
    drop(before);
    // Who renews comes again with the old certificate, who joins with the same key.
    let pki = Pki::open(Layout::of(dir.path()), NOW + DAY).unwrap();
    let in_use = [ask(&pki, &Key::generate().unwrap(), Some(&old)), ask(&pki, &first, None)];
    replace_authorities(&pki);
    let left = pki.outstanding().unwrap();
    assert_eq!(left.len(), 2, "{left:?}");
    assert!(in_use.iter().all(|facts| left.contains(facts)), "{left:?}");
}

#[test]
fn a_join_that_was_repeated_within_a_second_holds_nothing_up() {
    let (dir, key) = (tempfile::tempdir().unwrap(), Key::generate().unwrap());
    let unused = ask(&pki(dir.path()), &key, None);
    let pki = Pki::open(Layout::of(dir.path()), NOW + Duration::from_millis(300)).unwrap();
    let in_use = ask(&pki, &key, None);
    assert_ne!(unused.serial, in_use.serial);
    replace_authorities(&pki);
    assert!(pki.outstanding().unwrap().contains(&in_use));
    ask(&pki, &Key::generate().unwrap(), Some(&in_use));
    assert_eq!(pki.outstanding().unwrap(), []);
}
