//! Makes new issuing CAs from the root's key, after the keys of the old ones were lost.
//!
//! The old CAs stay trusted behind the new ones, so everything that they signed remains valid and
//! can be renewed. The root does not change, so clients keep their `ca.crt`.

use std::path::Path;
use std::time::Duration;

use super::cas::{issuing_name, root_name};
use super::vouched::{is_named_for, parse};
use super::{
    Action, Layout, Lifetimes, Phase, Pki, PublicTrust, SavedTrust, Side, Step, Trusted, Vouched,
};
use crate::certs::store::{New, certificates_in, write_all};
use crate::certs::{Ca, CertError, CertificateInfo, Key, RevocationList, Revoked, Validity};
use etcd_net::transport::lock_lists;
use etcd_proto::enrol::ServerName;

/// Clients take a trust bundle only if its generation is new to them, and they may have seen
/// rotations that came after the backup.
const UNSEEN_GENERATIONS: u64 = 100;

/// A saved root key with its certificate.
pub struct RootKey {
    ca: Ca,
    pub certificate: CertificateInfo,
}

impl RootKey {
    /// If `roots` (PEM) lacks the certificate, it is made again: with the same name and key it
    /// verifies the same chains.
    pub fn new(key: Key, roots: &str, now: Duration) -> Result<Self, CertError> {
        let what = "the root";
        let is_own =
            |root: &CertificateInfo| root.public_key == key.public() && root.is_signed_by(root);
        let found = parse(roots).into_iter().find(is_own);
        let ca = match found {
            Some(root) => Ca::load(what, &root.to_pem(), key)?,
            None => {
                Ca::root(&root_name(&key), Validity::starting(now, Lifetimes::default().ca), key)?
            }
        };
        let certificate = CertificateInfo::from_pem(what, ca.certificate())?.remove(0);
        let trial =
            ca.subordinate("trial CA", Validity::starting(now, Duration::ZERO), Key::generate()?)?;
        let why = match certificate.path_length {
            Some(0) => "it has pathlen:0, so it may sign no CA",
            _ if parse(trial.certificate()).iter().any(|it| it.issuer != certificate.subject) => {
                "its name cannot be reproduced, as with two DC= parts"
            }
            _ => return Ok(Self { ca, certificate }),
        };
        let detail = format!(
            "this CA cannot be the root of the built-in CAs, because {why}. To move a running cluster \
             to new CAs, run `etcd init` on one of its members"
        );
        Err(CertError::Content { what: certificate.subject, detail })
    }
}

/// The CAs of one side that stay trusted, and what stays revoked.
#[derive(Default)]
struct Former {
    cas: Vec<CertificateInfo>,
    revoked: Vec<Revoked>,
}

pub(super) fn to_pem<'a>(certificates: impl IntoIterator<Item = &'a CertificateInfo>) -> String {
    certificates.into_iter().map(CertificateInfo::to_pem).collect()
}

/// The roots that this machine trusts, beginning with that of `key`.
fn roots(
    layout: &Layout,
    key: Key,
    now: Duration,
) -> Result<(RootKey, Vec<CertificateInfo>), CertError> {
    let what = layout.root().display().to_string();
    let mut roots = certificates_in(&layout.root());
    if roots.is_empty() {
        let root = RootKey::new(key, "", now)?;
        roots.push(root.certificate.clone());
        return Ok((root, roots));
    }
    roots.sort_by_key(|root| root.public_key != key.public());
    if roots.first().is_none_or(|root| root.public_key != key.public()) {
        let detail = "the given key does not match this root CA; use the file ca/root.key that \
                      was saved after `etcd init` or the last `etcd cert rotate-ca`";
        return Err(CertError::Content { what, detail: detail.to_owned() });
    }
    Ok((RootKey::new(key, &to_pem(&roots), now)?, roots))
}

fn is_issuing(ca: &CertificateInfo, side: Side, roots: &[CertificateInfo]) -> bool {
    is_named_for(ca, side) && roots.iter().any(|root| ca.is_signed_by(root))
}

