//! Limits as replicated state: rates for users and certificates, and quotas for prefixes.
//!
//! Quotas are enforced while entries are applied. Rates need a clock, so the API enforces them.

mod check;
mod growth;
mod quotas;

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

pub(crate) use check::MAX_LIMITS;
pub use check::{LimitError, check, check_subject};
pub use growth::Exceeded;
pub(super) use growth::{Write, exceeded};
pub(super) use quotas::Quotas;

use super::persistence::changes::Changes;
use etcd_proto::load::Limit;
use etcd_proto::load::subject::Kind;
use etcd_storage::engine::Space;

/// The prefix of the limits' storage keys. They are kept beside the users, because encryption
/// hides the keys of that keyspace, and because a release that would ignore them refuses such a key.
pub(super) const KEY_PREFIX: &[u8] = b"limit/";

/// All limits. Readers get an immutable copy.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    users: BTreeMap<String, Limit>,
    certificates: BTreeMap<String, Limit>,
    quotas: Quotas,
}

impl Limits {
    pub fn user(&self, name: &str) -> Option<&Limit> {
        self.users.get(name)
    }

    pub fn certificate(&self, name: &str) -> Option<&Limit> {
        self.certificates.get(name)
    }

    pub fn contains(&self, subject: &Kind) -> bool {
        match subject {
            Kind::User(name) => self.users.contains_key(name),
            Kind::Certificate(name) => self.certificates.contains_key(name),
            Kind::Prefix(prefix) => self.quotas.contains(prefix),
        }
    }

    /// The limits of users, then of certificates, then of prefixes, each ascending.
    pub fn iter(&self) -> impl Iterator<Item = &Limit> {
        self.rates().chain(self.quotas.iter().map(|quota| &quota.limit))
    }

    pub(super) fn rates(&self) -> impl Iterator<Item = &Limit> {
        self.users.values().chain(self.certificates.values())
    }

    pub(super) fn has_rates(&self) -> bool {
        self.rates().next().is_some()
    }

    pub(super) fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Adds or replaces a limit and stages it for storage. Changes nothing on error.
    pub(super) fn set(&mut self, limit: &Limit, changes: &mut Changes) -> Result<(), LimitError> {
        let subject = check(limit)?;
        let count = self.users.len() + self.certificates.len() + self.quotas.iter().len();
        if count >= MAX_LIMITS && !self.contains(subject) {
            return Err(LimitError::TooMany);
        }
        changes.put(Space::Auth, &storage_key(subject), &limit.encode_to_vec());
        self.insert(subject, limit);
        Ok(())
    }

    /// Removes a limit and stages the deletion. Returns whether there was one.
    pub(super) fn delete(&mut self, subject: &Kind, changes: &mut Changes) -> bool {
        let existed = match subject {
            Kind::User(name) => self.users.remove(name).is_some(),
            Kind::Certificate(name) => self.certificates.remove(name).is_some(),
            Kind::Prefix(prefix) => self.quotas.remove(prefix),
        };
        if existed {
            changes.delete(Space::Auth, &storage_key(subject));
        }
        existed
    }

    /// Loads one stored limit. Returns `false` if it is malformed.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        let Ok(limit) = Limit::decode(value) else { return false };
        let Ok(subject) = check(&limit) else { return false };
        self.insert(subject, &limit);
        key == storage_key(subject)
    }

    fn insert(&mut self, subject: &Kind, limit: &Limit) {
        match subject {
            Kind::User(name) => drop(self.users.insert(name.clone(), limit.clone())),
            Kind::Certificate(name) => drop(self.certificates.insert(name.clone(), limit.clone())),
            // Copy the prefix, because it is a slice that keeps a whole log entry alive.
            Kind::Prefix(prefix) => self.quotas.insert(Bytes::copy_from_slice(prefix), limit),
        }
    }
}

fn storage_key(subject: &Kind) -> Vec<u8> {
    let (kind, name): (&[u8], &[u8]) = match subject {
        Kind::User(name) => (b"u/", name.as_bytes()),
        Kind::Certificate(name) => (b"c/", name.as_bytes()),
        Kind::Prefix(prefix) => (b"p/", prefix),
    };
    [KEY_PREFIX, kind, name].concat()
}
