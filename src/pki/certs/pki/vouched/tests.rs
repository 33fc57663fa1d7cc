use std::time::Duration;

use tempfile::TempDir;

use super::*;
use crate::certs::{Key, Layout, Leaf, Pki, Purpose, RootKey, certificates_in, read};

const NOW: Duration = Duration::from_secs(1_800_000_000);
const LIFE: Duration = Duration::from_secs(365 * 86_400);

struct Cluster {
    pki: Pki,
    _dir: TempDir,
}

impl Cluster {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(Layout::of(dir.path()), None, NOW).unwrap();
        pki.ensure_cas(LIFE, false).unwrap();
        Self { pki, _dir: dir }
    }

    fn recovered((root, vouched): &(RootKey, Vouched)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (pki, _) =
            Pki::recover_from_backup(&Layout::of(dir.path()), root, vouched, NOW).unwrap();
        Self { pki, _dir: dir }
    }

    fn issue(&self, purpose: Purpose, name: &str) -> Vec<CertificateInfo> {
        let files = self.pki.layout().pair(purpose, name);
        let validity = self.pki.validity(LIFE / 4);
        let leaf =
            Leaf { common_name: name.to_owned(), hosts: vec!["lb".to_owned()], purpose, validity };
        self.pki.ensure_leaf(&files, &leaf, true).unwrap();
        certificates_in(&files.certificate)
    }

    fn key(&self) -> String {
        read(&self.pki.layout().root_key()).unwrap().unwrap()
    }

    fn backup(&self) -> PublicTrust {
        self.pki.publish().unwrap();
        self.issue(Purpose::Server, "db1");
        PublicTrust::gather(self.pki.layout()).unwrap().unwrap()
    }

    fn renews(&self, chain: &[CertificateInfo]) -> bool {
        self.pki.has_signed(&chain[0]).unwrap() && !self.pki.is_revoked(&chain[0]).unwrap()
    }
}

fn vouch(key: &str, trust: &PublicTrust, saved: &[CertificateInfo]) -> (RootKey, Vouched) {
    let root = RootKey::new(Key::from_pem("", key).unwrap(), &trust.roots, NOW).unwrap();
    let saved = SavedTrust { certificates: saved.to_vec(), lists: Vec::new() };
    let vouched = Vouched::by(&root.certificate, trust, &saved);
    (root, vouched)
}

#[test]
fn each_key_recovers_what_it_vouches_for_in_each_phase_of_a_rotation() {
    let lost = Cluster::new();
    let old_key = lost.key();
    let old = lost.issue(Purpose::Client, "old");
    let before = lost.backup();
    lost.pki.start_rotation(LIFE).unwrap();
    let trusting = lost.backup();
    lost.pki.sign_with(true).unwrap();
    let new = lost.issue(Purpose::Client, "new");
    let reissuing = lost.backup();
    lost.pki.end_rotation().unwrap();
    let after = lost.backup();
    let new_key = lost.key();
    let none = Vec::new();
    assert_eq!(vouch(&new_key, &before, &none).1.fit, RootFit::Unrelated);
    let cases = [
        (&old_key, &before, &none, (RootFit::Trusted, 0, [true, false])),
        (&old_key, &trusting, &none, (RootFit::Trusted, 1, [true, false])),
        (&old_key, &reissuing, &none, (RootFit::Trusted, 0, [true, true])),
        (&old_key, &after, &none, (RootFit::Replaced, 0, [false, true])),
        (&new_key, &before, &new, (RootFit::Trusted, 1, [false, true])),
        // No server shows the old client CA with a signature of the new root.
        (&new_key, &trusting, &none, (RootFit::Trusted, 1, [false, true])),
        (&new_key, &trusting, &old, (RootFit::Trusted, 0, [true, true])),
        (&new_key, &reissuing, &none, (RootFit::Trusted, 1, [false, true])),
        (&new_key, &reissuing, &old, (RootFit::Trusted, 0, [true, true])),
        (&new_key, &after, &none, (RootFit::Trusted, 0, [false, true])),
    ];
    for (number, (key, trust, saved, expected)) in cases.into_iter().enumerate() {
        let found = vouch(key, trust, saved);
        // A second loss keeps what the first has kept.
        let twice = Cluster::recovered(&vouch(key, &Cluster::recovered(&found).backup(), &[]));
        let renewed = [twice.renews(&old), twice.renews(&new)];
        assert_eq!((found.1.fit, found.1.refused_cas.len(), renewed), expected, "case {number}");
    }
}

#[test]
fn a_recovered_server_leads_to_every_earlier_root() {
    let lost = Cluster::new();
    let mut roots = certificates_in(&lost.pki.layout().root());
    for _ in 0..3 {
        lost.pki.start_rotation(LIFE).unwrap();
        lost.pki.sign_with(true).unwrap();
        lost.pki.end_rotation().unwrap();
        roots.extend(certificates_in(&lost.pki.layout().root()));
    }
    let new = Cluster::recovered(&vouch(&lost.key(), &lost.backup(), &[]));
    let chain = new.issue(Purpose::Server, "db1");
    let [chain @ .., of_previous, of_current] = chain.as_slice() else { panic!("{chain:?}") };
    assert!(of_previous.is_signed_by(&roots[2]) && of_current.is_signed_by(&roots[3]));
    assert_eq!(chain.len(), 5);
    assert!(chain.windows(2).all(|pair| pair[0].is_signed_by(&pair[1])));
    assert!(roots.iter().all(|root| chain.iter().any(|link| link.is_signed_by(root))));
}

#[test]
fn what_the_key_does_not_vouch_for_is_left_out() {
    let lost = Cluster::new();
    let genuine = lost.backup();
    let other = Cluster::new().backup();
    let mixed = PublicTrust {
        generation: u64::MAX,
        roots: other.roots + &genuine.roots,
        client_cas: other.client_cas + &genuine.client_cas + &genuine.peer_cas + &genuine.roots,
        server_chain: genuine.server_chain + &other.server_chain,
        client_revocations: other.client_revocations,
        shared_names: vec!["lb".to_owned(), "bank".to_owned()],
        ..PublicTrust::default()
    };
    let found = vouch(&lost.key(), &mixed, &[]);
    assert_eq!(found.1.client_cas, parse(&genuine.client_cas));
    assert_eq!(found.1.revoked, None);
    let new = Cluster::recovered(&found).backup();
    assert_eq!((new.roots, new.shared_names), (genuine.roots, vec!["lb".to_owned()]));
    assert_eq!(parse(&new.peer_cas).len(), 1);
}

#[test]
fn a_key_in_a_certificates_file_is_not_gathered() {
    let cluster = Cluster::new();
    let trust = cluster.backup();
    let layout = cluster.pki.layout();
    let file = layout.pair(Purpose::Server, "").certificate;
    std::fs::write(file, cluster.key() + &trust.server_chain).unwrap();
    assert_eq!(PublicTrust::gather(layout).unwrap(), Some(trust));
}

#[test]
fn the_released_file_of_shared_names_is_read() {
    let sample = include_bytes!("../../../../../tests/released/shared-names/shared-names.json");
    let cluster = Cluster::new();
    std::fs::write(cluster.pki.layout().dir().join("shared-names.json"), sample).unwrap();
    assert_eq!(cluster.backup().shared_names, ["etcd.example.org"]);
}
