//! The names that every member's server certificate has, such as a load balancer's.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Layout, Phase, Pki};
use crate::certs::store::{read_json, write_json};
use crate::certs::{CertError, Wanted, is_reserved};
use etcd_proto::enrol::ServerName;

/// The limit on present and removed names together.
const MAX_NAMES: usize = 128;

/// The last change of a name. Of two, the greater one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Change {
    version: u64,
    is_present: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerNames(BTreeMap<String, Change>);

/// The spelling of a name in a certificate; `None` if no server may have it.
fn canonical(name: &str) -> Option<String> {
    if let Ok(address) = name.parse::<IpAddr>() {
        return Some(address.to_string());
    }
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_host =
        name.len() <= 253 && name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label);
    let is_mistyped_address = name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (is_host && !is_mistyped_address && !is_reserved(name)).then(|| name.to_ascii_lowercase())
}

impl ServerNames {
    /// Whether a server may have this name.
    pub fn accepts(name: &str) -> bool {
        canonical(name).is_some()
    }

    /// Takes over another machine's changes, except those that could not have been made here.
    pub fn merge(&mut self, names: &[ServerName]) {
        for ServerName { name, version, is_present } in names {
            if let Ok(known) = self.entry(name) {
                *known = Change { version: *version, is_present: *is_present }.max(*known);
            }
        }
    }

    fn entry(&mut self, name: &str) -> Result<&mut Change, CertError> {
        let to_error = |detail| CertError::Name { name: name.to_owned(), detail };
        let name = canonical(name).ok_or_else(|| {
            to_error("specify a host name or an address, without a scheme or port")
        })?;
        if self.0.len() >= MAX_NAMES && !self.0.contains_key(&name) {
            return Err(to_error(
                "a cluster can have at most 128 names added with `etcd cert names add`; removed \
                 names still count",
            ));
        }
        Ok(self.0.entry(name).or_default())
    }

    pub fn to_message(&self) -> Vec<ServerName> {
        let message = |(name, change): (&String, &Change)| ServerName {
            name: name.clone(),
            version: change.version,
            is_present: change.is_present,
        };
        self.0.iter().map(message).collect()
    }

    /// The present names as `hosts`, and the others as `removed_hosts`.
    pub fn wanted(&self) -> Wanted {
        let names = |is_present| {
            self.0
                .iter()
                .filter(|(_, change)| change.is_present == is_present)
                .map(|(name, _)| name.clone())
                .collect()
        };
        Wanted { removed_hosts: names(false), ..Wanted::hosts(names(true)) }
    }

    /// Appends the present names that `hosts` lacks.
    pub fn add_to(&self, hosts: &mut Vec<String>) {
        for name in self.wanted().hosts {
            if !hosts.iter().any(|host| host.eq_ignore_ascii_case(&name)) {
                hosts.push(name);
            }
        }
    }
}

impl Layout {
    pub(super) fn server_names(&self) -> PathBuf {
        self.ca_dir().join("server-names.json")
    }
}

impl Pki {
    pub fn server_names(&self) -> Result<ServerNames, CertError> {
        Ok(read_json(&self.layout.server_names())?.unwrap_or_default())
    }

    /// Adds or removes names: all of them, or none if one is invalid.
    pub fn change_server_names(&self, names: &[String], is_present: bool) -> Result<(), CertError> {
        let mut all = self.server_names()?;
        for name in names {
            let last = all.entry(name)?;
            *last = Change {
                version: self.now.as_secs().max(last.version.saturating_add(1)),
                is_present,
            };
        }
        write_json(&self.layout.server_names(), &all, self.ca_owner)
    }

    /// None is taken once new CAs sign, since whoever has the old keys can pose as an issuer.
    pub(crate) fn merge_server_names(&self, names: &[ServerName]) -> Result<(), CertError> {
        if names.is_empty() || matches!(self.trusted()?.phase, Phase::Reissuing | Phase::Finishing)
        {
            return Ok(());
        }
        let mut all = self.server_names()?;
        all.merge(names);
        write_json(&self.layout.server_names(), &all, self.ca_owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_merge_in_any_order_and_bring_no_reserved_name() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let names = [
                "lb",
                "LB.",
                "0::1",
                "::1",
                "issuer.etcd.invalid",
                "*.etcd.invalid",
                "a b",
                "",
                "10.0.0.256",
            ];
            let change = |_| ServerName {
                name: random.choice(names).unwrap().to_owned(),
                version: random.u64(1..4),
                is_present: random.bool(),
            };
            let mut changes: Vec<_> = (0..12).map(change).collect();
            let mut one = ServerNames::default();
            one.merge(&changes);
            random.shuffle(&mut changes);
            let mut other = ServerNames::default();
            other.merge(&changes);
            assert_eq!(one, other, "seed {seed}");
            assert!(one.0.keys().all(|name| name == "lb" || name == "::1"), "seed {seed}");
        }
    }
}
