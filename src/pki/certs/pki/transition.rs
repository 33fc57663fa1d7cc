//! The CAs' part in the transition of a running cluster, and their link to its old CA.

use std::collections::BTreeSet;
use std::time::Duration;

use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

use super::cas::ROOT_NAME;
use super::recovery::to_pem;
use super::{Phase, Pki};
use crate::certs::store::{New, certificates_in, write_all};
use crate::certs::{Ca, CertError, CertificateInfo, Key, Leaf, Purpose, Validity, cas_above};
use etcd_base::types::certificate::HOLDER_DOMAIN;
use etcd_base::types::transition::Transition;
use etcd_net::transport::{ChainError, verify_server_chain};

/// The new root and its client CA come between the old CA and a server.
const NEEDED_PATH_LENGTH: u32 = 2;
const TRIAL_LIFE: Duration = Duration::from_hours(1);

/// The CA that a cluster's clients trust, with its key.
pub struct OldCa {
    ca: Ca,
    certificate: CertificateInfo,
    /// What leads from it to its root, unless it is one.
    chain: Vec<CertificateInfo>,
}

impl OldCa {
    /// The CA of `key` among the `known` ones. `served` is the member's present chain. The
    /// CA is tried out first: a server certificate for `hosts` must verify through it. The error says
    /// why not.
    pub fn new(
        key: Key,
        served: &[CertificateInfo],
        known: &[CertificateInfo],
        hosts: Vec<String>,
        now: Duration,
    ) -> Result<Self, String> {
        let certificate =
            known.iter().filter(|ca| ca.public_key == key.public()).max_by_key(|ca| ca.not_after);
        let certificate = certificate.cloned().ok_or(
            "the key belongs to none of the CAs that this member knows; pass the CA's certificate \
             with --old-ca",
        )?;
        let name = &certificate.subject;
        if !served.iter().any(|one| one.is_signed_by(&certificate)) {
            return Err(format!("{name:?} has not signed this member's server certificate"));
        }
        if let Some(limit) = certificate.path_length.filter(|limit| *limit < NEEDED_PATH_LENGTH) {
            return Err(format!(
                "{name:?} has pathlen:{limit}, and two CAs must come between it and a server"
            ));
        }
        if certificate.not_after < now.as_secs().cast_signed() {
            return Err(format!("{name:?} has expired"));
        }
        let above = served.iter().skip_while(|one| one.public_key != certificate.public_key);
        let chain = above.filter(|one| !one.is_root()).cloned().collect();
        let ca = Ca::load(name, &certificate.to_pem(), key).map_err(|error| error.to_string())?;
        let old = Self { ca, certificate, chain };
        let trial = old.trial(hosts, now).map_err(|error| error.to_string())?;
        let mut cas = vec![old.certificate.clone()];
        cas.extend(cas_above(&cas, &[known, served].concat()));
        cas.iter().try_for_each(|trusted| Self::check(&trial, &cas, trusted, now))?;
        Ok(old)
    }

    /// A chain like those that the servers will present, with keys that are thrown away.
    fn trial(&self, mut hosts: Vec<String>, now: Duration) -> Result<Vec<Vec<u8>>, CertError> {
        let validity = Validity::starting(now, TRIAL_LIFE);
        let root = self.ca.successor_for_servers(ROOT_NAME, validity, Key::generate()?)?;
        let issuing = root.subordinate("trial CA", validity, Key::generate()?)?;
        hosts.push(format!("trial{HOLDER_DOMAIN}"));
        let common_name = "trial".to_owned();
        let leaf =
            issuing.issue(&Leaf { common_name, hosts, purpose: Purpose::Server, validity })?;
        let text = leaf.certificate + issuing.certificate() + root.certificate();
        Ok(CertificateInfo::from_pem("the trial", &text)?.into_iter().map(|it| it.der).collect())
    }

