//! Three issuers with random joins, renewals, revocations, losses, successors, rotations and a
//! recovery, a clock that jumps past expiries, and a network that delivers their exchanges late or not
//! at all. The servers' own verifier says what opens a port. `tests/it/cert/lives.rs` adds running
//! members and proxies.

mod holders;
mod losses;

use std::cell::Cell;

use super::*;
use crate::certs::{Key, Leaf, Lifetimes, Request, Validity};
use crate::issuer::{
    Holder, Record, Role, Target, admin_text, dismissal, ensure_own, renewal_text,
};
use etcd_base::types::hex::hex;
use etcd_net::transport::verify_chain;
use etcd_proto::enrol::{Credential, Dismissed, EnrolRequest, RenewRequest};

const LIFE: Duration = Duration::from_secs(3600);
const NAMES: [(&str, Role); 3] =
    [("app", Role::Client), ("db", Role::Client), ("db", Role::Member)];

thread_local! {
    static CLOCK: Cell<Duration> = Cell::new(unix_time());
}

/// No two readings are in the same millisecond, as no two commands of an operator are.
fn now() -> Duration {
    CLOCK.replace(CLOCK.get() + Duration::from_millis(1))
}

fn signer(layout: Layout) -> CsrSigner {
    CsrSigner { layout, life: LIFE, advertise: Vec::new(), clock: now }
}

/// A right that the operator has given with a token.
struct Grant {
    name: String,
    role: Role,
    issuer: usize,
    credential: Credential,
    is_revoked: bool,
    /// Whether its issuer knew of every earlier revocation, so that it must not be revoked by one.
    is_informed: bool,
}

struct Held {
    info: CertificateInfo,
    key: Key,
    grant: usize,
    /// The index of the first certificate that this one renews, or its own.
    origin: usize,
}

struct World {
    dir: tempfile::TempDir,
    issuers: Vec<CsrSigner>,
    /// The issuers that are not lost.
    up: Vec<usize>,
    grants: Vec<Grant>,
    held: Vec<Held>,
    revocations: Vec<RevokedName>,
    /// The origins of the certificates that were revoked as files.
    revoked_origins: Vec<usize>,
    in_flight: Vec<(usize, SyncAnswer)>,
}

fn csr(key: &Key, purpose: Purpose) -> String {
    let validity = Validity::starting(now(), LIFE);
    let leaf = Leaf {
        common_name: "root".to_owned(),
        hosts: vec!["localhost".to_owned()],
        purpose,
        validity,
    };
    Request::make(&leaf, key).unwrap()
}

fn first(chain: &str) -> CertificateInfo {
    CertificateInfo::from_pem("", chain).unwrap().remove(0)
}

fn is_on_crl(layout: &Layout, info: &CertificateInfo) -> bool {
    let lists = layout.revocation_lists(Purpose::stated_in(info).side());
    assert!(!lists.is_empty());
    info.is_among(&lists.iter().flat_map(RevocationList::serials).collect())
}

