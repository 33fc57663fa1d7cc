//! What was signed here: a copy of every certificate, and beside that of a renewed one the serial number of the
//! certificate whose place it took. Names to take back are found in it, and, while authorities are replaced,
//! who still has to be given another certificate.

use std::collections::{HashMap, HashSet};
use std::fs;

use super::Pki;
use super::rotation::of_any;
use crate::certs::store::{New, read, write_all};
use crate::certs::{CertError, Facts};
use crate::types::hex::hex;

/// Ends the name of the file with the serial number of the certificate that this one replaced.
const REPLACED: &str = "replaced";

impl Pki {
    /// Keeps a copy of a signed certificate, and which certificate it replaces, if that is known.
    pub(super) fn record(
        &self,
        certificate: &str,
        replaced: Option<&Facts>,
    ) -> Result<(), CertError> {
        let facts = Facts::from_pem("the new certificate", certificate)?;
        let Some(facts) = facts.first() else { return Ok(()) };
        let path = self.layout.issued(&facts.serial);
        let replaced = replaced.map(|replaced| hex(&replaced.serial)).unwrap_or_default();
        write_all(&[
            New::private(&path.with_extension(REPLACED), &replaced, self.keeper),
            New::private(&path, certificate, self.keeper),
        ])
    }

    /// Everything that was ever signed here, the oldest first.
    ///
    /// # Errors
    /// If the records cannot be read.
    pub fn issued(&self) -> Result<Vec<Facts>, CertError> {
        let dir = self.layout.issued_dir();
        let mut found = Vec::new();
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(found),
            entries => entries.map_err(|source| CertError::Read { path: dir.clone(), source })?,
        };
        for entry in entries.flatten() {
            let path = entry.path();
            if path.extension().is_some_and(|end| end == "crt")
                && let Some(text) = read(&path)?
            {
                found.extend(Facts::from_pem(&path.display().to_string(), &text)?);
            }
        }
        found.sort_by_key(|facts| facts.not_before);
        Ok(found)
    }

    /// Whether exactly this certificate was signed here, going by the record that is kept of each.
    ///
    /// # Errors
    /// If the record cannot be read.
    pub fn has_signed(&self, facts: &Facts) -> Result<bool, CertError> {
        let path = self.layout.issued(&facts.serial);
        let Some(text) = read(&path)? else { return Ok(false) };
        let kept = Facts::from_pem(&path.display().to_string(), &text)?;
        Ok(kept.first().is_some_and(|kept| kept.der == facts.der))
    }

    /// Clients whose certificates took the place of others whose authority is gone by now. They may have got
    /// new certificates without the new root.
    ///
    /// # Errors
    /// If the records cannot be read.
    pub(super) fn moved_over(&self) -> Result<Vec<Facts>, CertError> {
        let (floors, now) = (self.floors()?, self.now.as_secs().cast_signed());
        let (mut gone, mut places, mut holding) = (HashSet::new(), HashSet::new(), Vec::new());
        for facts in self.issued()? {
            let place = read(&self.layout.issued(&facts.serial).with_extension(REPLACED))?;
            places.extend(place.clone());
            if !of_any(&floors, &facts)? {
                gone.insert(hex(&facts.serial));
            } else if facts.connects && !facts.serves && facts.not_after >= now {
                holding.push((place.unwrap_or_default(), facts));
            }
        }
        let mut moved = Vec::new();
        for (place, facts) in holding {
            let is_last = !places.contains(&hex(&facts.serial));
            if is_last && gone.contains(&place) && !self.is_revoked(&facts)? {
                moved.push(facts);
            }
        }
        Ok(moved)
    }

    /// Certificates that still hold, are of authorities that do not sign any more, and may be in use.
    ///
    /// One that was renewed is not, and its successor replaced no other, because several machines may share a
    /// name. A new one whose predecessor is not known, or is of a time when that was not recorded, counts for
    /// all older ones of its name and kind.
    ///
    /// # Errors
    /// If the records cannot be read.
    pub fn outstanding(&self) -> Result<Vec<Facts>, CertError> {
        let (floors, now) = (self.floors()?, self.now.as_secs().cast_signed());
        let kind = |facts: &Facts| (facts.name().to_owned(), facts.serves, facts.connects);
        let (mut left, mut made) = (Vec::new(), HashMap::new());
        let (mut renewed, mut last) = (HashSet::<String>::new(), HashMap::new());
        let issued = self.issued()?;
        let (mut recorded, mut places) = (HashSet::new(), Vec::with_capacity(issued.len()));
        for facts in &issued {
            let place = read(&self.layout.issued(&facts.serial).with_extension(REPLACED))?;
            recorded.extend(place.is_some().then(|| hex(&facts.serial)));
            places.push(place.filter(|place| !place.is_empty()));
        }
        for (facts, replaced) in issued.into_iter().zip(places) {
            // A request with the same certificate or key means that the last answer was lost.
            let shown = replaced.clone().unwrap_or_else(|| hex(&facts.public_key));
            last.insert((shown.clone(), kind(&facts)), facts.not_before);
            if self.is_of_signing(&facts)? {
                if !replaced.as_ref().is_some_and(|replaced| recorded.contains(replaced)) {
                    made.insert(kind(&facts), facts.not_before);
                }
            } else if facts.not_after >= now
                && of_any(&floors, &facts)?
                && !self.is_revoked(&facts)?
            {
                left.push((shown, facts));
            }
            renewed.extend(replaced);
        }
        // Of two that were signed for one request within a second, the dates do not tell which was used.
        let request =
            |shown: &String, facts: &Facts| (shown.clone(), kind(facts), facts.not_before);
        let done = left.iter().filter(|(_, facts)| renewed.contains(&hex(&facts.serial)));
        let done: HashSet<_> = done.map(|(shown, facts)| request(shown, facts)).collect();
        left.retain(|(shown, facts)| {
            !done.contains(&request(shown, facts))
                && last
                    .get(&(shown.clone(), kind(facts)))
                    .is_none_or(|last| *last <= facts.not_before)
                && made.get(&kind(facts)).is_none_or(|made| *made < facts.not_before)
        });
        Ok(left.into_iter().map(|(_, facts)| facts).collect())
    }
}

#[cfg(test)]
mod tests;
