//! Seeded lives of three machines, each with a member, an issuer and a proxy. Every event happens on
//! one machine, and then every port must admit exactly the certificates that the model expects.
//! The issuers' own property test, in `src/pki/issuer/sync`, adds late and lost messages.
//!
//! `TRUST_FIRST` sets the first seed, and `TRUST_SEEDS` the number of seeds.

use std::fs;
use std::time::Duration;

use etcd::certs::CertificateInfo;
use etcd::types::hex::hex;

use crate::cert::CertDir;
use crate::cert::issuers::{client, wait_until_known};
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::cert::who_can_do_what::request;
use crate::support::command::CommandOutput;
use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

const CAN_ISSUE: &[&str] = &["--can-issue"];
const ROOT_KEY: &str = "pki-issuer/ca/root.key";

#[derive(Clone, Copy, Debug)]
enum Event {
    Renew,
    RevokeName,
    RevokeFile,
    Replace,
    Rotate,
    Recover,
}

/// A copy of a certificate and its key.
struct Held {
    holder: String,
    pair: String,
    opens: bool,
}

struct World {
    random: fastrand::Rng,
    proxies: Vec<Proxy>,
    machines: Vec<Machine>,
    /// What all proxies forward to. It knows no certificate, so only they can refuse one.
    backend: Server,
    /// The clients that are not revoked.
    clients: Vec<(String, CertDir)>,
    held: Vec<Held>,
    /// The copies, the root's key, and the first `ca.crt`, which all checks trust.
    kept: CertDir,
}

/// Members poll every few seconds, so frequent attempts would only take their CPU time.
#[expect(clippy::disallowed_methods, reason = "polling sleeps between attempts")]
fn patiently(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || {
        if holds() {
            return Some(());
        }
        std::thread::sleep(Duration::from_millis(500));
        None
    });
}

/// Repeats a command, which may fail while another machine stalls.
fn ensure(what: &str, command: impl Fn() -> CommandOutput) {
    patiently(what, || {
        let output = command();
        eprint!("{}", output.stderr);
        output.code == Some(0)
    });
}

impl World {
    fn new(seed: u64) -> Self {
        let first = Machine::first();
        let kept = CertDir::new();
        fs::create_dir(kept.path("")).unwrap();
        fs::copy(first.certs.path("ca.crt"), kept.path("ca.crt")).unwrap();
        fs::rename(first.certs.home.path(ROOT_KEY), kept.path("root.key")).unwrap();
        let mut world = Self {
            random: fastrand::Rng::with_seed(seed),
            proxies: Vec::new(),
            machines: Vec::new(),
            backend: Server::start(&Kind::Ours),
            clients: Vec::new(),
            held: Vec::new(),
            kept,
        };
        world.grow_from(first);
        for number in 0..4 {
            let name = format!("app{number}");
            let certs = client(&world.machines[world.random.usize(..3)], &name);
            world.held.push(world.copy(&certs, &name));
            world.clients.push((name, certs));
        }
        world
    }

    fn add(&mut self, machine: Machine) {
        let flags =
            [("cert", "server.crt"), ("key", "server.key"), ("trusted-ca", "client-ca.crt")].map(
                |(flag, name)| format!("--{flag}-file={}", machine.certs.path(name).display()),
            );
        let flags = flags.each_ref().map(String::as_str);
        self.proxies.push(Proxy::start(&self.backend.url(), &flags));
        machine.wait_for_voters(self.machines.len() + 1);
        self.machines.push(machine);
    }

    fn admit(&mut self, command: &str, name: &'static str) {
        let at = self.random.usize(..self.machines.len());
        let token = self.machines[at].token(name, CAN_ISSUE);
        let mut machine = Machine::new(name);
        ensure(command, || machine.enter(command, &token));
        machine.start();
        machine.start_issuer();
        self.add(machine);
    }

    fn grow_from(&mut self, first: Machine) {
        self.add(first);
        self.admit("join", "m2");
        self.admit("join", "m3");
    }

    fn copy(&self, certs: &CertDir, name: &str) -> Held {
        let pair = format!("{name}-{}", self.held.len());
        for end in ["crt", "key"] {
            let to = self.kept.path(&format!("{pair}.{end}"));
            fs::copy(certs.path(&format!("clients/{name}.{end}")), to).unwrap();
        }
        Held { holder: name.to_owned(), pair, opens: true }
    }

    fn end(&mut self, holder: &str) {
        for held in &mut self.held {
            held.opens &= held.holder != holder;
        }
    }

    fn renew(&mut self, at: usize) {
        let issuer = url(self.machines[at].issuer_at);
        for (name, certs) in &self.clients {
            ensure("a renewal", || certs.run(&["renew", "--force", "--issuer", &issuer]));
            let held = self.copy(certs, name);
            self.held.push(held);
        }
    }

    fn revoke(&mut self, at: usize, target: fn(&str, &CertDir) -> String) {
        let (name, certs) = self.clients.remove(self.random.usize(..self.clients.len()));
        let command = format!("cert revoke {}", target(&name, &certs));
        ensure(&command, || self.machines[at].etcd(&command));
        self.end(&name);
    }