fn opens(layout: &Layout, info: &CertificateInfo) -> bool {
    let cas = layout.ca(Purpose::stated_in(info).side());
    let seconds = now().as_secs().cast_signed();
    !is_on_crl(layout, info)
        && verify_chain(std::slice::from_ref(&info.der), &cas, true, seconds).is_ok()
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            dir: tempfile::tempdir().unwrap(),
            issuers: Vec::new(),
            up: Vec::new(),
            grants: Vec::new(),
            held: Vec::new(),
            revocations: Vec::new(),
            revoked_origins: Vec::new(),
            in_flight: Vec::new(),
        };
        for _ in 0..3 {
            world.add_issuer();
        }
        world
    }

    fn open(&self, at: usize) -> Pki {
        self.issuers[at].open().unwrap()
    }

    fn add_issuer(&mut self) {
        let at = self.issuers.len();
        let name = format!("issuer{at}");
        let layout = Layout::of(&self.dir.path().join(&name));
        if let Some(&from) = self.up.first() {
            Pki::import_cas(&layout, &self.open(from).export_cas().unwrap().unwrap(), now())
                .unwrap();
        } else {
            Pki::create(layout.clone(), None, now())
                .unwrap()
                .ensure_cas(Lifetimes::default().ca, false)
                .unwrap();
        }
        self.issuers.push(signer(layout));
        self.up.push(at);
        self.open(at).set_machine_name(&name).unwrap();
        ensure_own(&self.open(at)).unwrap();
        self.grant(self.up[0], &name, Role::Member);
        self.join(self.grants.len() - 1);
        self.settle();
    }

    fn is_informed(&self, at: usize) -> bool {
        self.open(at).unknown_names(&self.revocations).unwrap().is_empty()
    }

    fn grant(&mut self, issuer: usize, name: &str, role: Role) {
        let record = Record {
            id: format!("{:x}", self.grants.len()),
            secret_sha256: hex(&sha256(b"secret")),
            role,
            client_role: None,
            name: name.to_owned(),
            hosts: Vec::new(),
            expires: now().as_secs() + 3600,
            uses_left: if name == losses::REPLACED { 1 } else { 3 },
            address: None,
            keys: Vec::new(),
            member: None,
            revoked: false,
            can_issue: false,
            standby: false,
        };
        self.issuers[issuer].tokens().create(&self.open(issuer), &record).unwrap();
        let credential = Credential { id: record.id, secret: b"secret".to_vec().into() };
        let is_informed = self.is_informed(issuer);
        self.grants.push(Grant {
            name: record.name,
            role,
            issuer,
            credential,
            is_revoked: false,
            is_informed,
        });
    }

    fn join(&mut self, grant: usize) {
        let Grant { role, issuer, credential, .. } = &self.grants[grant];
        let key = Key::generate().unwrap();
        let mut request =
            EnrolRequest { credential: Some(credential.clone()), ..EnrolRequest::default() };
        if *role == Role::Client {
            request.client = csr(&key, Purpose::Client);
        } else {
            request.peer = csr(&key, Purpose::Peer);
            request.server = csr(&Key::generate().unwrap(), Purpose::Server);
        }
        if let Ok(response) = self.issuers[*issuer].enrol(&request, &[], "there") {
            let info = first(&(response.client + &response.peer));
            self.held.push(Held { info, key, grant, origin: self.held.len() });
        }
    }

    /// Lost issuers sign too.
    fn renew(&mut self, held: usize, at: usize, as_admin: bool) {
        let old = &self.held[held];
        let key = Key::generate().unwrap();
        let request = csr(&key, Purpose::Client);
        let text = if as_admin { admin_text } else { renewal_text };
        let signature = old.key.sign(&text(&old.info.der, &request)).unwrap().into();
        let request = RenewRequest { certificate: old.info.der.clone().into(), request, signature };
        let sign = if as_admin { CsrSigner::administer } else { CsrSigner::renew };
        if let Ok(response) = sign(&self.issuers[at], &request, "there") {
            let origin = if as_admin { self.held.len() } else { old.origin };
            let info = first(&response.certificate);
            self.held.push(Held { info, key, grant: old.grant, origin });
        }
    }

    fn revoke_name(&mut self, at: usize, name: &str, role: Role) -> Revoked {
        let target = match role {
            Role::Member => Holder::named(name).target(name, ""),
            Role::Client => {
                Target { names: vec![RevokedName::of_clients(name)], ..Target::clients(name) }
            }
        };
        self.revoke(at, name, role, target)
    }

    fn revoke_file(&mut self, at: usize, held: usize) -> Revoked {
        self.revoked_origins.push(self.held[held].origin);
        let certificates = vec![self.held[held].info.clone()];
        let target = Target { certificates, has_renewals: true, ..Target::default() };
        target.apply(&self.open(at)).unwrap().1
    }

    /// What each issuer does meanwhile by its timers follows at once.
    fn let_pass(&self, time: Duration) {
        CLOCK.set(CLOCK.get() + time);
        for pki in self.up.iter().map(|at| self.open(*at)) {
            ensure_own(&pki).unwrap();
            pki.compact_records().unwrap();
        }
    }

    fn revoke(&mut self, at: usize, name: &str, role: Role, target: Target) -> Revoked {
        for grant in &mut self.grants {
            grant.is_revoked |= grant.name == name && grant.role == role;
        }
        let (_, revoked) = target.apply(&self.open(at)).unwrap();
        self.revocations.extend(target.names);
        revoked
    }

    fn call(&mut self, from: usize, to: usize, revoked: &Revoked) {
        let state = Caller { layout: &self.issuers[from].layout, advertise: &[], revoked }.state();
        let (request, _) = request(&self.open(from), state).unwrap();
        let response = self.issuers[to].sync(&request, &[]).unwrap();
        self.in_flight.push((from, response));
    }

    fn deliver(&mut self) {
        while let Some((to, response)) = self.in_flight.pop() {
            merge(&self.open(to), response).unwrap();
        }
    }

    /// All send their state to the first issuer, and fetch its state, twice.
    fn settle(&mut self) {
        let hub = self.up[0];
        let others = self.up[1..].to_vec();
        let calls = others
            .iter()
            .map(|other| (hub, *other))
            .chain(others.iter().map(|other| (*other, hub)));
        for (from, to) in calls.clone().chain(calls) {
            self.call(from, to, &Revoked::default());
            self.deliver();
        }
    }

    /// The last issuer is lost with all that it has not passed on, and is dismissed.
    fn lose(&mut self) {
        let name = format!("issuer{}", self.up.pop().unwrap());
        let dismissed = Dismissed { name: name.clone(), ..Dismissed::default() };
        let plan = dismissal::plan(&self.open(self.up[0]), &dismissed, &[]).unwrap().unwrap();
        self.revoke(self.up[0], &name, Role::Member, plan.target);
    }

    /// The first issuer replaces the CAs, every holder tries to renew, and new issuers join.
    fn rotate(&mut self) {
        self.settle();
        self.up.truncate(1);
        self.open(0).start_rotation(Lifetimes::default().ca).unwrap();
        self.open(0).sign_with(true).unwrap();
        let before = self.held.len();
        for held in 0..before {
            self.renew(held, 0, false);
        }
        self.open(0).end_rotation().unwrap();
        ensure_own(&self.open(0)).unwrap();
        self.add_issuer();
        self.add_issuer();
    }

    fn check(&mut self, seed: u64) {
        self.settle();
        self.successor_polls(self.up[1]);
        self.settle();
        for &at in &self.up {
            let pki = self.open(at);
            let is_complete = pki.gaps().unwrap().is_empty();
            assert_eq!(is_complete, self.up.len() == 3, "seed {seed}");
            let listed: Vec<_> = pki.valid().unwrap().into_iter().map(|(info, _)| info).collect();
            for Held { info, grant, origin, .. } in &self.held {
                let Grant { name, is_revoked, is_informed, .. } = &self.grants[*grant];
                let is_revoked = *is_revoked || self.revoked_origins.contains(origin);
                let is_on_crl = is_on_crl(pki.layout(), info);
                let opens = opens(pki.layout(), info);
                let what = format!("seed {seed}, issuer {at}, {name}");
                if is_complete || listed.contains(info) {
                    assert_eq!(opens, listed.contains(info), "{what}");
                }
                assert!(!(opens && is_revoked), "{what} was revoked");
                assert!(!is_on_crl || is_revoked || !is_informed, "{what} was not revoked");
                assert!(info.is_held_by(name), "{what}");
            }
        }
    }
}