    /// Verifies `trial` as a client would that trusts `trusted`, one of the `cas` from the old CA up to
    /// its root. Each of them has to agree, because OpenSSL always continues up to the root.
    fn check(
        trial: &[Vec<u8>],
        cas: &[CertificateInfo],
        trusted: &CertificateInfo,
        now: Duration,
    ) -> Result<(), String> {
        let refusal = |why: &str| {
            format!(
                "clients that trust {:?} would refuse the servers' new certificates ({why})",
                trusted.subject
            )
        };
        if permits_only_some_subjects(trusted) {
            return Err(refusal("its name constraints permit only certain subjects"));
        }
        let intermediates = cas.iter().filter(|ca| !ca.is_root()).map(|ca| ca.der.clone());
        let chain = Vec::from_iter(trial.iter().cloned().chain(intermediates));
        // A CA that was renewed has several certificates.
        let copies = cas.iter().filter(|ca| ca.public_key == trusted.public_key);
        let anchors = Vec::from_iter(copies.map(|ca| ca.der.as_slice()));
        let Err(why) = verify_server_chain(&chain, &anchors, now.as_secs().cast_signed()) else {
            return Ok(());
        };
        let why = match &why {
            ChainError::UnknownIssuer => "its name cannot be reproduced, as with two DC= parts",
            ChainError::Dates => "a CA has expired, or is not valid yet",
            ChainError::Purpose => "a CA may not sign for servers",
            ChainError::Other(why) => why,
        };
        Err(refusal(why))
    }
}

/// Go ignores a constraint on subjects, and so does our verifier. OpenSSL, NSS and Java obey it.
fn permits_only_some_subjects(ca: &CertificateInfo) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(&ca.der) else { return false };
    let Ok(Some(constraints)) = parsed.name_constraints() else { return false };
    constraints.value.permitted_subtrees.iter().flatten().any(|subtree| {
        matches!(&subtree.base, GeneralName::DirectoryName(name) if name.iter().next().is_some())
    })
}

impl Pki {
    /// `None` for CAs that have taken over no cluster.
    pub fn transition(&self) -> Result<Option<Transition>, CertError> {
        Ok(Transition::of(&self.revoked_serials()?))
    }

    pub fn is_in_transition(&self) -> Result<bool, CertError> {
        Ok(self.transition()?.is_some_and(|stage| stage != Transition::Closed))
    }

    /// Records that these CAs take over the cluster `id`.
    pub fn open_transition(&self, id: u64) -> Result<(), CertError> {
        let entries = BTreeSet::from([Transition::Open.entry(), Transition::entry_of_cluster(id)]);
        self.revoke_all(&[], |_| entries.clone()).map(drop)
    }

    pub fn advance_transition(&self, stage: Transition) -> Result<(), CertError> {
        self.revoke_all(&[], |_| BTreeSet::from([stage.entry()])).map(drop)
    }

    /// Has the old CA sign the root, as a root signs its successor in a rotation. Servers then verify
    /// for clients that know only the old CA. Call it before any certificate is issued.
    pub fn succeed(&self, old: &OldCa) -> Result<(), CertError> {
        let root = self.load(&self.cas.root(), &self.cas.root_key())?;
        let key = super::rotation::key_in(&self.cas.root_key())?;
        let signed = old.ca.successor_for_servers(root.name(), self.until(root.until()), key)?;
        let shortcut = self.cross(&self.cas, |name, validity, key| {
            old.ca.subordinate_for_servers(name, validity, key)
        })?;
        let chain = to_pem(&old.chain);
        write_all(&[
            New::private(&self.cas.cross(), &(shortcut + &chain), self.ca_owner),
            New::private(
                &self.cas.succession(),
                &(signed.certificate().to_owned() + &chain),
                self.ca_owner,
            ),
        ])
    }

    /// Adds CAs to the roots that clients trust, for as long as members present old certificates.
    pub fn trust_old_cas(&self, cas: &[CertificateInfo]) -> Result<(), CertError> {
        let own = certificates_in(&self.cas.root()).into_iter().take(1);
        let roots = to_pem(&Vec::from_iter(own.chain(cas.iter().cloned())));
        write_all(&[New::public(&self.cas.root(), &roots, self.cas_owner)])
    }

