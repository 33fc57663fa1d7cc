//! Path validation of unusual certificates that other tools make, each with a forged counterpart.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SigningKey,
};
use time::OffsetDateTime;

use super::*;
use crate::transport::tls::provider;
use etcd_base::types::der;
use etcd_base::types::tls_settings::TlsLimits;

const NOW: i64 = 1_800_000_000;
const DAY: i64 = 86_400;

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec![format!("{name}.example")]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    set_dates(&mut params, -DAY, DAY);
    params
}

fn set_dates(params: &mut CertificateParams, from: i64, until: i64) {
    let moment = |seconds| OffsetDateTime::from_unix_timestamp(NOW + seconds).unwrap();
    params.not_before = moment(from);
    params.not_after = moment(until);
}

/// A test CA whose parameters each case can change.
struct Signer {
    der: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl Signer {
    fn new(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let (params, key) = Self::parts(name, change);
        let der = params.self_signed(&key).unwrap().der().clone();
        Self { der, issuer: Issuer::new(params, key) }
    }

    fn below(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let (params, key) = Self::parts(name, change);
        let der = params.signed_by(&key, &self.issuer).unwrap().der().clone();
        Self { der, issuer: Issuer::new(params, key) }
    }

    fn parts(
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> (CertificateParams, KeyPair) {
        let mut params = params(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        (params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
    }

    fn leaf(&self, change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut params = params("leaf");
        change(&mut params);
        params
            .signed_by(
                &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
                &self.issuer,
            )
            .unwrap()
            .der()
            .clone()
    }

    /// An X.509 v1 certificate, as `openssl x509 -req -CA` makes without extensions. rcgen cannot
    /// write one, so a v3 certificate is stripped and signed again.
    fn old(&self) -> CertificateDer<'static> {
        let new = self.leaf(|_| {});
        let (_, content, _) = der::read(&new).unwrap();
        let mut parts = der::each(content);
        let (_, fields) = parts.next().unwrap();
        let (_, algorithm) = parts.next().unwrap();
        let mut inner = Vec::new();
        for (tag, field) in der::each(fields).filter(|(tag, _)| *tag != 0xa0 && *tag != 0xa3) {
            der::write(&mut inner, tag, field);
        }
        let mut signed = Vec::new();
        der::write(&mut signed, der::SEQUENCE, &inner);
        let signature = self.issuer.key().sign(&signed).unwrap();
        der::write(&mut signed, der::SEQUENCE, algorithm);
        der::write(&mut signed, 3, &[&[0], &signature[..]].concat());
        let mut whole = Vec::new();
        der::write(&mut whole, der::SEQUENCE, &signed);
        whole.into()
    }
}

fn verify(
    trusted: &[&CertificateDer<'static>],
    presented: &[&CertificateDer<'static>],
    purpose: Purpose,
) -> Result<(), String> {
    let mut roots = Roots::default();
    trusted.iter().for_each(|der| roots.add(der).unwrap());
    let provider = provider::choose(&TlsLimits::default());
    let others: Vec<_> = presented[1..].iter().map(|der| (*der).clone()).collect();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW.cast_unsigned()));
    let known = provider.signature_verification_algorithms.all;
    roots.check(presented[0], &others, now, purpose, known).map_err(|error| error.to_string())
}

use Purpose::{Client, Server};

#[test]
fn a_trusted_certificate_may_be_its_own_leaf() {
    let all = Signer::new("all", |_| {});
    assert_eq!(verify(&[&all.der], &[&all.der], Server), Ok(()));
    assert_eq!(verify(&[&all.der], &[&all.der], Client), Ok(()));
    // A certificate with the same name but another key is not trusted.
    let other = Signer::new("all", |_| {});
    assert!(verify(&[&all.der], &[&other.der], Client).is_err());
    // Key usage and validity apply to a directly trusted certificate as well.
    let server = Signer::new("all", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    assert_eq!(verify(&[&server.der], &[&server.der], Server), Ok(()));
    assert!(verify(&[&server.der], &[&server.der], Client).is_err());
    let over = Signer::new("all", |params| set_dates(params, -2 * DAY, -DAY));
    assert!(verify(&[&over.der], &[&over.der], Server).unwrap_err().contains("expired"));
}

#[test]
fn a_leaf_may_be_a_ca_or_x509_v1_if_its_signature_is_valid() {
    let root = Signer::new("root", |_| {});
    let stranger = Signer::new("root", |_| {});
    let as_ca = |signer: &Signer| signer.below("leaf", |_| {}).der;
    for (good, forged) in [(as_ca(&root), as_ca(&stranger)), (root.old(), stranger.old())] {
        assert_eq!(verify(&[&root.der], &[&good], Client), Ok(()));
        assert!(verify(&[&root.der], &[&forged], Client).is_err());
        // A tampered certificate is rejected although webpki sees a re-encoded copy of it.
        let mut changed = good.to_vec();
        let name = changed.windows(4).position(|window| window == b"leaf").unwrap();
        changed[name] = b'L';
        assert!(verify(&[&root.der], &[&changed.into()], Client).is_err());
    }
}

#[test]
fn a_copy_of_a_ca_without_its_constraints_does_not_lift_them() {
    let root = Signer::new("root", |_| {});
    let middle = root.below("middle", |params| {
        params.name_constraints = Some(rcgen::NameConstraints {
            permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("corp.test".to_owned())],
            excluded_subtrees: Vec::new(),
        });
    });
    let outside = middle.leaf(|_| {});
    let chain = NormalizedChain::of(&outside, std::slice::from_ref(&middle.der));
    let copy = chain.intermediates().remove(0).into_owned();
    assert_ne!(copy, middle.der);
    for [first, second] in [[&copy, &middle.der], [&middle.der, &copy], [&copy, &copy]] {
        assert!(verify(&[&root.der], &[&outside, first, second], Client).is_err());
    }
}

#[test]
fn an_unknown_critical_extension_is_refused_by_name_wherever_it_is() {
    let mark = |params: &mut CertificateParams| {
        let mut extension = rcgen::CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0]);
        extension.set_criticality(true);
        params.custom_extensions.push(extension);
    };
    let root = Signer::new("root", |_| {});
    let leaf = root.leaf(mark);
    let middle = root.below("middle", mark);
    let below_middle = middle.leaf(|_| {});
    for refused in [
        verify(&[&root.der], &[&leaf], Client),
        verify(&[&leaf], &[&leaf], Client),
        verify(&[&root.der], &[&below_middle, &middle.der], Client),
        verify(&[&middle.der], &[&below_middle], Client),
    ] {
        assert!(refused.as_ref().is_err_and(|error| error.contains("1.2.3")), "{refused:?}");
    }
}

#[test]
fn only_cas_may_sign() {
    let root = Signer::new("root", |_| {});
    let plain = root.below("plain", |params| params.is_ca = IsCa::NoCa);
    let leaf = plain.leaf(|_| {});
    assert!(verify(&[&root.der], &[&leaf, &plain.der], Client).is_err());
    assert!(verify(&[&plain.der], &[&leaf], Client).is_err());
    assert_eq!(verify(&[&plain.der], &[&plain.der], Client), Ok(()));
    let old = root.old();
    assert!(verify(&[&root.der], &[&leaf, &old], Client).is_err());
    // This CA may sign CRLs but not certificates.
    let lists = Signer::new("lists", |params| params.key_usages = vec![KeyUsagePurpose::CrlSign]);
    assert!(verify(&[&lists.der], &[&lists.leaf(|_| {})], Client).is_err());
}

#[test]
fn trust_anchors_expire_and_limit_the_path_length() {
    let over = Signer::new("over", |params| set_dates(params, -2 * DAY, -DAY));
    let leaf = over.leaf(|_| {});
    assert!(verify(&[&over.der], &[&leaf], Client).unwrap_err().contains("expired"));
    let ahead = Signer::new("ahead", |params| set_dates(params, DAY, 2 * DAY));
    assert!(verify(&[&ahead.der], &[&ahead.leaf(|_| {})], Client).is_err());
    let limited = |path_length| {
        let limit = IsCa::Ca(BasicConstraints::Constrained(path_length));
        let root = Signer::new("limited", |params| params.is_ca = limit);
        let middle = root.below("middle", |_| {});
        verify(&[&root.der], &[&middle.leaf(|_| {}), &middle.der], Client)
    };
    assert_eq!(limited(1), Ok(()));
    assert!(limited(0).is_err());
}

#[test]
fn extended_key_usage_is_enforced_and_any_matches_all() {
    let root = Signer::new("root", |_| {});
    for (purposes, server, client) in [
        (vec![], true, true),
        (vec![ExtendedKeyUsagePurpose::Any], true, true),
        (vec![ExtendedKeyUsagePurpose::ClientAuth], false, true),
        (vec![ExtendedKeyUsagePurpose::CodeSigning], false, false),
    ] {
        let leaf = root.leaf(|params| params.extended_key_usages = purposes.clone());
        assert_eq!(verify(&[&root.der], &[&leaf], Server).is_ok(), server, "{purposes:?}");
        assert_eq!(verify(&[&root.der], &[&leaf], Client).is_ok(), client, "{purposes:?}");
    }
}
