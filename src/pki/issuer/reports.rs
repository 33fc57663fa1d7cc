//! Which version of the trust bundle each member last reported to the issuer: one JSON file each.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::certs::{CertError, New, Pki, read, read_json, write_all, write_json};

/// The issuer does not store a member's unchanged trust report again within this time.
const REWRITE_AFTER_SECONDS: u64 = 60;
/// How many clients a member names in one report.
pub const MAX_OLD_CLIENTS: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Report {
    pub member: u64,
    /// The version of the trust bundle (CAs and CRLs) that the member has loaded.
    pub generation: u64,
    /// The serial numbers of the member's certificates, in hex.
    pub certificates: Vec<String>,
    /// The time of the report, in Unix seconds.
    pub at: u64,
}

/// The directory of the members' trust reports. Writers hold the lock of the CA directory.
#[derive(Clone, Debug)]
pub struct Reports {
    dir: PathBuf,
}

impl Reports {
    pub fn beside(ca: &Path) -> Self {
        Self { dir: ca.join("reports") }
    }

    fn path(&self, member: u64) -> PathBuf {
        self.dir.join(format!("{member:x}.json"))
    }

    /// A member's last report of the trust bundle it has loaded, if there is one.
    pub fn of(&self, member: u64) -> Result<Option<Report>, CertError> {
        let path = self.path(member);
        let Some(text) = read(&path)? else { return Ok(None) };
        serde_json::from_str(&text).map(Some).map_err(|error| CertError::Content {
            what: path.display().to_string(),
            detail: format!("not a valid member report: {error}"),
        })
    }

    /// The last report of every present and former member.
    pub fn all(&self) -> Result<Vec<Report>, CertError> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let id = name.to_str().and_then(|name| name.strip_suffix(".json"));
            if let Some(id) = id.and_then(|id| u64::from_str_radix(id, 16).ok()) {
                found.extend(self.of(id)?);
            }
        }
        Ok(found)
    }

    /// The clients that were connected to a member with a certificate of a CA that no longer signs.
    pub fn old_clients(&self, member: u64) -> Result<Vec<String>, CertError> {
        Ok(read_json(&self.path(member).with_extension("clients"))?.unwrap_or_default())
    }

    pub(super) fn keep_old_clients(
        &self,
        pki: &Pki,
        member: u64,
        clients: &[String],
    ) -> Result<(), CertError> {
        let clients = clients.get(..MAX_OLD_CLIENTS).unwrap_or(clients);
        if self.old_clients(member).is_ok_and(|kept| kept == clients) {
            return Ok(());
        }
        pki.make_own_dir(&self.dir)?;
        write_json(&self.path(member).with_extension("clients"), &clients, pki.ca_owner())
    }

    /// Stores a member's trust report, unless it repeats a recent one.
    pub fn keep(&self, pki: &Pki, report: &Report) -> Result<(), CertError> {
        // A stored trust report that cannot be read is overwritten.
        if let Ok(Some(last)) = self.of(report.member) {
            let same = Report { at: report.at, ..last.clone() } == *report;
            if same && report.at.saturating_sub(last.at) < REWRITE_AFTER_SECONDS {
                return Ok(());
            }
        }
        pki.make_own_dir(&self.dir)?;
        // Serialising strings and integers cannot fail.
        let text = serde_json::to_string_pretty(report).unwrap_or_default();
        write_all(&[New::private(&self.path(report.member), &text, pki.ca_owner())])
    }
}
