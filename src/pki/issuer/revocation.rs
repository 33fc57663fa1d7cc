//! Revokes certificates, names and machines at all issuers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;

use super::sync::{Caller, Revoked, locked};
use super::{IssuerError, OtherIssuers, Record, Role, Tokens, ensure_own};
use crate::certs::{
    CertError, CertificateInfo, Layout, Pki, Purpose, RevokedName, Side, Step, member_mark,
};
use etcd_base::types::certificate::{Scope, clients_of};
use etcd_base::types::url::Url;

/// Applies those `names` that are new here. Returns the number of tokens that they end.
pub(super) fn revoke_names(pki: &Pki, names: &[RevokedName]) -> Result<usize, CertError> {
    let new = pki.unknown_names(names)?;
    if new.is_empty() {
        return Ok(0);
    }
    let tokens = Tokens::beside(&pki.layout().ca_dir());
    let mut covered = tokens.all()?;
    covered.retain(|token| {
        let mark = member_mark(&token.name);
        let covers = |name: &RevokedName| match token.role {
            Role::Member => name.mark == mark,
            Role::Client => !name.is_machine && [&mark, &clients_of(&mark)].contains(&&name.mark),
        };
        !token.revoked && new.iter().any(covers)
    });
    for token in &covered {
        tokens.write(pki, &Record { revoked: true, ..token.clone() })?;
    }
    pki.add_revoked_names(&new)?;
    Ok(covered.len())
}

/// What is to be revoked.
#[derive(Clone, Debug, Default)]
pub struct Target {
    pub certificates: Vec<CertificateInfo>,
    /// Whether the earlier and later renewals of `certificates` are revoked too.
    pub has_renewals: bool,
    pub scopes: Vec<Scope>,
    /// By default all that the scopes have so far is revoked.
    pub cutoff: Option<u64>,
    pub names: Vec<RevokedName>,
}

/// What was revoked.
#[derive(Debug, Default)]
pub struct Revocation {
    pub certificates: Vec<CertificateInfo>,
    /// The number of this issuer's tokens.
    pub tokens: usize,
    pub steps: Vec<Step>,
}

impl Target {
    /// The clients with this name.
    pub fn clients(name: &str) -> Self {
        let scopes = vec![Scope::Clients(member_mark(name))];
        Self { scopes, names: vec![RevokedName::new(name)], ..Self::default() }
    }

    fn cutoff(&self, pki: &Pki) -> Result<u64, CertError> {
        self.cutoff.map_or_else(|| pki.next_number(&self.scopes, None), Ok)
    }

    fn scope_entries(&self, cutoff: u64) -> BTreeSet<Vec<u8>> {
        self.scopes.iter().map(|scope| scope.entry(cutoff)).collect()
    }

    /// The certificates that it covers, as far as this issuer knows them, sorted by kind and age.
    pub fn covered(&self, pki: &Pki) -> Result<Vec<CertificateInfo>, CertError> {
        let entries = self.scope_entries(self.cutoff(pki)?);
        let is_named = |info: &CertificateInfo| self.names.iter().any(|name| name.covers(info));
        let mut certificates = pki.held(|info| info.is_among(&entries) || is_named(info))?;
        certificates.extend(self.certificates.iter().cloned());
        if self.has_renewals {
            certificates.extend(pki.renewals_of(&self.certificates, pki.issued()?)?);
        }
        certificates.sort_by_cached_key(|info| {
            let rank = match Purpose::stated_in(info) {
                Purpose::Peer => 0,
                Purpose::Server => 1,
                Purpose::Client => 2,
            };
            (rank, info.not_before, info.serial.clone())
        });
        certificates.dedup();
        Ok(certificates)
    }

