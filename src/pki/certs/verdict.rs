//! The one rule for whether a certificate stays or is replaced.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::{CertificateInfo, Chains, Files, Key, Layout, Leaf, Side, certificates_in};
use etcd_base::types::schedule::BACKDATED;

/// A certificate, and the public key of the private key beside it.
#[derive(Clone, Debug, Default)]
pub struct Present {
    pub certificate: Option<CertificateInfo>,
    /// The CA certificates that follow it.
    pub tail: Vec<CertificateInfo>,
    pub key: Option<Vec<u8>>,
}

impl Present {
    /// A file that cannot be read or parsed counts as missing.
    pub fn read(files: &Files) -> Self {
        let key = Key::read(&files.key).ok().flatten();
        Self::of(certificates_in(&files.certificate), key.as_ref().map(Key::public))
    }

    pub fn from_pem(chain: &str, key: Option<&[u8]>) -> Self {
        Self::of(CertificateInfo::from_pem("", chain).unwrap_or_default(), key)
    }

    fn of(chain: Vec<CertificateInfo>, key: Option<&[u8]>) -> Self {
        let mut chain = chain.into_iter();
        Self { certificate: chain.next(), tail: chain.collect(), key: key.map(<[u8]>::to_vec) }
    }

    /// Takes a missing key to have been moved to the certificate's user.
    #[must_use]
    pub fn or_key_elsewhere(self) -> Self {
        let key = self.key.or_else(|| Some(self.certificate.as_ref()?.public_key.clone()));
        Self { key, ..self }
    }
}

/// What a certificate must say. The default accepts whatever it says.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    pub common_name: Option<String>,
    /// The only member's mark that it may have.
    pub member_mark: Option<String>,
    pub hosts: Vec<String>,
    /// SANs that it must not have, unless they are among `hosts`.
    pub removed_hosts: Vec<String>,
    /// The latest expiry, as Unix time.
    pub until: Option<Duration>,
    /// What the signer that would renew it issues now.
    pub chains: Chains,
}

impl Wanted {
    pub fn hosts(hosts: Vec<String>) -> Self {
        Self { hosts, ..Self::default() }
    }

    pub fn names_of(leaf: &Leaf) -> Self {
        Self { common_name: Some(leaf.common_name.clone()), ..Self::hosts(leaf.hosts.clone()) }
    }

    pub fn drops(&self, host: &str) -> bool {
        let is_in = |all: &[String]| all.iter().any(|one| one.eq_ignore_ascii_case(host));
        is_in(&self.removed_hosts) && !is_in(&self.hosts)
    }
}

/// The CAs whose certificates may stay.
#[derive(Clone, Debug, Default)]
pub enum Cas {
    #[default]
    Any,
    Only(Vec<CertificateInfo>),
    /// For directories in which an operator may keep certificates of a foreign CA.
    Except(Vec<CertificateInfo>),
}

/// What is known of the CAs and their revocations.
#[derive(Clone, Debug, Default)]
pub struct TrustState {
    pub cas: Cas,
    pub revoked: BTreeSet<Vec<u8>>,
}

impl Layout {
    /// All CAs except those that are still trusted here but no longer sign. The one that signs is
    /// the first in its file that a local root has signed.
    pub fn current_cas(&self) -> Cas {
        let roots = certificates_in(&self.root());
        let is_own = |ca: &CertificateInfo| roots.iter().any(|root| ca.names_issuer(root));
        let retired = |side| certificates_in(&self.ca(side)).into_iter().filter(is_own).skip(1);
        Cas::Except(Side::ALL.into_iter().flat_map(retired).collect())
    }

    /// What this directory's CA files and CRLs say.
    pub fn trust_state(&self) -> TrustState {
        let lists = Side::ALL.into_iter().flat_map(|side| self.revocation_lists(side));
        let revoked = lists.flat_map(|list| list.serials()).collect();
        TrustState { cas: self.current_cas(), revoked }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// `until` is in Unix seconds.
    Keep {
        until: i64,
    },
    Replace(Reason),
}

impl Verdict {
    pub fn is_keep(&self) -> bool {
        matches!(self, Self::Keep { .. })
    }
}

/// Of several reasons, the first in this order is given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    Missing,
    Revoked,
    Expired,
    MissingHost(String),
    OtherCa,
    OtherKey,
    OtherName,
    RemovedHost(String),
    NotYetValid,
    TooLong,
    Due,
    Outdated,
}

/// Continues a sentence whose subject is the certificate.
impl fmt::Display for Reason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => out.write_str("is missing"),
            Self::Revoked => out.write_str("was revoked"),
            Self::Expired => out.write_str("has expired"),
            Self::MissingHost(host) => write!(out, "is not valid for {host}"),
            Self::OtherCa => out.write_str("is not from the current CA"),
            Self::OtherKey => out.write_str("does not match its key"),
            Self::OtherName => out.write_str("has another name"),
            Self::RemovedHost(host) => write!(out, "is still valid for {host}"),
            Self::NotYetValid => out.write_str("is not valid yet"),
            Self::TooLong => out.write_str("is valid for longer than configured"),
            Self::Due => out.write_str("is due for renewal"),
            Self::Outdated => out.write_str("has an outdated chain or key usage"),
        }
    }
}

