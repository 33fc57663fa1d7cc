//! Readable texts for the certificate errors that rustls and webpki only print with `Debug`. They
//! begin as Go's do, which operators search for, and end with a remedy.

use std::net::IpAddr;

use rustls::pki_types::{ServerName, UnixTime};
use rustls::{CertificateError, OtherError};
use x509_parser::asn1_rs::{FromDer, Oid};

use super::chain::Refusal;
use super::handshake_errors::in_words;
use etcd_base::types::certificate::{AddressAsName, is_reserved};
use etcd_base::types::clock::rfc3339;

const VERIFIED: &str = "have the certificate signed with SHA-256, SHA-384 or SHA-512 by an RSA \
    or ECDSA (P-224, P-256, P-384, P-521) key; Ed25519 signatures are also supported";
const MALFORMED: &str = "malformed certificate; have the CA issue it again";

pub(crate) fn describe(problem: &CertificateError) -> String {
    let text = match problem {
        CertificateError::UnknownIssuer => "certificate signed by unknown authority",
        CertificateError::BadSignature => {
            "certificate signed by unknown authority: a signature is invalid, as when a trusted CA \
             has the issuer's name but another key"
        }
        CertificateError::ExpiredContext { time, not_after } => {
            &outside_validity(*time, "after", *not_after)
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            &outside_validity(*time, "before", *not_before)
        }
        CertificateError::Revoked => "the certificate was revoked",
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "certificate specifies an incompatible key usage; a server needs serverAuth, and a \
             client clientAuth"
        }
        CertificateError::NotValidForName => "certificate is not valid for the requested name",
        CertificateError::NotValidForNameContext { expected, presented } => {
            &wrong_name(expected, &hosts_in(presented))
        }
        CertificateError::ApplicationVerificationFailure => {
            "the certificate has none of the allowed names; compare it with \
             --peer-cert-allowed-cn and --peer-cert-allowed-hostname"
        }
        CertificateError::BadEncoding => MALFORMED,
        CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id, ..
        } => &unsupported(signature_algorithm_id),
        CertificateError::Other(OtherError(inner)) => {
            if let Some(error) = inner.downcast_ref::<webpki::Error>() {
                &of_webpki(error)
            } else {
                &inner.downcast_ref().map_or_else(|| in_words(inner), Refusal::to_string)
            }
        }
        other => &in_words(other),
    };
    format!("x509: {text}")
}

pub(super) fn of_webpki(error: &webpki::Error) -> String {
    use webpki::Error;
    let text = match error {
        Error::UnsupportedSignatureAlgorithmContext(context) => {
            &unsupported(&context.signature_algorithm_id)
        }
        Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            &format!("cannot verify signature: the CA has an unsupported kind of key; {VERIFIED}")
        }
        Error::EndEntityUsedAsCa => {
            "certificate is not authorized to sign other certificates; a CA needs CA:TRUE and the \
             key usage keyCertSign, and a version 1 CA must be in the trusted CA file"
        }
        Error::PathLenConstraintViolated => "too many intermediates for path length constraint",
        Error::MaximumPathDepthExceeded => "the chain has more than six intermediate CAs",
        Error::BadDer | Error::BadDerTime | Error::TrailingData(_) => MALFORMED,
        other => &format!("{MALFORMED} ({})", in_words(other)),
    };
    text.to_owned()
}

fn outside_validity(now: UnixTime, relation: &str, limit: UnixTime) -> String {
    let [now, limit] = [now, limit].map(|time| rfc3339(time.as_secs().cast_signed()));
    format!("certificate has expired or is not yet valid: current time {now} is {relation} {limit}")
}

/// The names and addresses among the SANs of an error, which rustls lists as `DnsName("db1")`.
pub(super) fn hosts_in(presented: &[String]) -> Vec<String> {
    let hosts = presented.iter().filter_map(|name| {
        let (kind, host) = name.strip_suffix(')')?.split_once('(')?;
        matches!(kind, "DnsName" | "IpAddress").then(|| host.trim_matches('"').to_owned())
    });
    hosts.filter(|host| !is_reserved(host)).collect()
}

/// A certificate that is refused for an address which it lists must have that as a DNS name.
pub(super) fn address_as_name(
    expected: &ServerName<'_>,
    hosts: &[String],
) -> Option<AddressAsName> {
    let ServerName::IpAddress(address) = expected else { return None };
    let address = IpAddr::from(*address);
    hosts.iter().any(|host| host.parse() == Ok(address)).then_some(AddressAsName(address))
}

fn wrong_name(expected: &ServerName<'_>, hosts: &[String]) -> String {
    let name = expected.to_str();
    match address_as_name(expected, hosts) {
        Some(mistake) => format!("cannot validate certificate for {name}: {mistake}"),
        None if hosts.is_empty() => {
            format!("certificate is not valid for any names, but wanted to match {name}")
        }
        None => format!("certificate is valid for {}, not {name}", hosts.join(", ")),
    }
}

fn unsupported(identifier: &[u8]) -> String {
    let oid = Oid::from_der(identifier).map(|(_, oid)| oid.to_id_string()).unwrap_or_default();
    let why = match oid.as_str() {
        "1.2.840.113549.1.1.4" => "insecure algorithm MD5-RSA",
        "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => "insecure algorithm SHA1-RSA",
        "1.2.840.10045.4.1" => "insecure algorithm ECDSA-SHA1",
        "1.2.840.113549.1.1.10" => {
            "an RSA-PSS signature must use the same hash for the message and for MGF1, and a salt as long as that hash"
        }
        oid => &format!("algorithm unimplemented (OID {oid})"),
    };
    format!("cannot verify signature: {why}; {VERIFIED}")
}

#[cfg(test)]
mod tests {
    use rustls::client::verify_server_name;
    use rustls::server::ParsedCertificate;

    use super::*;

    #[test]
    fn a_wrong_name_is_explained_with_the_names_of_the_certificate() {
        let hosts = ["db1", "10.0.0.1", "monitor.role.etcd.invalid"].map(str::to_owned);
        let mut params = rcgen::CertificateParams::new(hosts).unwrap();
        params.subject_alt_names.push(rcgen::SanType::DnsName("10.0.0.2".try_into().unwrap()));
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let parsed = ParsedCertificate::try_from(certificate.der()).unwrap();
        for (host, expected) in [
            ("db2", "x509: certificate is valid for db1, 10.0.0.1, 10.0.0.2, not db2"),
            ("10.0.0.3", "x509: certificate is valid for db1, 10.0.0.1, 10.0.0.2, not 10.0.0.3"),
            ("10.0.0.2", "lists the address 10.0.0.2 as a DNS name"),
        ] {
            let error = verify_server_name(&parsed, &host.try_into().unwrap()).unwrap_err();
            let rustls::Error::InvalidCertificate(problem) = error else { panic!("{error}") };
            assert!(describe(&problem).contains(expected), "{}", describe(&problem));
        }
    }
}
