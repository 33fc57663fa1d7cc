//! What each machine holds, by an issuer's records. Leaving revokes that, and doctor names it.

use std::collections::{BTreeMap, BTreeSet};

use super::{ISSUER_NAME, Record, Reports, Role, Target, Tokens};
use crate::certs::{
    CertError, CertificateInfo, MachineId, Pki, Purpose, RevokedName, Side, certificates_in,
    issuer_mark, member_mark, own_names,
};
use etcd_base::types::certificate::{ALL_MACHINES, Scope, holder_serial};
use etcd_base::types::hex::hex;
use etcd_proto::etcdserverpb::Member;

/// A machine and its predecessors, as the marks of all names that their peer certificates have had.
#[derive(Debug)]
pub struct Holder(BTreeSet<String>);

impl Holder {
    pub fn of(peer: &CertificateInfo) -> Self {
        Self(peer.holder_marks().into_iter().collect())
    }

    pub(super) fn named(name: &str) -> Self {
        Self([member_mark(name)].into())
    }

    /// The marks of the machine and of its issuer.
    fn marks(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|mark| [mark.clone(), issuer_mark(mark)])
    }

    pub fn holds(&self, info: &CertificateInfo) -> bool {
        let holder = info.holder();
        info.belongs_to_machine() && self.marks().any(|mark| mark == holder)
    }

    pub(super) fn is_called(&self, name: &str) -> bool {
        self.0.contains(&member_mark(name))
    }

    fn has_used(&self, token: &Record) -> bool {
        token.role == Role::Member && !token.keys.is_empty() && self.is_called(&token.name)
    }

    /// The revocations that cover all that it holds, and retire its issuer.
    pub(super) fn revocations(&self, name: &str, exposed_ca: &str) -> Vec<RevokedName> {
        let revocation = |mark| RevokedName {
            mark,
            is_machine: true,
            exposed_ca: exposed_ca.to_owned(),
            ..RevokedName::new(name)
        };
        self.marks().map(revocation).collect()
    }

    pub(super) fn target(&self, name: &str, exposed_ca: &str) -> Target {
        let scopes = self.marks().map(Scope::Machines).collect();
        Target { scopes, names: self.revocations(name, exposed_ca), ..Target::default() }
    }
}

/// A snapshot of an issuer's records.
#[derive(Default)]
pub struct Holdings {
    /// The certificates of the trusted CAs.
    issued: Vec<CertificateInfo>,
    revoked: BTreeSet<Vec<u8>>,
    /// The [`Pki::origin`] of each, by its serial number in hex.
    origins: BTreeMap<String, String>,
    /// By the serial number of a peer certificate: those in hex of what its machine has reported.
    stored: BTreeMap<Vec<u8>, BTreeSet<String>>,
    /// See [`Pki::lost_cas`].
    lost_cas: Vec<(CertificateInfo, CertificateInfo)>,
    /// In Unix seconds.
    now: i64,
    /// The peer certificate with which each member has last polled this issuer.
    reported: BTreeMap<u64, CertificateInfo>,
    tokens: Vec<Record>,
    /// The names of this machine, which identify no other.
    own_hosts: Vec<String>,
    /// The former members that have kept the keys of trusted CAs.
    pub exposed_to: BTreeSet<String>,
}

impl Holdings {
    /// Reads the records of certificates, polls and tokens.
    pub fn read(pki: &Pki) -> Result<Self, CertError> {
        let layout = pki.layout();
        let mut issued = Vec::new();
        let mut origins = BTreeMap::new();
        for info in pki.issued()? {
            origins.insert(hex(&info.serial), pki.origin(&info)?.0);
            issued.extend(pki.purpose(&info)?.map(|_| info));
        }
        let reports = Reports::beside(&layout.ca_dir()).all()?;
        let mut reported = BTreeMap::new();
        let mut stored = BTreeMap::new();
        for peer in issued.iter().filter(|info| Purpose::stated_in(info) == Purpose::Peer) {
            let serial = hex(&peer.serial);
            let mut serials = pki.stored_with(peer)?;
            for report in reports.iter().filter(|it| it.certificates.first() == Some(&serial)) {
                reported.insert(report.member, peer.clone());
                serials.extend(report.certificates.iter().cloned());
            }
            stored.insert(peer.serial.clone(), serials);
        }
        let own = certificates_in(&layout.issuer_pair(Purpose::Server).certificate);
        Ok(Self {
            reported,
            stored,
            origins,
            lost_cas: [pki.lost_cas(Side::Client)?, pki.lost_cas(Side::Peer)?].concat(),
            now: pki.now().as_secs().cast_signed(),
            issued,
            revoked: pki.revoked_serials()?,
            exposed_to: pki.exposed_to()?,
            tokens: Tokens::beside(&layout.ca_dir()).all()?,
            own_hosts: own.into_iter().flat_map(|info| info.hosts).chain(own_names()).collect(),
        })
    }

