//! Issues, signs and renews the certificates of servers, members and clients.

use std::path::Path;
use std::time::Duration;

use super::{ADMIN, Action, Files, Lifetimes, MachineId, Pki, Side, Step, renewal_marks};
use crate::certs::issue::{Leaf, Purpose, Validity};
use crate::certs::store::{New, certificates_in, read, read_public, write_all};
use crate::certs::{
    Ca, CertError, CertificateInfo, Issued, Key, KeyType, Layout, Present, Request, RevocationList,
    TrustState, Verdict, Wanted, is_reserved, member_mark, verdict,
};
use etcd_base::types::certificate::is_role_mark;

impl Pki {
    pub fn validity(&self, life: Duration) -> Validity {
        Validity::starting(self.now, life)
    }

    /// Without a type, a new key has that of the certificate which it replaces.
    pub fn set_key_type(&mut self, key_type: Option<KeyType>) {
        self.key_type = key_type;
    }

    pub fn key_type(&self) -> Option<KeyType> {
        self.key_type
    }

    fn new_key(&self, replaced: Option<&CertificateInfo>) -> Result<Key, CertError> {
        Key::generate_as(KeyType::choose(self.key_type, replaced))
    }

    /// The CAs that sign, and what they have revoked.
    pub fn trust_state(&self) -> Result<TrustState, CertError> {
        let mut revoked = self.revoked_serials()?;
        for side in Side::ALL {
            revoked.extend(self.shared_lists(side)?.iter().flat_map(RevocationList::serials));
        }
        Ok(TrustState { cas: self.cas.current_cas(), revoked })
    }

    /// The verdict on a certificate file that must be valid for `hosts`.
    pub fn judge(&self, files: &Files, hosts: &[String]) -> Result<Verdict, CertError> {
        let wanted = Wanted::hosts(hosts.to_vec());
        Ok(verdict(
            &Present::read(files),
            &wanted,
            &self.trust_state()?,
            self.now.as_secs().cast_signed(),
        ))
    }

    /// Ensures that a certificate and its key exist. Existing ones are kept unless `force` is set;
    /// a lone key, from an interrupted run or a CSR, gets a certificate.
    pub fn ensure_leaf(
        &self,
        files: &Files,
        leaf: &Leaf,
        force: bool,
    ) -> Result<Vec<Step>, CertError> {
        self.ensure_leaf_by(files, leaf, force, None)
    }

    /// Like [`Self::ensure_leaf`], but signed by a throwaway CA and not recorded: a certificate for
    /// testing that it is refused.
    pub fn ensure_foreign(
        &self,
        files: &Files,
        leaf: &Leaf,
        force: bool,
    ) -> Result<Vec<Step>, CertError> {
        let key = Key::generate()?;
        let name = format!("another CA {}", key.mark());
        let foreign_ca = Ca::root(&name, leaf.validity, key)?;
        self.ensure_leaf_by(files, leaf, force, Some(&foreign_ca))
    }

    fn ensure_leaf_by(
        &self,
        files: &Files,
        leaf: &Leaf,
        force: bool,
        foreign_ca: Option<&Ca>,
    ) -> Result<Vec<Step>, CertError> {
        let existing = read(&files.certificate)?;
        let action = if existing.is_some() { Action::Replaced } else { Action::Made };
        let replaced =
            existing.as_deref().and_then(|text| CertificateInfo::from_pem("", text).ok());
        let replaced = replaced.as_deref().and_then(<[CertificateInfo]>::first);
        let key = match (existing, self.layout.read_leaf_key(&files.key)?) {
            _ if force => self.new_key(replaced)?,
            (_, Some(key)) if !key.satisfies(self.key_type) => {
                return Err(CertError::Exists {
                    path: files.key.clone(),
                    detail: "does not match --key-type; to replace the key, pass --key-type when \
                        you renew the certificate (see `etcd cert renew --help`)"
                        .to_owned(),
                });
            }
            (Some(text), Some(key)) => {
                check_pair(files, &text, &key)?;
                return Ok(vec![Step::new(&files.certificate, Action::Kept, leaf.describe(&text))]);
            }
            (Some(_), None) => {
                return Err(CertError::Exists {
                    path: files.certificate.clone(),
                    detail: format!(
                        "the certificate's key {} is missing; --force creates a new certificate \
                         and key",
                        files.key.display()
                    ),
                });
            }
            (None, Some(key)) => key,
            (None, None) => self.new_key(None)?,
        };
        if let Some(dir) = files.certificate.parent() {
            self.make_dir(dir)?;
        }
        let (issued, tail) = match foreign_ca {
            Some(foreign_ca) => {
                (foreign_ca.issue_for(leaf, &key)?, foreign_ca.certificate().to_owned())
            }
            None => self.issue(&self.with_holder_of(files, leaf)?, &key, replaced)?,
        };
        self.write_leaf(files, &issued, &tail)?;
        let key = Step::new(&files.key, action, "the certificate's private key: keep it secret");
        Ok(vec![Step::new(&files.certificate, action, leaf.describe(&issued.certificate)), key])
    }

