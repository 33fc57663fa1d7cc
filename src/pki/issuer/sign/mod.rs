//! Authorises requests to the issuer and signs them. Every call opens the CA directory and holds
//! its lock for one operation, so changes made by `etcd cert` commands take effect at once.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use super::addresses::{OtherIssuers, texts};
use super::admission::Admission;
use super::records::{Membership, Record, Role, Tokens};
use super::reports::{Report, Reports};
use super::succession::{Redeemer, redeemer};
use super::{
    Holder, Holdings, ISSUER_NAME, MAX_STORED, Target, admin_text, enrolment_text, renewal_text,
    report_text, shared_with,
};
use crate::certs::{
    ADMIN, CertError, CertificateInfo, CertificateRole, Layout, Leaf, MachineId, Pki, Purpose,
    Request, Side, check_client_name, renewal_marks,
};
use etcd_base::types::certificate::MACHINE_DOMAIN;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_base::types::url::Url;
use etcd_net::transport::signed_by;
use etcd_proto::enrol::{
    CaFile, Credential, EnrolAnswer, EnrolRequest, FollowAnswer, FollowRequest, RenewAnswer,
    RenewRequest, Revocations, Trust,
};
use etcd_proto::etcdserverpb::Member;

const MAX_REPORTED_CERTIFICATES: usize = 4;
/// How long after its expiry a token that was redeemed in time can still register its member, which
/// may have to wait for others to join.
const REGISTRATION_GRACE_SECONDS: u64 = 3600;

#[derive(Debug)]
pub(super) enum Refusal {
    /// The token or certificate is invalid. Counts towards the caller's rate limit.
    Denied(String),
    /// The certificate is genuine, but has expired, was revoked, or its CA was replaced. Does not
    /// count towards the rate limit, which would lock out every client at the caller's address.
    Expired(String),
    Request(String),
    /// The CA directory cannot be read or written.
    Broken(CertError),
}

impl From<CertError> for Refusal {
    fn from(error: CertError) -> Self {
        Self::Broken(error)
    }
}

/// Refuses a token whose new machine would rank above one that has joined with a later token. That
/// rank could lie beyond a revocation of the name that this issuer has missed.
fn check_not_overtaken(
    pki: &Pki,
    token: &Record,
    number: Option<u64>,
    redeemer: &Redeemer,
) -> Result<(), Refusal> {
    let Some(number) = number.filter(|_| redeemer.is_new_machine) else { return Ok(()) };
    // Each earlier use of the token has taken one number.
    let highest = number.saturating_add(token.keys.len() as u64);
    if pki.next_number(&[token.scope()], Some(number))? <= highest {
        return Ok(());
    }
    Err(Refusal::Denied(format!(
        "another machine has joined as {:?} since the token was created; create a new token with \
         `etcd cert token create`",
        token.name
    )))
}

/// Refuses a client's token with a privileged name, unless its record has the role for that.
fn check_name_fits_role(token: &Record) -> Result<(), Refusal> {
    let Some(role) = token.certificate_role() else { return Ok(()) };
    check_client_name(&token.name, role)
        .map_err(|error| Refusal::Request(format!("a new token is needed: {error}")))
}

#[derive(Clone, Debug)]
pub(super) struct CsrSigner {
    pub(super) layout: Layout,
    /// Validity of the certificates issued for tokens.
    pub(super) life: Duration,
    /// Where other machines reach this issuer; may be empty.
    pub(super) advertise: Vec<Url>,
    /// Gives the Unix time.
    pub(super) clock: fn() -> Duration,
}

impl CsrSigner {
    pub(super) fn open(&self) -> Result<Pki, CertError> {
        Pki::open(self.layout.clone(), (self.clock)())
    }

    pub(super) fn tokens(&self) -> Tokens {
        Tokens::beside(&self.layout.ca_dir())
    }

    /// The URLs of this issuer and of the others.
    pub(super) fn issuers(&self) -> Result<Vec<String>, CertError> {
        Ok(texts(&[self.advertise.clone(), OtherIssuers::read(&self.layout)?].concat()))
    }