/// Refuses a CA in the server's files that neither the root's key nor the operator (`more`) vouches
/// for. The server could have added it, and the new issuer would have all members trust it.
fn check_vouched_for(
    path: &Path,
    cas: &[CertificateInfo],
    is_own: impl Fn(&CertificateInfo) -> bool,
    more: &[CertificateInfo],
) -> Result<(), CertError> {
    let Some(ca) = cas.iter().find(|ca| !is_own(ca) && !more.contains(ca)) else { return Ok(()) };
    let detail = format!(
        "this file contains the CA {:?}, which the given root key has not signed for use in this \
         file; remove that CA from the file, or, if you trust the CA, pass your own copy of its \
         certificate with --trust",
        ca.subject
    );
    Err(CertError::Content { what: path.display().to_string(), detail })
}

impl Pki {
    /// Makes issuing CAs below the root of `key`, which is not stored. The CAs of this root among
    /// `more`, and those that the machine trusts, stay trusted, and what they have revoked here or in
    /// `saved_lists` stays revoked. `generation` is the last one that the members know.
    pub fn recover(
        layout: &Layout,
        key: Key,
        more: &[CertificateInfo],
        saved_lists: &[RevocationList],
        generation: u64,
        now: Duration,
    ) -> Result<(Self, Vec<Step>), CertError> {
        let (root, roots) = roots(layout, key, now)?;
        let layout = layout.for_new_cas();
        let trusted = Side::ALL.map(|side| certificates_in(&layout.ca(side)));
        if layout.is_separated() {
            let is_own =
                |ca: &CertificateInfo| roots.first().is_some_and(|root| ca.is_signed_by(root));
            check_vouched_for(&layout.root(), &roots, is_own, more)?;
            for (side, cas) in Side::ALL.into_iter().zip(&trusted) {
                let is_own = |ca: &CertificateInfo| is_issuing(ca, side, &roots);
                check_vouched_for(&layout.ca(side), cas, is_own, more)?;
            }
        }
        let mut former = [Former::default(), Former::default()];
        for ((side, mut cas), former) in Side::ALL.into_iter().zip(trusted).zip(&mut former) {
            for ca in more {
                if is_issuing(ca, side, &roots) && !cas.contains(ca) {
                    cas.push(ca.clone());
                }
            }
            let lists = layout.revocation_lists(side);
            let lists = lists.iter().chain(saved_lists);
            let lists = lists.filter(|list| cas.iter().any(|ca| list.is_signed_by(ca)));
            let revoked = lists.flat_map(|list| list.revoked.clone()).collect();
            *former = Former { cas, revoked };
        }
        let own = PublicTrust::gather(&layout).ok().flatten().unwrap_or_default();
        let saved = SavedTrust { certificates: more.to_vec(), lists: Vec::new() };
        let pki = Self::create(layout, None, now)?;
        pki.keep_names_and_succession(&Vouched::by(&root.certificate, &own, &saved))?;
        let steps = pki.make_issuing_cas(&root.ca, &roots, former, generation + 1)?;
        Ok((pki, steps))
    }

    /// Makes the CAs of a cluster whose machines are all lost, in a directory that has none. What
    /// those machines held ends: their peer CAs are not trusted, and the rest is revoked.
    pub fn recover_from_backup(
        layout: &Layout,
        root: &RootKey,
        vouched: &Vouched,
        now: Duration,
    ) -> Result<(Self, Vec<Step>), CertError> {
        let mut clients =
            Former { cas: Vec::new(), revoked: vouched.revoked.clone().unwrap_or_default() };
        for ca in &vouched.client_cas {
            // An issuer renews only below its own root.
            if is_named_for(ca, Side::Client) && !ca.is_signed_by(&root.certificate) {
                clients.cas.extend(parse(&root.ca.adopt(ca)?));
            } else {
                clients.cas.push(ca.clone());
            }
        }
        for serial in vouched.own_serials.iter().cloned() {
            if clients.revoked.iter().all(|known| known.serial != serial) {
                clients.revoked.push(Revoked { serial, at: now });
            }
        }
        let generation = vouched.generation.min(u64::from(u32::MAX)) + UNSEEN_GENERATIONS;
        let pki = Self::create(layout.for_new_cas(), None, now)?;
        pki.keep_names_and_succession(vouched)?;
        let roots = std::slice::from_ref(&root.certificate);
        let steps =
            pki.make_issuing_cas(&root.ca, roots, [clients, Former::default()], generation)?;
        pki.retire_lost_machines()?;
        Ok((pki, steps))
    }

