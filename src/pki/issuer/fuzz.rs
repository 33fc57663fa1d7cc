//! Fuzzing entry points for the issuer's untrusted input.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use prost::Message;

use super::admission::Admission;
use super::records::{Record, Role};
use super::reports::Report;
use super::{IssuerAddress, Token, client, service, sign};
use crate::certs::{Phase, ServerNames, Trusted};
use etcd_base::types::fuzz::Seed;
use etcd_base::types::url::Url;
use etcd_proto::enrol::{
    DismissRequest, DismissResponse, Dismissed, EnrolAnswer, EnrolRequest, FollowAnswer,
    FollowRequest, RegisterAnswer, RegisterRequest, RenewAnswer, RenewRequest, SyncAnswer,
    SyncRequest, SyncState,
};

/// Parses the input as a token, with and without a valid checksum, and as `issuer.json`.
pub fn token(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    for text in [text.to_owned(), Token::armour(bytes)] {
        if let Ok(token) = Token::parse(&text) {
            assert_eq!(Token::parse(&token.to_text()).as_ref(), Ok(&token));
        }
    }
    if let Ok(address) = IssuerAddress::from_text("bytes", text) {
        assert_eq!(IssuerAddress::from_text("bytes", &address.to_text()).ok(), Some(address));
    }
}

/// Decodes the input as each request, response and stored record of the issuer. Requests are
/// validated up to the point of signing.
pub fn enrolment(bytes: &[u8]) {
    if let Ok(request) = EnrolRequest::decode(bytes) {
        for role in [Role::Member, Role::Client] {
            let record = some_record(role);
            let admission = Admission {
                token: &record,
                applicant: request.applicant.as_ref(),
                source: None,
                members: &[],
                resolve: |_| Vec::new(),
                names: &ServerNames::default(),
            };
            for (purpose, wanted) in sign::wanted(&request, &record).unwrap_or_default() {
                let _ = admission.hosts(purpose, &wanted.hosts, &[]);
            }
        }
    }
    if let Ok(request) = RegisterRequest::decode(bytes) {
        let _ = service::check_urls(&request.peer_urls);
    }
    let _ = (RenewRequest::decode(bytes), FollowRequest::decode(bytes));
    let _ = (RenewAnswer::decode(bytes), RegisterAnswer::decode(bytes));
    let _ = (SyncRequest::decode(bytes), SyncState::decode(bytes), SyncAnswer::decode(bytes));
    let _ = (DismissRequest::decode(bytes), DismissResponse::decode(bytes));
    let _ = Dismissed::decode(bytes);
    let trust = EnrolAnswer::decode(bytes).ok().and_then(|response| response.trust);
    let again = FollowAnswer::decode(bytes).ok().and_then(|response| response.trust);
    for trust in [trust, again].into_iter().flatten() {
        let _ = (client::read_trust(trust.clone(), true), client::read_trust(trust, false));
    }
    let _ = serde_json::from_slice::<Record>(bytes);
    let _ = serde_json::from_slice::<Report>(bytes);
    let _ = serde_json::from_slice::<Trusted>(bytes);
}

pub(super) fn some_record(role: Role) -> Record {
    Record {
        id: "0011223344556677".to_owned(),
        secret_sha256: "00".repeat(32),
        role,
        client_role: None,
        name: "db2".to_owned(),
        hosts: Vec::new(),
        expires: 2,
        uses_left: 1,
        address: None,
        keys: vec!["11".repeat(32)],
        member: None,
        revoked: false,
        can_issue: false,
        standby: false,
    }
}

pub fn seeds() -> Vec<Seed> {
    let pem = "-----BEGIN CERTIFICATE REQUEST-----\nMAA=\n-----END CERTIFICATE REQUEST-----\n";
    let enrol = EnrolRequest { client: pem.to_owned(), ..EnrolRequest::default() };
    let register =
        RegisterRequest { peer_urls: vec!["https://db2:2380".to_owned()], ..Default::default() };
    let record = serde_json::to_vec(&some_record(Role::Member)).unwrap_or_default();
    let trusted = Trusted { generation: 2, phase: Phase::Trusting };
    let trusted = serde_json::to_vec(&trusted).unwrap_or_default();
    vec![
        Seed::new("enrolment", "enrol", enrol.encode_to_vec()),
        Seed::new("enrolment", "register", register.encode_to_vec()),
        Seed::new("enrolment", "record", record),
        Seed::new("enrolment", "trusted", trusted),
    ]
}

/// A well-formed join token that was never issued.
pub fn some_token() -> String {
    let issuers = vec![Url::parse("https://db1:2382").unwrap()];
    let root = vec![1; 32];
    let secret = vec![2; 32].into();
    let id = "0011223344556677".to_owned();
    Token {
        issuers,
        root,
        id,
        secret,
        role: Role::Member,
        client_role: None,
        name: "db2".to_owned(),
        can_issue: false,
        standby: false,
        prepared: None,
    }
    .to_text()
}

/// A valid `issuer.json`.
pub fn some_issuer() -> String {
    let issuers = vec![Url::parse("https://db1:2382").unwrap()];
    IssuerAddress { issuers, root: vec![1; 32], generation: 3 }.to_text()
}
