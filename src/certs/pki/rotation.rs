//! Replaces the root and both issuing authorities without interrupting clients or members.
//!
//! Beside the authorities there are, new ones are made. First all members trust both and the old ones sign;
//! then the new ones sign; then the old ones are trusted no more. Each client authority is also signed by the
//! other root, and servers show that certificate beside the usual one: a client that knows only one of the
//! roots finds its way in every phase. Each root also signs the one that follows it, so that this holds for
//! roots that were replaced several times.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Layout, Pki, Side, Step};
use crate::certs::issue::Validity;
use crate::certs::store::{New, read, read_public, write_all};
use crate::certs::{Action, Authority, CertError, Facts, Key};

/// Ends each certificate of a text.
const END: &str = "-----END CERTIFICATE-----\n";
/// Certificates by which servers show the way from roots that were replaced, beside that of the authority that signs
/// leaves: six are the most the TLS library goes through.
const MOST_FORMER: usize = 5;

/// How far a replacement of the authorities is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// None is under way.
    #[default]
    Settled,
    /// Old and new are trusted, the old ones sign.
    Trusting,
    /// Old and new are trusted, the new ones sign.
    Reissuing,
    /// The new ones are being put in the place of the old ones.
    Finishing,
}

impl Phase {
    /// The word for it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Settled => "settled",
            Self::Trusting => "trusting",
            Self::Reissuing => "reissuing",
            Self::Finishing => "finishing",
        }
    }
}

/// Who is trusted, counted: every change gives the next number, so that members can tell which they
/// hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trusted {
    /// The number.
    pub generation: u64,
    /// How far a replacement is.
    pub phase: Phase,
}

impl Default for Trusted {
    fn default() -> Self {
        Self { generation: 1, phase: Phase::Settled }
    }
}

/// One root with its two issuing authorities.
#[derive(Clone, Debug)]
pub(super) struct CaHierarchy {
    /// Where the certificates and the revocation lists are.
    pub(super) certificates: Layout,
    /// Where the keys are.
    pub(super) keys: Layout,
}

impl Layout {
    fn trusted(&self) -> PathBuf {
        self.ca_dir().join("trust.json")
    }

    fn rotation_dir(&self) -> PathBuf {
        self.ca_dir().join("rotation")
    }

    /// The old or the new authorities while they are replaced.
    fn rotation(&self, which: &str) -> Self {
        self.in_dir(&self.rotation_dir().join(which))
    }

    /// The client authority as the root before signed it, and how that one follows from still older ones.
    fn cross(&self) -> PathBuf {
        self.ca_dir().join(format!("client-ca-cross.crt{}", self.suffix()))
    }

    /// The root as the one before signed it, that one as the one before it signed it, and so on.
    fn succession(&self) -> PathBuf {
        self.ca_dir().join(format!("root-succession.crt{}", self.suffix()))
    }
}

impl Pki {
    /// Who is trusted, and how far a replacement is.
    ///
    /// # Errors
    /// If the record of it cannot be read.
    pub fn trusted(&self) -> Result<Trusted, CertError> {
        let path = self.layout.trusted();
        let Some(text) = read(&path)? else { return Ok(Trusted::default()) };
        serde_json::from_str(&text).map_err(|error| CertError::Content {
            what: path.display().to_string(),
            detail: format!("not the record of a replacement: {error}"),
        })
    }

    fn advance(&self, phase: Phase) -> Result<Trusted, CertError> {
        let trusted = Trusted { generation: self.trusted()?.generation + 1, phase };
        self.keep(trusted)
    }

    fn keep(&self, trusted: Trusted) -> Result<Trusted, CertError> {
        // A number and a word: always JSON.
        let text = serde_json::to_string(&trusted).unwrap_or_default();
        write_all(&[New::private(&self.layout.trusted(), &text, self.keeper)])?;
        Ok(trusted)
    }

    /// The authorities that are trusted; the first ones sign.
    pub(super) fn floors(&self) -> Result<Vec<CaHierarchy>, CertError> {
        let own = &self.layout;
        let only = || CaHierarchy { certificates: own.clone(), keys: own.clone() };
        let old = || CaHierarchy { certificates: own.rotation("old"), keys: own.clone() };
        let new = || CaHierarchy { certificates: own.rotation("new"), keys: own.rotation("new") };
        Ok(match self.trusted()?.phase {
            Phase::Settled => vec![only()],
            Phase::Trusting => vec![old(), new()],
            Phase::Reissuing => vec![new(), old()],
            Phase::Finishing => vec![new()],
        })
    }

