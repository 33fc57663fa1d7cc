//! Exchanges records, revocations and addresses between issuers that have the same CAs.
//!
//! The exchange needs no quorum and no etcd user, so it also works while the cluster is down. It
//! carries no key.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures::future::join_all;
use prost::Message;
use tokio::task::spawn_blocking;

use super::addresses::{OtherIssuers, parse_issuers, texts};
use super::client::{IssuerError, classify, connect};
use super::members::Cluster;
use super::revocation::revoke_names;
use super::sign::{CsrSigner, Refusal, revocations};
use super::{Holdings, ISSUER_NAME, removal, sync_text};
use crate::certs::{
    self, CertError, CertificateInfo, IssuedRecord, Layout, Pki, Purpose, RevocationList,
    RevokedName, Side,
};
use etcd_base::types::clock::unix_time;
use etcd_base::types::hash::sha256;
use etcd_base::types::url::Url;
use etcd_base::types::version::too_old;
use etcd_net::transport::{Pin, signed_by};
use etcd_proto::enrol::{self, SyncAnswer, SyncRequest, SyncState};
use etcd_proto::etcdserverpb::Member;

pub(super) const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// An issuer on a member's machine is forgotten after it has been unreachable for this long. It
/// announces itself again if it returns.
const FORGET_AFTER: Duration = Duration::from_secs(7 * 86_400);
/// So many serial numbers of each side fit into a request; further ones arrive with the next CRL.
const MAX_REVOKED: usize = 600;

/// What was just revoked, and what the other issuers must refuse at once.
#[derive(Clone, Debug, Default)]
pub(super) struct Revoked {
    pub(super) clients: Vec<Vec<u8>>,
    pub(super) peers: Vec<Vec<u8>>,
    pub(super) names: Vec<RevokedName>,
}

/// Runs `job` with the CA directory locked. The lock is never held during a call, or two issuers
/// that call each other would wait for each other.
pub(super) async fn locked<T: Send + 'static>(
    layout: &Layout,
    job: impl FnOnce(&Pki) -> Result<T, CertError> + Send + 'static,
) -> Result<T, IssuerError> {
    let layout = layout.clone();
    let done = spawn_blocking(move || job(&Pki::open(layout, unix_time())?)).await;
    Ok(done.map_err(|error| IssuerError::BadResponse(error.to_string()))??)
}

pub(super) struct Caller<'a> {
    pub(super) layout: &'a Layout,
    pub(super) advertise: &'a [Url],
    pub(super) revoked: &'a Revoked,
}

/// What another issuer has said of itself.
pub(super) struct Exchanged {
    issuers: Vec<Url>,
    pub(super) has_retired: bool,
}

impl Caller<'_> {
    fn state(&self) -> SyncState {
        let serials =
            |all: &[Vec<u8>]| all.iter().rev().take(MAX_REVOKED).cloned().map(Into::into).collect();
        SyncState {
            urls: texts(self.advertise),
            revoked_clients: serials(&self.revoked.clients),
            revoked_peers: serials(&self.revoked.peers),
            revoked_names: self.revoked.names.iter().cloned().map(Into::into).collect(),
            ..SyncState::default()
        }
    }

    /// Merges the state of the issuer at `url`.
    pub(super) async fn exchange(&self, url: &Url) -> Result<Exchanged, IssuerError> {
        let mut state = self.state();
        loop {
            let unsigned = state.clone();
            let (request, roots) = locked(self.layout, move |pki| request(pki, unsigned)).await?;
            let response = call(url, &request, &roots).await?;
            let next = response.next_group;
            let exchanged = Exchanged {
                issuers: parse_issuers(&response.issuers),
                has_retired: response.has_retired,
            };
            locked(self.layout, move |pki| merge(pki, response)).await?;
            if next <= state.first_group || exchanged.has_retired {
                return Ok(exchanged);
            }
            state.first_group = next;
        }
    }
}

impl From<RevokedName> for enrol::RevokedName {
    fn from(RevokedName { id, name, mark, is_machine, exposed_ca, cutoff }: RevokedName) -> Self {
        Self { id, name, mark, is_machine, exposed_ca, cutoff }
    }
}

fn parse_names(names: Vec<enrol::RevokedName>) -> Vec<RevokedName> {
    let parse = |enrol::RevokedName { id, name, mark, is_machine, exposed_ca, cutoff }| {
        RevokedName { id, name, mark, is_machine, exposed_ca, cutoff }
    };
    names.into_iter().map(parse).collect()
}

