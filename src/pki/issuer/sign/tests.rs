use super::*;
use crate::certs::read;
use crate::certs::{Files, Key, Lifetimes};
use etcd_base::types::clock::unix_time;

/// A temporary CA directory and a signer for it.
struct Fixture {
    _dir: tempfile::TempDir,
    signer: CsrSigner,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::of(dir.path());
        let pki = Pki::create(layout.clone(), None, unix_time()).unwrap();
        pki.ensure_cas(Lifetimes::default().ca, false).unwrap();
        Self {
            _dir: dir,
            signer: CsrSigner {
                layout,
                life: Duration::from_secs(3600),
                advertise: Vec::new(),
                clock: unix_time,
            },
        }
    }

    /// A server certificate and key issued by this CA.
    fn pair(&self, name: &str, hosts: &[&str], life: Duration) -> Pair {
        self.pair_made_at(unix_time(), name, hosts, life)
    }

    fn pair_made_at(&self, now: Duration, name: &str, hosts: &[&str], life: Duration) -> Pair {
        let pki = Pki::open(self.signer.layout.clone(), now).unwrap();
        let purpose = Purpose::Server;
        let dir = self.signer.layout.dir();
        let files = Files {
            certificate: dir.join(format!("{name}.crt")),
            key: dir.join(format!("{name}.key")),
        };
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        let validity = pki.validity(life);
        let leaf = Leaf { common_name: name.to_owned(), hosts, purpose, validity };
        pki.ensure_leaf(&files, &leaf, false).unwrap();
        let text = |path| read(path).unwrap().unwrap();
        let info = CertificateInfo::from_pem("", &text(&files.certificate)).unwrap().remove(0);
        Pair { info, key: Key::from_pem("", &text(&files.key)).unwrap(), leaf }
    }

    /// Stores an enrolment token and returns the credential that a client would present.
    fn token(&self, role: Role, hosts: &[&str]) -> Credential {
        let record = Record {
            id: "00ff".to_owned(),
            secret_sha256: hex(&sha256(b"secret")),
            role,
            client_role: None,
            name: "db2".to_owned(),
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            expires: unix_time().as_secs() + 60,
            uses_left: 1,
            address: None,
            keys: Vec::new(),
            member: None,
            revoked: false,
            can_issue: false,
            standby: false,
        };
        self.signer.tokens().write(&self.signer.open().unwrap(), &record).unwrap();
        Credential { id: record.id, secret: b"secret".to_vec().into() }
    }
}

struct Pair {
    info: CertificateInfo,
    key: Key,
    leaf: Leaf,
}

impl Pair {
    fn request(&self, new: &Key) -> RenewRequest {
        let request = Request::make(&self.leaf, new).unwrap();
        let signature = self.key.sign(&renewal_text(&self.info.der, &request)).unwrap().into();
        RenewRequest { certificate: self.info.der.clone().into(), request, signature }
    }
}

fn refused<T>(response: Result<T, Refusal>) -> String {
    match response {
        Err(Refusal::Denied(text) | Refusal::Expired(text) | Refusal::Request(text)) => text,
        Err(Refusal::Broken(error)) => panic!("{error}"),
        Ok(_) => panic!("it was signed"),
    }
}

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn a_certificate_is_renewed_for_its_owner_and_says_the_same() {
    let fixture = Fixture::new();
    let pair = fixture.pair("db1", &["db1", "::1"], HOUR);
    let new = Key::generate().unwrap();
    let response = fixture.signer.renew(&pair.request(&new), "here").unwrap();
    let info = CertificateInfo::from_pem("", &response.certificate).unwrap().remove(0);
    assert_eq!(info.public_key, new.public());
    assert_ne!(info.serial, pair.info.serial);
    assert_eq!(
        (&info.common_name, &info.hosts, info.life()),
        (&pair.info.common_name, &pair.info.hosts, pair.info.life())
    );
}