    /// The root certificates that are trusted, PEM; that of the authorities that sign first.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn roots(&self) -> Result<String, CertError> {
        self.together(Layout::root)
    }

    /// The certificates of the issuing authorities of one side, PEM; that of the one that signs first.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn authorities(&self, side: Side) -> Result<String, CertError> {
        self.together(|layout| layout.authority(side))
    }

    /// The revocation lists of one side, PEM.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn lists(&self, side: Side) -> Result<String, CertError> {
        self.together(|layout| layout.revocations(side))
    }

    fn together(&self, path: impl Fn(&Layout) -> PathBuf) -> Result<String, CertError> {
        let mut out = String::new();
        for floors in self.floors()? {
            out.push_str(&read_public(&path(&floors.certificates))?.unwrap_or_default());
        }
        Ok(out)
    }

    /// What follows a certificate of one side: the authority that signed it, its root as the one before signed
    /// it, and that authority as another root signed it.
    ///
    /// OpenSSL takes the first issuer that fits and never tries another, so the first path must pass through
    /// every root. Where the old root could not sign the new one, the path to the old root comes first while
    /// authorities are replaced: most clients know only that one.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn tail(&self, side: Side) -> Result<String, CertError> {
        let Some(signing) = self.floors()?.into_iter().next() else { return Ok(String::new()) };
        let usual = read_public(&signing.certificates.authority(side))?.unwrap_or_default();
        if side == Side::Peer {
            return Ok(usual);
        }
        let crossed = read_public(&signing.certificates.cross())?.unwrap_or_default();
        let succession = read_public(&signing.keys.succession())?.unwrap_or_default();
        Ok(match (succession.split_inclusive(END).next(), self.trusted()?.phase) {
            (Some(root), _) => usual + root + &crossed,
            (None, Phase::Reissuing) => crossed + &usual,
            (None, _) => usual + &crossed,
        })
    }

    /// Makes new authorities beside those there are, and has both trusted from now on.
    ///
    /// # Errors
    /// If a key of the old ones is not here, clients would be shut out, or a file cannot be written.
    pub fn start_rotation(&self, life: Duration) -> Result<Trusted, CertError> {
        let trusted = self.trusted()?;
        if trusted.phase != Phase::Settled {
            return Ok(trusted);
        }
        // What an earlier one left that broke off at its very end would pass for the new authorities.
        self.clear_rotation()?;
        let own = &self.layout;
        let (old, new) = (own.rotation("old"), own.rotation("new"));
        let old_root = self.load(&own.root(), &own.root_key())?;
        self.check_succession()?;
        for (layout, dir) in [(&old, old.ca_dir()), (&new, new.ca_dir())] {
            self.make_own_dir(layout.dir())?;
            self.make_own_dir(&dir)?;
        }
        let mut copies = vec![(own.root(), old.root())];
        for side in Side::ALL {
            copies.push((own.authority(side), old.authority(side)));
            copies.push((own.revocations(side), old.revocations(side)));
        }
        for (from, to) in copies {
            if let Some(text) = read_public(&from)? {
                write_all(&[New::private(&to, &text, self.keeper)])?;
            }
        }
        let made = Self::create(new.clone(), None, self.now)?;
        made.ensure_authorities(life, false)?;
        drop(made);
        let new_root = self.load(&new.root(), &new.root_key())?;
        let known = |path: PathBuf| read_public(&path).map(Option::unwrap_or_default);
        let succession = known(own.succession())?;
        let crossed = self.cross(&new_root, own, Side::Client)? + &known(own.cross())?;
        write_all(&[New::private(&old.cross(), &crossed, self.keeper)])?;
        let shown: String = succession.split_inclusive(END).take(MOST_FORMER).collect();
        let crossed = self.cross(&old_root, &new, Side::Client)? + &shown;
        write_all(&[New::private(&new.cross(), &crossed, self.keeper)])?;
        if self.may_have_successors()? {
            let (key, until) = (key_in(&new.root_key())?, new_root.until());
            let next = old_root.successor(new_root.name(), self.until(until), key)?;
            let succession = next.certificate().to_owned() + &shown;
            write_all(&[New::private(&new.succession(), &succession, self.keeper)])?;
        }
        self.advance(Phase::Trusting)
    }

    /// Whether the root may sign another one.
    fn may_have_successors(&self) -> Result<bool, CertError> {
        let path = self.layout.root();
        let root = Facts::from_pem(&path.display().to_string(), &read(&path)?.unwrap_or_default())?;
        Ok(root.first().is_some_and(|root| root.path_length.is_none()))
    }

    /// Refuses to replace a root while clients may know only one from before it, and no way would lead from there
    /// to the next.
    fn check_succession(&self) -> Result<(), CertError> {
        let succession = read(&self.layout.succession())?.unwrap_or_default();
        let replaced_before = self.layout.cross().is_file();
        if !replaced_before || (1..=MOST_FORMER).contains(&succession.matches(END).count()) {
            return Ok(());
        }
        let left = self.moved_over()?;
        if left.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = left.iter().map(|facts| format!("{:?}", facts.name())).collect();
        Err(CertError::ShutOut { names: names.join(", ") })
    }

    fn load(&self, certificate: &Path, key: &Path) -> Result<Authority, CertError> {
        let text = read(certificate)?.unwrap_or_default();
        Authority::load(&certificate.display().to_string(), &text, key_in(key)?)
    }

    /// The authority of one side as `root` signs it too.
    fn cross(&self, root: &Authority, of: &Layout, side: Side) -> Result<String, CertError> {
        let key = of.authority_key(side);
        let authority = self.load(&of.authority(side), &key)?;
        let validity = self.until(authority.until());
        let crossed = root.subordinate(authority.name(), validity, key_in(&key)?)?;
        Ok(crossed.certificate().to_owned())
    }

    fn until(&self, end: Duration) -> Validity {
        let left = end.saturating_sub(self.now).max(Duration::from_secs(1));
        Validity::starting(self.now, left)
    }

    /// Has the new authorities sign from now on, or the old ones again.
    ///
    /// # Errors
    /// If the record cannot be written.
    pub fn sign_with(&self, new: bool) -> Result<Trusted, CertError> {
        let trusted = self.trusted()?;
        match (trusted.phase, new) {
            (Phase::Trusting, true) => self.advance(Phase::Reissuing),
            (Phase::Reissuing, false) => self.advance(Phase::Trusting),
            _ => Ok(trusted),
        }
    }

    /// Ends a replacement: those that sign stay, the others are trusted no more and their keys are
    /// removed. May be repeated when it was interrupted.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn end_rotation(&self) -> Result<Trusted, CertError> {
        self.hand_over_revoked()?;
        match self.trusted()?.phase {
            Phase::Settled => {}
            Phase::Trusting => {
                // The old files are what is published again; nothing has to be moved.
                self.restore(&self.layout.rotation("old"))?;
                self.advance(Phase::Settled)?;
            }
            Phase::Reissuing => {
                self.advance(Phase::Finishing)?;
                self.take_over()?;
            }
            Phase::Finishing => self.take_over()?,
        }
        self.clear_rotation()?;
        self.trusted()
    }

    /// Removes what is of use only while authorities are replaced.
    fn clear_rotation(&self) -> Result<(), CertError> {
        let path = self.layout.rotation_dir();
        match std::fs::remove_dir_all(&path) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(CertError::Write { path, source })
            }
            _ => Ok(()),
        }
    }

    /// Puts the new authorities in the place of the old ones.
    fn take_over(&self) -> Result<(), CertError> {
        let (own, new) = (&self.layout, self.layout.rotation("new"));
        let mut keys = vec![(new.root_key(), own.root_key())];
        keys.extend(Side::ALL.map(|side| (new.authority_key(side), own.authority_key(side))));
        for (from, to) in keys {
            // That of the root may have been taken away.
            if let Some(key) = Key::read(&from)? {
                write_all(&[New::private(&to, key.secret().expose(), self.keeper)])?;
            }
        }
        for (from, to) in [(new.cross(), own.cross()), (new.succession(), own.succession())] {
            let text = read_public(&from)?.unwrap_or_default();
            write_all(&[New::private(&to, &text, self.keeper)])?;
        }
        self.restore(&new)?;
        self.keep(Trusted { phase: Phase::Settled, ..self.trusted()? }).map(|_| ())
    }

    /// Puts the certificates and lists of one set in their usual places.
    fn restore(&self, from: &Layout) -> Result<(), CertError> {
        let own = &self.layout;
        let mut files = vec![(from.root(), own.root())];
        for side in Side::ALL {
            files.push((from.authority(side), own.authority(side)));
            files.push((from.revocations(side), own.revocations(side)));
        }
        let mut new = Vec::new();
        for (from, to) in files {
            if let Some(text) = read_public(&from)? {
                new.push(New::public(&to, &text, self.owner));
            }
        }
        write_all(&new)
    }

    /// Writes who is trusted, and what was taken back, where listeners and clients look: in this
    /// directory and in those prepared for other machines.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn publish(&self) -> Result<Vec<Step>, CertError> {
        let own = &self.layout;
        let mut wanted = vec![(self.roots()?, own.root(), "what clients trust")];
        for side in Side::ALL {
            let text = self.authorities(side)?;
            wanted.push((text, own.authority(side), "what listeners trust"));
            wanted.push((self.lists(side)?, own.revocations(side), "what was revoked"));
        }
        // Nothing is made in the place of a list that is missing: an empty file is none.
        wanted.retain(|(text, ..)| !text.is_empty());
        let mut steps = Vec::new();
        for (text, path, what) in &wanted {
            let there = read(path)?;
            let action = match there {
                Some(there) if there == *text => Action::Kept,
                Some(_) => Action::Replaced,
                None => Action::Made,
            };
            if action != Action::Kept {
                write_all(&[New::public(path, text, self.owner)])?;
            }
            steps.push(Step::new(path, action, *what));
        }
        for node in std::fs::read_dir(own.nodes_dir()).into_iter().flatten().flatten() {
            let node = own.in_dir(&node.path());
            for (_, path, what) in &wanted {
                let copy = node.dir().join(path.file_name().unwrap_or_default());
                if copy.is_file() {
                    steps.extend(self.copy(path, &copy, what, true)?);
                }
            }
        }
        Ok(steps)
    }

    /// Whether the authorities that sign have signed this one.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn is_of_signing(&self, facts: &Facts) -> Result<bool, CertError> {
        let floors = self.floors()?;
        of_any(floors.first().map(std::slice::from_ref).unwrap_or_default(), facts)
    }
}

