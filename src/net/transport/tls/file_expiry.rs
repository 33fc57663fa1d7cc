//! The expiry of the certificates and CRLs in use, and when to warn about it.

use std::path::{Path, PathBuf};

use super::built_in::BuiltInCas;
use super::pem;
use crate::transport::error::TlsError;
use etcd_base::types::certificate::{CertificateInfo, format_span};
use etcd_base::types::clock::rfc3339;
use etcd_base::types::schedule::Schedule;
use etcd_base::types::tls_settings::Tls;

const DAY: i64 = 86_400;
/// A warning is logged once at each of these numbers of days before expiry.
const NOTICE_DAYS: [i64; 4] = [30, 14, 7, 1];
/// The value of [`Expiry::kind`] for CRLs.
pub(crate) const LISTS: &str = "revocations";

/// The validity period of one certificate, CA or CRL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub file: PathBuf,
    /// The kind of file, as a metric label: `certificate`, `authority` (CA) or `revocations` (CRL).
    pub kind: &'static str,
    /// The certificate's common name; empty for a CRL.
    pub name: String,
    /// First second of validity, Unix time; zero for a CRL.
    pub not_before: i64,
    /// Last second of validity, Unix time; for a CRL its `nextUpdate`.
    pub not_after: i64,
}

impl Expiry {
    pub(crate) fn of(kind: &'static str, file: &Path, info: &CertificateInfo) -> Self {
        Self {
            file: file.to_owned(),
            kind,
            name: info.common_name.clone(),
            not_before: info.not_before,
            not_after: info.not_after,
        }
    }

    pub(crate) fn schedule(&self) -> Schedule {
        Schedule {
            not_before: self.not_before,
            not_after: self.not_after,
            is_ca: self.kind == "authority",
        }
    }

    /// How many expiry warnings are due by `now`, in Unix seconds. Thresholds longer than the
    /// lifetime are skipped, and none is due while a renewal is still on time.
    pub fn notices(&self, now: i64) -> usize {
        let schedule = self.schedule();
        let is_late = now >= schedule.due_at().max(schedule.overdue_at());
        let left = self.not_after - now;
        let is_due =
            |days: &&i64| is_late && left <= **days * DAY && **days * DAY < schedule.life();
        NOTICE_DAYS.iter().filter(is_due).count() + usize::from(left < 0)
    }

    /// The warning to log at `now`, in Unix seconds, if one is due.
    pub fn warning(&self, now: i64) -> Option<String> {
        let kind = self.kind;
        let file = self.file.display();
        let name = &self.name;
        let left = self.not_after - now;
        if kind == LISTS {
            let late =
                format!("revocation list {file}: a newer list was due {} ago", format_span(-left));
            return (left < 0).then_some(late);
        }
        if left < 0 {
            let ago = format_span(-left);
            return Some(format!(
                "{kind} {file} ({name}): it expired {ago} ago; clients and peers reject it: renew \
                 it"
            ));
        }
        if now < self.not_before {
            let wait = format_span(self.not_before - now);
            let begin = rfc3339(self.not_before);
            let now = rfc3339(now);
            return Some(format!(
                "{kind} {file} ({name}): it becomes valid in {wait}, at {begin}; this machine's clock says \
                 {now}: compare the clocks"
            ));
        }
        (self.notices(now) > 0)
            .then(|| format!("{kind} {file} ({name}): expires in {}; renew it", format_span(left)))
    }
}

/// The expiries of the trusted CAs. The gauge keeps the last value per file, so the CA that expires
/// first comes last.
pub(crate) fn of_cas(tls: &Tls) -> Result<Vec<Expiry>, TlsError> {
    let mut found = Vec::new();
    if let Some(path) = &tls.trusted_ca_file {
        for der in pem::certificates("trusted CA file", path)? {
            // An unparsable certificate is reported when the trust anchors are loaded.
            let info = CertificateInfo::parse(&der).ok();
            found.extend(info.map(|info| Expiry::of("authority", path, &info)));
        }
        found.sort_by_key(|expiry| std::cmp::Reverse(expiry.not_after));
    }
    Ok(found)
}

/// The expiry of the CRLs, given their earliest `nextUpdate`.
pub(super) fn of_lists(
    tls: &Tls,
    built_in: &BuiltInCas,
    next_update: Option<i64>,
) -> Option<Expiry> {
    let shared = || built_in.lists.iter().find(|path| path.exists());
    let file = tls.crl_file.as_ref().or_else(shared).or(tls.passed_crl_file.as_ref())?.clone();
    let kind = LISTS;
    let name = String::new();
    let not_after = next_update?;
    Some(Expiry { file, kind, name, not_before: 0, not_after })
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::schedule::BACKDATED;

    fn ending(life: i64, left: i64) -> (Expiry, i64) {
        let now = 1_800_000_000;
        let not_after = now + left;
        let file = PathBuf::from("/pki/server.crt");
        let name = "db1".to_owned();
        let not_before = not_after - life - BACKDATED;
        (Expiry { file, kind: "certificate", name, not_before, not_after }, now)
    }

    #[test]
    fn notices_come_once_overdue_and_at_fourteen_seven_and_one_days() {
        let due = |left: i64| {
            let (expiry, now) = ending(90 * DAY, left);
            expiry.notices(now)
        };
        for (days, count) in [(28, 0), (27, 1), (15, 1), (14, 2), (7, 3), (2, 3), (1, 4), (0, 4)] {
            assert_eq!(due(days * DAY), count, "{days}");
        }
        assert_eq!(due(-1), 5);
    }

    #[test]
    fn a_short_life_is_not_warned_of_from_its_first_day() {
        let (expiry, now) = ending(10 * DAY, 9 * DAY);
        assert_eq!((expiry.notices(now), expiry.warning(now)), (0, None));
        let left = |life: i64, left: i64| {
            let (expiry, now) = ending(life, left);
            expiry.notices(now)
        };
        // A certificate that is renewed after two thirds of its lifetime never causes a warning.
        assert_eq!([6, 4, 3].map(|days| left(10 * DAY, days * DAY)), [0, 0, 1]);
        assert_eq!([24, 12, 1, -1].map(|hours| left(DAY, hours * 3600)), [0, 0, 0, 1]);
    }

    #[test]
    fn the_warning_names_file_and_time() {
        let (expiry, now) = ending(90 * DAY, 10 * DAY);
        let said = expiry.warning(now).unwrap();
        assert_eq!(said, "certificate /pki/server.crt (db1): expires in 10 days; renew it");
        let (expiry, now) = ending(90 * DAY, -3 * DAY);
        assert!(expiry.warning(now).unwrap().contains("expired 3 days ago"));
    }
}