fn live(seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut world = World::new();
    for _ in 0..2 {
        for _ in 0..50 {
            let at = *random.choice(&world.up).unwrap();
            let other = *random.choice(&world.up).unwrap();
            let (name, role) = random.choice(NAMES).unwrap();
            let recent = |random: &mut fastrand::Rng, count: usize| {
                random.usize(count.saturating_sub(6)..count)
            };
            match random.u8(..15) {
                0 | 1 => {
                    world.grant(at, name, role);
                    world.join(world.grants.len() - 1);
                }
                2 => world.join(recent(&mut random, world.grants.len())),
                3..=6 => {
                    let signer = world.issuers.len() - random.usize(1..3);
                    let signer = if random.bool() { at } else { signer };
                    world.renew(recent(&mut random, world.held.len()), signer, random.u8(..4) == 0);
                }
                // A revocation that only a lost issuer knew is lost with it.
                7 if at != world.issuers.len() - 1 => {
                    let revoked = world.revoke_name(at, name, role);
                    world.call(at, other, &revoked);
                }
                8 | 9 => world.call(at, other, &Revoked::default()),
                10 if world.up.len() == 3 && random.u8(..6) == 0 => world.lose(),
                11 if at != world.issuers.len() - 1 => world.succeed(at),
                12 if at != world.issuers.len() - 1 => {
                    let held = random.usize(..world.held.len());
                    let name = &world.grants[world.held[held].grant].name;
                    if NAMES.iter().any(|(it, _)| it == name) {
                        let revoked = world.revoke_file(at, held);
                        world.call(at, other, &revoked);
                    }
                }
                // No sum of these ends in the second of an expiry, in which the checks could disagree.
                13 => world.let_pass(LIFE * 7 / 20 * random.choice([1, 2, 140]).unwrap()),
                _ => world.deliver(),
            }
        }
        world.check(seed);
        world.rotate();
        world.check(seed);
    }
    let from = *random.choice(&world.up).unwrap();
    world.check_recovery(from, seed);
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn whatever_opens_a_port_is_listed_and_nothing_of_a_revoked_holder_does() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = number("ETCD_ISSUER_FIRST", 0);
    (first..first + number("ETCD_ISSUER_SEEDS", 6)).for_each(live);
}

