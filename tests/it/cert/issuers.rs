//! Several issuers of the same CAs, their own directory, and the loss of all of them.

use std::time::Duration;

use etcd::certs::{Ca, Key, Layout, Leaf, Pki, Purpose, RevocationList, Side, Validity};
use etcd::types::clock::unix_time;
use etcd_base::types::certificate::is_identity_entry;

use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::cert::{CertDir, enrol};
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::http;
use crate::support::wait::eventually;

const DAY: Duration = Duration::from_secs(86_400);
const CAN_ISSUE: &[&str] = &["--can-issue"];

pub(super) fn has_file(machine: &Machine, name: &str) -> bool {
    machine.certs.home.path("pki-issuer").join(name).exists()
}

/// A client on a machine of its own, which has joined at the issuer of `at`.
pub(super) fn client(at: &Machine, name: &str) -> CertDir {
    let words =
        format!("cert token create --role=client --name={name} --issuer={}", url(at.issuer_at));
    let certs = CertDir::new();
    enrol::join(certs.home.dir(), at.etcd(&words).good().stdout.trim(), &[]).good();
    certs
}

pub(super) fn wait_until_known(machine: &Machine, issuers: &[&Machine]) {
    eventually("the list of issuers", || {
        let known = machine.certs.read("issuer.json");
        issuers.iter().all(|one| known.contains(&url(one.issuer_at))).then_some(())
    });
}

#[test]
fn renewal_revocation_and_joins_go_on_when_the_first_machine_is_lost() {
    let [mut first, second, third] = Machine::three(CAN_ISSUE);
    assert!(has_file(&second, "ca/client-ca.key") && !has_file(&second, "ca/root.key"));
    wait_until_known(&second, &[&first, &second, &third]);
    let app = client(&first, "app");
    let stolen = client(&first, "stolen");
    // Revoking asks the other issuers first, so a certificate of a moment ago is found.
    third.etcd("cert revoke stolen").good();
    assert_refused(&stolen.run(&["renew", "--force"]), "was revoked");
    eventually("the revocation", || (!first.admits(&stolen, "stolen")).then_some(()));
    first.power_off();

    let status = second.etcd("cert status --output=json");
    assert_eq!(
        (status.code, &status.json()["state"]),
        (Some(1), &"warning".into()),
        "{}",
        status.stdout
    );
    let before = app.read("clients/app.crt");
    app.run(&["renew", "--force"]).good();
    assert_ne!(app.read("clients/app.crt"), before);
    eventually("the renewed client", || second.admits(&app, "app").then_some(()));
    let revoked = third.etcd("cert revoke app").good();
    assert!(
        revoked.stderr.contains(&format!("{} is unreachable", url(first.issuer_at))),
        "{}",
        revoked.stderr
    );
    eventually("the revocation", || (!second.admits(&app, "app")).then_some(()));

    // The first machine's certificates have its host name, and are found by its member's name.
    assert!(second.admits(&first.certs, "admin"));
    assert!(second.etcd("cert revoke m1").good().stdout.contains("member certificate for"));
    eventually("the revocation", || (!second.admits(&first.certs, "admin")).then_some(()));

    let mut new = Machine::new("m1");
    new.enter("rejoin", &second.token("m1", &[])).good();
    new.start();
    new.wait_for_voters(3);
    new.wait_for_value("k", "1");
    assert!(!has_file(&new, "ca"), "a token without the right brought CA keys");
}

#[test]
fn revocations_at_issuers_that_cannot_reach_each_other_are_merged() {
    let [mut first, mut second, mut third] = Machine::three(CAN_ISSUE);
    wait_until_known(&first, &[&second, &third]);
    for (machine, name) in [(&first, "a"), (&second, "b")] {
        machine.etcd(&format!("cert issue client {name}")).good();
    }
    for machine in [&mut first, &mut second, &mut third] {
        machine.power_off();
    }
    first.etcd("cert revoke a").good();
    second.etcd("cert revoke b").good();
    for machine in [&mut first, &mut second, &mut third] {
        machine.start();
        machine.start_issuer();
    }
    third.ensure_put("k", "2");
    eventually("both revocations on the member that made neither", || {
        (!third.admits(&first.certs, "a") && !third.admits(&second.certs, "b")).then_some(())
    });
    eventually("both revocations at its issuer", || {
        let text = std::fs::read(third.certs.home.path("pki-issuer/client.crl")).unwrap();
        let listed = RevocationList::from_pem("", &text).unwrap().serials();
        (listed.iter().filter(|entry| !is_identity_entry(entry)).count() == 2).then_some(())
    });
    // The name of a member also covers the administrator's certificate that it got, and no other.
    first.ensure_put("k", "3");
    second.ensure_put("k", "3");
    first.etcd("cert revoke m3").good();
    eventually("the refusal", || (!first.admits(&third.certs, "admin")).then_some(()));
    eventually("the other administrator", || first.admits(&second.certs, "admin").then_some(()));
}