/// `now` is in Unix seconds.
pub fn verdict(present: &Present, wanted: &Wanted, trust: &TrustState, now: i64) -> Verdict {
    let Some(info) = &present.certificate else { return Verdict::Replace(Reason::Missing) };
    let is_signed_by = |cas: &[CertificateInfo]| cas.iter().any(|ca| info.is_signed_by(ca));
    let has_other_ca = match &trust.cas {
        Cas::Any => false,
        Cas::Only(cas) => !is_signed_by(cas),
        Cas::Except(cas) => is_signed_by(cas),
    };
    let has_other_name = wanted.common_name.as_ref().is_some_and(|name| *name != info.common_name)
        || wanted.member_mark.as_ref().zip(info.member_mark()).is_some_and(|(a, b)| a != b);
    // The signer's clock may be ahead by as much as certificates are backdated.
    let is_too_long = wanted
        .until
        .is_some_and(|until| info.not_after > until.as_secs().cast_signed() + BACKDATED);
    let is_missing = |host: &&String| !info.hosts.contains(host) && !info.is_for(host);
    let until = info.schedule().due_at();
    let reasons = [
        info.is_among(&trust.revoked).then_some(Reason::Revoked),
        (now > info.not_after).then_some(Reason::Expired),
        wanted.hosts.iter().find(is_missing).cloned().map(Reason::MissingHost),
        has_other_ca.then_some(Reason::OtherCa),
        (present.key.as_ref() != Some(&info.public_key)).then_some(Reason::OtherKey),
        has_other_name.then_some(Reason::OtherName),
        info.hosts.iter().find(|host| wanted.drops(host)).cloned().map(Reason::RemovedHost),
        (now < info.not_before).then_some(Reason::NotYetValid),
        is_too_long.then_some(Reason::TooLong),
        (now >= until).then_some(Reason::Due),
        wanted.chains.supersede(info, &present.tail).then_some(Reason::Outdated),
    ];
    reasons.into_iter().flatten().next().map_or(Verdict::Keep { until }, Verdict::Replace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::{Ca, Pki, Purpose, Validity, write_certificate};

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const DAY: Duration = Duration::from_secs(86_400);

    fn day(number: i64) -> i64 {
        NOW.as_secs().cast_signed() + number * 86_400
    }

    fn leaf() -> Leaf {
        Leaf {
            common_name: "db1".to_owned(),
            hosts: ["db1", "*.example.org", "old"].map(str::to_owned).to_vec(),
            purpose: Purpose::Server,
            validity: Validity::starting(NOW, 90 * DAY),
        }
    }

    #[test]
    fn a_certificate_stays_only_without_any_flaw_and_the_gravest_one_is_named() {
        let ca = Ca::create("ca", Validity::starting(NOW, 365 * DAY)).unwrap();
        let cas = CertificateInfo::from_pem("", ca.certificate()).unwrap();
        let issued = ca.issue(&leaf()).unwrap();
        for days in [-1, 0, 59, 60, 91] {
            for flaws in 0..128 {
                let has = |bit: u8| flaws >> bit & 1 == 1;
                let trust = TrustState {
                    revoked: has(0).then(|| issued.serial.clone()).into_iter().collect(),
                    cas: if has(2) { Cas::Except(cas.clone()) } else { Cas::Only(cas.clone()) },
                };
                let present = Present::from_pem(&issued.certificate, has(3).then_some(&[1][..]));
                let wanted = Wanted {
                    common_name: Some(if has(4) { "db2" } else { "db1" }.to_owned()),
                    member_mark: None,
                    hosts: vec![
                        "DB1".to_owned(),
                        if has(1) { "lb" } else { "*.example.org" }.to_owned(),
                    ],
                    removed_hosts: vec![if has(5) { "old" } else { "db1" }.to_owned()],
                    until: Some(NOW + if has(6) { 89 } else { 90 } * DAY),
                    chains: Chains::default(),
                };
                let expected = match days {
                    _ if has(0) => Some(Reason::Revoked),
                    91 => Some(Reason::Expired),
                    _ if has(1) => Some(Reason::MissingHost("lb".to_owned())),
                    _ if has(2) => Some(Reason::OtherCa),
                    _ if has(3) => Some(Reason::OtherKey),
                    _ if has(4) => Some(Reason::OtherName),
                    _ if has(5) => Some(Reason::RemovedHost("old".to_owned())),
                    -1 => Some(Reason::NotYetValid),
                    _ if has(6) => Some(Reason::TooLong),
                    60 => Some(Reason::Due),
                    _ => None,
                };
                assert_eq!(
                    verdict(&present.or_key_elsewhere(), &wanted, &trust, day(days)),
                    expected.map_or(Verdict::Keep { until: day(60) }, Verdict::Replace),
                    "day {days}, flaws {flaws:07b}"
                );
            }
        }
    }

    #[test]
    fn a_foreign_ca_listed_first_does_not_trigger_renewal() {
        let dir = tempfile::tempdir().unwrap();
        let life = 365 * DAY;
        let pki = Pki::create(Layout::of(dir.path()), None, NOW).unwrap();
        pki.ensure_cas(life, false).unwrap();
        let files = pki.layout().pair(Purpose::Server, "");
        pki.ensure_leaf(&files, &leaf(), false).unwrap();
        let judge = || {
            verdict(&Present::read(&files), &Wanted::default(), &pki.layout().trust_state(), day(0))
        };
        let path = pki.layout().ca(Side::Client);
        let own = std::fs::read_to_string(&path).unwrap();
        let other = Ca::create("other", Validity::starting(NOW, life)).unwrap();
        write_certificate(&path, &format!("{}{own}", other.certificate())).unwrap();
        assert!(judge().is_keep());
        write_certificate(&path, &own).unwrap();
        pki.start_rotation(life).unwrap();
        pki.publish().unwrap();
        assert!(judge().is_keep());
        pki.sign_with(true).unwrap();
        pki.publish().unwrap();
        assert_eq!(judge(), Verdict::Replace(Reason::OtherCa));
    }
}
