//! Decides whether a machine with a token may join, and which names it gets. All of this is checked
//! before the token is spent.

use std::net::IpAddr;

use super::members::{check_reachable, find};
use super::records::{Record, Role};
use crate::certs::{CertificateInfo, Purpose, ServerNames, is_reserved};
use etcd_base::types::shell::shell_word;
use etcd_base::types::url::Url;
use etcd_base::types::version::too_old;
use etcd_proto::enrol::Applicant;
use etcd_proto::etcdserverpb::Member;

/// The limit on the SANs that a machine or its token requests.
pub const MAX_HOSTS: usize = 64;
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

pub(super) struct Admission<'a> {
    pub(super) token: &'a Record,
    /// `None` for a client.
    pub(super) applicant: Option<&'a Applicant>,
    /// The address from which the machine calls.
    pub(super) source: Option<IpAddr>,
    /// Empty if the cluster does not respond; its members may all need new certificates.
    pub(super) members: &'a [Member],
    pub(super) names: &'a ServerNames,
    /// Looks up a host name that the machine shares with a member.
    pub(super) resolve: fn(&str) -> Vec<IpAddr>,
}

/// The hosts of those URLs that name a machine.
fn hosts_of(urls: &[String]) -> Vec<String> {
    let urls =
        urls.iter().filter_map(|url| Url::parse(url).ok()).filter(|url| !url.scheme.is_unix());
    let mut hosts: Vec<String> = urls.map(|url| url.host().to_owned()).collect();
    hosts.retain(|host| {
        !host.is_empty() && !host.parse::<IpAddr>().is_ok_and(|it| it.is_unspecified())
    });
    hosts
}

/// Whether a certificate with these SANs would be valid for `host`, or has it literally.
fn covers(hosts: &[String], host: &str) -> bool {
    hosts.iter().any(|one| one == host)
        || CertificateInfo { hosts: hosts.to_vec(), ..CertificateInfo::default() }.is_for(host)
}

/// Whether this is an IP address or a plain host name. Wildcards can only be issued by hand.
fn is_host(host: &str) -> bool {
    let letter = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    host.parse::<IpAddr>().is_ok()
        || (!host.is_empty() && host.len() <= 253 && host.chars().all(letter))
}

/// Refuses a joining member that does not state all that it is checked by.
pub(super) fn check_release(applicant: Option<&Applicant>) -> Result<(), String> {
    let is_complete = applicant.is_some_and(|applicant| applicant.has_old_ways.is_some());
    if is_complete { Ok(()) } else { Err(too_old("etcd on the joining machine")) }
}

