//! Exchanges a token for certificates, and installs them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::joined::{Joined, how_to_rejoin};
use super::waiting::call_issuer;
use crate::cert::context::{self, Context};
use crate::error::CommandError;
use etcd_base::files::Resolved;
use etcd_base::types::hex::hex;
use etcd_base::types::pki_files::JOINING;
use etcd_net::transport::random;
use etcd_pki::certs::{
    Action, CertError, CertificateInfo, Key, KeyType, Layout, Leaf, MachineId, New, Owner, Pki,
    Present, Purpose, Side, Step, Validity, certificates_in, is_reserved, lock_dir, read,
    set_cas_aside, write_all,
};
use etcd_pki::issuer::{
    CertificateRequest, EnrolClient, Enrolled, IssuerAddress, IssuerError, OtherIssuers, Role,
    Token,
};
use etcd_proto::enrol::Applicant;

/// What `--force` and `--key-type` say of the private keys.
#[derive(Clone, Copy)]
pub(crate) struct NewKeys {
    pub(crate) force: bool,
    pub(crate) key_type: Option<KeyType>,
}

/// A redeemed token.
pub(crate) struct Enrolment<'a> {
    token: &'a Token,
    layout: Layout,
    requests: Vec<CertificateRequest>,
    owner: Option<Owner>,
    pub(crate) enrolled: Enrolled,
    /// Whether the directory belongs to another CA, which `--force` replaces.
    pub(crate) leaves_ca: bool,
}

impl<'a> Enrolment<'a> {
    /// Has the issuer sign a certificate for each purpose and its SANs. Only the new private keys
    /// are written yet, under names of their own. Existing keys are reused, except with `force`, for
    /// a replacement, and if they have another type than the requested one.
    pub(crate) fn request(
        token: &'a Token,
        layout: &Layout,
        wanted: &[(Purpose, Vec<String>)],
        NewKeys { force, key_type }: NewKeys,
        applicant: Option<&Applicant>,
        timeout: Option<Duration>,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let roots = certificates_in(&layout.root());
        let owner = context::make_dir(layout, layout.dir())?;
        if token.role == Role::Client {
            context::make_dir(layout, &layout.clients_dir())?;
        }
        let new_keys = applicant.is_some_and(|applicant| applicant.replaces);
        let keys = wanted.iter().map(|(purpose, _)| layout.pair(*purpose, &token.name).key);
        let unbound: Vec<PathBuf> = keys
            .filter(|key| key.exists())
            .map(|key| pending(&key, token))
            .filter(|path| !path.exists())
            .collect();
        let mut requests = Vec::new();
        for (purpose, hosts) in wanted {
            let key = key(
                token,
                layout,
                *purpose,
                NewKeys { force: force || new_keys, key_type },
                owner,
            )?;
            let validity = Validity::starting(context.now, Duration::from_secs(60));
            let common_name = token.name.clone();
            let hosts = hosts.clone();
            let old = layout.pair(*purpose, &token.name);
            requests.push(CertificateRequest {
                old_certificate: certificates_in(&old.certificate).into_iter().next(),
                old_key: layout.read_leaf_key(&old.key).ok().flatten(),
                machine: peer_pair(layout).filter(|_| *purpose == Purpose::Client),
                key,
                leaf: Leaf { common_name, hosts, purpose: *purpose, validity },
            });
        }
        let nonce = if token.can_issue { nonce(layout)? } else { Vec::new() };
        let client = EnrolClient::of(&IssuerAddress::of(token));
        let enrol =
            async || client.enrol(token, &requests, applicant.cloned(), nonce.clone()).await;
        let enrolled = match context::block_on(call_issuer(token, timeout, enrol))? {
            Err(IssuerError::Unreachable(reason) | IssuerError::Later(reason))
                if token.prepared.is_some() =>
            {
                return Err(CommandError::Failed(format!(
                    "the first machine listed in `etcd prepare` has not issued this machine's \
                     certificates in time ({reason}). For a new cluster, repeat the command on \
                     all machines together, with the issuer's port open. If the cluster has \
                     existed before, {}",
                    how_to_rejoin(&token.name, layout)
                )));
            }
            Err(error @ IssuerError::Unreachable(_)) => {
                return Err(CommandError::Failed(format!(
                    "{error}; check that etcd-issuer.service or `etcd cert serve` is \
                     running on the issuer's \
                     machine and that its port is open, then repeat the command; add \
                     --timeout to wait for the issuer"
                )));
            }
            // The token is not bound to these keys, so the next attempt may bring others.
            Err(error @ (IssuerError::Refused(_) | IssuerError::NeedsMasterKey)) => {
                for path in unbound {
                    Resolved::remove_file(&path)
                        .map_err(|source| CertError::Write { path, source })?;
                }
                return Err(match error {
                    IssuerError::NeedsMasterKey => super::master_key::refusal(layout),
                    error if token.prepared.is_some() => {
                        let remedy = how_to_rejoin(&token.name, layout);
                        CommandError::NeedsToken(format!("{error}. For a new token, {remedy}"))
                    }
                    error => error.into(),
                });
            }
            enrolled => enrolled?,
        };
        let received = CertificateInfo::from_pem("the root", &enrolled.trust.root)?;
        let chain =
            CertificateInfo::from_pem("the new certificates", &enrolled.certificates.concat())?;
        // A root that was replaced has cross-signed its successor.
        let is_known = |root: &CertificateInfo| {
            received.iter().any(|one| one.spki == root.spki)
                || chain.iter().any(|one| one.is_signed_by(root))
        };
        let leaves_ca = layout.root().exists() && !roots.iter().any(is_known);
        Ok(Self { token, layout: layout.clone(), requests, owner, enrolled, leaves_ca })
    }

