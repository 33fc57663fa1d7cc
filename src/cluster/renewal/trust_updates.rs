//! Polls all issuers of a machine, and installs their trust bundle and their addresses in its
//! certificate directory.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use futures::future::join_all;
use tokio::task::spawn_blocking;

use etcd_base::types::hex::hex;
use etcd_base::types::url::Url;
use etcd_net::transport::Credentials;
use etcd_pki::certs::{
    Cas, CertError, Chains, Files, Layout, New, Owner, RevocationList, ServerNames, Side,
    certificates_in, lock_dir, write_all,
};
use etcd_pki::issuer::{
    IssuerAddress, IssuerError, MAX_OLD_CLIENTS, MAX_STORED, Trust, follow, parse_issuers,
    report_text,
};
use etcd_proto::enrol::{FollowAnswer, FollowRequest};

/// The certificates and member ID with which a machine polls its issuers for new CAs and CRLs.
#[derive(Clone)]
pub struct TrustUpdater {
    /// The directory with the trusted CA files.
    pub(super) layout: Layout,
    /// The machine's certificates; the key of the first signs its reports to the issuers.
    pub(super) pairs: Vec<Files>,
    pub(super) member: u64,
    /// Those of the member's listeners.
    pub(super) credentials: Vec<Credentials>,
    /// The digest of the CRLs last received from each issuer.
    pub(super) digests: HashMap<Url, u64>,
}

/// The responses of all issuers to one poll.
pub struct Poll {
    /// The generation that the request named. An issuer that has the same sends no trust bundle.
    generation: u64,
    pub responses: Vec<(Url, Result<FollowAnswer, IssuerError>)>,
}

impl TrustUpdater {
    /// An updater that reports nothing to the issuers.
    pub fn anonymous(layout: &Layout) -> Self {
        Self {
            layout: layout.clone(),
            pairs: Vec::new(),
            member: 0,
            credentials: Vec::new(),
            digests: HashMap::new(),
        }
    }

    /// What else this member's machine has, so that it can be named when the machine is lost.
    async fn stored_serials(&self) -> Vec<Vec<u8>> {
        if self.pairs.is_empty() {
            return Vec::new();
        }
        let layout = self.layout.clone();
        let read = spawn_blocking(move || {
            let with_key = layout.leaves().into_iter().filter(|(_, files)| files.key.exists());
            let all =
                with_key.filter_map(|(_, it)| certificates_in(&it.certificate).into_iter().next());
            all.map(|info| info.serial).take(MAX_STORED).collect()
        });
        read.await.unwrap_or_default()
    }

    /// Who would be cut off if the CAs that do not sign were dropped. Members, issuers and the tools that
    /// use `admin` connect again with their new certificates.
    async fn old_clients(&self) -> Vec<String> {
        let layout = self.layout.clone();
        let credentials = self.credentials.clone();
        let listed = spawn_blocking(move || {
            let Cas::Except(old) = layout.current_cas() else { return Vec::new() };
            let connected =
                credentials.iter().filter(|_| !old.is_empty()).flat_map(Credentials::connected);
            let of_old = connected.filter(|(_, info)| {
                !info.belongs_to_member() && old.iter().any(|ca| info.names_issuer(ca))
            });
            let described = of_old.map(|(remote, info)| {
                let host = remote.rsplit_once(':').map_or(&*remote, |(host, _)| host);
                format!("{:?} at {host}, with certificate {}", info.name(), hex(&info.serial))
            });
            described.collect::<BTreeSet<_>>().into_iter().take(MAX_OLD_CLIENTS).collect()
        });
        listed.await.unwrap_or_default()
    }

    /// Tells every issuer that version `generation` of the trust bundle is loaded. Fails only if a
    /// local file is unusable.
    pub async fn poll(
        &self,
        address: &IssuerAddress,
        generation: u64,
    ) -> Result<Poll, IssuerError> {
        let pairs = self.pairs.iter().map(Files::load).collect::<Result<Vec<_>, _>>()?;
        let certificates: Vec<&[u8]> = pairs.iter().map(|(info, _)| info.der.as_slice()).collect();
        let text = report_text(self.member, generation, &certificates);
        let signature = pairs.first().map(|(_, key)| key.sign(&text)).transpose()?;
        let request = FollowRequest {
            generation,
            member_id: self.member,
            certificates: certificates.iter().map(|der| der.to_vec().into()).collect(),
            signature: signature.unwrap_or_default().into(),
            revocations_digest: 0,
            stored_serials: self.stored_serials().await.into_iter().map(Into::into).collect(),
            old_clients: self.old_clients().await,
        };
        let calls = address.issuers.iter().map(|url| {
            let revocations_digest = self.digests.get(url).copied().unwrap_or_default();
            let request = FollowRequest { revocations_digest, ..request.clone() };
            async move { (url.clone(), follow(address, url, request).await) }
        });
        Ok(Poll { generation, responses: join_all(calls).await })
    }

    /// Enforces the CRLs of a poll on a running program's listeners, and then does what
    /// [`Poll::install`] does. Later polls bring only CRLs that have changed.
    pub async fn apply(
        &mut self,
        poll: Poll,
        credentials: &[Credentials],
    ) -> Result<bool, IssuerError> {
        for (url, response) in poll.reached() {
            let digest = response.revocations.as_ref().map(|lists| (url.clone(), lists.digest));
            self.digests.extend(digest);
        }
        if poll.trust().is_some() {
            // CRLs of new CAs are refused until those are loaded.
            self.digests.clear();
        }
        let layout = self.layout.clone();
        let credentials = credentials.to_vec();
        let installed = spawn_blocking(move || {
            poll.enforce(&credentials);
            poll.install(&layout)
        });
        installed.await.unwrap_or(Ok(false))
    }
}