#[test]
fn a_spent_token_and_the_servers_keys_do_not_bring_the_ca_keys_again() {
    let first = Machine::first();
    let second = Machine::new("m2");
    let thief = Machine::new("m2");
    let token = first.token("m2", CAN_ISSUE);
    second.enter("cert join", &token).good();
    second.enter("cert join", &token).good();
    std::fs::create_dir(thief.certs.path("")).unwrap();
    for key in ["server.key", "peer.key"] {
        std::fs::copy(second.certs.path(key), thief.certs.path(key)).unwrap();
    }
    assert_refused(&thief.enter("cert join", &token), "was used already");
    assert!(!has_file(&thief, "ca"));
    assert_eq!(first.etcd("cert token create --role=client --name=x --can-issue").code, Some(2));
}

#[test]
fn new_ca_keys_reach_another_issuer_only_by_a_new_token() {
    let first = Machine::first();
    let mut second = Machine::new("m2");
    second.enter("cert join", &first.token("m2", CAN_ISSUE)).good();
    second.start();
    second.start_issuer();
    first.wait_for_voters(2);
    let rotate = |verb| {
        first.etcd(&format!("cert rotate-ca {verb} --timeout=60s --endpoints={}", url(first.at.0)))
    };
    let old = Pki::open(Layout::of(&second.certs.path("")), unix_time())
        .unwrap()
        .ca(Side::Client)
        .unwrap();
    rotate("start").good();
    // Whoever has the old keys cannot have a certificate of its own making renewed by the new CAs.
    let thief = client(&first, "thief");
    let validity = Validity::starting(unix_time(), DAY);
    let leaf = Leaf {
        common_name: "root".to_owned(),
        hosts: Vec::new(),
        purpose: Purpose::Client,
        validity,
    };
    let forged = old.issue(&leaf).unwrap();
    Layout::of(&thief.path(""))
        .pair(Purpose::Client, "thief")
        .write(&forged.certificate, &forged.key, None)
        .unwrap();
    assert_refused(&thief.run(&["renew"]), "was not signed by this issuer");
    assert_refused(&second.enter("cert join", &first.token("m2", CAN_ISSUE)), "are being replaced");
    assert!(rotate("finish").good().stdout.contains("--can-issue"));
    assert_refused(
        &second.etcd("cert issue client app"),
        "no longer match the CAs that this machine trusts",
    );
    second.enter("cert join", &first.token("m2", CAN_ISSUE)).good();
    second.etcd("cert issue client app").good();
    eventually("the client", || first.admits(&second.certs, "app").then_some(()));
}

#[test]
fn the_root_key_is_enough_to_go_on_and_clients_keep_their_certificates() {
    let [mut first, mut second, third] = Machine::three(&[]);
    let app = client(&first, "app");
    let stolen = client(&first, "stolen");
    let key = first.certs.home.path("pki-issuer/ca/root.key").display().to_string();
    let recover = format!("cert recover {key} --issuer={}", url(first.issuer_at));
    assert_refused(&second.etcd(&recover), "nothing needs recovering");
    first.power_off();
    for command in ["cert init", "cert issue client x", "cert rotate-ca start"] {
        assert_refused(&second.etcd(command), "etcd cert recover");
    }
    let wrong = format!("cert recover {}", second.certs.path("peer.key").display());
    assert_refused(&second.etcd(&wrong), "does not match this root CA");

    let before = third.certs.read("peer.crt");
    second.etcd(&recover).good();
    // The machines of a test share one host, so the new issuer takes the port of the old one.
    second.issuer_at = first.issuer_at;
    second.start_issuer();
    eventually("a renewal by the new CA", || {
        (third.certs.read("peer.crt") != before).then_some(())
    });
    assert!(!has_file(&second, "ca/root.key"));
    eventually("the old client", || third.admits(&app, "app").then_some(()));
    let kept = ["ca.crt", "clients/app.crt", "clients/app.key"].map(|name| (name, app.read(name)));
    std::fs::write(
        app.path("clients/app.pem"),
        app.read("clients/app.crt") + &app.read("clients/app.key"),
    )
    .unwrap();
    app.run(&["renew"]).good();
    assert_ne!(app.read("clients/app.crt"), kept[1].1);
    assert_eq!(
        app.read("clients/app.pem"),
        app.read("clients/app.crt") + &app.read("clients/app.key")
    );
    eventually("the renewed client", || third.admits(&app, "app").then_some(()));
    let old = CertDir::new();
    std::fs::create_dir_all(old.path("clients")).unwrap();
    for (name, text) in kept {
        std::fs::write(old.path(name), text).unwrap();
    }
    assert!(third.admits(&old, "app"));
    second.etcd("cert revoke app").good();
    eventually("the predecessor's revocation", || (!third.admits(&old, "app")).then_some(()));
    let by_file = format!("cert revoke {}", stolen.path("clients/stolen.crt").display());
    second.etcd(&by_file).good();
    eventually("the revocation", || (!third.admits(&stolen, "stolen")).then_some(()));
    second.etcd("cert revoke stolen").good();
}