    /// Adds what a backup knows to CAs that were recovered without it.
    pub fn complete_from_backup(&self, vouched: &Vouched) -> Result<(), CertError> {
        let revoked = vouched.revoked.clone().unwrap_or_default();
        self.merge_revocations(
            Side::Client,
            &RevocationList { revoked, ..RevocationList::default() },
        )?;
        self.keep_names_and_succession(vouched)
    }

    /// `former` is in the order of [`Side::ALL`]. The keys are written last.
    fn make_issuing_cas(
        &self,
        root: &Ca,
        roots: &[CertificateInfo],
        former: [Former; 2],
        generation: u64,
    ) -> Result<Vec<Step>, CertError> {
        let cas = &self.cas;
        let now = self.now;
        let mut steps = Vec::new();
        let mut files = vec![New::public(&cas.root(), &to_pem(roots), self.cas_owner)];
        let mut keys = Vec::new();
        for (side, former) in Side::ALL.into_iter().zip(former) {
            let key = Key::generate()?;
            let validity = Validity::starting(now, Lifetimes::default().ca);
            let ca = root.subordinate(&issuing_name(side, &key.mark()), validity, key)?;
            let life = ca.until().saturating_sub(now);
            let list = ca.revocations(&former.revoked, now.as_secs(), now, life)?;
            let trusted = ca.certificate().to_owned() + &to_pem(&former.cas);
            files.push(New::public(&cas.ca(side), &trusted, self.cas_owner));
            files.push(New::public(&cas.revocations(side), &list, self.cas_owner));
            keys.push(New::private(&cas.ca_key(side), ca.key().expose(), self.ca_owner));
            let what = format!(
                "key of the new {} CA; former CAs that stay trusted: {}",
                side.as_str(),
                former.cas.len()
            );
            steps.push(Step::new(&cas.ca_key(side), Action::Made, what));
        }
        self.keep(Trusted { generation, phase: Phase::Settled })?;
        let lock = lock_lists(cas.dir());
        write_all(&[files, keys].concat())?;
        drop(lock);
        steps.extend(self.publish()?);
        Ok(steps)
    }

    /// What these CAs know already takes precedence.
    fn keep_names_and_succession(&self, vouched: &Vouched) -> Result<(), CertError> {
        let oldest =
            |name: &String| ServerName { name: name.clone(), version: 1, is_present: true };
        self.merge_server_names(&vouched.shared_names.iter().map(oldest).collect::<Vec<_>>())?;
        let line = &vouched.succession;
        if line.is_empty() || self.cas.succession().exists() {
            return Ok(());
        }
        let crossed = vouched.shortcut.iter().chain(line.iter().skip(1));
        write_all(&[
            New::private(&self.cas.cross(), &to_pem(crossed), self.ca_owner),
            New::private(&self.cas.succession(), &to_pem(line), self.ca_owner),
        ])
    }

    /// Why members may accept certificates that [`Self::valid`] lacks, each as a sentence.
    pub fn gaps(&self) -> Result<Vec<String>, CertError> {
        let exposed = self.exposed_to()?.into_iter();
        let mut gaps: Vec<String> =
            exposed.map(|name| format!("the former member {name:?} has the CA keys")).collect();
        for hierarchy in self.hierarchies()? {
            let lost = hierarchy.issuing(Side::Client)?.into_iter().skip(1);
            gaps.extend(lost.map(|ca| {
                format!(
                    "the records of which certificates the CA {:?} has signed were lost",
                    ca.common_name
                )
            }));
        }
        if self.trusted()?.phase == Phase::Reissuing {
            gaps.push(
                "a CA rotation is in progress, so this machine no longer learns of certificates \
                 that other machines sign with the old CAs"
                    .to_owned(),
            );
        }
        Ok(gaps)
    }

    /// The names of client CAs whose records were lost, and which the end of the present rotation
    /// would distrust.
    pub fn unrecorded_cas(&self) -> Result<Vec<String>, CertError> {
        let mut names = Vec::new();
        for hierarchy in self.hierarchies()?.iter().skip(1) {
            names.extend(
                hierarchy.issuing(Side::Client)?.into_iter().skip(1).map(|ca| ca.common_name),
            );
        }
        Ok(names)
    }
}