    /// The certificate in `files`, if a trusted CA has signed it and its key is there too. The server
    /// could put another machine's certificate there, but not its key.
    pub fn owned(&self, files: &Files) -> Result<Option<CertificateInfo>, CertError> {
        let key = self.layout.read_leaf_key(&files.key).ok().flatten();
        match certificates_in(&files.certificate).into_iter().next().zip(key) {
            Some((info, key)) if key.public() == info.public_key => {
                Ok(self.purpose(&info)?.map(|_| info))
            }
            _ => Ok(None),
        }
    }

    /// `leaf` with the marks of the certificate that it replaces in `files`. A revoked one passes on only
    /// its machine. Of the administrators, only this machine's own belongs to its member.
    fn with_holder_of(&self, files: &Files, leaf: &Leaf) -> Result<Leaf, CertError> {
        let mut leaf = leaf.clone();
        if leaf.hosts.iter().any(|host| is_reserved(host) && !is_role_mark(host)) {
            return Ok(leaf);
        }
        let is_own_admin = *files == self.layout.admin();
        let old = self.owned(files)?.filter(|old| !old.is_of_issuer());
        let old = old.filter(|old| is_own_admin || old.serves || !old.is_tied_to_member());
        if is_own_admin && old.as_ref().is_none_or(|old| old.member_mark().is_none()) {
            leaf.hosts.extend(self.own_member_marks()?);
        }
        if let Some(old) = old {
            leaf.hosts.extend(old.member_marks().cloned());
            leaf.hosts.extend(MachineId::of(&old).map(MachineId::mark));
            if !old.is_among(&self.trust_state()?.revoked) && old.name() == leaf.name() {
                leaf.hosts.extend(renewal_marks(&old));
            }
        }
        Ok(leaf)
    }

    /// The SANs that tie a certificate to this machine's member; none if that has no name.
    pub fn own_member_marks(&self) -> Result<Vec<String>, CertError> {
        let Some(name) = self.machine_name()? else { return Ok(Vec::new()) };
        let machine = self.machine_id()?.map(MachineId::mark);
        Ok([member_mark(&name)].into_iter().chain(machine).collect())
    }

    /// Issues and records `leaf` as the successor of `replaced`; also returns the CA chain that
    /// follows it in its file.
    fn issue(
        &self,
        leaf: &Leaf,
        key: &Key,
        replaced: Option<&CertificateInfo>,
    ) -> Result<(Issued, String), CertError> {
        let side = leaf.purpose.side();
        let issued = self.ca(side)?.issue_for(&self.with_holder(leaf, key.public())?, key)?;
        self.record(&issued.certificate, replaced)?;
        Ok((issued, self.tail(leaf.purpose)?))
    }

    fn write_leaf(&self, files: &Files, issued: &Issued, tail: &str) -> Result<(), CertError> {
        files.write(&format!("{}{tail}", issued.certificate), &issued.key, self.owner)
    }

    /// Signs a CSR with the names and purpose of `leaf`, and returns the PEM chain. `replaced` is
    /// the certificate being renewed, if known.
    pub fn sign_request(
        &self,
        request: &Request,
        leaf: &Leaf,
        replaced: Option<&CertificateInfo>,
    ) -> Result<String, CertError> {
        let side = leaf.purpose.side();
        let leaf = self.with_holder(leaf, request.public())?;
        let (certificate, _) = self.ca(side)?.sign_request(&leaf, request)?;
        self.record(&certificate, replaced)?;
        Ok(certificate + &self.tail(leaf.purpose)?)
    }