#[test]
fn the_root_key_and_a_clients_certificate_are_enough_for_a_new_machine() {
    let lost = CertDir::ready();
    let new = CertDir::new();
    let [key, client] =
        ["ca/root.key", "clients/admin.crt"].map(|name| lost.path(name).display().to_string());
    new.run(&["recover", &key, "--trust", &client]).good();
    let server = new.server();
    let verified = lost.run(&["verify", &server.url()]).good();
    assert!(verified.stdout.contains("accepted the client certificate"), "{}", verified.stdout);
}

#[test]
fn an_issuer_that_is_down_shows_in_the_metrics() {
    let certs = CertDir::new();
    let at = url(address::reserve());
    let metrics = address::reserve().to_string();
    certs.run(&["init", "--issuer", &at]).good();
    let _server = certs.server_with(&[&format!("--listen-metrics-urls=http://{metrics}")]);
    let shows = |value: u8| {
        let line = format!("etcd_rs_tls_issuer_up{{issuer=\"{at}\"}} {value}");
        eventually(&line, || {
            http::request(&metrics, "GET", "/metrics").body.contains(&line).then_some(())
        });
    };
    shows(0);
    let _issuer = enrol::serve(&certs, &["--listen", &at]);
    shows(1);
}

/// Runs `etcd cert setup` for a unit whose certificates are those of `certs`.
pub(super) fn setup(machine: &Machine) -> CommandOutput {
    let dir = machine.certs.home.dir();
    let unit = format!(
        "[Service]\nEnvironment=ETCD_PKI_DIR={}/pki\nExecStart=/usr/bin/etcd\n",
        dir.display()
    );
    std::fs::write(dir.join("etcd.service"), unit).unwrap();
    CommandOutput::of(
        &machine.command("cert setup").env("SYSTEMD_UNIT_PATH", dir).output().unwrap(),
    )
}

#[test]
fn setup_makes_the_first_cas_in_the_issuers_directory() {
    let machine = Machine::new("m1");
    setup(&machine).good();
    assert!(has_file(&machine, "ca/root.key") && machine.certs.path("ca").is_symlink());
    machine.etcd("cert verify --pair pki/server.crt pki/server.key").good();
    assert_refused(
        &machine.etcd("cert token create --role=member --name=m2"),
        "etcd init --address",
    );
}

#[test]
fn setup_moves_the_cas_and_renews_only_expired_certificates_that_are_genuine() {
    let machine = Machine::new("m1");
    let certs = &machine.certs;
    let own = machine.certs.home.path("pki-issuer");
    std::fs::remove_dir(&own).unwrap();
    certs.run(&["init"]).good();
    let then = unix_time() - 100 * DAY;
    let leaf = |name: &str| {
        let validity = Validity::starting(then, 90 * DAY);
        Leaf { common_name: name.to_owned(), hosts: Vec::new(), purpose: Purpose::Client, validity }
    };
    let layout = Layout::of(&certs.path(""));
    let files = |name| layout.pair(Purpose::Client, name);
    for name in ["expired", "revoked", "seen"] {
        Pki::open(layout.clone(), then)
            .unwrap()
            .ensure_leaf(&files(name), &leaf(name), false)
            .unwrap();
    }
    certs.run(&["revoke", "revoked"]).good();
    std::fs::copy(files("expired").key, files("seen").key).unwrap();
    // This certificate names the right CA, but another key has signed it.
    let name = certs.name_of("client-ca.crt");
    let impostor =
        Ca::root(&name, Validity::starting(then, 1000 * DAY), Key::generate().unwrap()).unwrap();
    let forged = impostor.issue(&leaf("forged")).unwrap();
    files("forged").write(&forged.certificate, &forged.key, None).unwrap();
    let texts = || {
        ["expired", "revoked", "seen", "forged", "admin"]
            .map(|name| certs.read(&format!("clients/{name}.crt")))
    };
    let before = texts();
    let key = certs.read("ca/client-ca.key");

    std::fs::create_dir(&own).unwrap();
    setup(&machine).good();
    assert!(certs.path("ca").is_symlink());
    assert_eq!(std::fs::read_to_string(own.join("ca/client-ca.key")).unwrap(), key);
    let changed: Vec<bool> = before.iter().zip(texts()).map(|(old, new)| *old != new).collect();
    assert_eq!(changed, [true, false, false, false, false]);
    let contents = certs.contents();
    setup(&machine).good();
    assert!(certs.contents() == contents, "a second run changed something");
    // The records have moved along, and the member's CRL follows the issuer's.
    let list = certs.read("client.crl");
    certs.run(&["revoke", "expired"]).good();
    assert_ne!(certs.read("client.crl"), list);
    // A server that deletes its files gets no others, once revoking is in use.
    std::fs::remove_file(certs.path("server.crt")).unwrap();
    assert_refused(
        &setup(&machine),
        "could restore revoked access; create the file with `etcd init --pki-dir /",
    );
}

