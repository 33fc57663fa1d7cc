//! Groups the records into series: a certificate with all of its renewals.

use std::collections::{HashMap, HashSet};

use super::{MachineId, Pki};
use crate::certs::{CertError, CertificateInfo};
use etcd_base::types::hex::hex;

#[derive(Debug, Default)]
pub struct Renewals {
    /// By serial number in hex: the number of its series, and the machine that has the series.
    series: HashMap<String, (usize, MachineId)>,
}

impl Renewals {
    /// Whether `info` has this serial number in hex, or is in one series with the certificate that has.
    pub fn links(&self, serial: &str, info: &CertificateInfo) -> bool {
        let own = hex(&info.serial);
        own == serial || self.series.get(serial).is_some_and(|it| Some(it) == self.series.get(&own))
    }

    /// Those of `issued` that are in one series with any of these serial numbers in hex.
    pub fn linked<'a>(
        &self,
        serials: impl Iterator<Item = String>,
        issued: &'a [CertificateInfo],
    ) -> Vec<&'a CertificateInfo> {
        let number = |serial: String| self.series.get(&serial).map(|it| it.0);
        let numbers: HashSet<usize> = serials.filter_map(number).collect();
        let all = issued.iter();
        all.filter(|info| number(hex(&info.serial)).is_some_and(|it| numbers.contains(&it)))
            .collect()
    }

    /// Those of `others` that are tied to no member, and are in one series with one of `held`.
    pub(crate) fn untied<'a>(
        &self,
        held: &[CertificateInfo],
        others: &'a [CertificateInfo],
    ) -> Vec<&'a CertificateInfo> {
        let mut untied = self.linked(held.iter().map(|info| hex(&info.serial)), others);
        untied.retain(|info| info.member_mark().is_none());
        untied
    }

    /// The machine of a certificate. Issuers before 0.18.0 name none: then a renewal says it, or
    /// else the date at which the series began.
    pub fn machine(&self, info: &CertificateInfo) -> MachineId {
        MachineId::of(info)
            .or_else(|| self.series.get(&hex(&info.serial)).map(|(_, machine)| *machine))
            .unwrap_or_else(|| MachineId::by_date(info))
    }
}

impl Pki {
    /// Certificates of one name and purpose are in a series if one has replaced the other, or if
    /// they have the same key.
    pub fn renewals(&self, issued: &[CertificateInfo]) -> Result<Renewals, CertError> {
        let mut by_link: HashMap<_, Vec<_>> = HashMap::new();
        let mut all_links = Vec::new();
        for info in issued {
            let links = [hex(&info.serial), hex(&info.public_key), self.predecessor(info)?];
            let links = links.into_iter().filter(|link| !link.is_empty());
            let links: Vec<_> =
                links.map(|link| (link, info.name(), info.serves, info.connects)).collect();
            for link in &links {
                by_link.entry(link.clone()).or_default().push((info, links.clone()));
            }
            all_links.push(links);
        }
        let mut series = HashMap::new();
        for (number, mut open) in all_links.into_iter().enumerate() {
            let mut found = Vec::new();
            while let Some(link) = open.pop() {
                for (info, further) in by_link.remove(&link).unwrap_or_default() {
                    found.push(info);
                    open.extend(further);
                }
            }
            let marked = found.iter().copied().filter_map(MachineId::of).max();
            let dated = found.iter().copied().map(MachineId::by_date).min();
            if let Some(machine) = marked.or(dated) {
                series.extend(found.iter().map(|info| (hex(&info.serial), (number, machine))));
            }
        }
        Ok(Renewals { series })
    }
}
