//! Revocations that no record helps with.

use super::*;
use crate::certs::is_reserved;

impl World {
    /// The index of the new certificate.
    fn enrol(&mut self, at: usize, name: &str, role: Role) -> usize {
        self.grant(at, name, role);
        self.join(self.grants.len() - 1);
        self.held.len() - 1
    }

    fn renewed(&mut self, held: usize, at: usize) -> usize {
        let next = self.held.len();
        self.renew(held, at, false);
        assert!(self.held.len() > next, "the renewal was refused");
        next
    }

    /// A certificate without a holder ID, of which no issuer has a record.
    fn released(&mut self, name: &str) -> usize {
        self.grant(0, name, Role::Client);
        let pki = self.open(0);
        let common_name = name.to_owned();
        let validity = pki.validity(LIFE);
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity };
        let key = Key::generate().unwrap();
        let info =
            first(&pki.ca(Side::Client).unwrap().issue_for(&leaf, &key).unwrap().certificate);
        assert!(!info.hosts.iter().any(|host| is_reserved(host)));
        let origin = self.held.len();
        self.held.push(Held { info, key, grant: self.grants.len() - 1, origin });
        origin
    }

    fn opens_at(&self, at: usize, held: usize) -> bool {
        opens(&self.issuers[at].layout, &self.held[held].info)
    }
}

#[test]
fn an_old_file_revokes_the_renewals_of_another_issuer_and_no_namesake() {
    for is_released in [false, true] {
        let mut world = World::new();
        let mut begin = || {
            if is_released { world.released("app") } else { world.enrol(1, "app", Role::Client) }
        };
        let file = begin();
        let mut last = [file, begin()];
        for _ in 0..5 {
            world.let_pass(LIFE * 2 / 3);
            last = last.map(|held| world.renewed(held, 1));
        }
        assert_eq!(last.map(|held| world.opens_at(0, held)), [true, true]);
        world.revoke_file(0, file);
        assert_eq!(last.map(|held| world.opens_at(0, held)), [false, true], "{is_released}");
    }
}

#[test]
fn a_name_revokes_what_no_issuer_remembers_and_spares_the_member_and_later_clients() {
    let mut world = World::new();
    let member = world.enrol(1, "db", Role::Member);
    let clients = [world.released("db"), world.enrol(1, "db", Role::Client)];
    world.revoke_name(0, "db", Role::Client);
    let later = world.enrol(0, "db", Role::Client);
    assert_eq!(clients.map(|held| world.opens_at(0, held)), [false, false]);
    assert_eq!([member, later].map(|held| world.opens_at(0, held)), [true, true]);
}

#[test]
fn earlier_releases_get_each_serial_number_that_becomes_known() {
    let mut world = World::new();
    let held = world.enrol(1, "app", Role::Client);
    world.revoke_name(0, "app", Role::Client);
    world.settle();
    for at in 0..3 {
        let listed = world.open(at).revoked_serials().unwrap();
        assert!(listed.contains(&world.held[held].info.serial), "issuer {at}");
    }
}

#[test]
fn a_token_gives_nothing_after_a_revocation_that_its_issuer_has_missed() {
    for role in [Role::Client, Role::Member] {
        let mut world = World::new();
        world.grant(1, "db", role);
        let grant = world.grants.len() - 1;
        world.revoke_name(0, "db", role);
        world.join(grant);
        let count = world.held.len();
        assert_eq!(world.held[count - 1].grant, grant);
        assert!(!world.opens_at(0, count - 1), "{role:?}");
        // The members bring the CRL sooner than the exchange brings the name.
        for side in Side::ALL {
            let list = world.issuers[0].layout.revocation_lists(side).remove(0);
            world.open(1).merge_revocations(side, &list).unwrap();
        }
        world.join(grant);
        assert_eq!(world.held.len(), count, "{role:?}");
    }
}

#[test]
fn a_later_machine_does_not_lift_a_token_over_a_revocation_that_its_issuer_has_missed() {
    let mut world = World::new();
    world.grant(1, "db", Role::Member);
    let revoked = world.grants.len() - 1;
    world.revoke_name(0, "db", Role::Member);
    let later = world.enrol(0, "db", Role::Member);
    let renewed = world.renewed(later, 1);
    world.join(revoked);
    assert_eq!(world.held.len(), renewed + 1);

    // The new token that the refusal advises works, for each of its uses.
    let first = world.enrol(1, "db", Role::Member);
    world.join(world.grants.len() - 1);
    assert_eq!([first, first + 1].map(|held| world.opens_at(0, held)), [true, true]);
}
