use super::*;
use crate::certs::{Key, Leaf, Lifetimes, Side, member_mark};
use etcd_base::types::clock::unix_time;

const DAY: Duration = Duration::from_secs(86_400);

struct Records(tempfile::TempDir);

impl Records {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(Layout::of(dir.path()), None, unix_time() - 9 * DAY).unwrap();
        pki.ensure_cas(Lifetimes::default().ca, false).unwrap();
        Self(dir)
    }

    fn days_ago(&self, days: u32) -> Pki {
        Pki::open(Layout::of(self.0.path()), unix_time() - days * DAY).unwrap()
    }
}

fn sign(pki: &Pki, leaf: &Leaf, replaced: Option<&CertificateInfo>) -> CertificateInfo {
    let request = Request::make(leaf, &Key::generate().unwrap()).unwrap();
    let chain = pki.sign_request(&Request::read("", &request).unwrap(), leaf, replaced).unwrap();
    CertificateInfo::from_pem("", &chain).unwrap().remove(0)
}

fn issue(pki: &Pki, name: &str, purpose: Purpose, hosts: Vec<String>) -> CertificateInfo {
    let validity = pki.validity(90 * DAY);
    sign(pki, &Leaf { common_name: name.to_owned(), hosts, purpose, validity }, None)
}

/// The peer certificate and the `admin` of a machine `db`, which has polled as the member `id`.
fn machine(pki: &Pki, id: u64, is_marked: bool) -> Vec<CertificateInfo> {
    let marks = Vec::from_iter(is_marked.then(|| pki.new_machine_id("db").unwrap().mark()));
    let peer = issue(pki, "db", Purpose::Peer, marks.clone());
    poll(pki, id, &peer);
    let admin = issue(pki, "admin", Purpose::Client, [vec![member_mark("db")], marks].concat());
    pki.note_stored(&peer, std::iter::once(admin.serial.as_slice())).unwrap();
    vec![peer, admin]
}

/// The SANs that tie a certificate to the machine of `admin`.
fn marks_of(admin: &CertificateInfo) -> Vec<String> {
    [admin.holder()].into_iter().chain(MachineId::of(admin).map(MachineId::mark)).collect()
}

fn poll(pki: &Pki, member: u64, peer: &CertificateInfo) {
    let report = Report { member, generation: 0, certificates: vec![hex(&peer.serial)], at: 0 };
    Reports::beside(&pki.layout().ca_dir()).keep(pki, &report).unwrap();
}

fn member(id: u64) -> Member {
    Member { id, name: "db".to_owned(), ..Member::default() }
}

#[test]
fn only_the_earlier_machine_is_retired_whichever_release_has_signed() {
    for case @ (marks_old, marks_new) in
        [(true, true), (false, true), (true, false), (false, false)]
    {
        let records = Records::new();
        let namesake = issue(&records.days_ago(4), "db", Purpose::Client, Vec::new());
        let mut old = machine(&records.days_ago(3), 1, marks_old);
        let application = issue(&records.days_ago(3), "app", Purpose::Client, marks_of(&old[1]));
        let new = machine(&records.days_ago(2), 2, marks_new);
        let pki = records.days_ago(0);
        old.push(sign(&pki, &pki.renewal_of(&old[1]).unwrap().unwrap(), Some(&old[1])));
        for still_listed in [vec![], vec![member(1)], vec![member(1), member(2)]] {
            retire_predecessors(&pki, &still_listed).unwrap();
            assert!(!pki.has_revocations().unwrap(), "{case:?}");
        }
        let target = Holdings::read(&pki).unwrap().predecessors(&member(2), &[]).unwrap();
        assert_eq!(target.certificates.len(), old.len(), "{case:?}");
        retire_predecessors(&pki, &[member(2)]).unwrap();
        assert_eq!(pki.has_revocations().unwrap(), marks_new, "{case:?}");
        target.apply(&pki).unwrap();
        for info in old.iter().chain(&new).chain([&namesake, &application]) {
            assert_eq!(pki.is_revoked(info).unwrap(), old.contains(info), "{case:?}");
        }
    }
}

#[test]
fn a_second_takeover_ends_the_certificates_of_the_first_and_is_no_successor() {
    for is_in_transition in [true, false] {
        let records = Records::new();
        let first = machine(&records.days_ago(1), 1, true);
        let pki = records.days_ago(0);
        if is_in_transition {
            pki.open_transition(7).unwrap();
        }
        let validity = pki.validity(DAY);
        let leaf =
            Leaf { common_name: "db".to_owned(), hosts: vec![], purpose: Purpose::Peer, validity };
        let csr = Request::make(&leaf, &Key::generate().unwrap()).unwrap();
        let wanted = [(Purpose::Peer, Request::read("", &csr).unwrap())];
        let redeemer = redeemer(&pki, &EnrolRequest::default(), "db", None, &wanted).unwrap();
        redeemer.revoke_abandoned(&pki, "db").unwrap();
        let second = issue(&pki, "db", Purpose::Peer, redeemer.marks);
        poll(&pki, 1, &second);
        let revoked = [&first[0], &first[1], &second].map(|it| pki.is_revoked(it).unwrap());
        assert_eq!(revoked, [is_in_transition, is_in_transition, false]);
        assert_eq!(Holdings::read(&pki).unwrap().is_successor("db", 1), !is_in_transition);
    }
}

