//! `issuer.json`, which names the issuer that renews a machine's certificates.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Trust;
use crate::certs::{CertError, CertificateInfo, Layout, New, Owner, read};
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::{hex, unhex};
use etcd_base::types::url::Url;
use etcd_net::transport::Pin;

/// An issuer's URLs and the pin that authenticates it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerAddress {
    /// The issuer's URLs, in the order to try.
    pub issuers: Vec<Url>,
    /// SHA-256 of the root's public key (SPKI).
    pub root: Vec<u8>,
    /// The version of the trust bundle (CAs and CRLs) last received from the issuer; 0 for none.
    pub generation: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Text {
    issuers: Vec<String>,
    root_spki_sha256: String,
    #[serde(default)]
    trust_generation: u64,
}

impl IssuerAddress {
    /// Whether nothing is wrong if the issuer does not run: it is the only one, no service starts it,
    /// and the CA keys are in `layout`, so that `etcd cert renew` works without it.
    pub fn is_optional(&self, layout: &Layout) -> bool {
        layout.has_ca() && !layout.is_separated() && self.issuers.len() == 1
    }

    /// A copy of the issuer's address with the version and the root CA pin of this trust bundle.
    pub fn pinned_to(&self, trust: &Trust) -> Result<Self, CertError> {
        let roots = CertificateInfo::from_pem("the root", &trust.root)?;
        let root = roots.first().map(|info| sha256(&info.spki));
        let root = root.unwrap_or_else(|| self.root.clone());
        Ok(Self { issuers: self.issuers.clone(), root, generation: trust.generation })
    }

    /// Reads `issuer.json`; `None` if the file does not exist.
    pub fn read(path: &Path) -> Result<Option<Self>, CertError> {
        let Some(text) = read(path)? else { return Ok(None) };
        Self::from_text(&path.display().to_string(), &text).map(Some)
    }

    /// Parses the contents of `issuer.json`. `what` names the file in errors.
    pub fn from_text(what: &str, text: &str) -> Result<Self, CertError> {
        let invalid = |detail: String| CertError::Content { what: what.to_owned(), detail };
        let text: Text = serde_json::from_str(text).map_err(|error| invalid(error.to_string()))?;
        let issuers: Vec<Url> = text
            .issuers
            .iter()
            .map(|url| Url::parse(url))
            .collect::<Result<_, _>>()
            .map_err(|error| invalid(error.to_string()))?;
        if issuers.is_empty() || issuers.iter().any(|url| !url.scheme.is_tls()) {
            return Err(invalid("issuer URLs must use https".to_owned()));
        }
        let root = unhex(&text.root_spki_sha256).filter(|root| root.len() == 32);
        let root =
            root.ok_or_else(|| invalid("root_spki_sha256 must be 64 hex digits".to_owned()))?;
        Ok(Self { issuers, root, generation: text.trust_generation })
    }

    pub fn to_text(&self) -> String {
        let text = Text {
            issuers: self.issuers.iter().map(ToString::to_string).collect(),
            root_spki_sha256: hex(&self.root),
            trust_generation: self.generation,
        };
        // Serialising strings and integers cannot fail.
        let text = serde_json::to_string_pretty(&text).unwrap_or_default();
        format!("{text}\n")
    }

    pub fn file(&self, path: &Path, owner: Option<Owner>) -> New {
        New::public(path, &self.to_text(), owner)
    }

    /// The root pin and server name that the issuer's certificate must match.
    pub fn pin(&self) -> Pin {
        Pin { root: self.root.clone(), name: super::ISSUER_NAME }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("issuer.json");
        assert_eq!(IssuerAddress::read(&path).unwrap(), None);
        let issuers = vec![Url::parse("https://db1:2382").unwrap()];
        let address = IssuerAddress { issuers, root: (0..32).collect(), generation: 7 };
        std::fs::write(&path, address.to_text()).unwrap();
        assert_eq!(IssuerAddress::read(&path).unwrap(), Some(address));
        for bad in [
            "{}",
            "{\"issuers\":[\"https://a:1\"],\"root_spki_sha256\":\"00\"}",
            "{\"issuers\":[\"http://a:1\"],\"root_spki_sha256\":\"\"}",
        ] {
            std::fs::write(&path, bad).unwrap();
            assert!(IssuerAddress::read(&path).is_err(), "{bad}");
        }
    }
}