    /// Writes the certificates, and the CA keys if they were sent too.
    pub(crate) fn install(&self, context: &Context) -> Result<Vec<Step>, CommandError> {
        let mut steps = Vec::new();
        if self.leaves_ca {
            Joined::forget(&self.layout)?;
            steps.extend(set_cas_aside(&self.layout, context.now)?);
        }
        // The CAs come first: without an issuer's directory, they share the files of trusted CAs.
        let layout = Layout::of(self.layout.dir());
        if !self.enrolled.ca_files.is_empty() {
            steps.extend(Pki::import_cas(&layout, &self.enrolled.ca_files, context.now)?);
        }
        steps.extend(self.write_certificates()?);
        if !self.enrolled.ca_files.is_empty() {
            let pki = Pki::open(Layout::of(layout.dir()), context.now)?;
            pki.set_machine_name(&self.token.name)?;
            OtherIssuers::update(&pki, &self.enrolled.issuers, &[])?;
        }
        // CA keys that were here before must not count as those of a predecessor.
        let chain = self.enrolled.certificates.first().filter(|_| self.token.role == Role::Member);
        let own = chain.and_then(|chain| Present::from_pem(chain, None).certificate);
        if let Some(id) = own.as_ref().and_then(MachineId::of)
            && let Ok(pki) = Pki::lock(Layout::of(layout.dir()), context.now)
        {
            pki.set_machine_name(&self.token.name)?;
            pki.set_machine_id(id)?;
        }
        Ok(steps)
    }

    pub(crate) fn issuers(&self) -> Result<IssuerAddress, CertError> {
        let issuers = self.enrolled.issuers.clone();
        IssuerAddress { issuers, ..IssuerAddress::of(self.token) }.pinned_to(&self.enrolled.trust)
    }

    /// The names that were requested, or that the old certificates had, and that the new ones lack.
    pub(crate) fn lost_names(&self, requested: &[String]) -> BTreeSet<String> {
        let mut lost = BTreeSet::new();
        for (request, chain) in self.requests.iter().zip(&self.enrolled.certificates) {
            let new = Present::from_pem(chain, None).certificate.unwrap_or_default();
            let old = request.old_certificate.iter().flat_map(|old| &old.hosts);
            let is_lost = |host: &&String| {
                !is_reserved(host) && !new.hosts.contains(host) && !new.is_for(host)
            };
            lost.extend(old.chain(requested).filter(is_lost).cloned());
        }
        lost
    }

    fn write_certificates(&self) -> Result<Vec<Step>, CommandError> {
        let layout = &self.layout;
        let trust = &self.enrolled.trust;
        let owner = self.owner;
        let issuer = self.issuers()?.to_text();
        let mut files = vec![
            (layout.root(), &trust.root, "root CA certificate, which clients trust"),
            (layout.issuer(), &issuer, "the URLs of the issuers that renew certificates"),
        ];
        if self.token.role == Role::Member {
            files.extend([
                (
                    layout.ca(Side::Client),
                    &trust.client_authority,
                    "the CA that client ports trust",
                ),
                (layout.ca(Side::Peer), &trust.peer_authority, "the CA that peer ports trust"),
                (layout.revocations(Side::Client), &trust.client_revocations, "revoked clients"),
                (layout.revocations(Side::Peer), &trust.peer_revocations, "revoked members"),
            ]);
        }
        let mut new = Vec::new();
        let mut steps = Vec::new();
        for (path, text, what) in files {
            steps.push(step(&path, text, what)?);
            new.push(New::public(&path, text, owner));
        }
        for (CertificateRequest { key, leaf, .. }, certificate) in
            self.requests.iter().zip(&self.enrolled.certificates)
        {
            let files = layout.pair(leaf.purpose, &leaf.common_name);
            steps.push(step(
                &files.key,
                key.secret().expose(),
                "the private key; it stays on this machine",
            )?);
            new.push(New::private(&files.key, key.secret().expose(), owner));
            steps.push(step(&files.certificate, certificate, &leaf.describe(certificate))?);
            new.push(New::public(&files.certificate, certificate, owner));
        }
        let lock = lock_dir(layout.dir())?;
        let held = Side::ALL.map(|side| (side, layout.revocation_lists(side)));
        write_all(&new)?;
        drop(lock);
        // This machine may know of revocations that the token's issuer has missed.
        for (side, lists) in held {
            for list in lists {
                layout.merge_lists(side, &list.to_pem())?;
            }
        }
        Ok(steps)
    }