/// A key that may be away: operators are advised to keep that of the root on another machine.
fn key_in(path: &Path) -> Result<Key, CertError> {
    Key::read(path)?.ok_or_else(|| CertError::NoAuthority {
        path: path.to_owned(),
        detail: "bring it back there for the time it takes, and repeat the command; the new authority is signed \
                 with it too, so that clients that know only the old root are not shut out"
            .to_owned(),
    })
}

/// Whether one of these authorities is named as the issuer.
pub(super) fn of_any(floors: &[CaHierarchy], facts: &Facts) -> Result<bool, CertError> {
    for floors in floors {
        if floors.side_of(facts)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl CaHierarchy {
    /// The issuing authority of one side, with its key.
    pub(super) fn authority(&self, side: Side) -> Result<Authority, CertError> {
        let (certificate, key) = (self.certificates.authority(side), self.keys.authority_key(side));
        let absent = |path: &Path| CertError::NoAuthority {
            path: path.to_owned(),
            detail: "`etcd cert init` completes what is missing; a key that was moved away must \
                     come back"
                .to_owned(),
        };
        let text = read(&certificate)?.ok_or_else(|| absent(&certificate))?;
        let key = Key::read(&key)?.ok_or_else(|| absent(&key))?;
        Authority::load(&certificate.display().to_string(), &text, key)
    }

    /// The side whose authority is named as the issuer.
    pub(super) fn side_of(&self, facts: &Facts) -> Result<Option<Side>, CertError> {
        Ok(self.issuer_of(facts)?.map(|(side, _)| side))
    }

    /// The authority that is named as the issuer, and its side.
    pub(super) fn issuer_of(&self, facts: &Facts) -> Result<Option<(Side, Facts)>, CertError> {
        for side in Side::ALL {
            let path = self.certificates.authority(side);
            let Some(text) = read(&path)? else { continue };
            let first = Facts::from_pem(&path.display().to_string(), &text)?.into_iter().next();
            if let Some(authority) = first.filter(|authority| facts.names_issuer(authority)) {
                return Ok(Some((side, authority)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
