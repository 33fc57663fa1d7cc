//! Revokes certificates, names and machines at all issuers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;

use super::sync::{Caller, Revoked, locked};
use super::{IssuerError, OtherIssuers, Record, Role, Tokens, ensure_own};
use crate::certs::{
    CertError, CertificateInfo, IssuedRecord, Layout, Pki, Purpose, RevokedName, Side, Step,
    condemned, member_mark,
};
use etcd_base::types::url::Url;

/// How often the other issuers are called again while they keep reporting new certificates.
const MAX_ROUNDS: usize = 10;

/// Revokes the tokens and certificates of those `names` that are new here, except what `vouched`
/// covers. Returns the number of tokens.
pub(super) fn revoke_names(
    pki: &Pki,
    names: &[RevokedName],
    vouched: &BTreeSet<String>,
) -> Result<usize, CertError> {
    let new = pki.unknown_names(names)?;
    if new.is_empty() {
        return Ok(0);
    }
    let tokens = Tokens::beside(&pki.layout().ca_dir());
    let mut covered = tokens.all()?;
    covered.retain(|token| {
        let covers = |name: &RevokedName| {
            name.mark == member_mark(&token.name)
                && (token.role == Role::Member || !name.is_machine)
        };
        !token.revoked && new.iter().any(covers)
    });
    for token in &covered {
        tokens.write(pki, &Record { revoked: true, ..token.clone() })?;
    }
    pki.add_revoked_names(&new, vouched)?;
    Ok(covered.len())
}

/// Revokes what either of two issuers has signed without knowing of the other's revoked names.
/// The other one's `records` must not have been merged yet.
pub(super) fn reconcile(
    pki: &Pki,
    theirs: &[RevokedName],
    vouched: &BTreeSet<String>,
    records: &[IssuedRecord],
) -> Result<(), CertError> {
    revoke_names(pki, theirs, vouched)?;
    let mut unknown_there = pki.revoked_names()?;
    unknown_there.retain(|name| !theirs.contains(name));
    let records = records.iter().map(|record| Ok((record.parse()?, record.replaced.clone())));
    let records = records.collect::<Result<Vec<_>, CertError>>()?;
    pki.revoke_all(&condemned(&unknown_there, &records, &pki.vouched()?)).map(drop)
}

/// What is to be revoked.
#[derive(Clone, Debug, Default)]
pub struct Target {
    pub certificates: Vec<CertificateInfo>,
    pub names: Vec<RevokedName>,
    /// The marks of the holders that also lose what CAs without records have signed for them.
    pub unrecorded: Vec<String>,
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
    /// The certificates that it covers, as far as this issuer knows them, sorted by kind and age.
    pub fn covered(&self, pki: &Pki) -> Result<Vec<CertificateInfo>, CertError> {
        let mut certificates = pki.held(|info| self.names.iter().any(|name| name.covers(info)))?;
        certificates.retain(|info| !self.certificates.contains(info));
        certificates.extend(self.certificates.iter().cloned());
        certificates.sort_by_cached_key(|info| {
            let rank = match Purpose::stated_in(info) {
                Purpose::Peer => 0,
                Purpose::Server => 1,
                Purpose::Client => 2,
            };
            (rank, info.not_before, info.serial.clone())
        });
        Ok(certificates)
    }

    /// Revokes at this issuer. Also returns what the others are to be sent.
    pub(super) fn apply(&self, pki: &Pki) -> Result<(Revocation, Revoked), CertError> {
        let certificates = self.covered(pki)?;
        pki.check_room_for(&self.names, !certificates.is_empty())?;
        let steps = pki.revoke_all(&certificates)?;
        pki.revoke_unrecorded(&self.unrecorded)?;
        // A later revocation of the name then finds a certificate that was given as a file.
        for info in &self.certificates {
            pki.record_if_missing(info)?;
        }
        let tokens = revoke_names(pki, &self.names, &BTreeSet::new())?;
        let serials = |side| {
            pki.of_side(side, &certificates)
                .map(|all| all.into_iter().map(|info| info.serial).collect())
        };
        let revoked = Revoked {
            clients: serials(Side::Client)?,
            peers: serials(Side::Peer)?,
            names: self.names.clone(),
        };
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

    /// Revokes here and notifies the others, until that brings no further certificate: an issuer
    /// before 0.10.0 may renew one while it is revoked here.
    pub async fn revoke(&mut self, target: &Target) -> Result<Revocation, IssuerError> {
        let mut total = Revocation::default();
        for round in 0..MAX_ROUNDS {
            let target = target.clone();
            let (done, revoked) = locked(&self.layout, move |pki| target.apply(pki)).await?;
            if round > 0 && done.certificates == total.certificates {
                let retired = self.retired.clone();
                locked(&self.layout, move |pki| OtherIssuers::update(pki, &[], &retired)).await?;
                return Ok(total);
            }
            total.certificates = done.certificates;
            total.tokens += done.tokens;
            total.steps.extend(done.steps);
            self.exchange(&revoked).await;
        }
        Err(IssuerError::Later(format!(
            "{} certificates were revoked, but other issuers keep signing more; stop all \
             issuers, start one, and repeat the command",
            total.certificates.len()
        )))
    }

    /// One warning for each issuer that has missed a revocation.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |(url, error): &(Url, String)| {
            format!(
                "the issuer at {url} is unreachable ({error}); certificates that it signed \
                 recently are not revoked yet. Check `etcd cert list` when that issuer is back, \
                 or replace the CAs if the issuer is lost"
            )
        };
        self.unreached.iter().map(warning).collect()
    }
}