fn request(pki: &Pki, state: SyncState) -> Result<(SyncRequest, Vec<CertificateInfo>), CertError> {
    let record_digests = pki.record_digests();
    let revocations_digest = pki.revocations_digest()?;
    let revoked_names_digest = pki.revoked_names_digest()?;
    let server_names = pki.server_names()?.to_message();
    let state = SyncState {
        record_digests,
        revocations_digest,
        revoked_names_digest,
        server_names,
        ..state
    }
    .encode_to_vec();
    let (own, key) = pki.layout().issuer_pair(Purpose::Server).load()?;
    let signature = key.sign(&sync_text(&state))?.into();
    let request = SyncRequest { certificate: own.der.into(), signature, state: state.into() };
    Ok((request, CertificateInfo::from_pem("the root", &pki.roots()?)?))
}

/// Tries each trusted root as the pin: during a rotation the other issuers have only the old one.
async fn call(
    url: &Url,
    request: &SyncRequest,
    roots: &[CertificateInfo],
) -> Result<SyncAnswer, IssuerError> {
    let mut result = Err(IssuerError::BadResponse("no root CA is trusted".to_owned()));
    for root in roots {
        let pin = Pin { root: sha256(&root.spki), name: ISSUER_NAME };
        let response = connect(url, &pin)?.sync(request.clone()).await;
        result = response.map(tonic::Response::into_inner).map_err(|status| classify(&status));
        if result.is_ok() {
            break;
        }
    }
    result
}

fn merge(pki: &Pki, response: SyncAnswer) -> Result<(), CertError> {
    let record = |one: enrol::IssuedRecord| IssuedRecord {
        certificate: one.certificate,
        replaced: one.replaced,
    };
    let records: Vec<_> = response.records.into_iter().map(record).collect();
    // Before the records, which may have been signed since one of these revocations.
    revoke_names(pki, &parse_names(response.revoked_names.unwrap_or_default().names))?;
    pki.merge_records(&records)?;
    let has_news = !records.is_empty() || response.revocations.is_some();
    let lists = response.revocations.unwrap_or_default();
    for (side, text) in [(Side::Client, lists.client), (Side::Peer, lists.peer)] {
        if !text.is_empty() {
            for list in RevocationList::all_from_pem("the CRL of another issuer", text.as_bytes())?
            {
                pki.merge_revocations(side, &list)?;
            }
        }
    }
    if has_news {
        pki.list_known_serials()?;
    }
    pki.merge_server_names(&response.server_names)?;
    pki.merge_generation(response.generation, &response.client_authority)
}

impl CsrSigner {
    /// Serves another issuer, which proves to be one by a certificate for [`ISSUER_NAME`].
    /// It takes nothing from a machine that has left the present `members`, if those are given.
    pub(super) fn sync(
        &self,
        request: &SyncRequest,
        members: &[Member],
    ) -> Result<SyncAnswer, Refusal> {
        let pki = self.open()?;
        let info = CertificateInfo::from_der("the certificate", &request.certificate)
            .map_err(|error| Refusal::Request(error.to_string()))?;
        if pki.purpose(&info)?.is_none() {
            let hint = "the two certificate issuers have different CA keys; if the CAs were \
                 replaced, the machine that has the old keys must join again with a token created \
                 with --can-issue";
            return Err(Refusal::Expired(hint.to_owned()));
        }
        let is_issuer = info.dns_names.iter().any(|name| name == ISSUER_NAME)
            && signed_by(&info.public_key, &sync_text(&request.state), &request.signature);
        if !is_issuer {
            return Err(Refusal::Denied(
                "the caller has not proved that it is an issuer".to_owned(),
            ));
        }
        let state = SyncState::decode(&*request.state)
            .map_err(|error| Refusal::Request(error.to_string()))?;
        if let Some(why) = info.invalid_at(pki.now().as_secs().cast_signed()) {
            return Err(Refusal::Expired(format!(
                "the calling issuer's certificate is not valid: {why}"
            )));
        }
        if state.revoked_names_digest == 0 {
            return Err(Refusal::Request(too_old("the calling issuer")));
        }
        let is_removed = !members.is_empty() && Holdings::read(&pki)?.is_of_removed(&info, members);
        // Such a caller changes nothing here, but learns if it was revoked.
        if is_removed || pki.is_revoked(&info)? {
            return Ok(revoked_state(&pki, &state)?);
        }
        revoke_names(&pki, &parse_names(state.revoked_names.clone()))?;
        pki.merge_server_names(&state.server_names)?;
        OtherIssuers::update(&pki, &parse_issuers(&state.urls), &self.advertise)?;
        for (side, serials) in
            [(Side::Client, &state.revoked_clients), (Side::Peer, &state.revoked_peers)]
        {
            let revoked = serials
                .iter()
                .map(|serial| certs::Revoked { serial: serial.to_vec(), at: pki.now() });
            pki.merge_revocations(
                side,
                &RevocationList { revoked: revoked.collect(), ..RevocationList::default() },
            )?;
        }
        if !state.revoked_clients.is_empty() {
            pki.list_known_serials()?;
        }
        let from = usize::try_from(state.first_group).unwrap_or(usize::MAX);
        let (records, next) = pki.records_unlike(&state.record_digests, from)?;
        let record = |one: IssuedRecord| enrol::IssuedRecord {
            certificate: one.certificate,
            replaced: one.replaced,
        };
        Ok(SyncAnswer {
            records: records.into_iter().map(record).collect(),
            next_group: next.and_then(|next| u32::try_from(next).ok()).unwrap_or_default(),

            issuers: self.issuers()?,
            generation: pki.trusted()?.generation,
            client_authority: pki.ca_certificates(Side::Client)?,
            server_names: pki.server_names()?.to_message(),
            has_retired: self.layout.check_not_retired().is_err()
                || removal(&self.layout)?.is_some(),
            ..revoked_state(&pki, &state)?
        })
    }
}