    /// Reissues a certificate with a new key, the same subject and purpose, and its SANs plus
    /// `more`. The lifetime stays unless `life` is given. An existing bundle is rewritten too. A revoked
    /// certificate is replaced by one of a new holder.
    pub fn renew(
        &self,
        files: &Files,
        more: &[String],
        life: Option<Duration>,
    ) -> Result<Vec<Step>, CertError> {
        let path = &files.certificate;
        let what = path.display().to_string();
        let text = read(path)?.unwrap_or_default();
        let info = CertificateInfo::from_pem(&what, &text)?;
        let to_error = |detail: String| CertError::Content { what: what.clone(), detail };
        let info =
            info.first().ok_or_else(|| to_error("the file holds no certificate".to_owned()))?;
        let mut leaf = self.renewal_of(info)?.ok_or_else(|| {
            let issuer = &info.issuer;
            to_error(format!(
                "issued by {issuer:?}, which is not a CA of this directory; renew \
                it on the machine with that CA"
            ))
        })?;
        if self.is_left_behind(info)? {
            let detail = "after a CA rotation, you can renew only the certificates that `etcd cert \
                 rotate-ca status` lists; get another certificate with `etcd cert issue --force`, \
                 or with a token";
            return Err(to_error(detail.to_owned()));
        }
        // The server can write here, and must not get a key for a certificate that it has only seen.
        let owns = || {
            self.layout
                .read_leaf_key(&files.key)
                .ok()
                .flatten()
                .is_some_and(|key| key.public() == info.public_key)
        };
        if self.layout.is_separated() && !owns() {
            return Err(to_error(format!(
                "the certificate's key is not in {}; delete both files, and reissue them with \
                 `etcd cert init` or `etcd cert issue`",
                files.key.display()
            )));
        }
        if info.is_among(&self.trust_state()?.revoked) {
            leaf.hosts.retain(|host| !renewal_marks(info).contains(host));
        }
        leaf.hosts.extend(
            more.iter().filter(|host| !info.hosts.contains(host) && !info.is_for(host)).cloned(),
        );
        if let Some(life) = life {
            leaf.validity = self.validity(life);
        }
        let (issued, tail) = self.issue(&leaf, &self.new_key(Some(info))?, Some(info))?;
        self.write_leaf(files, &issued, &tail)?;
        let mut steps = vec![
            Step::new(path, Action::Replaced, leaf.describe(&issued.certificate)),
            Step::new(
                &files.key,
                Action::Replaced,
                "the certificate's private key: keep it secret",
            ),
        ];
        steps.extend(self.renew_bundle(files)?);
        Ok(steps)
    }

    /// Adds the mark of the member `name` to those of this machine's certificates that have another
    /// name, so that revoking the member covers them. Revoked and foreign ones stay as they are.
    pub fn mark_as_member(&self, name: &str) -> Result<Vec<Step>, CertError> {
        self.set_machine_name(name)?;
        let mut marks = vec![member_mark(name)];
        if let Some(peer) = &self.owned(&self.layout.pair(Purpose::Peer, ""))?
            && !self.is_revoked(peer)?
        {
            let id = match MachineId::of(peer) {
                None if !peer.is_held_by(name) => Some(self.new_machine_id(name)?),
                known => known,
            };
            if let Some(id) = id {
                self.set_machine_id(id)?;
                marks.push(id.mark());
            }
        }
        let mut steps = Vec::new();
        for purpose in [Purpose::Server, Purpose::Peer, Purpose::Client] {
            let files = self.layout.pair(purpose, ADMIN);
            let Some(info) = certificates_in(&files.certificate).into_iter().next() else {
                continue;
            };
            if !info.is_held_by(name)
                && self.purpose(&info)?.is_some()
                && !self.is_revoked(&info)?
            {
                steps.extend(self.renew(&files, &marks, None)?);
            }
        }
        Ok(steps)
    }