    /// Issues the certificates that a token allows. Repeating a request with the same keys costs no
    /// use, since a response can get lost.
    pub(super) fn enrol(
        &self,
        request: &EnrolRequest,
        members: &[Member],
        from: &str,
    ) -> Result<EnrolAnswer, Refusal> {
        let pki = self.open()?;
        let mut record = self.known(request.credential.as_ref())?;
        if record.expires <= pki.now().as_secs() {
            let hint = "create a new token with `etcd cert token create`";
            return Err(Refusal::Denied(format!("the token has expired; {hint}")));
        }
        let revoked = pki.trust_state()?.revoked;
        let number = self.tokens().number(&record.id)?;
        if number.is_some_and(|number| number < record.scope().cutoff(&revoked)) {
            let text = "the token's name was revoked after the token was created; create a new token \
                 with `etcd cert token create`";
            return Err(Refusal::Denied(text.to_owned()));
        }
        record.check_source(from).map_err(Refusal::Denied)?;
        check_name_fits_role(&record)?;
        let wanted = wanted(request, &record)?;
        for (_, request) in &wanted {
            if pki.has_revoked(request.public())? {
                let hint = "repeat the command with --force, which creates a new key";
                return Err(Refusal::Denied(format!(
                    "a certificate for this key was revoked; {hint}"
                )));
            }
        }
        let ca_files = if record.can_issue { ca_files(&pki)? } else { Vec::new() };
        let keys = wanted.iter().flat_map(|(_, one)| one.public()).chain(&request.nonce);
        let keys = hex(&sha256(&keys.copied().collect::<Vec<u8>>()));
        let is_repeated = record.keys.contains(&keys);
        if !is_repeated && record.uses_left == 0 {
            let hint = "each request with a new private key counts as one use of the token; \
                 create a new token with `etcd cert token create`";
            return Err(Refusal::Denied(format!("the token was used already; {hint}")));
        }
        let admission = Admission {
            token: &record,
            applicant: request.applicant.as_ref(),
            source: from.parse::<SocketAddr>().ok().map(|from| from.ip().to_canonical()),
            members,
            names: &pki.server_names()?,
            resolve: |host| {
                (host, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect()
            },
        };
        if pki.is_in_transition()? {
            admission.check_transition().map_err(Refusal::Request)?;
        }
        let listed = admission.listed_member().map_err(Refusal::Request)?;
        let redeemer = redeemer(&pki, request, &record.name, number, &wanted)?;
        check_not_overtaken(&pki, &record, number, &redeemer)?;
        let marks = &redeemer.marks;
        let mut leaves = Vec::new();
        for (purpose, csr) in &wanted {
            let (kept, predecessor) = present(&pki, request, &record.name, *purpose, csr)?;
            let hosts = admission.hosts(*purpose, &csr.hosts, &kept).map_err(Refusal::Request)?;
            // The holders of an earlier machine end when this one replaces it.
            let machine = marks.iter().find(|mark| mark.ends_with(MACHINE_DOMAIN));
            let renewed = predecessor.as_ref().filter(|old| {
                !old.is_among(&revoked)
                    && MachineId::of(old).map(MachineId::mark).as_ref() == machine
            });
            let hosts =
                [hosts, marks.clone(), renewed.map(renewal_marks).unwrap_or_default()].concat();
            let validity = pki.validity(self.life);
            let leaf =
                Leaf { common_name: record.name.clone(), hosts, purpose: *purpose, validity };
            leaves.push((leaf.with_role(record.certificate_role()), predecessor));
        }
        if !is_repeated {
            record.uses_left -= 1;
            record.address = None;
            record.keys.push(keys);
            // The token of a listed member must not add it again after its removal.
            record.member = listed.map(|id| (id, Membership::Voter));
            // Persist the enrolment token's use before signing, so that a crash gives no extra use.
            self.tokens().write(&pki, &record)?;
        }
        redeemer.revoke_abandoned(&pki, &record.name)?;
        if record.can_issue {
            let name = &record.name;
            let right = format!("token {}", record.id);
            tracing::warn!(
                logger = "audit",
                name,
                right,
                "remote-addr" = from,
                "sent the keys of the issuing CAs to a joining machine whose token has \
                 --can-issue"
            );
        }
        let trust = Some(trust(&pki, record.role)?);
        let issuers = self.issuers()?;
        let mut response = EnrolAnswer { trust, issuers, ca_files, ..EnrolAnswer::default() };
        for ((purpose, csr), (leaf, predecessor)) in wanted.iter().zip(leaves) {
            let chain = pki.sign_request(csr, &leaf, predecessor.as_ref())?;
            audit("signed for a token", &chain, &leaf, &format!("token {}", record.id), from)?;
            *match purpose {
                Purpose::Server => &mut response.server,
                Purpose::Peer => &mut response.peer,
                Purpose::Client => &mut response.client,
            } = chain;
        }
        Ok(response)
    }

    /// Checks the ID and secret of an enrolment token, and returns the token's stored record.
    pub(super) fn known(&self, credential: Option<&Credential>) -> Result<Record, Refusal> {
        // Unknown ID, wrong secret and revocation get the same error, so that guessing reveals
        // nothing.
        let denied =
            || Refusal::Denied("the token is not known to this issuer, or was revoked".to_owned());
        let credential = credential.ok_or_else(denied)?;
        let record = self.tokens().find(&credential.id)?.ok_or_else(denied)?;
        let holds = record.is_secret(&credential.secret) && !record.revoked;
        if holds { Ok(record) } else { Err(denied()) }
    }

    /// Checks that an enrolment token was redeemed for member certificates and may add its member.
    pub(super) fn may_register(&self, credential: Option<&Credential>) -> Result<Record, Refusal> {
        let record = self.known(credential)?;
        let denied = |text: &str| Err(Refusal::Denied(text.to_owned()));
        if record.role != Role::Member {
            return denied("the token is for a client, so it cannot add a member");
        }
        if record.keys.is_empty() {
            return denied("no certificate was signed for this token yet");
        }
        if record.expires.saturating_add(REGISTRATION_GRACE_SECONDS) <= (self.clock)().as_secs() {
            return denied(
                "the token has expired; create a new token with `etcd cert token create`",
            );
        }
        Ok(record)
    }

    /// Stores the membership state of the member that joined with this enrolment token, so that its
    /// promotion from learner to voter continues after a restart of the issuer.
    pub(super) fn note(&self, id: &str, member: u64, state: Membership) -> Result<(), CertError> {
        let pki = self.open()?;
        let tokens = self.tokens();
        let Some(mut record) = tokens.find(id)? else { return Ok(()) };
        record.member = Some((member, state));
        tokens.write(&pki, &record)
    }

    /// Stores an authenticated member's report, and returns the trust bundle, which is public, if
    /// the caller's version of it is outdated.
    pub(super) fn follow(&self, request: &FollowRequest) -> Result<FollowAnswer, Refusal> {
        let pki = self.open()?;
        pki.drop_old_cas()?;
        if let Some(report) = reported(&pki, request)? {
            if let Some(Ok(peer)) =
                request.certificates.first().map(|it| CertificateInfo::parse(it))
            {
                let stored = request.stored_serials.iter().take(MAX_STORED);
                pki.note_stored(&peer, stored.map(|serial| &serial[..]))?;
            }
            let reports = Reports::beside(&self.layout.ca_dir());
            reports.keep_old_clients(&pki, report.member, &request.old_clients)?;
            reports.keep(&pki, &report)?;
        }
        let last = request.generation == pki.trusted()?.generation;
        let trust = if last { None } else { Some(trust(&pki, Role::Member)?) };
        let revocations = revocations(&pki, request.revocations_digest)?;
        let server_names = pki.server_names()?.to_message();
        let chains = pki.tails()?;
        Ok(FollowAnswer { trust, issuers: self.issuers()?, revocations, server_names, chains })
    }

    /// Issues a certificate for a new key to the holder of a valid certificate from this CA.
    pub(super) fn renew(&self, request: &RenewRequest, from: &str) -> Result<RenewAnswer, Refusal> {
        let pki = self.open()?;
        let (info, mut leaf, wanted) = authenticate(&pki, request, renewal_text)?;
        if leaf.purpose == Purpose::Server {
            let names = pki.server_names()?;
            let of_cluster = names.wanted();
            // A removed name stays if the server still requests it, as it does for its own URLs.
            leaf.hosts.retain(|host| !of_cluster.drops(host) || wanted.hosts.contains(host));
            names.add_to(&mut leaf.hosts);
        }
        let certificate = pki.sign_request(&wanted, &leaf, Some(&info))?;
        audit("renewed", &certificate, &leaf, &format!("certificate {}", hex(&info.serial)), from)?;
        Ok(RenewAnswer { certificate, client_urls: Vec::new() })
    }

    /// Authenticates a request for a renewal, and returns the certificate to be renewed.
    pub(super) fn renewing(&self, request: &RenewRequest) -> Result<CertificateInfo, Refusal> {
        Ok(authenticate(&self.open()?, request, renewal_text)?.0)
    }

    /// Authenticates a member, and returns its peer certificate.
    pub(super) fn member(
        &self,
        request: &RenewRequest,
        text: impl Fn(&[u8], &str) -> Vec<u8>,
    ) -> Result<CertificateInfo, Refusal> {
        let (info, peer, _) = authenticate(&self.open()?, request, text)?;
        if peer.purpose != Purpose::Peer {
            return Err(Refusal::Denied(
                "the certificate is not a member's peer certificate".to_owned(),
            ));
        }
        Ok(info)
    }

    /// What to revoke for the machine with this peer certificate, which deletes its CA keys itself.
    pub(super) fn departure(
        &self,
        peer: &CertificateInfo,
        members: &[Member],
    ) -> Result<Target, Refusal> {
        let holder = Holder::of(peer);
        if let Some(member) = Holdings::read(&self.open()?)?.dependent(&holder, members) {
            return Err(Refusal::Request(shared_with(member, peer.name())));
        }
        Ok(Target { certificates: vec![peer.clone()], ..holder.target(peer.name(), "") })
    }

    /// Issues an administrator's certificate to a member, which can change all data through its
    /// peer port anyway. The caller has checked the source address, as the peer port does.
    pub(super) fn administer(
        &self,
        request: &RenewRequest,
        from: &str,
    ) -> Result<RenewAnswer, Refusal> {
        let pki = self.open()?;
        let (info, peer, wanted) = authenticate(&pki, request, admin_text)?;
        if peer.purpose != Purpose::Peer {
            return Err(Refusal::Denied(
                "the certificate is not a member's peer certificate".to_owned(),
            ));
        }
        let common_name = ADMIN.to_owned();
        // Whichever name revokes the member's certificate must revoke this one too.
        let mut hosts = info.holder_marks();
        hosts.extend(MachineId::of(&info).map(MachineId::mark));
        let leaf = Leaf { common_name, hosts, purpose: Purpose::Client, validity: peer.validity };
        let certificate = pki.sign_request(&wanted, &leaf, None)?;
        let right = format!("certificate {}", hex(&info.serial));
        audit("signed for a member", &certificate, &leaf, &right, from)?;
        Ok(RenewAnswer { certificate, client_urls: Vec::new() })
    }
}

/// Checks that a request is signed by the key of a valid certificate from this CA. Returns that
/// certificate, what its renewal would be, and the CSR.
fn authenticate(
    pki: &Pki,
    request: &RenewRequest,
    text: impl Fn(&[u8], &str) -> Vec<u8>,
) -> Result<(CertificateInfo, Leaf, Request), Refusal> {
    let denied = |text: &str| Err(Refusal::Denied(text.to_owned()));
    let expired = |text: &str| Err(Refusal::Expired(text.to_owned()));
    let info = CertificateInfo::from_der("the certificate", &request.certificate)
        .map_err(|error| Refusal::Request(error.to_string()))?;
    if !pki.has_signed(&info)? {
        return denied("the certificate was not signed by this issuer's CAs");
    }
    let message = text(&request.certificate, &request.request);
    if !signed_by(&info.public_key, &message, &request.signature) {
        return denied("the request is not signed with the key of the certificate");
    }
    if pki.has_expired(&info) {
        return expired(
            "the certificate has expired, and its holder needs a new token: a member for `etcd \
             rejoin`, and a client for `etcd join` with the --pki-dir that has this certificate",
        );
    }
    let Some(leaf) = pki.renewal_of(&info)? else {
        return expired("the CA that signed the certificate was replaced");
    };
    if pki.is_revoked(&info)? {
        return expired("the certificate was revoked");
    }
    if pki.may_have_escaped(&info)? {
        return expired(
            "all earlier certificates with this name were revoked, and the issuer cannot confirm \
             that this certificate is newer than the revocation; try again in a minute, or join \
             with a new token",
        );
    }
    if pki.is_left_behind(&info)? {
        return expired(
            "this certificate cannot be renewed, because the CAs were replaced and the new CAs \
             have no record that allows its renewal; join with a new token",
        );
    }
    if leaf.hosts.iter().any(|host| is_issuer_name(host)) {
        return denied(
            "this certificate belongs to a certificate issuer, and each issuer must \
             renew its own certificate",
        );
    }
    let wanted = Request::read("the request", &request.request)
        .map_err(|error| Refusal::Request(error.to_string()))?;
    if wanted.public() == info.public_key {
        return Err(Refusal::Request(
            "a renewal needs a new key, but the request reuses the key of \
             the current certificate"
                .to_owned(),
        ));
    }
    Ok((info, leaf, wanted))
}

/// The SANs of the certificate that a machine with a token for `name` has now, if that was signed
/// here for this name. Also returns the certificate if the machine has shown that it has the key.
fn present(
    pki: &Pki,
    request: &EnrolRequest,
    name: &str,
    purpose: Purpose,
    csr: &Request,
) -> Result<(Vec<String>, Option<CertificateInfo>), CertError> {
    for one in &request.present {
        let Ok(info) = CertificateInfo::parse(&one.certificate) else { continue };
        if Purpose::stated_in(&info) == purpose && info.is_held_by(name) && pki.has_signed(&info)? {
            let is_predecessor = signed_by(
                &info.public_key,
                &enrolment_text(&info.der, csr.public()),
                &one.signature,
            ) && pki.is_recorded(&info)?
                && pki.purpose(&info)?.is_some();
            return Ok((info.hosts.clone(), is_predecessor.then_some(info)));
        }
    }
    Ok((Vec::new(), None))
}

fn ca_files(pki: &Pki) -> Result<Vec<CaFile>, Refusal> {
    let hint = "the CAs are being replaced, and their keys are shared only after the rotation: \
                run `etcd cert rotate-ca finish` first, or join with a token without --can-issue";
    let files = pki.export_cas()?.ok_or_else(|| Refusal::Request(hint.to_owned()))?;
    Ok(files
        .into_iter()
        .map(|file| CaFile { text: file.text.to_string(), name: file.name })
        .collect())
}

/// The CRLs, unless the caller's digest shows that it has them.
pub(super) fn revocations(pki: &Pki, known: u64) -> Result<Option<Revocations>, CertError> {
    let digest = pki.revocations_digest()?;
    if digest == known {
        return Ok(None);
    }
    Ok(Some(Revocations { client: pki.lists(Side::Client)?, peer: pki.lists(Side::Peer)?, digest }))
}

/// Authenticates a trust report: its first certificate must be a peer certificate from this CA,
/// whose key signed the report. `None` if there is no certificate, or if it has expired: such a
/// member still needs to learn of new CAs.
fn reported(pki: &Pki, request: &FollowRequest) -> Result<Option<Report>, Refusal> {
    let denied = |text: &str| Err(Refusal::Denied(text.to_owned()));
    if request.certificates.len() > MAX_REPORTED_CERTIFICATES {
        return Err(Refusal::Request(format!(
            "more than {MAX_REPORTED_CERTIFICATES} certificates"
        )));
    }
    let mut serials = Vec::new();
    for (index, der) in request.certificates.iter().enumerate() {
        let info = CertificateInfo::from_der("a certificate of the report", der)
            .map_err(|error| Refusal::Request(error.to_string()))?;
        if !pki.has_signed(&info)? {
            return denied(
                "a certificate in the machine's status report was not signed by this issuer's CAs",
            );
        }
        if index == 0 {
            let parts: Vec<&[u8]> = request.certificates.iter().map(|der| &der[..]).collect();
            let text = report_text(request.member_id, request.generation, &parts);
            if pki.has_expired(&info) {
                return Ok(None);
            }
            if !signed_by(&info.public_key, &text, &request.signature) {
                return denied(
                    "the machine's status report is not signed with the key of the certificate",
                );
            }
            if pki.purpose(&info)? != Some(Purpose::Peer) || pki.is_revoked(&info)? {
                let text = "the member's certificate was revoked, or is not from a trusted CA";
                return Err(Refusal::Expired(text.to_owned()));
            }
        }
        serials.push(hex(&info.serial));
    }
    let member = request.member_id;
    let generation = request.generation;
    let at = pki.now().as_secs();
    Ok((!serials.is_empty()).then_some(Report { member, generation, certificates: serials, at }))
}

/// The CA certificates and CRLs that a machine with this role needs.
fn trust(pki: &Pki, role: Role) -> Result<Trust, CertError> {
    let generation = pki.trusted()?.generation;
    let mut trust = Trust { root: pki.roots()?, generation, ..Trust::default() };
    if role == Role::Member {
        trust.client_authority = pki.ca_certificates(Side::Client)?;
        trust.peer_authority = pki.ca_certificates(Side::Peer)?;
        trust.client_revocations = pki.lists(Side::Client)?;
        trust.peer_revocations = pki.lists(Side::Peer)?;
    }
    Ok(trust)
}

/// Parses the CSRs of an enrolment; they must be exactly those that the token's role needs.
pub(super) fn wanted(
    request: &EnrolRequest,
    record: &Record,
) -> Result<Vec<(Purpose, Request)>, Refusal> {
    let all = [
        (Purpose::Server, &request.server, Role::Member),
        (Purpose::Peer, &request.peer, Role::Member),
        (Purpose::Client, &request.client, Role::Client),
    ];
    let mut wanted = Vec::new();
    for (purpose, text, role) in all {
        match (role == record.role, text.is_empty()) {
            (true, false) => {
                let read = Request::read("the request", text);
                wanted.push((purpose, read.map_err(|error| Refusal::Request(error.to_string()))?));
            }
            (false, true) => {}
            _ => {
                let role = record.role.as_str();
                return Err(Refusal::Request(format!("the token is for a {role}")));
            }
        }
    }
    Ok(wanted)
}

/// Whether this is [`ISSUER_NAME`], ignoring case and trailing dots.
fn is_issuer_name(host: &str) -> bool {
    host.trim_end_matches('.').eq_ignore_ascii_case(ISSUER_NAME)
}

/// Writes the audit log line for an issued certificate. `right` names the token or certificate that
/// authorised it.
fn audit(what: &str, chain: &str, leaf: &Leaf, right: &str, from: &str) -> Result<(), CertError> {
    let info = CertificateInfo::from_pem("the new certificate", chain)?;
    let Some(info) = info.first() else { return Ok(()) };
    tracing::info!(
        logger = "audit",
        name = leaf.common_name,
        kind = leaf.purpose.describe(),
        role = info.client_role().map(CertificateRole::as_str),
        serial = hex(&info.serial),
        names = leaf.hosts.join(","),
        "not-after" = info.not_after,
        right,
        "remote-addr" = from,
        "{what}"
    );
    Ok(())
}

#[cfg(test)]
mod tests;