    /// Revokes at this issuer. Also returns what the others are to be sent.
    pub(super) fn apply(&self, pki: &Pki) -> Result<(Revocation, Revoked), CertError> {
        let certificates = self.covered(pki)?;
        pki.check_room_for(&self.names, !certificates.is_empty())?;
        let cutoff = self.cutoff(pki)?;
        let of_scopes = self.scope_entries(cutoff);
        let has_holders = self.has_renewals || !self.names.is_empty();
        let outside = certificates.iter().filter(|it| has_holders && !it.is_among(&of_scopes));
        let all = &of_scopes | &outside.map(CertificateInfo::holder_entry).collect();
        let has_members = self.scopes.iter().any(|scope| !matches!(scope, Scope::Clients(_)))
            || certificates.iter().any(|info| Purpose::stated_in(info) == Purpose::Peer);
        let entries =
            |side| if side == Side::Client || has_members { all.clone() } else { BTreeSet::new() };
        let steps = pki.revoke_all(&certificates, entries)?;
        // A later revocation of the name then finds a certificate that was given as a file.
        for info in &self.certificates {
            pki.record_if_missing(info)?;
        }
        let names =
            Vec::from_iter(self.names.iter().map(|it| RevokedName { cutoff, ..it.clone() }));
        let tokens = revoke_names(pki, &names)?;
        let serials = |side| {
            let own = pki.of_side(side, &certificates)?.into_iter().map(|info| info.serial);
            Ok::<_, CertError>(own.chain(entries(side)).collect())
        };
        let revoked =
            Revoked { clients: serials(Side::Client)?, peers: serials(Side::Peer)?, names };
        Ok((Revocation { certificates, tokens, steps }, revoked))
    }
}

/// A command's contact with the other issuers. One that has failed is not called again.
pub struct AllIssuers {
    layout: Layout,
    timeout: Duration,
    reached: Vec<Url>,
    /// Each with the reason.
    pub unreached: Vec<(Url, String)>,
    pub retired: Vec<Url>,
}

impl AllIssuers {
    /// Exchanges state with every other issuer. `timeout` is for each exchange.
    pub async fn sync(layout: &Layout, timeout: Duration) -> Result<Self, IssuerError> {
        let reached = locked(layout, |pki| OtherIssuers::read(pki.layout())).await?;
        if !reached.is_empty() {
            locked(layout, ensure_own).await?;
        }
        let mut all = Self {
            layout: layout.clone(),
            timeout,
            reached,
            unreached: Vec::new(),
            retired: Vec::new(),
        };
        all.exchange(&Revoked::default()).await;
        Ok(all)
    }

    async fn exchange(&mut self, revoked: &Revoked) {
        let caller = Caller { layout: &self.layout, advertise: &[], revoked };
        let urls = std::mem::take(&mut self.reached);
        let results = join_all(
            urls.iter().map(|url| tokio::time::timeout(self.timeout, caller.exchange(url))),
        )
        .await;
        for (url, result) in urls.into_iter().zip(results) {
            match result {
                Ok(Ok(exchanged)) if exchanged.has_retired => self.retired.push(url),
                Ok(Ok(_)) => self.reached.push(url),
                Ok(Err(error)) => self.unreached.push((url, error.reason())),
                Err(_) => {
                    self.unreached.push((url, "the issuer did not respond in time".to_owned()))
                }
            }
        }
    }

    /// Revokes here, and notifies the others.
    pub async fn revoke(&mut self, target: &Target) -> Result<Revocation, IssuerError> {
        let target = target.clone();
        let (done, revoked) = locked(&self.layout, move |pki| target.apply(pki)).await?;
        self.exchange(&revoked).await;
        let retired = self.retired.clone();
        locked(&self.layout, move |pki| OtherIssuers::update(pki, &[], &retired)).await?;
        Ok(done)
    }

    /// One warning for each issuer that has missed a revocation.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |(url, error): &(Url, String)| {
            format!(
                "the issuer at {url} is unreachable ({error}). The revocation also covers what \
                 that issuer has signed, and the issuer learns of the revocation when it is back. \
                 If its machine may have been stolen, replace the CAs"
            )
        };
        self.unreached.iter().map(warning).collect()
    }
}