    /// What only a lost or outdated issuer has recorded is lost with it.
    fn wait_for_records(&self, at: usize) {
        let open = self.held.iter().filter(|held| held.opens);
        let files = open.map(|held| self.kept.read(&format!("{}.crt", held.pair)));
        let serials: Vec<_> =
            files.map(|pem| hex(&CertificateInfo::from_pem("", &pem).unwrap()[0].serial)).collect();
        patiently("the records of all that opens a port", || {
            let listed = self.machines[at].etcd("cert list --output=json").stdout;
            serials.iter().all(|serial| listed.contains(serial.trim_start_matches('0')))
        });
    }

    fn replace(&mut self, at: usize) {
        self.held.push(self.copy(&self.machines[at].certs, "admin"));
        self.check();
        self.wait_for_records((at + 1) % 3);
        self.proxies.remove(at);
        let mut lost = self.machines.remove(at);
        lost.power_off();
        self.machines[0].ensure_put("k", "1");
        self.admit("rejoin", lost.name);
        self.end("admin");
        self.check();
        let leave = format!("leave {}", lost.name);
        assert_refused(
            &self.machines[self.random.usize(..3)].with_quorum(&leave),
            "or to the newer member that runs",
        );
    }

    fn rotate(&mut self, at: usize) {
        self.wait_for_records(at);
        let key = self.machines[at].certs.home.path(ROOT_KEY);
        let step = |machine: &Machine, verb: &str| {
            let member = url(machine.at.0);
            let command = format!("cert rotate-ca {verb} --timeout=50s --endpoints={member}");
            ensure(&command, || machine.etcd(&command));
        };
        fs::rename(self.kept.path("root.key"), &key).unwrap();
        step(&self.machines[at], "start");
        for held in &mut self.held {
            held.opens = false;
        }
        self.renew(at);
        step(&self.machines[at], "finish");
        fs::rename(&key, self.kept.path("root.key")).unwrap();
        for other in [1, 2].map(|offset| &self.machines[(at + offset) % 3]) {
            let token = self.machines[at].token(other.name, CAN_ISSUE);
            ensure("the new CA keys", || other.enter("join", &token));
        }
    }

    /// All machines are lost, and only the root's key and a backup of one member are left.
    fn recover(&mut self, at: usize) {
        for machine in &self.machines {
            let held = self.copy(&machine.certs, "admin");
            self.held.push(held);
        }
        self.check();
        let [backup, key] =
            ["backup.db", "root.key"].map(|name| self.kept.path(name).display().to_string());
        ensure("a backup", || self.machines[at].as_admin(&format!("snapshot save {backup}")));
        self.proxies.clear();
        for mut lost in self.machines.drain(..) {
            lost.power_off();
        }
        self.end("admin");

        let mut first = Machine::new("m1");
        let [clients, peers, issuer] = [first.at.0, first.at.1, first.issuer_at].map(url);
        let command = format!(
            "recover {backup} --root-key={key} --yes --name=m1 --issuer={issuer} \
             --listen-client-urls={clients} --advertise-client-urls={clients} \
             --listen-peer-urls={peers} --initial-advertise-peer-urls={peers}"
        );
        first.etcd(&command).good();
        first.start();
        first.start_issuer();
        first.wait_for_value("k", "1");
        self.grow_from(first);
    }

    fn check(&self) {
        let all: Vec<_> = self.machines.iter().collect();
        for (at, (machine, proxy)) in self.machines.iter().zip(&self.proxies).enumerate() {
            wait_until_known(machine, &all);
            self.check_port(machine.name, &url(machine.at.0));
            let beside = format!("the proxy beside {}", machine.name);
            self.check_port(&beside, &format!("https://{}", proxy.address));
            let other = &self.machines[(at + 1) % 3];
            patiently("a member's admin at another", || other.admits(&machine.certs, "admin"));
        }
    }

    fn check_port(&self, port: &str, address: &str) {
        for Held { pair, opens, .. } in &self.held {
            patiently(&format!("{pair} opens {port}: {opens}"), || {
                request(&self.kept, address, Some(pair), "/version").is_some() == *opens
            });
        }
    }
}

fn live(seed: u64) {
    use Event::{Recover, Renew, Replace, RevokeFile, RevokeName, Rotate};
    let mut world = World::new(seed);
    let mut events = vec![RevokeName, Replace, Rotate];
    // The default seed has the shortest life.
    for _ in 0..seed.min(3) {
        events.extend(world.random.choice([Renew, Replace, Rotate]));
    }
    world.random.shuffle(&mut events);
    // The backup always has a revocation that only the newest CAs know.
    for event in events.into_iter().chain([Renew, RevokeFile, Recover, Renew, RevokeName]) {
        world.check();
        let at = world.random.usize(..3);
        eprintln!("seed {seed}: {event:?} on {}", world.machines[at].name);
        match event {
            Renew => world.renew(at),
            RevokeName => world.revoke(at, |name, _| name.to_owned()),
            RevokeFile => world.revoke(at, |name, certs| {
                certs.path(&format!("clients/{name}.crt")).display().to_string()
            }),
            Replace => world.replace(at),
            Rotate => world.rotate(at),
            Recover => world.recover(at),
        }
    }
    world.check();
}

#[test]
fn every_member_and_proxy_admits_the_same_holders_whatever_happens_on_another_machine() {
    let setting =
        |name, default: u64| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = setting("TRUST_FIRST", 0);
    (first..first + setting("TRUST_SEEDS", 1)).for_each(live);
}
