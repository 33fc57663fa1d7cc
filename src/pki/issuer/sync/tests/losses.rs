//! The events in which machines are lost: one gets a successor, or a backup replaces all of them.

use super::{Held, World, now, opens, signer};
use crate::certs::{Key, Layout, Pki, PublicTrust, Purpose, RootKey, SavedTrust, Vouched};
use crate::issuer::reports::Report;
use crate::issuer::succession::retire_predecessors;
use crate::issuer::{Reports, Role, ensure_own};
use etcd_base::types::hex::hex;
use etcd_proto::etcdserverpb::Member;

/// The member whose machines replace each other. Nobody revokes this name.
pub(super) const REPLACED: &str = "node";

impl World {
    /// A new machine joins at an issuer that may not have heard of its predecessor.
    pub(super) fn succeed(&mut self, at: usize) {
        for grant in &mut self.grants {
            grant.is_revoked |= grant.name == REPLACED;
        }
        self.grant(at, REPLACED, Role::Member);
        self.join(self.grants.len() - 1);
        self.renew(self.held.len() - 1, at, true);
        self.successor_polls(at);
    }

    pub(super) fn successor_polls(&self, at: usize) {
        let Some(grant) = self.grants.iter().rposition(|it| it.name == REPLACED) else { return };
        let id = grant as u64;
        let pki = self.open(at);
        let mut own = self.held.iter().filter(|held| held.grant == grant).map(|held| &held.info);
        let is_known = |info| pki.is_recorded(info).unwrap();
        let peer = own.rfind(|it| Purpose::stated_in(it) == Purpose::Peer && is_known(it)).unwrap();
        let certificates = vec![hex(&peer.serial)];
        let report = Report { member: id, generation: 0, certificates, at: 0 };
        Reports::beside(&pki.layout().ca_dir()).keep(&pki, &report).unwrap();
        let member = Member { id, name: REPLACED.to_owned(), ..Member::default() };
        retire_predecessors(&pki, &[member]).unwrap();
    }

    /// The first issuer revokes a client, and then only the root's key and a backup of `from` are left.
    pub(super) fn check_recovery(&mut self, from: usize, seed: u64) {
        for name in ["app", "job"] {
            self.grant(from, name, Role::Client);
            self.join(self.grants.len() - 1);
        }
        self.revoke_name(0, "job", Role::Client);
        self.check(seed);
        let lost = self.issuers[from].layout.clone();
        let trust = PublicTrust::gather(&lost).unwrap().unwrap();
        let key = Key::read(&self.issuers[0].layout.root_key()).unwrap().unwrap();
        let root = RootKey::new(key, &trust.roots, now()).unwrap();
        let vouched = Vouched::by(&root.certificate, &trust, &SavedTrust::default());
        let layout = Layout::of(&self.dir.path().join("recovered"));
        let (pki, _) = Pki::recover_from_backup(&layout, &root, &vouched, now()).unwrap();
        ensure_own(&pki).unwrap();
        drop(pki);

        let before = self.held.len();
        self.up = vec![self.issuers.len()];
        self.issuers.push(signer(layout));
        self.add_issuer();
        let joined = self.up[1];
        for held in 0..before {
            let Held { info, grant, .. } = &self.held[held];
            let grant = &self.grants[*grant];
            let stays = grant.role == Role::Client && opens(&lost, info);
            let what = format!("seed {seed}, {} after the recovery", grant.name);
            assert_eq!(opens(&self.issuers[joined].layout, info), stays, "{what}");
            let count = self.held.len();
            self.renew(held, joined, false);
            assert_eq!(self.held.len() > count, stays, "the renewal of {what}");
        }
    }
}