#[test]
fn renewal_needs_a_valid_certificate_and_its_key() {
    let fixture = Fixture::new();
    let new = Key::generate().unwrap();
    let pair = fixture.pair("db1", &["db1"], HOUR);
    let good = || pair.request(&new);
    let renew = |request: &RenewRequest| refused(fixture.signer.renew(request, "there"));

    // Rejected: a certificate of another CA, and a request signed with the wrong key.
    let stranger = Fixture::new().pair("db1", &["db1"], HOUR);
    assert!(renew(&stranger.request(&new)).contains("not signed by this issuer"));
    let thief = Pair { key: Key::generate().unwrap(), ..fixture.pair("db1", &["db1"], HOUR) };
    assert!(renew(&thief.request(&new)).contains("not signed with the key"));
    // Rejected: a signature that was made for another CSR.
    let other = Request::make(&pair.leaf, &Key::generate().unwrap()).unwrap();
    let swapped = RenewRequest { request: other, ..good() };
    assert!(renew(&swapped).contains("not signed with the key"));
    let garbage = RenewRequest { certificate: b"no certificate".to_vec().into(), ..good() };
    assert!(renew(&garbage).contains("not an X.509 certificate"));
    // A renewal is refused if it reuses the old key, or is for the issuer's own certificate.
    assert!(renew(&pair.request(&pair.key)).contains("a new key"));
    let issuer = fixture.pair("issuer", &[ISSUER_NAME], HOUR);
    assert!(renew(&issuer.request(&new)).contains("must renew its own certificate"));

    let pki = fixture.signer.open().unwrap();
    pki.revoke(Side::Client, std::slice::from_ref(&pair.info)).unwrap();
    drop(pki);
    assert!(renew(&good()).contains("was revoked"));
}

#[test]
fn an_expired_certificate_is_not_renewed() {
    let fixture = Fixture::new();
    let long_ago = unix_time().saturating_sub(100 * HOUR);
    let pair = fixture.pair_made_at(long_ago, "old", &["old"], HOUR);
    let response = fixture.signer.renew(&pair.request(&Key::generate().unwrap()), "there");
    // An expired certificate gets `Expired`, which unlike `Denied` is not rate-limited.
    assert!(matches!(response, Err(Refusal::Expired(_))));
    assert!(refused(response).contains("has expired"));
}

#[test]
fn a_renewal_leaves_the_certificates_of_others_with_the_same_name_to_be_renewed() {
    let fixture = Fixture::new();
    let own = fixture.pair("db1", &["db1"], HOUR);
    for file in ["db1.crt", "db1.key"] {
        std::fs::remove_file(fixture.signer.layout.dir().join(file)).unwrap();
    }
    let other = fixture.pair("db1", &["db1"], HOUR);
    let pki = fixture.signer.open().unwrap();
    pki.start_rotation(Lifetimes::default().ca).unwrap();
    pki.sign_with(true).unwrap();
    drop(pki);
    fixture.signer.renew(&own.request(&Key::generate().unwrap()), "there").unwrap();
    let left = fixture.signer.open().unwrap().outstanding().unwrap();
    assert_eq!(left, [other.info]);
}