    /// Removes the private keys stored for unfinished joins, including those with other tokens.
    pub(crate) fn finish(&self) -> Result<(), CertError> {
        for CertificateRequest { leaf, .. } in &self.requests {
            let key = self.layout.pair(leaf.purpose, &leaf.common_name).key;
            for path in pending_keys(&key) {
                Resolved::remove_file(&path).map_err(|source| CertError::Write { path, source })?;
            }
        }
        // A prepared machine has yet to wait for the others.
        if self.token.prepared.is_none() {
            Joined::add(&self.layout, self.token)?;
        }
        Ok(())
    }
}

/// The files that unfinished joins have left beside `key`.
pub(super) fn pending_keys(key: &Path) -> Vec<PathBuf> {
    let name = key.file_name().unwrap_or_default().to_string_lossy().into_owned() + JOINING;
    let entries = std::fs::read_dir(etcd_base::files::parent(key)).into_iter().flatten().flatten();
    let pending = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&name));
    pending.map(|entry| entry.path()).collect()
}

/// `harm` says why the present CA is needed, if it is.
pub(crate) fn other_root(layout: &Layout, harm: Option<&str>) -> CommandError {
    let root = layout.root();
    let root = root.display();
    CommandError::Failed(match harm {
        Some(harm) => {
            format!(
                "the token is from another CA than this machine's CA ({root}), and {harm} If the token \
                 is only older than a CA rotation, create a new token instead."
            )
        }
        None => format!(
            "{root} does not match the token: the file is from another CA, or predates a CA \
             rotation. If etcd.service has run here before, it created its own CA and data. \
             --force replaces the CA, and moves another cluster's data aside. To keep the \
             existing CA as well, choose another --pki-dir"
        ),
    })
}

fn peer_pair(layout: &Layout) -> Option<(CertificateInfo, Key)> {
    let files = layout.pair(Purpose::Peer, "");
    let peer = certificates_in(&files.certificate).into_iter().next()?;
    Some((peer, layout.read_leaf_key(&files.key).ok()??))
}

fn pending(key: &Path, token: &Token) -> PathBuf {
    let mut pending = key.as_os_str().to_owned();
    pending.push(format!("{JOINING}{}", token.id));
    pending.into()
}

/// The private key for a certificate. A new one is stored beside it until the join has finished: the old
/// key may still be in use, and a repeated join must present the key that the token is bound to.
fn key(
    token: &Token,
    layout: &Layout,
    purpose: Purpose,
    NewKeys { force, key_type }: NewKeys,
    owner: Option<Owner>,
) -> Result<Key, CommandError> {
    let files = layout.pair(purpose, &token.name);
    let pending = pending(&files.key, token);
    let is_wanted = |key: &Key| key.satisfies(key_type);
    if let Some(key) = layout.read_leaf_key(&pending)?.filter(is_wanted) {
        return Ok(key);
    }
    let kept = if force { None } else { layout.read_leaf_key(&files.key)?.filter(is_wanted) };
    let new_type = KeyType::choose(key_type, certificates_in(&files.certificate).first());
    let key = kept.map_or_else(|| Key::generate_as(new_type), Ok)?;
    write_all(&[New::private(&pending, key.secret().expose(), owner)])?;
    Ok(key)
}

/// The secret that a token with the right to issue is bound to. It lies where the CA keys will.
fn nonce(layout: &Layout) -> Result<Vec<u8>, CommandError> {
    let cas = layout.for_new_cas().of_issuer();
    let path = cas.dir().join("join.secret");
    if let Some(text) = read(&path)? {
        return Ok(text.into_bytes());
    }
    let text = hex(&random::<32>()?);
    write_all(&[New::private(&path, &text, Owner::of(cas.dir())?)])?;
    Ok(text.into_bytes())
}

fn step(path: &Path, text: &str, what: &str) -> Result<Step, CertError> {
    let action = match read(path)?.map(zeroize::Zeroizing::new) {
        None => Action::Made,
        Some(existing) if *existing == text => Action::Kept,
        Some(_) => Action::Replaced,
    };
    Ok(Step { path: path.to_owned(), action, what: what.to_owned() })
}
