//! The self-signed certificate of `--auto-tls`, which encrypts without authenticating.
//!
//! It is stored where etcd stores it (`<data-dir>/fixtures/client`) and reused at the next start.
//! It is regenerated when it nears expiry or no longer covers the listen addresses; etcd keeps an
//! expired one for ever, which breaks every client.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose,
};

use super::issue::{Validity, serial, set_validity};
use super::key::{Key, Secret};
use super::store::{write_certificate, write_key};
use super::{CertError, Present, Reason, TrustState, Verdict, Wanted, verdict};
use etcd_base::files::FileText;

const YEAR: Duration = Duration::from_secs(365 * 86_400);
/// The subject organisation of etcd's self-signed certificates.
const ORGANISATION: &str = "etcd";

/// The paths of a self-signed certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Why the certificate and key were generated just now; `None` if existing ones were reused.
    pub made_because: Option<&'static str>,
}

/// Ensures that `dir` holds a self-signed certificate for `hosts` (names or addresses without
/// ports); generates one for `years` years if not.
pub fn ensure_self_signed(
    dir: &Path,
    hosts: &[String],
    years: u32,
    now: Duration,
) -> Result<Pair, CertError> {
    let certificate = dir.join("cert.pem");
    let key = dir.join("key.pem");
    let hosts = reachable_names(hosts);
    let made_because = reason_to_regenerate(&certificate, &key, &hosts, now);
    if made_because.is_some() {
        let mut builder = fs::DirBuilder::new();
        builder
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|source| CertError::Write { path: dir.to_owned(), source })?;
        let (text, secret) = make(&hosts, years.max(1), now)?;
        // Write the certificate first: a new key beside the old certificate would look like a
        // mismatch.
        write_certificate(&certificate, &text)?;
        write_key(&key, &secret)?;
    }
    Ok(Pair { certificate, key, made_because })
}

/// The SANs for a set of listen hosts; listening on all addresses adds the loopback names.
fn reachable_names(hosts: &[String]) -> Vec<String> {
    let mut names: Vec<String> = hosts.iter().filter(|host| !host.is_empty()).cloned().collect();
    let everywhere = |host: &String| {
        host.is_empty() || host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
    };
    if hosts.is_empty() || hosts.iter().any(everywhere) {
        names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    }
    names.sort_unstable();
    names.dedup();
    names
}

fn make(hosts: &[String], years: u32, now: Duration) -> Result<(String, Secret), CertError> {
    let subject = hosts.join(",");
    let to_error = |source| CertError::Generate { subject: subject.clone(), source };
    let key = Key::generate()?;
    let mut params = CertificateParams::new(hosts.to_vec()).map_err(to_error)?;
    let validity = Validity::starting(now, YEAR * years);
    set_validity(&mut params, validity, &subject)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, ORGANISATION);
    params.serial_number = Some(serial(&key, validity));
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let certificate = params.self_signed(&key).map_err(to_error)?;
    Ok((certificate.pem(), key.secret()))
}

/// Why the self-signed certificate and key on disk cannot be reused; `None` if they can.
fn reason_to_regenerate(
    certificate: &Path,
    key: &Path,
    hosts: &[String],
    now: Duration,
) -> Option<&'static str> {
    let (Ok(certificate), Ok(mode)) = (fs::read(certificate), fs::metadata(key)) else {
        return Some("no certificate exists yet");
    };
    if mode.permissions().mode() & 0o007 != 0 {
        return Some("the key file was accessible to other users");
    }
    if mode.permissions().mode() & 0o070 != 0 {
        // Kubernetes's `fsGroup` makes every file group-accessible at each mount, so just restore
        // the mode.
        let _ = fs::set_permissions(key, fs::Permissions::from_mode(0o600));
    }
    let Ok(Some(key)) = Key::read(key) else {
        return Some("the key on disk has an unsupported type");
    };
    let present = Present::from_pem(&FileText::decode(&certificate).lossy(), Some(key.public()));
    let wanted = Wanted::hosts(hosts.to_vec());
    match verdict(&present, &wanted, &TrustState::default(), now.as_secs().cast_signed()) {
        Verdict::Keep { .. } => None,
        Verdict::Replace(Reason::Missing) => Some("the certificate on disk is damaged"),
        Verdict::Replace(Reason::OtherKey) => {
            Some("certificate and key on disk do not belong together")
        }
        Verdict::Replace(Reason::MissingHost(_)) => Some("the listening addresses changed"),
        Verdict::Replace(Reason::NotYetValid) => Some("the certificate on disk is not valid yet"),
        Verdict::Replace(_) => Some("the certificate on disk expires soon or has expired"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    fn ensure(dir: &Path, hosts: &[&str], now: Duration) -> Pair {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        ensure_self_signed(dir, &hosts, 1, now).unwrap()
    }

    #[test]
    fn a_good_pair_is_used_again() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("fixtures").join("client");
        let first = ensure(&dir, &["localhost", "10.1.2.3"], NOW);
        assert_eq!(first.made_because, Some("no certificate exists yet"));
        let bytes = fs::read(&first.certificate).unwrap();
        let again = ensure(&dir, &["10.1.2.3"], NOW + YEAR / 2);
        assert_eq!(again.made_because, None);
        fs::set_permissions(&again.key, fs::Permissions::from_mode(0o660)).unwrap();
        assert_eq!(ensure(&dir, &["10.1.2.3"], NOW + YEAR / 2).made_because, None);
        assert_eq!(fs::read(&again.certificate).unwrap(), bytes);
        assert_eq!(fs::metadata(&again.key).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn an_unusable_pair_is_regenerated() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        ensure(dir, &["localhost"], NOW);
        let expired = ensure(dir, &["localhost"], NOW + YEAR);
        assert_eq!(
            expired.made_because,
            Some("the certificate on disk expires soon or has expired")
        );
        let moved = ensure(dir, &["::1"], NOW + YEAR);
        assert_eq!(moved.made_because, Some("the listening addresses changed"));
        fs::write(dir.join("key.pem"), "gone").unwrap();
        let broken = ensure(dir, &["::1"], NOW + YEAR);
        assert_eq!(broken.made_because, Some("the key on disk has an unsupported type"));
        fs::set_permissions(dir.join("key.pem"), fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(
            ensure(dir, &["::1"], NOW).made_because,
            Some("the key file was accessible to other users")
        );
    }

    #[test]
    fn listening_everywhere_includes_the_local_names() {
        let names = reachable_names(&["0.0.0.0".to_owned()]);
        assert_eq!(names, ["0.0.0.0", "127.0.0.1", "::1", "localhost"]);
        assert_eq!(reachable_names(&["db1".to_owned()]), ["db1"]);
    }
}