    /// The parameters for renewing a certificate; `None` if no CA here issued it. It keeps its
    /// lifetime, unless that was cut short by its CA's expiry.
    pub(crate) fn renewal_of(&self, info: &CertificateInfo) -> Result<Option<Leaf>, CertError> {
        let Some(purpose) = self.purpose(info)? else { return Ok(None) };
        let cut_short = self.expires_with_ca(info)?;
        let life = if cut_short { Lifetimes::default().leaf } else { info.life() };
        let validity = self.validity(life);
        let common_name = info.common_name.clone();
        let mut hosts = info.hosts.clone();
        hosts.extend(renewal_marks(info).into_iter().filter(|mark| !info.hosts.contains(mark)));
        Ok(Some(Leaf { common_name, hosts, purpose, validity }))
    }

    fn expires_with_ca(&self, info: &CertificateInfo) -> Result<bool, CertError> {
        for hierarchy in self.hierarchies()? {
            if let Some((_, ca)) = hierarchy.issuer_of(info)? {
                return Ok(info.not_after >= ca.not_after);
            }
        }
        Ok(false)
    }

    /// Issues a certificate and key inside the CA directory, for the certificate issuer service.
    /// Its chain includes the root, for clients that know only the root's fingerprint.
    pub(crate) fn make_own(&self, files: &Files, leaf: &Leaf) -> Result<(), CertError> {
        if let Some(dir) = files.certificate.parent() {
            self.make_own_dir(dir)?;
        }
        let (Issued { certificate, key, .. }, _) = self.issue(leaf, &Key::generate()?, None)?;
        let chain = certificate + &self.own_tail(leaf.purpose)?;
        write_all(&[
            New::private(&files.key, key.expose(), self.ca_owner),
            New::public(&files.certificate, &chain, self.ca_owner),
        ])
    }

    /// Copies the root certificate to another PKI directory, and for a machine also the issuing CAs
    /// and CRLs. Different certificates there are replaced only with `force`.
    pub fn copy_trust(
        &self,
        to: &Layout,
        purpose: Purpose,
        force: bool,
    ) -> Result<Vec<Step>, CertError> {
        self.make_dir(to.dir())?;
        let own = &self.cas;
        let root = self.copy(&own.root(), &to.root(), "the root CA that clients trust", force)?;
        let mut steps = Vec::from_iter(root);
        if purpose == Purpose::Client {
            return Ok(steps);
        }
        for side in Side::ALL {
            let what = "the CA that listeners trust";
            steps.extend(self.copy(&own.ca(side), &to.ca(side), what, force)?);
            let mut lists = self.lists(side)?;
            lists.extend(self.shared_lists(side)?.iter().map(RevocationList::to_pem));
            if !lists.is_empty() {
                let action = to.merge_lists(side, &lists)?;
                steps.push(Step::new(&to.revocations(side), action, "the revocation list"));
            }
        }
        Ok(steps)
    }

    fn copy(
        &self,
        from: &Path,
        to: &Path,
        what: &str,
        force: bool,
    ) -> Result<Option<Step>, CertError> {
        let Some(text) = read_public(from)? else { return Ok(None) };
        let action = match read(to)? {
            Some(existing) if existing == text => {
                return Ok(Some(Step::new(to, Action::Kept, what)));
            }
            Some(_) if force => Action::Replaced,
            Some(_) => {
                let detail = format!("differs from {}; --force replaces it", from.display());
                return Err(CertError::Exists { path: to.to_owned(), detail });
            }
            None => Action::Made,
        };
        write_all(&[New::public(to, &text, self.owner)])?;
        Ok(Some(Step::new(to, action, what)))
    }
}

impl Purpose {
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Server => "server certificate for",
            Self::Peer => "member certificate for",
            Self::Client => "client certificate for",
        }
    }
}

fn check_pair(files: &Files, certificate: &str, key: &Key) -> Result<(), CertError> {
    let info = CertificateInfo::from_pem(&files.certificate.display().to_string(), certificate)?;
    if info.first().is_some_and(|info| info.public_key == key.public()) {
        return Ok(());
    }
    Err(CertError::Exists {
        path: files.certificate.clone(),
        detail: format!(
            "the key in {} belongs to another certificate; delete both files and repeat the command",
            files.key.display()
        ),
    })
}