    fn peers(&self) -> impl Iterator<Item = &CertificateInfo> {
        self.issued.iter().filter(|info| info.serves && info.connects)
    }

    /// The peer certificate of a member that has none of its own name. A poll counts only then,
    /// because any member can poll under another's ID.
    fn polled_with(&self, name: &str, id: u64) -> Option<&CertificateInfo> {
        let has_own =
            self.peers().any(|peer| peer.is_held_by(name) && !peer.is_among(&self.revoked));
        self.reported.get(&id).filter(|_| !has_own)
    }

    /// The machine with peer certificates for `name`, or that of the member `id`.
    pub fn holder(&self, name: &str, id: Option<u64>) -> Option<Holder> {
        let named = self.peers().filter(|peer| peer.is_held_by(name));
        let peers = named.chain(id.and_then(|id| self.polled_with(name, id)));
        let marks: BTreeSet<_> = peers.flat_map(CertificateInfo::holder_marks).collect();
        (!marks.is_empty()).then_some(Holder(marks))
    }

    /// The unrevoked peer certificates that a member may be using: none from before the one with
    /// which it last polled. `None` if the records do not know the member.
    pub fn peer_certificates(&self, name: &str, id: u64) -> Option<Vec<&CertificateInfo>> {
        let holder = self.holder(name, Some(id))?;
        let polled = self.reported.get(&id).filter(|peer| holder.holds(peer));
        let is_current = |peer: &&CertificateInfo| {
            holder.holds(peer)
                && !peer.is_among(&self.revoked)
                && polled.is_none_or(|polled| peer.not_before >= polled.not_before)
        };
        Some(self.peers().filter(is_current).collect())
    }