#[test]
fn a_server_certificate_that_was_issued_by_hand_for_the_successor_stays() {
    let records = Records::new();
    let old = machine(&records.days_ago(3), 1, true);
    let new = machine(&records.days_ago(2), 2, true);
    let server = issue(&records.days_ago(1), "db", Purpose::Server, Vec::new());
    let pki = records.days_ago(0);
    pki.note_stored(&new[0], std::iter::once(server.serial.as_slice())).unwrap();
    retire_predecessors(&pki, &[member(2)]).unwrap();
    Holdings::read(&pki).unwrap().predecessors(&member(2), &[]).unwrap().apply(&pki).unwrap();
    let revoked =
        [&old[0], &old[1], &new[0], &new[1], &server].map(|it| pki.is_revoked(it).unwrap());
    assert_eq!(revoked, [true, true, false, false, false]);
}

#[test]
fn what_a_machine_has_reported_is_left_with_its_renewals_and_without_namesakes() {
    let records = Records::new();
    let earlier = records.days_ago(1);
    let own = machine(&earlier, 1, true);
    let reported = issue(&earlier, "app", Purpose::Client, Vec::new());
    issue(&earlier, "app", Purpose::Client, Vec::new());
    drop(earlier);
    let pki = records.days_ago(0);
    pki.note_stored(&own[0], std::iter::once(reported.serial.as_slice())).unwrap();
    let renewed = sign(&pki, &pki.renewal_of(&reported).unwrap().unwrap(), Some(&reported));
    pki.revoke_all(&own, |_| [].into()).unwrap();
    assert_eq!(Holdings::read(&pki).unwrap().left_with(&own), [&reported, &renewed]);
}

#[test]
fn a_wrong_clock_or_a_wrong_poll_does_not_make_the_predecessor_the_successor() {
    let records = Records::new();
    let old = machine(&records.days_ago(1), 1, true);
    let new = machine(&records.days_ago(2), 2, true);
    let pki = records.days_ago(0);
    for peer in [&old[0], &new[0]] {
        poll(&pki, 2, peer);
        retire_predecessors(&pki, &[member(2)]).unwrap();
    }
    assert_eq!([&old, &new].map(|it| pki.is_revoked(&it[1]).unwrap()), [true, false]);
}

#[test]
fn a_successor_ends_what_a_ca_without_records_has_signed_for_its_name() {
    let records = Records::new();
    let old = machine(&records.days_ago(3), 1, false);
    let other = issue(&records.days_ago(3), "admin", Purpose::Client, vec![member_mark("other")]);
    let client = issue(&records.days_ago(3), "db", Purpose::Client, Vec::new());
    let layout = Layout::of(records.0.path());
    let key = Key::read(&layout.root_key()).unwrap().unwrap();
    std::fs::remove_dir_all(layout.ca_dir()).unwrap();
    let (pki, _) = Pki::recover(&layout, key, &[], &[], 0, unix_time()).unwrap();
    assert!(Holdings::read(&pki).unwrap().may_have_unrecorded("db"));
    let new = machine(&pki, 2, true);
    retire_predecessors(&pki, &[member(2)]).unwrap();
    assert!(!Holdings::read(&pki).unwrap().may_have_unrecorded("db"));
    let revoked =
        || [&old[0], &old[1], &other, &client, &new[1]].map(|it| pki.is_revoked(it).unwrap());
    assert_eq!(revoked(), [true, true, false, false, false]);
    pki.retire_lost_machines().unwrap();
    assert_eq!(revoked(), [true, true, true, false, false]);
}

#[test]
fn the_cas_of_a_rotation_on_another_machine_are_not_taken_for_lost_ones() {
    let records = Records::new();
    let rotating = records.days_ago(1);
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::of(dir.path());
    Pki::import_cas(&layout, &rotating.export_cas().unwrap().unwrap(), unix_time()).unwrap();
    let pki = Pki::open(layout.clone(), unix_time()).unwrap();
    machine(&pki, 1, true);
    rotating.start_rotation(Lifetimes::default().ca).unwrap();
    for signs_with_new in [false, true] {
        if signs_with_new {
            rotating.sign_with(true).unwrap();
        }
        std::fs::write(layout.root(), rotating.roots().unwrap()).unwrap();
        for side in Side::ALL {
            std::fs::write(layout.ca(side), rotating.ca_certificates(side).unwrap()).unwrap();
        }
        assert!(!Holdings::read(&pki).unwrap().has_lost_records(), "{signs_with_new}");
        retire_predecessors(&pki, &[member(1)]).unwrap();
        assert!(!pki.has_revocations().unwrap(), "{signs_with_new}");
    }
}

#[test]
fn a_ca_that_is_listed_twice_or_with_its_root_is_not_lost() {
    let records = Records::new();
    let pki = records.days_ago(0);
    let bundle = pki.ca_certificates(Side::Client).unwrap().repeat(2) + &pki.roots().unwrap();
    std::fs::write(pki.layout().ca(Side::Client), bundle).unwrap();
    assert_eq!(pki.lost_cas(Side::Client).unwrap().len(), 0);
}

#[test]
fn a_report_does_not_save_what_an_earlier_machine_holds() {
    let records = Records::new();
    let old = machine(&records.days_ago(2), 1, true);
    let new = machine(&records.days_ago(1), 1, true);
    let pki = records.days_ago(0);
    pki.note_stored(&new[0], std::iter::once(old[1].serial.as_slice())).unwrap();
    poll(&pki, 1, &sign(&pki, &pki.renewal_of(&new[0]).unwrap().unwrap(), Some(&new[0])));
    retire_predecessors(&pki, &[member(1)]).unwrap();
    let revoked = [&old[0], &old[1], &new[1]].map(|it| pki.is_revoked(it).unwrap());
    assert_eq!(revoked, [true, true, false]);
}
