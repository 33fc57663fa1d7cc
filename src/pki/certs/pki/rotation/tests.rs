use super::*;
use crate::certs::{Files, Leaf, Lifetimes, Purpose};

const NOW: Duration = Duration::from_secs(1_800_000_000);
const LIFE: Duration = Duration::from_secs(365 * 86_400);

fn pki(dir: &Path) -> Pki {
    let pki = Pki::create(Layout::of(dir), None, NOW).unwrap();
    pki.ensure_cas(LIFE, false).unwrap();
    pki
}

fn issue(pki: &Pki, purpose: Purpose, name: &str) -> Files {
    let files = pki.layout().pair(purpose, name);
    let hosts = vec!["localhost".to_owned()];
    let validity = pki.validity(Duration::from_secs(86_400));
    let leaf = Leaf { common_name: name.to_owned(), hosts, purpose, validity };
    pki.ensure_leaf(&files, &leaf, true).unwrap();
    files
}

fn info(path: &Path) -> Vec<CertificateInfo> {
    CertificateInfo::from_pem("", &read(path).unwrap().unwrap()).unwrap()
}

/// The subject names of the published root CAs, client CAs and peer CAs.
fn trusted(pki: &Pki) -> [Vec<String>; 3] {
    let own = pki.layout();
    [own.root(), own.ca(Side::Client), own.ca(Side::Peer)]
        .map(|path| info(&path).into_iter().map(|info| info.subject).collect())
}

#[test]
fn rotation_trusts_both_hierarchies_until_it_ends() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let old = trusted(&pki);
    let client = issue(&pki, Purpose::Client, "app");
    let key = read(&pki.layout().root_key()).unwrap();
    assert_eq!(
        pki.start_rotation(LIFE).unwrap(),
        Trusted { generation: 2, phase: Phase::Trusting }
    );
    pki.publish().unwrap();
    let both = trusted(&pki);
    for (old, both) in old.iter().zip(&both) {
        assert_eq!((both.len(), &both[0]), (2, &old[0]));
    }
    // The old CAs still sign, and starting the rotation again changes nothing.
    issue(&pki, Purpose::Server, "db1");
    assert!(pki.outstanding().unwrap().is_empty());
    assert_eq!(pki.start_rotation(LIFE).unwrap().generation, 2);
    assert_eq!(pki.sign_with(true).unwrap(), Trusted { generation: 3, phase: Phase::Reissuing });
    pki.publish().unwrap();
    assert_eq!(trusted(&pki).map(|names| names[0].clone()), both.map(|names| names[1].clone()));
    let mut left: Vec<_> =
        pki.outstanding().unwrap().into_iter().map(|one| one.common_name).collect();
    left.sort();
    assert_eq!(left, ["app", "db1"]);
    pki.renew(&client, &[], None).unwrap();
    let server = issue(&pki, Purpose::Server, "db1");
    assert!(pki.outstanding().unwrap().is_empty());
    // The server's certificate chain leads to both the old and the new root CA.
    let chain = info(&server.certificate);
    let issuers: Vec<_> = chain[1..].iter().map(|info| info.issuer.clone()).collect();
    assert_eq!(issuers, [trusted(&pki)[0][0].clone(), old[0][0].clone()]);
    assert_eq!(pki.end_rotation().unwrap(), Trusted { generation: 4, phase: Phase::Settled });
    pki.publish().unwrap();
    assert!(trusted(&pki).iter().zip(&old).all(|(new, old)| new.len() == 1 && new != old));
    assert_ne!(read(&pki.layout().root_key()).unwrap(), key);
    assert!(!pki.layout().rotation_dir().exists());
    issue(&pki, Purpose::Peer, "");
    pki.ensure_cas(LIFE, false).unwrap();
}

#[test]
fn a_certificate_is_revoked_by_the_ca_that_signed_it() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let old = info(&issue(&pki, Purpose::Client, "old").certificate).remove(0);
    pki.start_rotation(LIFE).unwrap();
    pki.sign_with(true).unwrap();
    let new = info(&issue(&pki, Purpose::Client, "new").certificate).remove(0);
    pki.revoke(Side::Client, &[old.clone(), new.clone()]).unwrap();
    let lists = read(&pki.layout().revocations(Side::Client)).unwrap().unwrap();
    assert_eq!(lists.matches("BEGIN X509 CRL").count(), 2);
    assert!(pki.is_revoked(&old).unwrap() && pki.is_revoked(&new).unwrap());
    // Revoked certificates need no renewal.
    assert!(pki.outstanding().unwrap().is_empty());
    pki.end_rotation().unwrap();
    pki.publish().unwrap();
    // The old certificate stays revoked after its CA is gone: it may have open connections, and its
    // key must not be certified again.
    assert!(pki.is_revoked(&old).unwrap() && pki.is_revoked(&new).unwrap());
    assert!(pki.has_revoked(&old.public_key).unwrap());
}