    /// A member that would lose its certificates if those of `holder` were revoked.
    pub(crate) fn dependent<'a>(
        &self,
        holder: &Holder,
        members: &'a [Member],
    ) -> Option<&'a Member> {
        members.iter().find(|member| {
            holder.is_called(&member.name)
                || self.polled_with(&member.name, member.id).is_some_and(|peer| holder.holds(peer))
        })
    }

    /// Includes expired certificates, whose connections may still be open.
    pub fn unrevoked(&self, holder: &Holder) -> Vec<&CertificateInfo> {
        let held = self.issued.iter().filter(|info| holder.holds(info));
        held.filter(|info| !info.is_among(&self.revoked)).collect()
    }

    /// The valid certificates that the machines of `peers` have reported, with their renewals.
    pub fn left_with(&self, peers: &[CertificateInfo]) -> Vec<&CertificateInfo> {
        let stored = peers.iter().filter_map(|peer| self.stored.get(&peer.serial)).flatten();
        let origins: BTreeSet<_> = stored.filter_map(|serial| self.origins.get(serial)).collect();
        let is_left = |info: &&CertificateInfo| {
            self.origin(info).is_some_and(|origin| origins.contains(origin))
                && info.not_after >= self.now
                && !info.is_among(&self.revoked)
        };
        self.issued.iter().filter(is_left).collect()
    }

    pub fn has_lost_records(&self) -> bool {
        !self.lost_cas.is_empty()
    }

    /// Whether members would accept the `admin` that a CA whose records were lost has given to `name`.
    pub fn may_have_unrecorded(&self, name: &str) -> bool {
        let mark = member_mark(name);
        let scopes = [Scope::Machines(mark.clone()), Scope::Members(mark.clone())];
        self.lost_cas.iter().any(|(lost, new)| {
            let entries = [mark.as_str(), ALL_MACHINES].map(|it| holder_serial(&lost.subject, it));
            !entries.iter().any(|entry| self.revoked.contains(entry))
                && scopes.iter().all(|it| MachineId(it.cutoff(&self.revoked)).is_older_than(new))
        })
    }

    /// The peer certificate of its own name with which a member has last polled.
    fn in_use(&self, name: &str, id: u64) -> Option<&CertificateInfo> {
        self.reported.get(&id).filter(|peer| Holder::named(name).holds(peer))
    }

    fn origin(&self, info: &CertificateInfo) -> Option<&String> {
        self.origins.get(&hex(&info.serial))
    }

    /// The valid peer certificates with which other holders of `peer`'s name have polled earlier, and which
    /// do not state an earlier machine. Some state none, such as those of `etcd cert issue`.
    /// Two that state the same machine have one holder, even if the record of a renewal between them is missing.
    fn unordered(&self, peer: &CertificateInfo) -> Vec<CertificateInfo> {
        let is_unordered = |it: &&CertificateInfo| {
            it.holder() == peer.holder()
                && (MachineId::of(peer).is_none() || MachineId::of(it) > MachineId::of(peer))
                && self.origin(it) != self.origin(peer)
                && it.not_before < peer.not_before
                && it.not_after >= self.now
                && (MachineId::of(peer).is_none() || !it.is_among(&self.revoked))
        };
        self.reported.values().filter(is_unordered).cloned().collect()
    }

    /// Whether `info` is a server's that states no machine, and was first signed after `machine` came.
    fn is_issued_by_hand_after(&self, info: &CertificateInfo, machine: MachineId) -> bool {
        let mut renewals = self.issued.iter().filter(|it| self.origin(it) == self.origin(info));
        info.serves && MachineId::of(info).is_none() && renewals.all(|it| machine.is_older_than(it))
    }

    /// Whether the records show an earlier machine than that of `peer`, or were lost before it came.
    fn has_predecessor(&self, peer: &CertificateInfo) -> bool {
        let has_earlier = |own: MachineId| {
            let is_earlier = |it: &CertificateInfo| {
                MachineId::of(it).map_or(it.not_before <= peer.not_before, |other| other < own)
            };
            self.peers().any(|it| it.holder() == peer.holder() && is_earlier(it))
                || self.has_lost_records()
                    && self.lost_cas.iter().all(|(_, new)| !own.is_older_than(new))
        };
        MachineId::of(peer).is_some_and(has_earlier) || !self.unordered(peer).is_empty()
    }

    /// Whether another machine may have had the name of the member `id` before.
    pub fn is_successor(&self, name: &str, id: u64) -> bool {
        match self.in_use(name, id) {
            Some(peer) => self.has_predecessor(peer),
            None => self.peers().any(|peer| peer.is_held_by(name) && self.has_predecessor(peer)),
        }
    }

    /// The members that have polled, and may have a predecessor.
    pub(super) fn successors(&self) -> Vec<u64> {
        let all = self.reported.iter().filter(|(_, peer)| self.has_predecessor(peer));
        all.map(|(id, _)| *id).collect()
    }

    /// What retires the predecessors of `member`. `None` if there are none, or if one may still be
    /// among `members`.
    pub fn predecessors(&self, member: &Member, members: &[Member]) -> Option<Target> {
        let name = &member.name;
        let peer = self.in_use(name, member.id).filter(|it| !it.is_among(&self.revoked))?;
        let holder = Holder::named(name);
        let others: Vec<Member> = members.iter().filter(|it| it.id != member.id).cloned().collect();
        if !self.has_predecessor(peer) || self.dependent(&holder, &others).is_some() {
            return None;
        }
        let mut earlier = self.unrevoked(&holder);
        earlier.retain(|info| info.belongs_to_member());
        let used = self.left_with(std::slice::from_ref(peer));
        let is_cutoff = |own: &MachineId| {
            self.unordered(peer).is_empty()
                && !used.iter().any(|it| self.is_issued_by_hand_after(it, *own))
        };
        let Some(own) = MachineId::of(peer).filter(is_cutoff) else {
            earlier.retain(|info| {
                !info.is_of_issuer() && info.not_after >= self.now && !used.contains(info)
            });
            let certificates = earlier.into_iter().cloned().collect();
            return Some(Target { certificates, has_renewals: true, ..Target::default() });
        };
        earlier.retain(|info| MachineId::of(info) < Some(own));
        Some(Target {
            certificates: earlier.into_iter().cloned().collect(),
            has_renewals: false,
            scopes: holder.marks().map(Scope::Members).collect(),
            cutoff: Some(own.0),
            names: vec![RevokedName::succession(name, own)],
        })
    }

    /// The peer certificates of the machines that had a member's name before it.
    pub fn earlier_peers(&self, name: &str, id: u64) -> Vec<CertificateInfo> {
        let Some(peer) = self.in_use(name, id) else { return Vec::new() };
        let named = self.peers().filter(|it| it.holder() == member_mark(name));
        let earlier = named.filter(|it| MachineId::of(it) < MachineId::of(peer));
        earlier.cloned().chain(self.unordered(peer)).collect()
    }

    /// The machines that have been members and are not among `members`, by their certificates' name.
    pub fn former(&self, members: &[Member]) -> BTreeMap<&str, Holder> {
        let all = self.reported.values().map(|peer| (peer.name(), Holder::of(peer)));
        all.filter(|(_, holder)| self.dependent(holder, members).is_none()).collect()
    }

    /// Whether `info` is a certificate of the member or of the issuer on a machine that was removed.
    /// `members` is the present list, which is empty if no quorum has confirmed it.
    pub(super) fn is_of_removed(&self, info: &CertificateInfo, members: &[Member]) -> bool {
        let was_member_with = |peer: &CertificateInfo| {
            let holder = Holder::of(peer);
            let is_later_machine = MachineId::of(info) > MachineId::of(peer);
            holder.holds(info)
                && !is_later_machine
                && self.dependent(&holder, members).is_none()
                && !self.is_joining(&holder, members)
        };
        !members.is_empty()
            && info.belongs_to_member()
            && self.reported.values().any(was_member_with)
    }

    /// Whether an administrator has added the machine, or has given it a token that can add it.
    fn is_joining(&self, holder: &Holder, members: &[Member]) -> bool {
        let is_its_entry = |member: &Member| {
            member.name.is_empty()
                && self
                    .peers()
                    .any(|peer| holder.holds(peer) && peer.is_for_any(&member.peer_ur_ls))
        };
        let can_add_it = |token: &Record| {
            holder.has_used(token)
                && token.member.is_none()
                && !token.revoked
                && token.expires.cast_signed() > self.now
        };
        members.iter().any(is_its_entry) || self.tokens.iter().any(can_add_it)
    }

    /// What shows that a machine has had CA keys.
    pub fn evidence_of_ca_keys(&self, holder: &Holder) -> Option<&'static str> {
        let peers = || self.peers().filter(|peer| holder.holds(peer));
        let issuers = self.issued.iter().filter(|info| info.common_name == ISSUER_NAME);
        let mut hosts =
            issuers.flat_map(|info| &info.hosts).filter(|host| !self.own_hosts.contains(host));
        if self.issued.iter().any(|info| info.is_of_issuer() && holder.holds(info)) {
            Some(
                "that machine has run an issuer (the service that signs certificates with the CA \
                 keys)",
            )
        } else if self.tokens.iter().any(|token| token.can_issue && holder.has_used(token)) {
            Some("that machine joined with a token that had --can-issue")
        } else if hosts.any(|host| peers().any(|peer| peer.hosts.contains(host))) {
            Some("a certificate issuer has run at that machine's address")
        } else {
            peers().find_map(CertificateInfo::member_mark).map(|_| {
                "that machine has signed its own certificates, which requires the CA \
                     keys"
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(name: &str, hosts: Vec<String>, purpose: Purpose) -> CertificateInfo {
        CertificateInfo {
            common_name: name.to_owned(),
            dns_names: hosts.clone(),
            hosts,
            serves: purpose != Purpose::Client,
            connects: purpose != Purpose::Server,
            ..CertificateInfo::default()
        }
    }

    #[test]
    fn only_the_own_certificates_of_a_machine_that_is_known_to_be_out_are_of_a_removed_one() {
        let of_machine = |name: &str, mark: String, machine, purpose| {
            certificate(name, vec![mark, MachineId(machine).mark(), "host3".to_owned()], purpose)
        };
        let db3 = member_mark("db3");
        let peer = of_machine("db3", db3.clone(), 7, Purpose::Peer);
        let mut all = Holdings { issued: vec![peer.clone()], now: 10, ..Holdings::default() };
        all.reported.insert(3, peer.clone());
        let member = |name: &str, host: &str| Member {
            name: name.to_owned(),
            peer_ur_ls: vec![format!("https://{host}:2380")],
            ..Member::default()
        };
        let others = [member("db1", "host1"), member("", "host4")];
        for (info, is_of_removed) in [
            (peer.clone(), true),
            (of_machine("db3", db3.clone(), 7, Purpose::Server), true),
            (of_machine("admin", db3.clone(), 7, Purpose::Client), true),
            (of_machine(ISSUER_NAME, issuer_mark(&db3), 7, Purpose::Server), true),
            (of_machine("shop", db3.clone(), 7, Purpose::Client), false),
            (of_machine("db3", db3.clone(), 8, Purpose::Peer), false),
            (of_machine("db4", member_mark("db4"), 7, Purpose::Peer), false),
        ] {
            assert_eq!(all.is_of_removed(&info, &others), is_of_removed, "{info:?}");
        }
        for members in [&[][..], &[member("db3", "host9")], &[member("", "host3")]] {
            assert!(!all.is_of_removed(&peer, members), "{members:?}");
        }
        let redeemed = Record {
            name: "db3".to_owned(),
            keys: vec!["key".to_owned()],
            expires: 11,
            member: None,
            ..crate::issuer::fuzz::some_record(Role::Member)
        };
        let used = Some((3, crate::issuer::records::Membership::Voter));
        for (token, is_of_removed) in [
            (redeemed.clone(), false),
            (Record { member: used, ..redeemed.clone() }, true),
            (Record { revoked: true, ..redeemed.clone() }, true),
            (Record { expires: 10, ..redeemed.clone() }, true),
            (Record { keys: Vec::new(), ..redeemed }, true),
        ] {
            all.tokens = vec![token];
            assert_eq!(all.is_of_removed(&peer, &others), is_of_removed, "{:?}", all.tokens);
        }
    }

    #[test]
    fn a_machine_is_not_its_own_predecessor_if_the_record_of_a_renewal_is_missing() {
        for (earlier_machine, is_successor) in [(7, false), (6, true), (8, true)] {
            let mut all = Holdings::default();
            for (id, machine) in [(1, earlier_machine), (2, 7)] {
                let peer = certificate("db2", vec![MachineId(machine).mark()], Purpose::Peer);
                let peer = CertificateInfo { serial: vec![id], not_before: id.into(), ..peer };
                all.origins.insert(hex(&peer.serial), id.to_string());
                all.issued.push(peer.clone());
                all.reported.insert(id.into(), peer);
            }
            assert_eq!(all.is_successor("db2", 2), is_successor, "{earlier_machine}");
        }
    }

    #[test]
    fn a_machine_holds_all_of_its_own_certificates_and_none_of_another() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut all =
                Holdings { own_hosts: vec!["localhost".to_owned()], ..Holdings::default() };
            let mut members = Vec::new();
            let mut machines = Vec::new();
            for id in 0..5 {
                let name = format!("m{id}");
                let host = format!("host{id}");
                let common_name = if random.bool() { &name } else { &host };
                let mut hosts = vec!["localhost".to_owned(), host.clone()];
                let issues = random.bool();
                all.issued.extend(
                    issues.then(|| certificate(ISSUER_NAME, hosts.clone(), Purpose::Server)),
                );
                let mut own = Vec::new();
                let renames = random.usize(..3);
                for round in 0..=renames {
                    let peer = certificate(common_name, hosts.clone(), Purpose::Peer);
                    own.push(certificate("admin", peer.holder_marks(), Purpose::Client));
                    own.push(certificate(common_name, hosts.clone(), Purpose::Server));
                    own.push(peer.clone());
                    all.reported.insert(id, peer);
                    hosts.push(member_mark(&format!("{name}-{round}")));
                }
                all.issued.extend(own.clone());
                let member = Member { id, name, ..Member::default() };
                members.extend(random.bool().then(|| member.clone()));
                machines.push((member, own, issues || renames > 0));
            }
            for (member, own, has_keys) in machines {
                let holder = all.holder(&member.name, Some(member.id)).unwrap();
                let listed = members.contains(&member).then_some(&member);
                assert_eq!(all.unrevoked(&holder), Vec::from_iter(&own), "seed {seed}");
                assert_eq!(all.dependent(&holder, &members), listed, "seed {seed}");
                assert_eq!(
                    all.former(&members).contains_key(own[1].name()),
                    listed.is_none(),
                    "seed {seed}"
                );
                assert_eq!(all.evidence_of_ca_keys(&holder).is_some(), has_keys, "seed {seed}");
            }
        }
    }
}
