//! The rustls crypto provider (aws-lc-rs), restricted by the TLS settings, and its random numbers.

use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::SigningKey;
use rustls::{
    CipherSuiteCommon, NamedGroup, ProtocolVersion, SupportedCipherSuite, SupportedProtocolVersion,
    Tls12CipherSuite, Tls13CipherSuite, version,
};

use super::server_name::RestoringHash;
use crate::transport::error::TlsError;
use etcd_base::types::signatures::{ALGORITHMS, FIPS};
use etcd_base::types::tls_settings::{TlsLimits, TlsVersion};

/// The post-quantum key exchange group; aws-lc-rs lists it first.
pub(crate) const HYBRID: NamedGroup = NamedGroup::X25519MLKEM768;

/// The provider's cipher suites with their transcript hash wrapped in [`RestoringHash`], for the
/// SNI workaround.
static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let common = |known: &CipherSuiteCommon| CipherSuiteCommon {
        suite: known.suite,
        hash_provider: Box::leak(Box::new(RestoringHash(known.hash_provider))),
        confidentiality_limit: known.confidentiality_limit,
    };
    let suites = aws_lc_rs::default_provider().cipher_suites.into_iter();
    suites
        .map(|suite| match suite {
            SupportedCipherSuite::Tls12(known) => {
                SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                    common: common(&known.common),
                    ..*known
                })))
            }
            SupportedCipherSuite::Tls13(known) => {
                SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                    common: common(&known.common),
                    ..*known
                })))
            }
        })
        .collect()
});

/// The provider restricted to the configured cipher suites. As in etcd, the list applies to TLS 1.2
/// only; all TLS 1.3 suites stay enabled.
pub(crate) fn choose(limits: &TlsLimits) -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    provider.signature_verification_algorithms = *ALGORITHMS;
    // A client sends a key share for its first classical group, and that of X25519 is part of the hybrid one.
    provider.kx_groups.sort_by_key(|group| group.name() == NamedGroup::secp384r1);
    provider.cipher_suites.clone_from(&SUITES);
    if !limits.cipher_suites.is_empty() {
        provider.cipher_suites.retain(|suite| {
            suite.version().version == ProtocolVersion::TLSv1_3
                || limits.cipher_suites.contains(&go_name(suite).as_str())
        });
    }
    Arc::new(provider)
}

/// The TLS versions within the configured limits, newest first.
pub(crate) fn versions(
    limits: &TlsLimits,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    match (limits.min, limits.max) {
        (TlsVersion::V13, Some(TlsVersion::V12)) => {
            Err(TlsError::Versions { min: "TLS1.3", max: "TLS1.2" })
        }
        (TlsVersion::V12, Some(TlsVersion::V12)) => Ok(vec![&version::TLS12]),
        (TlsVersion::V12, _) => Ok(vec![&version::TLS13, &version::TLS12]),
        (TlsVersion::V13, _) => Ok(vec![&version::TLS13]),
    }
}

pub(crate) fn signing_key(pkcs8: &[u8]) -> Result<Arc<dyn SigningKey>, TlsError> {
    let key = aws_lc_rs::sign::any_supported_type(&PrivatePkcs8KeyDer::from(pkcs8).into());
    key.map_err(|error| TlsError::Setup(error.to_string()))
}

/// Passes a rustls configuration through, unless this is the FIPS build and `is_fips` denies that
/// the configuration is in FIPS mode.
pub(crate) fn require_fips<C>(config: C, is_fips: fn(&C) -> bool) -> Result<C, TlsError> {
    if FIPS && !is_fips(&config) {
        return Err(TlsError::Setup(
            "this is a FIPS build, but TLS is not in FIPS mode".to_owned(),
        ));
    }
    Ok(config)
}

/// Cryptographically secure random bytes.
pub fn random<const N: usize>() -> Result<[u8; N], TlsError> {
    let mut bytes = [0; N];
    let filled = ::aws_lc_rs::rand::fill(&mut bytes);
    filled
        .map_err(|_| TlsError::Setup("the system's random number generator failed".to_owned()))?;
    Ok(bytes)
}

/// The IANA name of a cipher suite, as Go spells it; rustls prefixes the TLS 1.3 ones differently.
pub(crate) fn go_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().map(|name| name.replace("TLS13_", "TLS_")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::tls_settings::SUPPORTED_SUITES;

    fn names(suites: &[&'static str]) -> Vec<String> {
        let limits = TlsLimits { cipher_suites: suites.to_vec(), ..TlsLimits::default() };
        let mut names: Vec<String> = choose(&limits).cipher_suites.iter().map(go_name).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn the_configurable_suites_are_those_of_the_provider() {
        assert_eq!(names(&[]), SUPPORTED_SUITES);
    }

    #[test]
    fn a_list_narrows_tls12_and_leaves_tls13_alone() {
        assert_eq!(
            names(&[SUPPORTED_SUITES[4]]),
            [&SUPPORTED_SUITES[..3], &SUPPORTED_SUITES[4..5]].concat()
        );
        assert_eq!(names(&[SUPPORTED_SUITES[0]]), SUPPORTED_SUITES[..3]);
    }

    #[test]
    fn versions_follow_the_limits() {
        let of = |min, max| {
            versions(&TlsLimits { min, max, ..TlsLimits::default() }).map(|list| list.len())
        };
        assert!(matches!(of(TlsVersion::V12, None), Ok(2)));
        assert!(matches!(of(TlsVersion::V12, Some(TlsVersion::V12)), Ok(1)));
        assert!(matches!(of(TlsVersion::V13, None), Ok(1)));
        assert!(of(TlsVersion::V13, Some(TlsVersion::V12)).is_err());
    }
}