#[test]
fn a_token_with_sans_overrides_the_requested_names() {
    let fixture = Fixture::new();
    let credential = fixture.token(Role::Member, &["10.0.0.6", "db2.example.org"]);
    let request = |purpose, hosts: &[&str]| {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        let validity = fixture.signer.open().unwrap().validity(HOUR);
        let leaf = Leaf { common_name: "anybody".to_owned(), hosts, purpose, validity };
        Request::make(&leaf, &Key::generate().unwrap()).unwrap()
    };
    let requested = ["db1", "10.0.0.5"];
    let server = request(Purpose::Server, &requested);
    let peer = request(Purpose::Peer, &requested);
    let request =
        EnrolRequest { credential: Some(credential), server, peer, ..EnrolRequest::default() };
    let response = fixture.signer.enrol(&request, &[], "there").unwrap();
    for (text, purpose) in [(&response.server, Purpose::Server), (&response.peer, Purpose::Peer)] {
        let info = CertificateInfo::from_pem("", text).unwrap().remove(0);
        assert_eq!(info.common_name, "db2");
        let expected = ["localhost", "127.0.0.1", "::1", "db2", "10.0.0.6", "db2.example.org"];
        let marks = [vec![MachineId::of(&info).unwrap().mark()], renewal_marks(&info)].concat();
        assert_eq!(
            info.hosts,
            [expected.map(str::to_owned).to_vec(), marks].concat(),
            "{purpose:?}"
        );
        assert_eq!((info.serves, info.connects), (true, purpose == Purpose::Peer));
    }
}

#[test]
fn a_token_brings_no_name_of_the_issuer_and_no_certificate_of_another_role() {
    let fixture = Fixture::new();
    let credential = fixture.token(Role::Member, &[]);
    let request = |host: &str, purpose| {
        let hosts = vec![host.to_owned()];
        let validity = fixture.signer.open().unwrap().validity(HOUR);
        let leaf = Leaf { common_name: "db2".to_owned(), hosts, purpose, validity };
        Request::make(&leaf, &Key::generate().unwrap()).unwrap()
    };
    let both = |host: &str| EnrolRequest {
        credential: Some(credential.clone()),
        server: request(host, Purpose::Server),
        peer: request("db2", Purpose::Peer),
        ..EnrolRequest::default()
    };
    let client = EnrolRequest { client: request("db2", Purpose::Client), ..both("db2") };
    assert!(refused(fixture.signer.enrol(&client, &[], "there")).contains("is for a member"));
    let wrong = Credential { secret: b"guessed".to_vec().into(), ..credential.clone() };
    let guessed = EnrolRequest { credential: Some(wrong), ..both("db2") };
    assert!(
        refused(fixture.signer.enrol(&guessed, &[], "there")).contains("not known to this issuer")
    );
    let named = both("Issuer.etcd.invalid.");
    assert!(refused(fixture.signer.enrol(&named, &[], "there")).contains("not allowed as a name"));
}

#[test]
fn a_revoked_token_allows_nothing() {
    let fixture = Fixture::new();
    let credential = fixture.token(Role::Member, &[]);
    let request = |purpose| {
        let hosts = vec!["db2".to_owned()];
        let validity = fixture.signer.open().unwrap().validity(HOUR);
        let leaf = Leaf { common_name: "db2".to_owned(), hosts, purpose, validity };
        Request::make(&leaf, &Key::generate().unwrap()).unwrap()
    };
    let both = EnrolRequest {
        credential: Some(credential.clone()),
        server: request(Purpose::Server),
        peer: request(Purpose::Peer),
        ..EnrolRequest::default()
    };
    let id = &credential.id;
    fixture.signer.enrol(&both, &[], "there").unwrap();
    fixture.signer.note(id, 7, Membership::Learner).unwrap();
    let mut record = fixture.signer.may_register(Some(&credential)).unwrap();
    assert!(record.waits());
    record.revoked = true;
    fixture.signer.tokens().write(&fixture.signer.open().unwrap(), &record).unwrap();
    // Once the token is revoked, even a repeated enrolment with the same private keys is refused,
    // and the learner that joined with it is not promoted.
    assert!(refused(fixture.signer.enrol(&both, &[], "there")).contains("was revoked"));
    assert!(refused(fixture.signer.may_register(Some(&credential))).contains("was revoked"));
    let record = fixture.signer.tokens().find(id).unwrap().unwrap();
    assert_eq!((record.waits(), record.state(unix_time())), (false, "revoked"));
}

