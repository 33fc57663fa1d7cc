use std::path::Path;
use std::time::Duration;

use super::*;
use crate::certs::{Files, Key, Layout, Leaf, Purpose, Request};

const NOW: Duration = Duration::from_secs(1_800_000_000);
const DAY: Duration = Duration::from_secs(86_400);

fn pki(dir: &Path) -> Pki {
    let pki = Pki::create(Layout::of(dir), None, NOW).unwrap();
    pki.ensure_cas(3650 * DAY, false).unwrap();
    pki
}

fn rotate_cas(pki: &Pki) {
    pki.start_rotation(3650 * DAY).unwrap();
    pki.sign_with(true).unwrap();
}

/// The client certificate template of several machines that joined with one token and share a name.
fn app(pki: &Pki) -> Leaf {
    let hosts = Vec::new();
    let validity = pki.validity(90 * DAY);
    Leaf { common_name: "app".to_owned(), hosts, purpose: Purpose::Client, validity }
}

fn pair(pki: &Pki, machine: &str) -> Files {
    let files = pki.layout().files(&format!("clients/{machine}"));
    pki.ensure_leaf(&files, &app(pki), false).unwrap();
    files
}

fn info(files: &Files) -> CertificateInfo {
    CertificateInfo::from_pem("", &read(&files.certificate).unwrap().unwrap()).unwrap().remove(0)
}

/// Signs a CSR for `key`, as the issuer service does.
fn sign(pki: &Pki, key: &Key, replaced: Option<&CertificateInfo>) -> CertificateInfo {
    let leaf = app(pki);
    let request = Request::read("", &Request::make(&leaf, key).unwrap()).unwrap();
    let chain = pki.sign_request(&request, &leaf, replaced).unwrap();
    CertificateInfo::from_pem("", &chain).unwrap().remove(0)
}

#[test]
fn renewal_replaces_only_that_certificate_among_those_of_one_name() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let machines = ["one", "two"].map(|machine| pair(&pki, machine));
    let second = info(&machines[1]);
    rotate_cas(&pki);
    pki.renew(&machines[0], &[], None).unwrap();
    assert_eq!(pki.outstanding().unwrap(), [second]);
    pki.renew(&machines[1], &[], None).unwrap();
    assert!(pki.outstanding().unwrap().is_empty());
}

#[test]
fn a_lost_response_does_not_block_ca_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let before = pki(dir.path());
    let first = Key::generate().unwrap();
    let old = info(&pair(&before, "one"));
    sign(&before, &Key::generate().unwrap(), Some(&old));
    sign(&before, &first, None);
    drop(before);
    // The responses were lost: a renewal is retried with the old certificate, a join with its key.
    let pki = Pki::open(Layout::of(dir.path()), NOW + DAY).unwrap();
    let in_use = [sign(&pki, &Key::generate().unwrap(), Some(&old)), sign(&pki, &first, None)];
    rotate_cas(&pki);
    let left = pki.outstanding().unwrap();
    assert_eq!(left.len(), 2, "{left:?}");
    assert!(in_use.iter().all(|info| left.contains(info)), "{left:?}");
}

#[test]
fn a_join_repeated_within_a_second_does_not_block_ca_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let key = Key::generate().unwrap();
    let unused = sign(&pki(dir.path()), &key, None);
    let pki = Pki::open(Layout::of(dir.path()), NOW + Duration::from_millis(300)).unwrap();
    let in_use = sign(&pki, &key, None);
    assert_ne!(unused.serial, in_use.serial);
    rotate_cas(&pki);
    assert!(pki.outstanding().unwrap().contains(&in_use));
    sign(&pki, &Key::generate().unwrap(), Some(&in_use));
    assert_eq!(pki.outstanding().unwrap(), []);
}

#[test]
fn the_files_of_years_of_renewals_are_bounded_and_the_first_certificate_finds_the_last() {
    let dir = tempfile::tempdir().unwrap();
    let files = pair(&pki(dir.path()), "one");
    let mut all = vec![info(&files)];
    for round in 1..=12 {
        let pki = Pki::open(Layout::of(dir.path()), NOW + round * 60 * DAY).unwrap();
        let (before, _) = pki.records_unlike(&[0; 256], 0).unwrap();
        pki.renew(&files, &[], None).unwrap();
        all.push(info(&files));
        pki.compact_records().unwrap();
        // An issuer that has not compacted yet offers the same records again.
        pki.merge_records(&before).unwrap();
        assert!(fs::read_dir(pki.layout().issued_dir()).unwrap().count() <= 5, "round {round}");
        assert_eq!(
            pki.renewals_of(&all[..1], pki.issued().unwrap()).unwrap(),
            all[all.len() - 2..]
        );
        assert_eq!(pki.valid().unwrap().len(), 2);
    }
}