impl Poll {
    /// Works even where the certificate directory is read-only.
    fn enforce(&self, credentials: &[Credentials]) {
        let received = self.reached().into_iter().filter_map(|(_, one)| one.revocations.as_ref());
        let texts = received.flat_map(|lists| [&lists.client, &lists.peer]);
        let lists = texts.flat_map(|text| RevocationList::all_from_pem("", text.as_bytes()));
        for list in lists.flatten() {
            for held in credentials {
                // Each CRL is for one of the two ports, and is usually known already.
                let _ = held.take_list(&list.der);
            }
        }
    }

    /// The issuers that responded, those with the newest CAs first.
    pub fn reached(&self) -> Vec<(&Url, &FollowAnswer)> {
        let reached =
            self.responses.iter().filter_map(|(url, one)| Some((url, one.as_ref().ok()?)));
        let mut reached: Vec<_> = reached.collect();
        let generation =
            |one: &FollowAnswer| one.trust.as_ref().map_or(self.generation, |it| it.generation);
        reached.sort_by_key(|(_, one)| Reverse(generation(one)));
        reached
    }

    /// The newest trust bundle, unless it is the one that the request named.
    pub fn trust(&self) -> Option<&Trust> {
        self.reached().first().and_then(|(_, response)| response.trust.as_ref())
    }

    /// The cluster's names, by the issuer that would renew a certificate now.
    pub fn server_names(&self) -> ServerNames {
        let mut names = ServerNames::default();
        if let Some((_, response)) = self.reached().first() {
            names.merge(&response.server_names);
        }
        names
    }

    /// What the issuer that would renew a certificate now puts after it.
    pub fn chains(&self) -> Chains {
        self.reached().first().map(|(_, one)| Chains::from_pem(&one.chains)).unwrap_or_default()
    }

    /// The serial numbers on the CRLs of the trust bundles that were sent.
    pub fn revoked_serials(&self) -> Result<BTreeSet<Vec<u8>>, CertError> {
        let bundles = self.reached().into_iter().filter_map(|(_, one)| one.trust.as_ref());
        let texts = bundles.flat_map(|trust| [&trust.client_revocations, &trust.peer_revocations]);
        let mut serials = BTreeSet::new();
        for text in texts.filter(|text| !text.is_empty()) {
            let lists = RevocationList::all_from_pem("the issuer's CRL", text.as_bytes())?;
            serials.extend(lists.iter().flat_map(RevocationList::serials));
        }
        Ok(serials)
    }

    /// The issuers to use from now on. One that is down stays listed, unless a reachable issuer that
    /// announces itself no longer knows it.
    fn issuers(&self) -> Vec<Url> {
        let reached = self.reached();
        let announced: Vec<String> =
            reached.iter().flat_map(|(_, one)| one.issuers.clone()).collect();
        let announced = parse_issuers(&announced);
        let is_informed = reached.iter().any(|(url, _)| announced.contains(url));
        let known = self.responses.iter().map(|(url, _)| url).filter(|_| !is_informed);
        let all = reached.iter().map(|(url, _)| *url).chain(known).chain(&announced);
        parse_issuers(&all.map(ToString::to_string).collect::<Vec<_>>())
    }

    /// Writes the newest trust bundle and the list of issuers, and returns whether the bundle was
    /// new. Fails if no issuer has responded.
    ///
    /// CA files and CRLs are written only if they exist, since a client has none. `issuer.json`,
    /// with the new pin and generation, is written after the CAs.
    pub fn install(&self, layout: &Layout) -> Result<bool, IssuerError> {
        let reached = self.reached().len();
        if reached == 0 {
            let errors = self.responses.iter().filter_map(|(_, one)| one.as_ref().err());
            let errors: Vec<String> = errors.map(IssuerError::reason).collect();
            return Err(IssuerError::Unreachable(errors.join("; ")));
        }
        let lock = lock_dir(layout.dir())?;
        let Some(known) = IssuerAddress::read(&layout.issuer())? else { return Ok(false) };
        // An older bundle is right only if no issuer that is down can have a newer one.
        let trust = self.trust().filter(|trust| {
            let is_agreed = reached == self.responses.len() && trust.generation != known.generation;
            trust.generation > known.generation || is_agreed
        });
        let owner = Owner::of(layout.dir())?;
        let mut files = Vec::new();
        let mut address = IssuerAddress { issuers: self.issuers(), ..known.clone() };
        if let Some(trust) = trust {
            address = address.pinned_to(trust)?;
            for (side, cas) in
                [(Side::Client, &trust.client_authority), (Side::Peer, &trust.peer_authority)]
            {
                if layout.ca(side).is_file() && !cas.is_empty() {
                    files.push(New::public(&layout.ca(side), cas, owner));
                }
            }
            files.push(New::public(&layout.root(), &trust.root, owner));
        }
        if address != known {
            files.push(address.file(&layout.issuer(), owner));
        }
        write_all(&files)?;
        if layout.ca(Side::Peer).is_file() {
            layout.note_shared_names(&self.server_names())?;
        }
        drop(lock);
        for sent in self.reached().into_iter().filter_map(|(_, one)| one.trust.as_ref()) {
            for (side, lists) in
                [(Side::Client, &sent.client_revocations), (Side::Peer, &sent.peer_revocations)]
            {
                if layout.revocations(side).is_file() {
                    layout.merge_lists(side, lists)?;
                }
            }
        }
        Ok(trust.is_some())
    }
}