/// A response with only the revocations that the caller may lack.
fn revoked_state(pki: &Pki, caller: &SyncState) -> Result<SyncAnswer, CertError> {
    let mut response = SyncAnswer {
        revocations: revocations(pki, caller.revocations_digest)?,
        ..SyncAnswer::default()
    };
    if caller.revoked_names_digest != pki.revoked_names_digest()? {
        let names = pki.revoked_names()?.into_iter().map(Into::into).collect();
        response.revoked_names = Some(enrol::RevokedNames { names });
    }
    Ok(response)
}

/// A running issuer's periodic exchange with the others.
pub(super) struct Syncer {
    signer: CsrSigner,
    cluster: Cluster,
    /// Since when each unreachable issuer has been so.
    down: HashMap<Url, Instant>,
    /// Issuers that others have named. They are listed here only once they respond, or two issuers
    /// would keep reminding each other of one that is gone.
    heard_of: Vec<Url>,
}

impl Syncer {
    pub(super) fn new(signer: CsrSigner, cluster: Cluster) -> Self {
        Self { signer, cluster, down: HashMap::new(), heard_of: Vec::new() }
    }

    pub(super) async fn round(&mut self) -> Result<(), IssuerError> {
        let CsrSigner { layout, advertise, .. } = &self.signer;
        let listed = OtherIssuers::read(layout)?;
        let mut others =
            parse_issuers(&texts(&[listed.clone(), std::mem::take(&mut self.heard_of)].concat()));
        others.retain(|url| !advertise.contains(url));
        let caller = Caller { layout, advertise, revoked: &Revoked::default() };
        let results = join_all(others.iter().map(|url| caller.exchange(url))).await;
        let mut found = Vec::new();
        let mut retired = Vec::new();
        for (url, result) in others.into_iter().zip(results) {
            match result {
                // Its last records have arrived. It announces itself again if it returns.
                Ok(exchanged) if exchanged.has_retired => {
                    self.down.remove(&url);
                    retired.push(url);
                }
                Ok(exchanged) => {
                    self.heard_of.extend(exchanged.issuers);
                    self.down.remove(&url);
                    found.push(url);
                }
                Err(error) if listed.contains(&url) && !self.down.contains_key(&url) => {
                    tracing::warn!(issuer = %url, error = error.reason(), "another issuer is not reachable");
                    self.down.insert(url, Instant::now());
                }
                Err(_) => {}
            }
        }
        let mut gone = self.gone().await;
        for url in &gone {
            tracing::info!(issuer = %url, "removed an unreachable issuer from the list of known issuers");
            self.down.remove(url);
        }
        gone.extend(retired);
        gone.extend_from_slice(advertise);
        locked(layout, move |pki| OtherIssuers::update(pki, &found, &gone)).await
    }

    /// The unreachable issuers whose hosts are no member's, or which have been away for long.
    async fn gone(&self) -> Vec<Url> {
        if self.down.is_empty() {
            return Vec::new();
        }
        let members = self.cluster.listed().await;
        let peers = members.iter().flat_map(|member| &member.peer_ur_ls);
        let peers: Vec<Url> = peers.filter_map(|url| Url::parse(url).ok()).collect();
        let has_left =
            |url: &Url| !peers.is_empty() && peers.iter().all(|peer| peer.host() != url.host());
        let gone =
            self.down.iter().filter(|(url, since)| has_left(url) || since.elapsed() > FORGET_AFTER);
        gone.map(|(url, _)| url.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
