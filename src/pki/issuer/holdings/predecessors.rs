//! What the earlier machines of a member's name hold.

use super::{Holder, Holdings};
use crate::certs::{CertificateInfo, MachineId, RevokedName, member_mark};
use crate::issuer::Target;
use etcd_base::types::certificate::{ALL_MACHINES, holder_serial};
use etcd_base::types::hex::hex;
use etcd_proto::etcdserverpb::Member;

impl Holdings {
    /// The peer certificate of its own name with which a member has last polled.
    fn in_use(&self, name: &str, id: u64) -> Option<&CertificateInfo> {
        self.reported.get(&id).filter(|peer| Holder::named(name).holds(peer))
    }

    /// Whether the records show an earlier machine than that of `peer`. Without a mark, a gap in the
    /// records could split one machine in two, so the other must have polled as another member.
    fn has_recorded_predecessor(&self, peer: &CertificateInfo) -> bool {
        let own = self.renewals.machine(peer);
        let is_earlier = |other: &CertificateInfo| {
            other.holder() == peer.holder() && self.renewals.machine(other) < own
        };
        match MachineId::of(peer) {
            Some(_) => self.peers().any(is_earlier),
            None => self.reported.values().any(|it| is_earlier(it) && it.not_after >= self.now),
        }
    }

    /// Whether the machine of `peer` came after a loss of the records, which hides its predecessors.
    fn follows_lost_records(&self, peer: &CertificateInfo) -> bool {
        let own = self.renewals.machine(peer);
        let serial = hex(&peer.serial);
        let is_later = |(lost, new): &(CertificateInfo, CertificateInfo)| {
            !own.is_older_than(new)
                && !self.peers().any(|it| it.names_issuer(lost) && self.renewals.links(&serial, it))
        };
        self.has_lost_records() && self.lost_cas.iter().all(is_later)
    }

    pub(crate) fn has_lost_records(&self) -> bool {
        !self.lost_cas.is_empty()
    }

    /// Whether members would accept the `admin` that a CA whose records were lost has given to `name`.
    pub fn may_have_unrecorded(&self, name: &str) -> bool {
        let mark = member_mark(name);
        self.lost_cas.iter().any(|(lost, _)| {
            let entries = [mark.as_str(), ALL_MACHINES].map(|it| holder_serial(&lost.subject, it));
            !entries.iter().any(|entry| self.revoked.contains(entry))
        })
    }

    /// Whether another machine may have had the name of the member `id` before.
    pub fn is_successor(&self, name: &str, id: u64) -> bool {
        let follows = |peer: &CertificateInfo| {
            self.has_recorded_predecessor(peer) || self.follows_lost_records(peer)
        };
        match self.in_use(name, id) {
            Some(peer) => follows(peer),
            None => self.peers().any(|peer| peer.is_held_by(name) && follows(peer)),
        }
    }

    /// What retires the predecessors of `member`. It has nothing that the member has said it uses.
    /// `None` if there are none, or if one may still be among `members`.
    pub fn predecessors(&self, member: &Member, members: &[Member]) -> Option<Target> {
        let name = &member.name;
        let peer = self.in_use(name, member.id).filter(|it| !it.is_among(&self.revoked))?;
        let holder = Holder::named(name);
        let others: Vec<Member> = members.iter().filter(|it| it.id != member.id).cloned().collect();
        let marked = MachineId::of(peer);
        let covers_lost = marked.is_some() && self.follows_lost_records(peer);
        let has_any = covers_lost || self.has_recorded_predecessor(peer);
        if !has_any || self.dependent(&holder, &others).is_some() {
            return None;
        }
        let own = self.renewals.machine(peer);
        // The last poll may have named renewals of which this issuer had no record yet.
        let is_own = |it: &&CertificateInfo| {
            *it == peer || (marked.is_some() && MachineId::of(it) == marked && holder.holds(it))
        };
        let reports = self.peers().filter(is_own).filter_map(|it| self.stored.get(&it.serial));
        let used: Vec<&String> = reports.flatten().collect();
        let is_earlier = |info: &CertificateInfo| {
            (info.serves || info.is_of_machine())
                && holder.holds(info)
                && self.renewals.machine(info) < own
                && !used.iter().any(|serial| self.renewals.links(serial, info))
        };
        let (mut certificates, rest): (Vec<_>, Vec<_>) =
            self.issued.iter().cloned().partition(is_earlier);
        let untied = self.renewals.untied(&certificates, &rest).into_iter();
        certificates.extend(untied.filter(|info| self.renewals.machine(info) < own).cloned());
        certificates.retain(|info| !info.is_among(&self.revoked));
        Some(Target {
            certificates,
            names: Vec::from_iter(marked.map(|id| RevokedName::succession(name, id))),
            unrecorded: holder.marks().filter(|_| covers_lost).collect(),
        })
    }

    /// The peer certificates of the machines that had a member's name before it.
    pub fn earlier_peers(&self, name: &str, id: u64) -> Vec<CertificateInfo> {
        let own = self.in_use(name, id).map(|peer| self.renewals.machine(peer));
        let named = self.peers().filter(|peer| peer.holder() == member_mark(name));
        named.filter(|peer| Some(self.renewals.machine(peer)) < own).cloned().collect()
    }

    /// The members that have polled, and may have a predecessor.
    pub(in crate::issuer) fn successors(&self) -> Vec<u64> {
        let all = self.reported.iter().filter(|(_, peer)| {
            self.has_recorded_predecessor(peer) || self.follows_lost_records(peer)
        });
        all.map(|(id, _)| *id).collect()
    }
}