#[test]
fn a_readmitted_client_keeps_what_an_issuer_renewed_before_it_knew_of_the_revocation() {
    for [from, to] in [[0, 1], [1, 0]] {
        let mut world = World::new();
        world.revoke_name(0, "app", Role::Client);
        world.grant(0, "app", Role::Client);
        world.join(world.grants.len() - 1);
        for _ in 0..2 {
            world.renew(world.held.len() - 1, 1, false);
        }
        world.call(from, to, &Revoked::default());
        world.deliver();
        world.settle();
        let valid = world.open(2).valid().unwrap();
        assert_eq!(valid.iter().filter(|(info, _)| info.name() == "app").count(), 3);
    }
}

#[test]
fn a_dismissed_issuer_that_returns_retires_until_it_gets_the_keys_again() {
    let mut world = World::new();
    world.lose();
    world.call(2, 0, &Revoked::default());
    world.deliver();
    assert!(matches!(world.issuers[2].open(), Err(CertError::Retired { .. })));
    let cas = world.open(0).export_cas().unwrap().unwrap();
    Pki::import_cas(&world.issuers[2].layout, &cas, now()).unwrap();
    ensure_own(&world.open(2)).unwrap();
    world.up.push(2);
    world.settle();
    let own = world.issuers[2].layout.issuer_pair(Purpose::Server).load().unwrap().0;
    assert!(world.open(1).valid().unwrap().contains(&(own, Purpose::Server)));
}

#[test]
fn the_old_keys_neither_retire_the_issuer_that_replaces_them_nor_give_it_names() {
    let mut world = World::new();
    world.open(0).start_rotation(Lifetimes::default().ca).unwrap();
    world.open(0).sign_with(true).unwrap();
    world.open(1).change_server_names(&["thief".to_owned()], true).unwrap();
    let names = Holder::named("issuer0").revocations("issuer0", "");
    world.call(1, 0, &Revoked { names, ..Revoked::default() });
    assert!(world.open(0).server_names().unwrap().wanted().hosts.is_empty());
}

#[test]
fn a_successor_that_hears_late_of_a_dismissal_of_its_name_goes_on() {
    let mut world = World::new();
    world.lose();
    world.grant(0, "issuer2", Role::Member);
    world.join(world.grants.len() - 1);
    // Its CA directory lacks the revoked names.
    let successor = certs::MachineId::of(&world.held.last().unwrap().info).unwrap();
    world.open(2).set_machine_id(successor).unwrap();
    world.call(2, 0, &Revoked::default());
    world.deliver();
    assert!(world.is_informed(2));
}

#[test]
fn an_issuer_that_does_not_exchange_revoked_names_is_too_old() {
    let world = World::new();
    let state = SyncState::default().encode_to_vec();
    let (own, key) = world.issuers[1].layout.issuer_pair(Purpose::Server).load().unwrap();
    let signature = key.sign(&sync_text(&state)).unwrap().into();
    let request = SyncRequest { certificate: own.der.into(), signature, state: state.into() };
    let Err(Refusal::Request(why)) = world.issuers[0].sync(&request, &[]) else {
        panic!("the request was not refused");
    };
    assert_eq!(why, too_old("the calling issuer"));
}
