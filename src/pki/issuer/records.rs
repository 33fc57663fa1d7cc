//! The issuer's records of join tokens: one JSON file per token, without the secret.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::certs::{
    CertError, New, Pki, member_mark, read, read_json, remove_file, write_all, write_json,
};
use etcd_base::types::certificate::{CertificateRole, Scope};
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;

/// How long the record of an expired token stays visible in `etcd cert token list`.
const RETENTION_SECONDS: u64 = 7 * 86_400;
/// The extension of the file with [`Tokens::number`].
const NUMBER: &str = "number";

/// Whether a join token admits a cluster member or a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The token's holder gets a server and a peer certificate, and is added to the cluster.
    Member,
    /// The token's holder gets a client certificate.
    Client,
}

impl Role {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Client => "client",
        }
    }

    pub fn parse(word: &str) -> Option<Self> {
        [Self::Member, Self::Client].into_iter().find(|role| role.as_str() == word)
    }
}

/// The state of a member that joined with a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Membership {
    /// The member is a learner, to be promoted once it has caught up.
    Learner,
    Voter,
    /// The member was removed from the cluster before it was promoted.
    Removed,
}

/// The issuer's stored record of one join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// The join token's ID, which also names its record file.
    pub id: String,
    /// SHA-256 of the secret. The secret has 32 random bytes, so it needs no slow hash.
    pub secret_sha256: String,
    pub role: Role,
    /// The role of a client that is no application. Read it with [`Self::certificate_role`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_role: Option<CertificateRole>,
    /// The common name of the certificates issued for the join token, and the new member's name.
    pub name: String,
    /// The SANs in addition to `name` and the loopback names. If empty, the SANs of the CSR are
    /// used.
    pub hosts: Vec<String>,
    /// Expiry time, in Unix seconds.
    pub expires: u64,
    pub uses_left: u32,
    /// The only host that may redeem a prepared token. A spent token is bound to keys instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// SHA-256 of each set of public keys that the join token got certificates for. Presenting the
    /// same keys again does not count against the token's remaining uses.
    pub keys: Vec<String>,
    /// The ID and state of the member that joined with the token.
    pub member: Option<(u64, Membership)>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoked: bool,
    /// Whether the member also gets the keys of the issuing CAs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_issue: bool,
    /// Whether the member stays a learner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
}

impl Record {
    /// The role that the token's certificate gets; `None` for a member.
    pub fn certificate_role(&self) -> Option<CertificateRole> {
        (self.role == Role::Client)
            .then(|| self.client_role.unwrap_or(CertificateRole::Application))
    }

    /// Whether the member that joined with the token is a learner that the issuer should promote.
    pub fn waits(&self) -> bool {
        matches!(self.member, Some((_, Membership::Learner))) && !self.revoked && !self.standby
    }

    /// Checks a join token's secret. Hashes are compared, so that the comparison's timing reveals
    /// nothing about the secret.
    pub fn is_secret(&self, secret: &[u8]) -> bool {
        hex(&sha256(secret)) == self.secret_sha256
    }

    /// What a revocation of its name would cut off.
    pub(super) fn scope(&self) -> Scope {
        let mark = member_mark(&self.name);
        if self.role == Role::Member { Scope::Machines(mark) } else { Scope::Clients(mark) }
    }

    /// Refuses a call from another machine than the token's. It may block on DNS.
    pub(super) fn check_source(&self, remote: &str) -> Result<(), String> {
        let Some(host) = &self.address else { return Ok(()) };
        let Ok(source) = remote.parse::<SocketAddr>().map(|it| it.ip().to_canonical()) else {
            return Err(format!("the token works only from {host}"));
        };
        let mut own = (host.as_str(), 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip());
        if own.any(|own| own == source || (own.is_loopback() && source.is_loopback())) {
            return Ok(());
        }
        Err(format!("the token works only from {host}, and this call comes from {source}"))
    }

    /// The token's state for `etcd cert token list`.
    pub fn state(&self, now: Duration) -> &'static str {
        match self.member {
            _ if self.revoked => "revoked",
            Some(_) if self.standby => "standby",
            Some((_, Membership::Learner)) => "learner",
            Some((_, Membership::Voter)) => "voter",
            Some((_, Membership::Removed)) => "removed",
            None if self.expires <= now.as_secs() => "expired",
            None if self.uses_left == 0 => "used",
            None => "open",
        }
    }
}

/// The directory of token records. Writers hold the lock of the CA directory.
#[derive(Clone, Debug)]
pub struct Tokens {
    dir: PathBuf,
}

impl Tokens {
    pub fn beside(ca: &Path) -> Self {
        Self { dir: ca.join("tokens") }
    }

    fn path(&self, id: &str) -> Option<PathBuf> {
        // The token ID comes from the network: reject anything that could escape the directory.
        let good = !id.is_empty() && id.len() <= 64 && id.bytes().all(|b| b.is_ascii_hexdigit());
        good.then(|| self.dir.join(format!("{id}.json")))
    }

    pub fn find(&self, id: &str) -> Result<Option<Record>, CertError> {
        let Some(path) = self.path(id) else { return Ok(None) };
        let Some(text) = read(&path)? else { return Ok(None) };
        serde_json::from_str(&text).map(Some).map_err(|error| CertError::Content {
            what: path.display().to_string(),
            detail: format!("not a valid token record: {error}"),
        })
    }

    /// The records of all join tokens, sorted by expiry.
    pub fn all(&self) -> Result<Vec<Record>, CertError> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some(id) = name.strip_suffix(".json") {
                found.extend(self.find(id)?);
            }
        }
        found.sort_by(|a, b| (a.expires, &a.id).cmp(&(b.expires, &b.id)));
        Ok(found)
    }

    /// Stores a new token, and its number in a file of its own.
    pub fn create(&self, pki: &Pki, record: &Record) -> Result<(), CertError> {
        self.write(pki, record)?;
        let Some(path) = self.path(&record.id) else { return Ok(()) };
        let number = pki.next_number(&[record.scope()], None)?;
        write_json(&path.with_extension(NUMBER), &number, pki.ca_owner())
    }

    /// The token's place in its scope. A later revocation thus covers the token, even if this issuer has
    /// not heard of the revocation when the token is used.
    pub(super) fn number(&self, id: &str) -> Result<Option<u64>, CertError> {
        self.path(id).map_or(Ok(None), |path| read_json(&path.with_extension(NUMBER)))
    }

    /// Writes a join token's record file atomically.
    pub fn write(&self, pki: &Pki, record: &Record) -> Result<(), CertError> {
        let Some(path) = self.path(&record.id) else { return Ok(()) };
        pki.make_own_dir(&self.dir)?;
        // Serialising strings and integers cannot fail.
        let text = serde_json::to_string_pretty(record).unwrap_or_default();
        write_all(&[New::private(&path, &text, pki.ca_owner())])
    }

    /// Deletes a join token's record; returns whether it existed.
    pub fn remove(&self, _pki: &Pki, id: &str) -> Result<bool, CertError> {
        let Some(path) = self.path(id) else { return Ok(false) };
        remove_file(&path.with_extension(NUMBER))?;
        remove_file(&path)
    }

    /// Deletes the records that expired over a week ago, unless their member still awaits
    /// promotion.
    pub fn sweep(&self, pki: &Pki, now: Duration) -> Result<(), CertError> {
        for record in self.all()? {
            let waits = record.waits();
            if !waits && record.expires.saturating_add(RETENTION_SECONDS) < now.as_secs() {
                self.remove(pki, &record.id)?;
            }
        }
        Ok(())
    }
}
