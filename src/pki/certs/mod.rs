//! Issues certificates and stores them: CAs, leaves, CSRs, CRLs, the PKI directory that holds them,
//! and the self-signed pair of `--auto-tls`. Nothing here opens sockets or reads the configuration.

mod auto;
mod ca;
mod chains;
mod crl_file;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod issue;
mod key;
mod names;
mod pki;
mod request;
mod store;
mod verdict;

pub use auto::{Pair, ensure_self_signed};
pub use ca::Ca;
pub use chains::{Chains, cas_above};
pub use crl_file::{RevocationList, Revoked};
pub use issue::{Issued, Leaf, Purpose, Validity, check_client_name};
pub use key::{Key, KeyType, Secret};
pub use names::{full_name, host_name, named_host, own_names};
pub(crate) use pki::renewal_marks;
pub use pki::{
    ADMIN, Action, CaFile, Files, INSECURE, IssuedRecord, Layout, Lifetimes, MachineId, Phase, Pki,
    RevokedName, ServerNames, Side, Step, Trusted, check_name, delete_cas, make_dir, no_ca,
    separate_cas, set_cas_aside, sibling,
};
pub use pki::{ChainLimit, OldCa, PublicTrust, RootFit, RootKey, SavedTrust, Vouched};
pub use request::Request;
pub use store::{
    New, Owner, certificates_in, lock_dir, read, read_json, read_pem, remove_file, remove_tree,
    rename, write_all, write_certificate, write_json, write_key,
};
pub use verdict::{Cas, Present, Reason, TrustState, Verdict, Wanted, verdict};

use std::path::PathBuf;

pub use etcd_base::types::certificate::{
    CertificateInfo, CertificateRole, ISSUER_NAME, ISSUER_USER, InvalidCertificate, is_reserved,
    issuer_mark, member_mark,
};

/// Why a certificate could not be issued, read or written.
#[derive(Debug, thiserror::Error)]
pub enum CertError {
    /// rcgen failed, for example on a host name that it cannot encode.
    #[error("cannot create a certificate for {subject:?}: {source}")]
    Generate { subject: String, source: rcgen::Error },
    #[error("cannot write {path}: {source}; check that the directory exists and is writable")]
    Write { path: PathBuf, source: std::io::Error },
    #[error("cannot read {path}: {source}; check the path and that this user may read it")]
    Read { path: PathBuf, source: std::io::Error },
    /// A PKI file or message has invalid contents; `detail` says what to do.
    #[error("{what}: {detail}")]
    Content { what: String, detail: String },
    #[error("cannot create a certificate for {subject:?}: validity is out of range")]
    Validity { subject: String },
    /// An existing file is in the way; `detail` says why and what to do.
    #[error("{path} already exists and {detail}")]
    Exists { path: PathBuf, detail: String },
    #[error("{path} is missing on this machine, so nothing can be signed: {detail}")]
    NoCa { path: PathBuf, detail: String },
    #[error(
        "the CA {name:?} has expired, so nothing that it signs would be valid; replace the CAs"
    )]
    Ended { name: String },
    #[error(
        "the CA keys in {path} no longer match the CAs that this machine trusts; if the CAs were \
         replaced on another machine, run `etcd cert token create --role member --name NAME \
         --can-issue` on that machine, then `etcd join` on this machine"
    )]
    Superseded { path: PathBuf },
    #[error(
        "this machine no longer issues certificates, because it has left the cluster or was \
         replaced ({path}); to issue certificates again, join with a token created with \
         --can-issue"
    )]
    Retired { path: PathBuf },
    /// Another rotation would lock out clients that still trust only an older root CA.
    #[error(
        "another CA rotation would lock out these clients, which did not get the new ca.crt \
         after the last rotation: {names}; give them ca.crt and reissued certificates, then \
         repeat the command"
    )]
    ShutOut { names: String },
    #[error("{name:?} cannot be the name of a certificate: {detail}")]
    Name { name: String, detail: &'static str },
}

impl CertError {
    /// Whether this machine has CA keys, but must leave the signing to others.
    pub fn is_out_of_service(&self) -> bool {
        matches!(self, Self::Superseded { .. } | Self::Retired { .. })
    }
}

impl From<InvalidCertificate> for CertError {
    fn from(InvalidCertificate { what, detail }: InvalidCertificate) -> Self {
        Self::Content { what, detail }
    }
}