#[test]
fn a_key_whose_certificate_was_revoked_gets_no_other() {
    let fixture = Fixture::new();
    let credential = fixture.token(Role::Client, &[]);
    let validity = fixture.signer.open().unwrap().validity(HOUR);
    let common_name = "db2".to_owned();
    let purpose = Purpose::Client;
    let leaf = Leaf { common_name, hosts: Vec::new(), purpose, validity };
    let client = Request::make(&leaf, &Key::generate().unwrap()).unwrap();
    let request = EnrolRequest { credential: Some(credential), client, ..EnrolRequest::default() };
    let response = fixture.signer.enrol(&request, &[], "there").unwrap();
    // Enrolling again with the same token and keys is allowed, since a response can get lost.
    fixture.signer.enrol(&request, &[], "there").unwrap();
    let info = CertificateInfo::from_pem("", &response.client).unwrap().remove(0);
    fixture.signer.open().unwrap().revoke(Side::Client, &[info]).unwrap();
    assert!(refused(fixture.signer.enrol(&request, &[], "there")).contains("was revoked"));
}

/// Redeems a token for `name` with a request that states `requested`, and presents `earlier`.
fn enrol_client(
    fixture: &Fixture,
    name: &str,
    client_role: Option<CertificateRole>,
    requested: CertificateRole,
    earlier: Option<&Pair>,
) -> Result<Pair, Refusal> {
    let credential = fixture.token(Role::Client, &[]);
    let tokens = fixture.signer.tokens();
    let record = tokens.find(&credential.id).unwrap().unwrap();
    let record = Record { name: name.to_owned(), client_role, ..record };
    tokens.write(&fixture.signer.open().unwrap(), &record).unwrap();
    let leaf = Leaf {
        common_name: name.to_owned(),
        hosts: vec![requested.mark()],
        purpose: Purpose::Client,
        validity: fixture.signer.open().unwrap().validity(HOUR),
    };
    let key = Key::generate().unwrap();
    let mut request = EnrolRequest {
        credential: Some(credential),
        client: Request::make(&leaf, &key).unwrap(),
        ..EnrolRequest::default()
    };
    if let Some(earlier) = earlier {
        let text = enrolment_text(&earlier.info.der, key.public());
        let present = request.present.push_mut(Default::default());
        present.certificate = earlier.info.der.clone().into();
        present.signature = earlier.key.sign(&text).unwrap().into();
    }
    let response = fixture.signer.enrol(&request, &[], "there")?;
    let info = CertificateInfo::from_pem("", &response.client).unwrap().remove(0);
    Ok(Pair { info, key, leaf })
}

#[test]
fn only_the_tokens_record_decides_the_role_and_a_renewal_keeps_it() {
    let fixture = Fixture::new();
    for granted in CertificateRole::ALL {
        for other in CertificateRole::ALL {
            let earlier = enrol_client(&fixture, "shop", Some(other), other, None).unwrap();
            let pair =
                enrol_client(&fixture, "shop", Some(granted), other, Some(&earlier)).unwrap();
            assert_eq!(pair.info.role(), Some(granted), "asked for {other}");
            let request = pair.request(&Key::generate().unwrap());
            let renewed = fixture.signer.renew(&request, "there").unwrap().certificate;
            let renewed = CertificateInfo::from_pem("", &renewed).unwrap().remove(0);
            assert_eq!(renewed.role(), Some(granted), "asked for {other} in a renewal");
        }
    }
}

#[test]
fn a_token_that_records_no_role_is_an_applications_and_cannot_have_a_privileged_name() {
    let fixture = Fixture::new();
    let enrol = |name| enrol_client(&fixture, name, None, CertificateRole::Administrator, None);
    assert_eq!(enrol("shop").unwrap().info.role(), Some(CertificateRole::Application));
    for name in ["root", "admin", "etcd-issuer"] {
        assert!(refused(enrol(name)).contains("--role administrator"), "{name}");
    }
}