    /// Takes back [`Self::trust_old_cas`] once the transition is closed. Each issuer does that for
    /// itself, so that all of them arrive at the same generation.
    pub fn drop_old_cas(&self) -> Result<(), CertError> {
        let roots = certificates_in(&self.cas.root());
        let has_old = roots.iter().skip(1).any(|root| !root.common_name.starts_with(ROOT_NAME));
        let is_settled = self.trusted()?.phase == Phase::Settled;
        if has_old && is_settled && self.transition()? == Some(Transition::Closed) {
            self.advance(Phase::Settled)?;
            self.trust_old_cas(&[])?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rcgen::{
        BasicConstraints, CertificateParams, CidrSubnet, DnType, GeneralSubtree, IsCa,
        NameConstraints,
    };

    use super::*;
    use crate::certs::{Layout, Lifetimes, RootKey, read};
    use etcd_net::transport::verify_chain;

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    /// Writes a CA to `old.crt`, and returns its key in PEM and a server certificate.
    fn old_ca(
        dir: &Path,
        change: impl Fn(&mut CertificateParams),
    ) -> (String, Vec<CertificateInfo>) {
        let key = Key::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(NEEDED_PATH_LENGTH as u8));
        change(&mut params);
        std::fs::write(dir.join("old.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
        let secret = key.secret().expose().to_owned();
        let server = CertificateParams::new(["db1.example.org".to_owned()]).unwrap();
        let server = server.signed_by(&Key::generate().unwrap(), &rcgen::Issuer::new(params, key));
        (secret, CertificateInfo::from_pem("", &server.unwrap().pem()).unwrap())
    }

    fn load(dir: &Path, change: impl Fn(&mut CertificateParams)) -> Result<OldCa, String> {
        let (key, served) = old_ca(dir, change);
        load_with(dir, &key, &served)
    }

    fn load_with(dir: &Path, key: &str, served: &[CertificateInfo]) -> Result<OldCa, String> {
        let hosts = ["db1.example.org", "10.0.0.1", "127.0.0.1"].map(str::to_owned).to_vec();
        let known = certificates_in(&dir.join("old.crt"));
        OldCa::new(Key::from_pem("", key).unwrap(), served, &known, hosts, NOW)
    }

    /// Like [`old_ca`], but for an intermediate CA, which shares `old.crt` with its changed root.
    fn old_intermediate(dir: &Path, change: Change) -> (String, Vec<CertificateInfo>) {
        let root_key = old_ca(dir, |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            change(params);
        });
        let root = read(&dir.join("old.crt")).unwrap().unwrap();
        let root = Ca::load("", &root, Key::from_pem("", &root_key.0).unwrap()).unwrap();
        let validity = Validity::starting(NOW, Lifetimes::default().ca);
        let ca = root.successor("intermediate", validity, Key::generate().unwrap()).unwrap();
        let both = ca.certificate().to_owned() + root.certificate();
        std::fs::write(dir.join("old.crt"), both).unwrap();
        let common_name = "db1".to_owned();
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Server, validity };
        let served = CertificateInfo::from_pem("", &ca.issue(&leaf).unwrap().certificate);
        (ca.key().expose().to_owned(), served.unwrap())
    }

    fn permit_only(params: &mut CertificateParams, subtree: GeneralSubtree) {
        let permitted_subtrees = vec![subtree];
        params.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }

    fn permit_only_a_subnet(params: &mut CertificateParams) {
        permit_only(
            params,
            GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8)),
        );
    }

    fn repeat_attribute(params: &mut CertificateParams) {
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "second");
    }

    #[test]
    fn the_old_ca_vouches_for_the_new_servers_and_for_no_client() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(Layout::of(&dir.path().join("pki")), None, NOW).unwrap();
        pki.ensure_cas(Lifetimes::default().ca, false).unwrap();
        pki.succeed(&load(dir.path(), |_| {}).unwrap()).unwrap();
        for (purpose, is_vouched) in [(Purpose::Server, true), (Purpose::Client, false)] {
            let files = pki.layout().pair(purpose, "app");
            let validity = pki.validity(TRIAL_LIFE);
            let leaf = Leaf { common_name: "app".to_owned(), hosts: Vec::new(), purpose, validity };
            pki.ensure_leaf(&files, &leaf, false).unwrap();
            let chain =
                Vec::from_iter(certificates_in(&files.certificate).into_iter().map(|it| it.der));
            let verify =
                |ca: &Path| verify_chain(&chain, ca, !is_vouched, NOW.as_secs().cast_signed());
            assert_eq!(verify(&pki.layout().root()), Ok(()));
            assert_eq!(verify(&dir.path().join("old.crt")).is_ok(), is_vouched);
        }
    }

    type Change = fn(&mut CertificateParams);

    #[test]
    fn a_ca_that_cannot_serve_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let cases: [(Change, &str); 6] = [
            (|it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)), "pathlen:1"),
            (|it| it.not_after = rcgen::date_time_ymd(2020, 1, 1), "has expired"),
            (repeat_attribute, "cannot be reproduced"),
            (
                |params| permit_only(params, GeneralSubtree::DnsName("example.org".to_owned())),
                "etcd.invalid",
            ),
            (permit_only_a_subnet, "\"127.0.0.1\" is not permitted"),
            (
                |params| {
                    let own_name = params.distinguished_name.clone();
                    permit_only(params, GeneralSubtree::DirectoryName(own_name));
                },
                "only certain subjects",
            ),
        ];
        for (change, expected) in cases {
            let why = load(dir.path(), change).err().unwrap();
            assert!(why.contains(expected), "{why}");
        }
    }

    #[test]
    fn the_root_in_the_file_of_an_intermediate_ca_counts_too() {
        let dir = tempfile::tempdir().unwrap();
        let cases: [(Change, Option<&str>); 4] = [
            (|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(3)), None),
            (
                |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(2)),
                Some("path length"),
            ),
            (
                |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)),
                Some("path length"),
            ),
            (permit_only_a_subnet, Some("\"127.0.0.1\" is not permitted")),
        ];
        for (change, expected) in cases {
            let (key, served) = old_intermediate(dir.path(), change);
            let both = certificates_in(&dir.path().join("old.crt"));
            assert_eq!(cas_above(&served, &both), both);
            match (load_with(dir.path(), &key, &served).err(), expected) {
                (Some(why), Some(expected)) => assert!(why.contains(expected), "{why}"),
                (why, expected) => assert_eq!(why.as_deref(), expected),
            }
        }
    }

    #[test]
    fn such_a_ca_is_no_root_for_a_recovery_either() {
        let dir = tempfile::tempdir().unwrap();
        let cases: [(Change, &str); 2] = [
            (|it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), "pathlen:0"),
            (repeat_attribute, "cannot be reproduced"),
        ];
        for (change, expected) in cases {
            let key = Key::from_pem("", &old_ca(dir.path(), change).0).unwrap();
            let roots = read(&dir.path().join("old.crt")).unwrap().unwrap();
            let why = RootKey::new(key, &roots, NOW).err().unwrap().to_string();
            assert!(why.contains(expected), "{why}");
        }
    }

    #[test]
    fn clients_trust_the_old_ca_until_the_transition_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(Layout::of(&dir.path().join("pki")), None, NOW).unwrap();
        pki.ensure_cas(Lifetimes::default().ca, false).unwrap();
        old_ca(dir.path(), |_| {});
        pki.trust_old_cas(&certificates_in(&dir.path().join("old.crt"))).unwrap();
        pki.open_transition(7).unwrap();
        for (stage, expected) in [
            (Transition::Closing, (2, 1)),
            (Transition::Closed, (1, 2)),
            (Transition::Closed, (1, 2)),
        ] {
            pki.advance_transition(stage).unwrap();
            pki.drop_old_cas().unwrap();
            assert_eq!(
                (certificates_in(&pki.layout().root()).len(), pki.trusted().unwrap().generation),
                expected
            );
        }
    }
}