#[test]
fn a_certificate_of_a_retired_ca_can_be_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let old = info(&issue(&pki, Purpose::Client, "old").certificate).remove(0);
    pki.start_rotation(LIFE).unwrap();
    pki.sign_with(true).unwrap();
    pki.end_rotation().unwrap();
    assert!(!pki.is_revoked(&old).unwrap());
    pki.revoke(Side::Client, std::slice::from_ref(&old)).unwrap();
    assert!(pki.is_revoked(&old).unwrap());
}

#[test]
fn rotation_names_the_clients_it_would_lock_out() {
    let dir = tempfile::tempdir().unwrap();
    let own = Layout::of(dir.path());
    let pki = Pki::create(own.clone(), None, NOW).unwrap();
    // A root with path length 0, which cannot cross-sign its successor.
    let old = Ca::create("root", Validity::starting(NOW, LIFE)).unwrap();
    let key = old.key().expose();
    let certificate = old.certificate();
    write_all(&[
        New::private(&own.root_key(), key, None),
        New::public(&own.root(), certificate, None),
    ])
    .unwrap();
    pki.ensure_cas(LIFE, false).unwrap();
    let app = issue(&pki, Purpose::Client, "app");
    let replace = || {
        pki.start_rotation(LIFE)?;
        pki.sign_with(true)?;
        pki.renew(&app, &[], None)?;
        pki.end_rotation()?;
        pki.publish().map(|_| ())
    };
    replace().unwrap();
    issue(&pki, Purpose::Client, "later");
    let refused = replace().unwrap_err().to_string();
    assert!(refused.contains("\"app\"") && !refused.contains("later"), "{refused}");
    assert_eq!(pki.trusted().unwrap().phase, Phase::Settled);
    pki.renew(&app, &[], None).unwrap();
    replace().unwrap();
    // From this rotation on, each root CA cross-signs its successor.
    replace().unwrap();
}

#[test]
fn an_aborted_rotation_restores_the_old_cas() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let before = trusted(&pki);
    pki.start_rotation(LIFE).unwrap();
    pki.sign_with(true).unwrap();
    pki.publish().unwrap();
    let server = issue(&pki, Purpose::Server, "db1");
    assert_eq!(pki.sign_with(false).unwrap(), Trusted { generation: 4, phase: Phase::Trusting });
    assert_eq!(pki.outstanding().unwrap().len(), 1);
    pki.renew(&server, &[], None).unwrap();
    // A machine that has pinned the new root can still verify the issuer.
    let own = CertificateInfo::from_pem("", &pki.own_tail(Purpose::Server).unwrap()).unwrap();
    let [issuing, crossed, _, new_root] = own.as_slice() else { panic!("{own:?}") };
    assert!(crossed.spki == issuing.spki && crossed.is_signed_by(new_root));
    assert_eq!(info(&server.certificate)[1..], own[..1]);
    assert!(pki.outstanding().unwrap().is_empty());
    assert_eq!(pki.end_rotation().unwrap(), Trusted { generation: 5, phase: Phase::Settled });
    pki.publish().unwrap();
    assert_eq!(trusted(&pki), before);
    pki.ensure_cas(LIFE, false).unwrap();
}

#[test]
fn the_new_root_vouches_for_no_old_ca_unless_the_rotation_is_aborted() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let old_ca = info(&pki.layout().ca(Side::Client)).remove(0);
    let copies_of_old_ca = || {
        let shown = CertificateInfo::from_pem("", &pki.own_tail(Purpose::Server).unwrap()).unwrap();
        shown.iter().filter(|ca| ca.spki == old_ca.spki && **ca != old_ca).count()
    };
    pki.start_rotation(LIFE).unwrap();
    assert_eq!(copies_of_old_ca(), 0);
    pki.sign_with(true).unwrap();
    assert_eq!(copies_of_old_ca(), 0);
    pki.sign_with(false).unwrap();
    assert_eq!(copies_of_old_ca(), 1);
}

fn rotate(pki: &Pki) {
    pki.start_rotation(LIFE).unwrap();
    pki.sign_with(true).unwrap();
    let tails = pki.tails().unwrap();
    pki.end_rotation().unwrap();
    pki.publish().unwrap();
    assert_eq!(pki.tails().unwrap(), tails, "the certificates would be renewed again");
}