#[test]
fn setup_sets_aside_the_keys_of_a_ca_that_the_machine_has_left() {
    let machine = Machine::new("m1");
    let left = CertDir::ready();
    let own = machine.certs.home.path("pki-issuer");
    std::fs::remove_dir(&own).unwrap();
    machine.certs.run(&["init"]).good();
    std::fs::remove_dir_all(machine.certs.path("ca")).unwrap();
    std::fs::rename(left.path("ca"), machine.certs.path("ca")).unwrap();
    std::fs::create_dir(&own).unwrap();
    setup(&machine).good();
    assert!(has_file(&machine, "ca.replaced/client-ca.key") && !has_file(&machine, "ca"));
    assert!(!machine.certs.path("ca").exists());
}

#[test]
fn a_lost_issuers_certificate_is_shown_before_new_cas_sign_and_does_not_survive_them() {
    let first = Machine::first();
    let mut lost = Machine::new("m2");
    lost.enter("cert join", &first.token("m2", CAN_ISSUE)).good();
    lost.start_issuer();
    wait_until_known(&first, &[&lost]);
    let listed = first.as_admin("member list").good().stdout;
    let learner = listed.lines().find(|line| line.ends_with("true")).unwrap();
    first.as_admin(&format!("member remove {}", learner.split(',').next().unwrap())).good();
    first.etcd("cert revoke m2").good();
    let rotate = |words: &str| {
        first.etcd(&format!("cert rotate-ca {words} --endpoints={}", url(first.at.0)))
    };
    let review = || {
        let status = rotate("status --output=json").good().json();
        format!("start --reviewed={}", status["renewable_sha256"].as_str().unwrap())
    };
    let early = review();

    let thief = client(&lost, "thief");
    let kept = ["clients/thief.crt", "clients/thief.key"].map(|name| (name, thief.read(name)));
    thief.run(&["renew", "--force"]).good();
    let renewed = etcd::certs::certificates_in(&thief.path("clients/thief.crt")).remove(0);
    let revoke = format!("cert revoke {}", etcd::types::hex::hex(&renewed.serial));
    assert_refused(&lost.etcd(&revoke), "is not revoked");
    for (name, text) in kept {
        std::fs::write(thief.path(name), text).unwrap();
    }
    assert!(first.admits(&thief, "thief"));

    assert_refused(&rotate(&early), "changed since they were reviewed");
    let status = rotate("status").good().stdout;
    assert!(status.contains("the old CAs sign"), "{status}");
    let line = status.lines().find(|line| line.contains("of \"thief\"")).unwrap();
    first.etcd(&format!("cert revoke {}", line.split_whitespace().nth(2).unwrap())).good();
    let shown = rotate(&review()).good().stderr;
    assert!(shown.contains("of \"admin\"") && !shown.contains("of \"thief\""), "{shown}");
    assert_refused(&thief.run(&["renew", "--force"]), "was revoked");
    rotate("finish --timeout=60s").good();
    eventually("the administrator", || first.admits(&first.certs, "admin").then_some(()));
    assert!(!first.admits(&thief, "thief"));
}

#[test]
fn a_client_finds_new_cas_at_an_issuer_that_it_has_never_known() {
    let first = Machine::first();
    let app = client(&first, "app");
    let mut second = Machine::new("m2");
    second.enter("cert join", &first.token("m2", CAN_ISSUE)).good();
    second.start();
    second.start_issuer();
    first.wait_for_voters(2);
    std::fs::rename(first.certs.path("ca/root.key"), second.certs.path("ca/root.key")).unwrap();
    second
        .etcd(&format!("cert rotate-ca start --timeout=60s --endpoints={}", url(first.at.0)))
        .good();
    let before = app.read("clients/app.crt");
    app.run(&["renew"]).good();
    assert_ne!(app.read("clients/app.crt"), before);
}