impl Admission<'_> {
    fn namesakes(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| self.token.role == Role::Member && member.name == self.token.name)
    }

    /// Refuses a member without the old ways. It would lock out the old clients, could not talk to the
    /// members that still present their old certificates, and would keep the transition from ending.
    pub(super) fn check_transition(&self) -> Result<(), String> {
        let takes_part = |applicant: &Applicant| !applicant.registers && applicant.has_old_ways();
        if self.applicant.is_none_or(takes_part) {
            return Ok(());
        }
        const UNFINISHED: &str = "the cluster's transition to mutual TLS is unfinished";
        if !self.members.is_empty() && self.namesakes().next().is_none() {
            return Err(format!(
                "no new member can join while {UNFINISHED}; see `etcd cert transition status` on a member"
            ));
        }
        Err(format!(
            "{UNFINISHED}, and this command has taken no member over. If this machine's member has \
             stopped, start it with its old unit or command line, and run `etcd join` with a token \
             for that member's name; this token is for {name:?}. Only if {name:?} has lost its machine \
             or its data, run `etcd leave {word}` and then `etcd cert transition finish` on a member \
             with the CA keys, and join with a new token",
            name = self.token.name,
            word = shell_word(&self.token.name)
        ))
    }

    /// The ID of the listed member that the token is for. Fails if the cluster would not add the machine.
    pub(super) fn listed_member(&self) -> Result<Option<u64>, String> {
        let Some(applicant) = self.applicant else { return Ok(None) };
        if applicant.registers && self.namesakes().all(|member| member.id != applicant.member_id) {
            let found = find(self.members, &self.token.name, &applicant.peer_urls);
            if found.map_err(|why| why.to_string())?.is_none() {
                check_reachable(self.members, &applicant.peer_urls)
                    .map_err(|why| why.to_string())?;
            }
        }
        Ok(self.namesakes().next().map(|member| member.id))
    }

    /// The other member whose address `host` is, unless the machine shares it.
    fn owner(&self, host: &str) -> Option<&Member> {
        let address = host.parse::<IpAddr>().ok();
        let is_near = self.source.is_some_and(|source| source.is_loopback());
        let is_advertised = self.applicant.is_some_and(|own| {
            covers(&hosts_of(&own.peer_urls), host) || covers(&hosts_of(&own.client_urls), host)
        });
        let is_granted = LOOPBACK.contains(&host)
            || (address.is_some() && address == self.source)
            || covers(&self.token.hosts, host)
            || covers(&self.names.wanted().hosts, host);
        let mut others = self
            .members
            .iter()
            .filter(|member| !member.name.is_empty() && member.name != self.token.name);
        let owner = others.find(|member| {
            let is_peer = covers(&hosts_of(&member.peer_ur_ls), host);
            if is_advertised {
                // Members may share a client address, but a peer address only on one machine.
                is_peer
                    && !is_near
                    && !self.source.is_some_and(|source| (self.resolve)(host).contains(&source))
            } else {
                is_peer || covers(&hosts_of(&member.client_ur_ls), host)
            }
        });
        owner.filter(|_| !is_granted)
    }

    /// The SANs of a new certificate. `kept` are those of the certificate that it replaces.
    pub(super) fn hosts(
        &self,
        purpose: Purpose,
        requested: &[String],
        kept: &[String],
    ) -> Result<Vec<String>, String> {
        if purpose == Purpose::Client {
            return Ok(Vec::new());
        }
        let Record { name, hosts: allowed, .. } = self.token;
        let of_side = |client: &[String], peer: &[String]| {
            hosts_of(if purpose == Purpose::Server { client } else { peer })
        };
        let needed =
            self.applicant.map(|own| of_side(&own.client_urls, &own.peer_urls)).unwrap_or_default();
        let mut hosts = requested.to_vec();
        if !allowed.is_empty() {
            let name = is_host(name).then(|| name.clone());
            hosts = LOOPBACK
                .map(str::to_owned)
                .into_iter()
                .chain(name)
                .chain(allowed.clone())
                .collect();
        }
        if hosts.len() > MAX_HOSTS {
            return Err(format!(
                "the request has {} names, and the limit is {MAX_HOSTS}",
                hosts.len()
            ));
        }
        if let Some(bad) = hosts.iter().find(|host| !is_host(host) || is_reserved(host)) {
            return Err(format!("{bad:?} is not allowed as a name in a machine's certificate"));
        }
        if let Some((host, owner)) = hosts.iter().find_map(|host| Some((host, self.owner(host)?))) {
            return Err(format!(
                "{host} is an address of the member {:?}; if both members share the address, run \
                 `etcd cert names add {host}`, or create a token that lists the address with \
                 --san",
                owner.name
            ));
        }
        let of_cluster = self.names.wanted();
        let listed =
            self.namesakes().flat_map(|member| of_side(&member.client_ur_ls, &member.peer_ur_ls));
        let listed = listed.filter(|host| is_host(host) && covers(requested, host));
        let kept =
            kept.iter().filter(|host| !of_cluster.drops(host) || covers(&needed, host)).cloned();
        for host in listed.chain(kept) {
            if !covers(&hosts, &host) && !is_reserved(&host) && self.owner(&host).is_none() {
                hosts.push(host);
            }
        }
        if purpose == Purpose::Server {
            self.names.add_to(&mut hosts);
        }
        match needed.iter().find(|host| !covers(&hosts, host)) {
            Some(host) => Err(format!(
                "the member's URLs need the name {host}, which the token does not allow; create \
                 a token without --san, or with that name too"
            )),
            None => Ok(hosts),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::issuer::fuzz::some_record;
    use etcd_proto::enrol::ServerName;

    fn urls(host: &str) -> Vec<String> {
        vec![format!("https://{host}:1")]
    }

    fn member(id: u64, name: &str, host: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: urls(host),
            client_ur_ls: urls(host),
            ..Member::default()
        }
    }

    #[test]
    fn a_takeover_keeps_only_old_names_that_can_be_granted_or_shared() {
        for name in ["db1", "DB_1.example.org", "db1.example.org.", "10.0.0.5", "::1"] {
            assert!(ServerNames::accepts(name) && is_host(name), "{name}");
        }
        assert!(ServerNames::accepts("*.example.org"));
        for name in
            ["", "*", "*.*.org", "db*.org", "10.0.0.0/24", "db1:2379", "https://db1", " db1"]
        {
            assert!(!ServerNames::accepts(name), "{name}");
        }
    }

    #[test]
    fn an_applicant_that_leaves_out_a_required_field_is_too_old() {
        let applicant = |has_old_ways| Applicant { has_old_ways, ..Applicant::default() };
        assert_eq!(check_release(Some(&applicant(Some(false)))), Ok(()));
        for old in [None, Some(&applicant(None))] {
            assert_eq!(check_release(old), Err(too_old("etcd on the joining machine")));
        }
    }

    #[test]
    fn a_transition_admits_only_members_with_the_old_ways() {
        let token = Record { name: "db2".to_owned(), ..some_record(Role::Member) };
        let check = |members: &[Member], member_id, registers, has_old_ways| {
            let applicant =
                Applicant { member_id, registers, has_old_ways, ..Applicant::default() };
            let admission = Admission {
                token: &token,
                applicant: Some(&applicant),
                source: None,
                members,
                names: &ServerNames::default(),
                resolve: |_| Vec::new(),
            };
            admission.check_transition()
        };
        let members = [member(1, "db1", "10.0.0.1"), member(2, "db2", "10.0.0.2")];
        // No data, the member's data, and that of another cluster.
        for id in [0, 2, 9] {
            for listed in [&members[..], &[]] {
                assert_eq!(check(listed, id, false, Some(true)), Ok(()));
                let refusal = check(listed, id, false, Some(false)).unwrap_err();
                assert!(refusal.contains("`etcd leave db2`"), "{refusal}");
            }
            let refusal = check(&members[..1], id, true, Some(true)).unwrap_err();
            assert!(refusal.starts_with("no new member can join"), "{refusal}");
        }
    }

    #[test]
    fn a_certificate_covers_its_urls_keeps_its_names_and_takes_none_of_another_member() {
        const OTHER: &str = "db1.example.org";
        const OWN: &str = "10.0.0.6";
        for case in 0..256 {
            let [restricts, is_listed, had_lb, had_other, wants_other, poses, has_vip, removed_lb] =
                std::array::from_fn(|bit| case >> bit & 1 == 1);
            let pick = |all: &[(bool, &str)]| -> Vec<String> {
                all.iter().filter(|(is_in, _)| *is_in).map(|(_, host)| (*host).to_owned()).collect()
            };
            let token =
                Record { hosts: pick(&[(restricts, "granted")]), ..some_record(Role::Member) };
            let at = if poses { OTHER } else { OWN };
            let applicant =
                Applicant { peer_urls: urls(at), client_urls: urls(at), ..Applicant::default() };
            let mut members = vec![member(1, "db1", OTHER)];
            members.extend(is_listed.then(|| member(2, "db2", OWN)));
            let mut names = ServerNames::default();
            for name in pick(&[(has_vip, "vip"), (removed_lb, "lb")]) {
                names.merge(&[ServerName { is_present: name == "vip", name, version: 1 }]);
            }
            let admission = Admission {
                token: &token,
                applicant: Some(&applicant),
                source: OWN.parse().ok(),
                members: &members,
                names: &names,
                resolve: |_| Vec::new(),
            };
            let requested = pick(&[(true, at), (true, "extra"), (wants_other, OTHER)]);
            let kept = pick(&[(had_lb, "lb"), (had_other, OTHER), (true, "0.member.etcd.invalid")]);
            let hosts = admission.hosts(Purpose::Server, &requested, &kept);
            let is_refused = poses || if restricts { !is_listed } else { wants_other };
            assert_eq!(hosts.is_err(), is_refused, "{case:08b}: {hosts:?}");
            let Ok(mut hosts) = hosts else { continue };
            hosts.retain(|host| !LOOPBACK.contains(&host.as_str()) && host != "db2");
            hosts.sort();
            let expected = [
                (true, OWN),
                (!restricts, "extra"),
                (restricts, "granted"),
                (had_lb && !removed_lb, "lb"),
                (has_vip, "vip"),
            ];
            assert_eq!(hosts, pick(&expected), "{case:08b}");
        }
    }
}
