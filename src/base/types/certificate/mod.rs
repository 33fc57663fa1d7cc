//! The fields of an X.509 certificate (RFC 5280) that the server and the tools use.

mod holder;
mod inspect;
mod role;

use std::net::IpAddr;

use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer;
use x509_parser::x509::{X509Name, X509Version};

pub use self::holder::{
    ADMIN, ALL_MACHINES, GENERATION_DOMAIN, HOLDER_DOMAIN, ISSUER_NAME, ISSUER_USER,
    MACHINE_DOMAIN, Scope, clients_of, holder_serial, is_identity_entry, is_reserved, issuer_mark,
    named_entry,
};
pub use self::inspect::{InvalidCertificate, member_mark, name_of};
pub use self::role::{
    BuiltInCa, CLIENT_CA_NAME, CertificateRole, PEER_CA_NAME, ROLE_DOMAIN, ROOT_CA_NAME,
    is_issuing_ca_name, is_role_mark,
};
use super::clock::rfc3339;
use super::hosts::{SERVER_URI, name_matches};
use super::url::Url;

/// The header by which a gateway or proxy says that its certificate is not that of the caller. The
/// Go etcd obeys it too.
pub const GATEWAY_MARK: &str = "grpcgateway-accept";

/// An IP address that a certificate lists only as a DNS name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the certificate lists the address {0} as a DNS name, which clients do not match; have it \
     issued with the subject alternative name IP:{0}"
)]
pub struct AddressAsName(pub IpAddr);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The subject's common name; empty if there is none, and the last of several, as in Go.
    pub common_name: String,
    /// The subject's distinguished name, `CN=name, O=…`.
    pub subject: String,
    /// `dns_names` and `ip_addresses` together as text, in the certificate's order.
    pub hosts: Vec<String>,
    pub dns_names: Vec<String>,
    pub ip_addresses: Vec<IpAddr>,
    pub uris: Vec<String>,
    /// The issuer's distinguished name.
    pub issuer: String,
    pub issuer_name: String,
    /// The serial number without leading zeros.
    pub serial: Vec<u8>,
    /// First second of validity, Unix time.
    pub not_before: i64,
    /// Last second of validity, Unix time.
    pub not_after: i64,
    /// Also true of a self-issued version 1 certificate, which can have no basic constraints.
    pub is_ca: bool,
    /// The path length constraint: how many intermediate CAs may follow this one.
    pub path_length: Option<u32>,
    /// Whether the extended key usage allows `serverAuth`.
    pub serves: bool,
    /// Whether the extended key usage allows `clientAuth` and [`SERVER_URI`] is not among the SANs.
    pub connects: bool,
    /// The bits of `subjectPublicKey`.
    pub public_key: Vec<u8>,
    /// The `SubjectPublicKeyInfo` in DER, which key pins are computed from.
    pub spki: Vec<u8>,
    /// The subject key identifier.
    pub key_id: Option<Vec<u8>>,
    /// The key identifier in the authority key identifier extension.
    pub issuer_key_id: Option<Vec<u8>>,
    pub der: Vec<u8>,
}

