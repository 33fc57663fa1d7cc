//! Makes new issuing CAs from the root's key, after the keys of the old ones were lost.
//!
//! The old CAs stay trusted behind the new ones, so everything that they signed remains valid and
//! can be renewed. The root does not change, so clients keep their `ca.crt`.

use std::path::Path;
use std::time::Duration;

use super::cas::{issuing_name, root_name};
use super::{Action, Layout, Lifetimes, Phase, Pki, Purpose, Side, Step, Trusted};
use crate::certs::store::{New, certificates_in, read, write_all};
use crate::certs::{Ca, CertError, CertificateInfo, Key, RevocationList, Validity};

fn to_pem<'a>(certificates: impl IntoIterator<Item = &'a CertificateInfo>) -> String {
    certificates.into_iter().map(CertificateInfo::to_pem).collect()
}

/// The roots that this machine trusts, beginning with that of `key`. Without a `ca.crt` the root's
/// certificate is made again: with the same name and key it verifies the same chains.
fn roots(
    layout: &Layout,
    key: Key,
    now: Duration,
) -> Result<(Ca, Vec<CertificateInfo>), CertError> {
    let what = layout.root().display().to_string();
    let mut roots = certificates_in(&layout.root());
    if roots.is_empty() {
        let root =
            Ca::root(&root_name(&key), Validity::starting(now, Lifetimes::default().ca), key)?;
        let roots = CertificateInfo::from_pem(&what, root.certificate())?;
        return Ok((root, roots));
    }
    roots.sort_by_key(|root| root.public_key != key.public());
    if roots.first().is_none_or(|root| root.public_key != key.public()) {
        let detail = "the given key is not that of this root; it is the file ca/root.key that was saved \
                      after `etcd init` or the last `etcd cert rotate-ca`";
        return Err(CertError::Content { what, detail: detail.to_owned() });
    }
    Ok((Ca::load(&what, &to_pem(&roots), key)?, roots))
}

fn is_issuing(ca: &CertificateInfo, side: Side, roots: &[CertificateInfo]) -> bool {
    ca.common_name.starts_with(&issuing_name(side, ""))
        && roots.iter().any(|root| ca.is_signed_by(root))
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
        "the given key has not signed the CA {:?} for this file; remove that CA from the file, or, \
         if you know it, pass your own copy with --trust",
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
        let pki = Self::create(layout, None, now)?;
        let own = &pki.layout;
        let cas = &pki.cas;
        let mut steps = Vec::new();
        let mut files = vec![New::public(&cas.root(), &to_pem(&roots), pki.cas_owner)];
        files.extend(pki.succession_from_chain());
        let mut keys = Vec::new();
        for (side, mut former) in Side::ALL.into_iter().zip(trusted) {
            for ca in more {
                if is_issuing(ca, side, &roots) && !former.contains(ca) {
                    former.push(ca.clone());
                }
            }
            let key = Key::generate()?;
            let validity = Validity::starting(now, Lifetimes::default().ca);
            let ca = root.subordinate(&issuing_name(side, &key.mark()), validity, key)?;
            let text = read(&own.revocations(side))?.unwrap_or_default();
            let lists = RevocationList::all_from_pem("", text.as_bytes()).unwrap_or_default();
            let lists = lists
                .iter()
                .chain(saved_lists)
                .filter(|list| former.iter().any(|ca| list.is_signed_by(ca)));
            let revoked: Vec<_> = lists.flat_map(|list| list.revoked.clone()).collect();
            let list =
                ca.revocations(&revoked, now.as_secs(), now, ca.until().saturating_sub(now))?;
            let trusted = ca.certificate().to_owned() + &to_pem(&former);
            files.push(New::public(&cas.ca(side), &trusted, pki.cas_owner));
            files.push(New::public(&cas.revocations(side), &list, pki.cas_owner));
            keys.push(New::private(&cas.ca_key(side), ca.key().expose(), pki.ca_owner));
            let what = format!(
                "key of the new {} CA; former CAs that stay trusted: {}",
                side.as_str(),
                former.len()
            );
            steps.push(Step::new(&cas.ca_key(side), Action::Made, what));
        }
        pki.keep(Trusted { generation: generation + 1, phase: Phase::Settled })?;
        write_all(&[files, keys].concat())?;
        steps.extend(pki.publish()?);
        Ok((pki, steps))
    }

    /// The files for clients that know only an earlier root. The cross-signed roots are taken from
    /// the chain of this machine's server certificate.
    fn succession_from_chain(&self) -> Vec<New> {
        let mut chain = certificates_in(&self.layout.pair(Purpose::Server, "").certificate);
        chain.retain(|ca| ca.is_ca && ca.path_length.is_none() && !ca.is_root());
        if chain.is_empty() {
            return Vec::new();
        }
        vec![
            New::private(&self.cas.succession(), &to_pem(&chain), self.ca_owner),
            New::private(&self.cas.cross(), &to_pem(chain.iter().skip(1)), self.ca_owner),
        ]
    }

    /// Why members may accept certificates that [`Self::valid`] lacks, each as a sentence.
    pub fn gaps(&self) -> Result<Vec<String>, CertError> {
        let exposed = self.exposed_to()?.into_iter();
        let mut gaps: Vec<String> =
            exposed.map(|name| format!("the former member {name:?} has the CA keys")).collect();
        for hierarchy in self.hierarchies()? {
            let lost = hierarchy.issuing(Side::Client)?.into_iter().skip(1);
            gaps.extend(lost.map(|ca| format!("the records of {:?} were lost", ca.common_name)));
        }
        if self.trusted()?.phase == Phase::Reissuing {
            gaps.push(
                "what other issuers sign with the old CAs is no longer recorded here".to_owned(),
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