/// Two issuers sign, renew, revoke and pass on records at random, before and after one of them
/// replaces the CAs.
#[test]
fn new_cas_renew_exactly_what_was_listed_before_they_signed() {
    for seed in 0..12 {
        let mut random = fastrand::Rng::with_seed(seed);
        let issuers = [Fixture::new(), Fixture::new()];
        let open = |at: usize| issuers[at].signer.open().unwrap();
        let cas = open(0).export_cas().unwrap().unwrap();
        Pki::import_cas(&issuers[1].signer.layout, &cas, unix_time()).unwrap();
        let mut pairs: Vec<Pair> = Vec::new();
        let mut listed = Vec::new();
        for step in 0..30 {
            if step == 20 {
                listed = open(0).renewable().unwrap();
                open(0).start_rotation(Lifetimes::default().ca).unwrap();
                open(0).sign_with(true).unwrap();
            }
            let at = if step < 20 { random.usize(..2) } else { 1 };
            match (random.u8(..5), random.choice(&pairs)) {
                (0, Some(pair)) => {
                    open(at).revoke(Side::Client, std::slice::from_ref(&pair.info)).unwrap();
                }
                (1, _) => {
                    let (records, _) =
                        open(1).records_unlike(&open(0).record_digests(), 0).unwrap();
                    open(0).merge_records(&records).unwrap();
                }
                (action, old) => {
                    let name = random.choice(["root", "app", crate::certs::ISSUER_USER]).unwrap();
                    let validity = open(at).validity(HOUR);
                    let leaf = Leaf {
                        common_name: name.to_owned(),
                        hosts: Vec::new(),
                        purpose: Purpose::Client,
                        validity,
                    };
                    let key = Key::generate().unwrap();
                    let request = Request::read("", &Request::make(&leaf, &key).unwrap()).unwrap();
                    let replaced = old.filter(|_| action > 2).map(|old| &old.info);
                    let chain = open(at).sign_request(&request, &leaf, replaced).unwrap();
                    let info = CertificateInfo::from_pem("", &chain).unwrap().remove(0);
                    pairs.push(Pair { info, key, leaf });
                }
            }
        }
        let files = issuers[0].signer.layout.pair(Purpose::Server, "");
        for pair in &pairs {
            let request = pair.request(&Key::generate().unwrap());
            let by_issuer = issuers[0].signer.renew(&request, "there").is_ok();
            files.write(&pair.info.to_pem(), &pair.key.secret(), None).unwrap();
            let by_root = open(0).renew(&files, &[], None).is_ok();
            assert_eq!([by_issuer, by_root], [listed.contains(&pair.info); 2], "seed {seed}");
        }
        assert_eq!(open(0).renewable().unwrap(), listed, "seed {seed}");
    }
}

#[test]
fn a_revoked_members_calls_do_not_count_against_its_address() {
    let fixture = Fixture::new();
    let leaf = Leaf { purpose: Purpose::Peer, ..fixture.pair("db1", &["db1"], HOUR).leaf };
    let files = fixture.signer.layout.pair(Purpose::Peer, "");
    let pki = fixture.signer.open().unwrap();
    pki.ensure_leaf(&files, &leaf, false).unwrap();
    let (info, key) = files.load().unwrap();
    pki.revoke(Side::Peer, std::slice::from_ref(&info)).unwrap();
    drop(pki);
    let forged =
        FollowRequest { certificates: vec![info.der.clone().into()], ..FollowRequest::default() };
    assert!(matches!(fixture.signer.follow(&forged), Err(Refusal::Denied(_))));
    let signature = key.sign(&report_text(0, 0, &[&info.der])).unwrap().into();
    assert!(matches!(
        fixture.signer.follow(&FollowRequest { signature, ..forged }),
        Err(Refusal::Expired(_))
    ));
    let request = Pair { info, key, leaf }.request(&Key::generate().unwrap());
    assert!(matches!(fixture.signer.renew(&request, "there"), Err(Refusal::Expired(_))));
}
