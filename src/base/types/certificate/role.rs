//! What a certificate of the built-in CAs says about its holder's role.
//!
//! The role is a SAN in the reserved domain, so no request can ask for it and every renewal keeps it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ADMIN, CertificateInfo, ISSUER_USER, MACHINE_DOMAIN, issuer_mark, member_mark};

/// How the common names of the built-in CAs begin.
pub const ROOT_CA_NAME: &str = "etcd root CA";
pub const CLIENT_CA_NAME: &str = "etcd client CA ";
pub const PEER_CA_NAME: &str = "etcd peer CA ";
/// Follows the name of a role.
pub const ROLE_DOMAIN: &str = ".role.etcd.invalid";

/// Each role may do all that the earlier ones may. [`crate::types::access`] has the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CertificateRole {
    Monitor,
    Application,
    Administrator,
}

impl CertificateRole {
    pub const ALL: [Self; 3] = [Self::Monitor, Self::Application, Self::Administrator];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Monitor => "monitor",
            Self::Application => "application",
            Self::Administrator => "administrator",
        }
    }

    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == word)
    }

    /// The SAN that states this role.
    pub fn mark(self) -> String {
        format!("{self}{ROLE_DOMAIN}")
    }

    /// The role of a client certificate with this common name and these SANs. Certificates from
    /// before 1.3.0 state none, and are known by their names. An unknown role is the least one.
    pub fn of(common_name: &str, hosts: &[String]) -> Self {
        let stated = hosts.iter().filter_map(|host| host.strip_suffix(ROLE_DOMAIN));
        match stated.map(|word| Self::parse(word).unwrap_or(Self::Monitor)).min() {
            Some(role) => role,
            None if [ADMIN, ISSUER_USER].contains(&common_name) => Self::Administrator,
            None => Self::Application,
        }
    }
}

impl fmt::Display for CertificateRole {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.as_str())
    }
}

/// Whether a SAN is, or could be taken for, the statement of a role.
pub fn is_role_mark(host: &str) -> bool {
    host.trim_end_matches('.').to_ascii_lowercase().ends_with(ROLE_DOMAIN)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuiltInCa {
    Root,
    Client,
    Peer,
}

impl BuiltInCa {
    /// The CA with this common name. In every release that name ends with eight hexadecimal digits,
    /// so an operator's own "etcd root CA" is none of these.
    pub fn named(name: &str) -> Option<Self> {
        let (beginning, mark) = name.split_at_checked(name.len().checked_sub(8)?)?;
        let kind = match beginning {
            CLIENT_CA_NAME => Self::Client,
            PEER_CA_NAME => Self::Peer,
            _ if beginning.strip_suffix(' ') == Some(ROOT_CA_NAME) => Self::Root,
            _ => return None,
        };
        mark.bytes().all(|digit| digit.is_ascii_hexdigit()).then_some(kind)
    }
}

/// Whether this is the common name of a built-in CA that signs leaf certificates.
pub fn is_issuing_ca_name(name: &str) -> bool {
    matches!(BuiltInCa::named(name), Some(BuiltInCa::Client | BuiltInCa::Peer))
}

impl CertificateInfo {
    /// The role that this certificate claims; `None` unless it names a built-in CA as its issuer.
    /// A server believes the claim only after it has verified which CA has signed.
    pub fn role(&self) -> Option<CertificateRole> {
        if !is_issuing_ca_name(&self.issuer_name) {
            return None;
        }
        // A member may be called `admin`.
        let name = if self.serves { "" } else { &self.common_name };
        Some(CertificateRole::of(name, &self.dns_names))
    }

    /// Like [`Self::role`], but `None` for the certificates of servers and members.
    pub fn client_role(&self) -> Option<CertificateRole> {
        self.role().filter(|_| !self.serves)
    }

    /// Whether this was made for the machine of a named member, as `etcd init` and `etcd join` do.
    /// The name in a certificate of `etcd cert issue` need not be that of a member.
    pub fn is_tied_to_member(&self) -> bool {
        let is_of_enrolled_machine = || self.serves && self.number_in(MACHINE_DOMAIN).is_some();
        self.belongs_to_member() && (self.member_mark().is_some() || is_of_enrolled_machine())
    }

    /// Whether this belongs to the machine of the member with `mark`, or to that machine's issuer.
    pub fn is_of_member(&self, mark: &str) -> bool {
        let has_mark = |wanted: &str| self.member_marks().any(|own| own == wanted);
        has_mark(mark)
            || (self.is_of_issuer() && has_mark(&issuer_mark(mark)))
            || (self.serves && member_mark(self.name()) == mark)
    }

    /// Whether this is tied to a member that is not among those with these names.
    pub fn has_left<'a>(&self, members: impl IntoIterator<Item = &'a str>) -> bool {
        self.is_tied_to_member()
            && !members.into_iter().any(|name| self.is_of_member(&member_mark(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::CertificateRole::{Administrator, Application, Monitor};
    use super::*;

    fn client(name: &str, names: &[String]) -> CertificateInfo {
        CertificateInfo {
            common_name: name.to_owned(),
            issuer_name: format!("{CLIENT_CA_NAME}0a1b2c3d"),
            dns_names: names.to_vec(),
            hosts: names.to_vec(),
            connects: true,
            ..CertificateInfo::default()
        }
    }

    #[test]
    fn a_stated_role_counts_before_the_name() {
        for (name, stated, role) in [
            ("shop", vec![], Application),
            ("root", vec![], Application),
            ("admin", vec![], Administrator),
            ("etcd-issuer", vec![], Administrator),
            ("admin", vec![Monitor.mark()], Monitor),
            ("alice", vec![Administrator.mark()], Administrator),
            ("alice", vec![Administrator.mark(), Application.mark()], Application),
            ("admin", vec![format!("later{ROLE_DOMAIN}")], Monitor),
        ] {
            assert_eq!(client(name, &stated).role(), Some(role), "{name} {stated:?}");
        }
        let peer = CertificateInfo { serves: true, ..client("admin", &[]) };
        assert_eq!(peer.role(), Some(Application));
        let stated = client("admin", &[Administrator.mark()]);
        assert_eq!(CertificateInfo { issuer_name: "corp".to_owned(), ..stated }.role(), None);
    }

    #[test]
    fn only_the_certificates_of_a_members_machine_leave_with_it() {
        let db3 = member_mark("db3");
        let machine = format!("1{MACHINE_DOMAIN}");
        let peer = |names: &[String]| CertificateInfo { serves: true, ..client("db3", names) };
        for (certificate, leaves) in [
            (client("admin", &[db3.clone(), machine.clone()]), true),
            (client("etcd-issuer", &[issuer_mark(&db3), machine.clone()]), true),
            (peer(std::slice::from_ref(&machine)), true),
            (peer(&[]), false),
            (client("admin", &[]), false),
            (client("etcd-issuer", std::slice::from_ref(&machine)), false),
            (client("shop", &[db3.clone(), machine.clone()]), false),
        ] {
            assert_eq!(certificate.has_left(["db1", "db2"]), leaves, "{certificate:?}");
            assert!(!certificate.has_left(["db1", "db3"]), "{certificate:?}");
        }
    }
}