#[test]
fn ended_cross_signatures_stay_ended_and_the_next_rotation_makes_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    pki.end_cross_signing().unwrap();
    assert!(!pki.has_revocations().unwrap(), "there was nothing to end");
    rotate(&pki);
    rotate(&pki);
    assert_eq!(pki.cross_signers().unwrap().len(), 2);
    assert_eq!(pki.rotation_limits().unwrap(), [ChainLimit::Depth, ChainLimit::EarlierRoots]);
    pki.end_cross_signing().unwrap();
    let plain = read(&pki.layout().ca(Side::Client)).unwrap().unwrap();
    assert_eq!(pki.tail(Purpose::Server).unwrap(), plain);
    assert_eq!(pki.rotation_limits().unwrap(), [ChainLimit::Depth]);

    let [previous_roots, ..] = trusted(&pki);
    pki.start_rotation(LIFE).unwrap();
    assert_eq!(pki.tail(Purpose::Server).unwrap(), plain);
    let refused = pki.end_cross_signing().unwrap_err().to_string();
    assert!(refused.contains("are being replaced"), "{refused}");
    rotate(&pki);
    assert_eq!(pki.cross_signers().unwrap(), previous_roots);
}

#[test]
fn another_issuer_learns_the_end_of_the_cross_signatures_from_the_crl() {
    let dir = tempfile::tempdir().unwrap();
    let first = pki(&dir.path().join("first"));
    rotate(&first);
    let layout = Layout::of(&dir.path().join("second"));
    Pki::import_cas(&layout, &first.export_cas().unwrap().unwrap(), NOW).unwrap();
    let second = Pki::open(layout, NOW).unwrap();
    first.end_cross_signing().unwrap();
    assert_ne!(second.tails().unwrap(), first.tails().unwrap());
    let list = first.layout().revocation_lists(Side::Client).remove(0);
    second.merge_revocations(Side::Client, &list).unwrap();
    assert_eq!(second.tails().unwrap(), first.tails().unwrap());
}

#[test]
fn the_key_of_the_old_root_is_needed() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    std::fs::remove_file(pki.layout().root_key()).unwrap();
    assert!(
        pki.start_rotation(LIFE).unwrap_err().to_string().contains("put the missing key file back")
    );
    assert_eq!(pki.trusted().unwrap(), Trusted::default());
}

#[test]
fn leftovers_of_an_interrupted_rotation_are_not_reused() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    pki.start_rotation(LIFE).unwrap();
    pki.sign_with(true).unwrap();
    // Simulate a crash just before the rotation directory is deleted.
    pki.advance(Phase::Finishing).unwrap();
    pki.promote_new_cas().unwrap();
    assert!(pki.layout().rotation_dir().exists());
    let [current, ..] = trusted(&pki);
    pki.start_rotation(LIFE).unwrap();
    pki.publish().unwrap();
    let [roots, ..] = trusted(&pki);
    assert_eq!((roots.len(), &roots[0]), (2, &current[0]));
    assert_ne!(roots[1], current[0]);
}

#[test]
fn a_lifetime_cut_short_by_the_ca_is_not_reused_for_renewal() {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::create(Layout::of(dir.path()), None, NOW).unwrap();
    let short = Duration::from_secs(10 * 86_400);
    let usual = Lifetimes::default().leaf;
    pki.ensure_cas(short, false).unwrap();
    let files = pki.layout().pair(Purpose::Client, "app");
    let common_name = "app".to_owned();
    let validity = pki.validity(usual);
    let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity };
    pki.ensure_leaf(&files, &leaf, false).unwrap();
    assert_eq!(info(&files.certificate)[0].life(), short);
    pki.start_rotation(LIFE).unwrap();
    pki.sign_with(true).unwrap();
    pki.renew(&files, &[], None).unwrap();
    assert_eq!(info(&files.certificate)[0].life(), usual);
}

#[test]
fn a_symlink_to_a_secret_is_not_published() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let node = pki.layout().in_dir(&pki.layout().nodes_dir().join("db2"));
    pki.copy_trust(&node, Purpose::Server, false).unwrap();
    let secret = dir.path().join("shadow");
    let list = pki.layout().revocations(Side::Client);
    std::fs::write(&secret, "root:secret").unwrap();
    std::fs::remove_file(&list).unwrap();
    std::os::unix::fs::symlink(&secret, &list).unwrap();
    for copied in [pki.copy_trust(&node, Purpose::Server, true), pki.publish()] {
        let refused = copied.unwrap_err().to_string();
        assert!(refused.contains("client.crl") && refused.contains("a link"), "{refused}");
    }
    let copy = read(&node.revocations(Side::Client)).unwrap().unwrap();
    assert!(copy.contains("BEGIN X509 CRL"), "{copy}");
}