impl CertificateInfo {
    pub fn parse(der: &[u8]) -> Result<Self, String> {
        let (_, parsed) = X509Certificate::from_der(der)
            .map_err(|_| "not an X.509 certificate, or a damaged one".to_owned())?;
        let is_old_root =
            parsed.version() == X509Version::V1 && parsed.subject() == parsed.issuer();
        let usage = parsed.extended_key_usage().ok().flatten().map(|found| found.value);
        let constraints = parsed.basic_constraints().ok().flatten();
        let mut info = Self {
            common_name: common_name(parsed.subject()).unwrap_or_default(),
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            issuer_name: common_name(parsed.issuer()).unwrap_or_default(),
            serial: without_leading_zeros(parsed.raw_serial()).to_vec(),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            is_ca: parsed.is_ca() || is_old_root,
            path_length: constraints.and_then(|found| found.value.path_len_constraint),
            serves: usage.is_none_or(|usage| usage.any || usage.server_auth),
            connects: usage.is_none_or(|usage| usage.any || usage.client_auth),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
            spki: parsed.public_key().raw.to_vec(),
            der: der.to_vec(),
            ..Self::default()
        };
        let names = parsed.subject_alternative_name().ok().flatten();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            info.hosts.extend(san_host(name));
            match name {
                GeneralName::DNSName(name) => info.dns_names.push((*name).to_owned()),
                GeneralName::URI(uri) => info.uris.push((*uri).to_owned()),
                GeneralName::IPAddress(bytes) => info.ip_addresses.extend(ip_address(bytes)),
                _ => {}
            }
        }
        info.connects &= !info.uris.iter().any(|uri| uri == SERVER_URI);
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => info.key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    info.issuer_key_id = id.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        Ok(info)
    }

    /// The etcd user that the certificate authenticates: its common name. A SPIFFE certificate has
    /// none, and is known by its first URI.
    pub fn user(&self) -> &str {
        match self.uris.first() {
            Some(uri) if self.common_name.is_empty() => uri,
            _ => &self.common_name,
        }
    }

    /// Whether one of the DNS SANs matches `host`.
    pub fn has_dns_name(&self, host: &str) -> bool {
        self.dns_names.iter().any(|name| name_matches(name, host))
    }

    /// Whether the certificate is valid for a host name or an IP address (RFC 6125).
    pub fn is_for(&self, wanted: &str) -> bool {
        let wanted = wanted.trim_start_matches('[').trim_end_matches(']');
        if let Ok(address) = wanted.parse::<IpAddr>() {
            let is_listed = self.hosts.iter().any(|host| host.parse() == Ok(address));
            return is_listed && self.address_as_name(wanted).is_none();
        }
        let wanted = wanted.trim_end_matches('.');
        self.hosts.iter().any(|host| name_matches(host, wanted))
    }

    /// Whether the certificate is valid for the host of one of these URLs.
    pub fn is_for_any(&self, urls: &[String]) -> bool {
        urls.iter().any(|url| Url::parse(url).is_ok_and(|url| self.is_for(url.host())))
    }

    /// Whether `host` is an address that is among the DNS SANs, and not among the IP SANs.
    pub fn address_as_name(&self, host: &str) -> Option<AddressAsName> {
        let address = host.trim_matches(['[', ']']).parse().ok()?;
        let is_name = self.dns_names.iter().any(|name| name.parse() == Ok(address));
        (is_name && !self.ip_addresses.contains(&address)).then_some(AddressAsName(address))
    }

    /// Why the certificate is not valid at `now`, Unix seconds; `None` when it is.
    pub fn invalid_at(&self, now: i64) -> Option<String> {
        if now > self.not_after {
            let ago = format_span(now - self.not_after);
            let end = rfc3339(self.not_after);
            let now = rfc3339(now);
            return Some(format!(
                "it expired {ago} ago, at {end}; this machine's clock says {now}"
            ));
        }
        (now < self.not_before).then(|| {
            let begin = rfc3339(self.not_before);
            let wait = format_span(self.not_before - now);
            let now = rfc3339(now);
            format!("it becomes valid in {wait}, at {begin}; this machine's clock says {now}")
        })
    }
}

/// The last common name, in any string type that Go decodes; old CAs use Teletex and BMP.
fn common_name(name: &X509Name<'_>) -> Option<String> {
    let part = name.iter_common_name().last()?;
    let bytes = part.as_slice();
    match part.attr_value().tag() {
        // Teletex is Latin-1 in practice, whose code points equal Unicode's.
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (pairs, _) = bytes.as_chunks::<2>();
            let units: Vec<u16> = pairs.iter().copied().map(u16::from_be_bytes).collect();
            String::from_utf16(&units).ok()
        }
        _ => part.as_str().ok().map(str::to_owned),
    }
}

/// A DNS or IP address SAN as text; `None` for other kinds.
pub fn san_host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => ip_address(bytes).map(|address| address.to_string()),
        _ => None,
    }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Formats seconds as minutes, hours or days.
pub fn format_span(seconds: i64) -> String {
    match seconds {
        0..7200 => format!("{} minutes", seconds / 60),
        7200..172_800 => format!("{} hours", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Strips the leading zero bytes that DER adds to keep an integer positive.
pub fn without_leading_zeros(serial: &[u8]) -> &[u8] {
    let first = serial.iter().position(|byte| *byte != 0).unwrap_or(serial.len());
    serial.get(first..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rcgen::string::{BmpString, TeletexString};
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair, SanType};

    use super::*;

    #[test]
    fn the_user_is_the_common_name_or_else_the_first_uri() {
        let mut params = CertificateParams::new(vec!["app.example.org".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "app");
        let uri = "spiffe://example.org/app";
        params.subject_alt_names.push(SanType::URI(uri.try_into().unwrap()));
        let made = params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap();
        let read = CertificateInfo::parse(made.der()).unwrap();
        assert_eq!((&*read.common_name, &*read.uris), ("app", &[uri.to_owned()][..]));
        assert_eq!((&*read.dns_names, read.user()), (&["app.example.org".to_owned()][..], "app"));
        let nameless = CertificateInfo { common_name: String::new(), ..read };
        assert_eq!(nameless.user(), uri);
        assert_eq!(CertificateInfo::default().user(), "");
    }

    #[test]
    fn of_several_common_names_the_last_counts_however_it_is_written() {
        for last in [
            DnValue::Utf8String("bob".to_owned()),
            DnValue::BmpString(BmpString::try_from("bob").unwrap()),
            DnValue::TeletexString(TeletexString::try_from("bob").unwrap()),
        ] {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, "alice");
            // Add the second common name by its OID, or rcgen would replace the first one.
            params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), last);
            let made = params
                .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap();
            assert_eq!(CertificateInfo::parse(made.der()).unwrap().user(), "bob");
        }
    }
}
