//! The transition of a running cluster to the built-in CAs, during which its members also accept what
//! they accepted before.
//!
//! The CRLs say how far it has come. They are signed, never lose an entry, and reach every member
//! without a quorum, so the transition ends everywhere and for good, as a revocation does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::certificate::named_entry;
use super::clock::rfc3339;
use super::schedule::Schedule;

/// `GET` on the peer port yields the [`Progress`] of a member that has started in a transition.
pub const PROGRESS_PATH: &str = "/members/transition";
/// 1 while a member accepts what it accepted before the transition.
pub const OPEN_METRIC: &str = "etcd_rs_tls_transition_open";
/// How many of a member's old files cannot be used as they are now.
pub const STALE_METRIC: &str = "etcd_rs_tls_transition_stale_files";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transition {
    /// Members may present their old certificates, since others may know no better.
    Open,
    /// Members present only their new certificates, and still accept the old ways.
    /// Without this stage, two members could refuse each other while the transition ends.
    Closing,
    Closed,
}

impl Transition {
    /// The entry of a CRL that says that this stage has been reached.
    pub fn entry(self) -> Vec<u8> {
        named_entry(match self {
            Self::Open => "transition/open",
            Self::Closing => "transition/closing",
            Self::Closed => "transition/closed",
        })
    }

    /// The entry of a CRL that says for which cluster the CAs were created.
    pub fn entry_of_cluster(id: u64) -> Vec<u8> {
        named_entry(&format!("transition/cluster/{id:x}"))
    }

    /// The last stage among the entries of CRLs; `None` for CAs that have taken over no cluster.
    pub fn of(entries: &BTreeSet<Vec<u8>>) -> Option<Self> {
        [Self::Closed, Self::Closing, Self::Open]
            .into_iter()
            .find(|it| entries.contains(&it.entry()))
    }
}

/// Where a member keeps what it needs only during the transition.
pub fn directory(pki_dir: &Path) -> PathBuf {
    pki_dir.join("transition")
}

/// What a member's earlier settings name, and the member keeps one copy of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Original {
    /// Both go into one file, so that no crash leaves a copy with the wrong key.
    Pair {
        certificate: PathBuf,
        key: PathBuf,
    },
    Cas(PathBuf),
    Crl(PathBuf),
}

impl Original {
    /// The file by which messages name it.
    pub fn file(&self) -> &Path {
        let (Self::Pair { certificate: file, .. } | Self::Cas(file) | Self::Crl(file)) = self;
        file
    }

    pub fn files(&self) -> Vec<&Path> {
        match self {
            Self::Pair { certificate, key } => vec![certificate, key],
            Self::Cas(file) | Self::Crl(file) => vec![file],
        }
    }
}

/// The certificate that expires first in one of a member's old files.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OldExpiry {
    pub not_after: i64,
    pub not_before: i64,
    pub is_ca: bool,
    pub file: PathBuf,
}

impl OldExpiry {
    /// The values of the label `kind` in the metrics of expiry.
    pub const CERTIFICATE: &str = "old-certificate";
    pub const CA: &str = "old-authority";

    pub fn kind(&self) -> &'static str {
        if self.is_ca { Self::CA } else { Self::CERTIFICATE }
    }

    pub fn schedule(&self) -> Schedule {
        Schedule { not_before: self.not_before, not_after: self.not_after, is_ca: self.is_ca }
    }

    /// A clause with the date. `now` is the Unix time.
    pub fn describe(&self, now: i64) -> String {
        let what = if self.is_ca { "CA" } else { "certificate" };
        let verb = if self.not_after < now { "expired" } else { "expires" };
        format!("the old {what} in {} {verb} at {}", self.file.display(), rfc3339(self.not_after))
    }
}

/// The state of the certificates, CAs and CRLs that a member had before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldFiles {
    pub expiries: BTreeSet<OldExpiry>,
    /// A sentence for each original that the member cannot follow.
    pub problems: BTreeSet<String>,
}

/// A client that the end of the transition would lock out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldClient {
    pub address: String,
    /// How it has connected, as words that follow the address.
    pub way: String,
    /// The Unix time at which it was last connected.
    pub last_seen: u64,
    pub is_connected: bool,
}

/// How far one member has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub member: u64,
    pub stage: Transition,
    /// The subject of the CA that has signed its new peer certificate.
    pub peer_ca: String,
    /// The names in that certificate.
    pub peer_hosts: Vec<String>,
    /// The Unix time at which it was taken over.
    pub since: u64,
    pub old_clients: Vec<OldClient>,
    /// The applications that are connected with new certificates.
    pub new_clients: Vec<String>,
    /// `None` from a member that does not report them.
    pub old_files: Option<OldFiles>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::certificate::is_identity_entry;

    #[test]
    fn the_last_stage_counts_and_no_entry_passes_for_a_serial_number() {
        let mut entries = BTreeSet::from([Transition::entry_of_cluster(7)]);
        assert_eq!(Transition::of(&entries), None);
        for stage in [Transition::Open, Transition::Closing, Transition::Closed] {
            entries.insert(stage.entry());
            assert_eq!(Transition::of(&entries), Some(stage));
        }
        assert!(entries.iter().all(|entry| is_identity_entry(entry)));
    }
}
