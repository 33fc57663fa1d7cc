//! Enrolment and renewal of certificates over the network.
//!
//! The [`Issuer`] is a separate process on the machine with the CA keys, so that no CA key is ever
//! in a process that serves clients. Its clients authenticate it by the pin of its root, taken from
//! a [`Token`] or from the `issuer.json` that joining leaves ([`IssuerAddress`]). A token
//! authorises one enrolment, and a certificate authorises its own renewal. The other side, which
//! keeps a machine's certificates and trusted CAs current, is `renewal`.
//!
//! Several machines may run an issuer with the same CA keys. Each works alone, and `sync` spreads
//! what it has signed and revoked to the others. Keys travel only in the response to a token, and in
//! the first token of `etcd prepare`.

mod addresses;
mod admission;
mod audit;
mod certificates;
mod client;
mod dismissal;
mod failed_attempts;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod holdings;
mod issuer_file;
mod members;
mod own_member;
mod policy;
mod preparation;
mod records;
mod reports;
mod revocation;
mod roll_call;
mod server;
mod service;
mod sign;
mod succession;
mod sync;
mod token;

pub use addresses::{Addresses, OtherIssuers, parse_issuers};
pub use admission::MAX_HOSTS;
pub use certificates::ensure_own;
pub use client::{CertificateRequest, EnrolClient, Enrolled, IssuerError, follow};
pub use dismissal::{dismiss, shared_with};
pub use holdings::{Holder, Holdings};
pub use issuer_file::IssuerAddress;
pub use members::{Cluster, NotYet, initial_cluster};
pub use own_member::{Removed, current_removal, removal};
pub use preparation::{FirstToken, prepare_tokens};
pub use records::{Record, Role, Tokens};
pub use reports::{MAX_OLD_CLIENTS, Reports};
pub use revocation::{AllIssuers, Target};
pub use roll_call::RollCall;
pub use server::{Issuer, IssuerOptions};
pub use token::{Token, TokenError};

pub use crate::certs::ISSUER_NAME;
pub use etcd_proto::enrol::{Member, Trust};

pub const PORT: u16 = 2382;
/// So many serial numbers of a machine's certificates fit into a poll.
pub const MAX_STORED: usize = 1000;

/// Size limit of the issuer's responses, which hold CRLs and a batch of records.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// Size limit of requests to the issuer, which hold at most two CSRs.
const MAX_REQUEST_BYTES: usize = 64 << 10;

/// The message that the old key signs for a renewal: a domain separator, the old certificate and
/// the new CSR.
/// Mutual TLS cannot replace it, because a server certificate is not valid for a TLS client.
fn renewal_text(certificate: &[u8], request: &str) -> Vec<u8> {
    signed_text(b"etcd certificate renewal 1\0", &[certificate, request.as_bytes()])
}

/// The message that the old key signs when a token brings a certificate for the key `new`.
fn enrolment_text(certificate: &[u8], new: &[u8]) -> Vec<u8> {
    signed_text(b"etcd enrolment 1\0", &[certificate, new])
}

/// The message that a member's key signs to request an administrator's certificate.
fn admin_text(certificate: &[u8], request: &str) -> Vec<u8> {
    signed_text(b"etcd administrator 1\0", &[certificate, request.as_bytes()])
}

/// The message that a former member's key signs to have its certificates revoked.
fn leave_text(certificate: &[u8], request: &str) -> Vec<u8> {
    signed_text(b"etcd departure 1\0", &[certificate, request.as_bytes()])
}

/// The message that a member's key signs to have another machine's certificates revoked.
fn dismissal_text(certificate: &[u8], request: &str, dismissed: &[u8]) -> Vec<u8> {
    signed_text(b"etcd dismissal 1\0", &[certificate, request.as_bytes(), dismissed])
}

/// The message that an issuer signs when it calls another.
fn sync_text(state: &[u8]) -> Vec<u8> {
    signed_text(b"etcd issuer sync 1\0", &[state])
}

/// The message that a member signs to report to the issuer: its ID, the version of its trust
/// bundle, and its certificates.
pub fn report_text(member: u64, generation: u64, certificates: &[&[u8]]) -> Vec<u8> {
    let member = member.to_be_bytes();
    let generation = generation.to_be_bytes();
    let parts = [&[&member[..], &generation[..]], certificates].concat();
    signed_text(b"etcd trust report 1\0", &parts)
}

fn signed_text(purpose: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut text = purpose.to_vec();
    for part in parts {
        text.extend(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        text.extend(*part);
    }
    text
}

impl From<crate::certs::InvalidCertificate> for IssuerError {
    fn from(error: crate::certs::InvalidCertificate) -> Self {
        Self::Certs(error.into())
    }
}
