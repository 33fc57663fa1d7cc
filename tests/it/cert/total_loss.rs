//! `etcd recover --root-key`: a backup and the root's key bring back a cluster that has lost all machines.

use std::fs;
use std::process::Command;

use crate::cert::issuers::{client, has_file};
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::cert::recover::assert_says;
use crate::cert::{CertDir, enrol};
use crate::support::command::CommandOutput;
use crate::support::process::Process;
use crate::support::wait::eventually;
use etcd::certs::certificates_in;
use etcd::types::hash::sha256;

const SHARED_NAME: &str = "etcd.example.org";

fn root_key(machine: &Machine) -> String {
    machine.file("pki-issuer/ca/root.key").display().to_string()
}

fn recovery(new: &Machine, backup: &str, key: &str) -> String {
    let [client, peer, issuer] = [new.at.0, new.at.1, new.issuer_at].map(url);
    format!(
        "recover {backup} --root-key {key} --yes --name {} --issuer={issuer} \
         --listen-client-urls={client} --advertise-client-urls={client} \
         --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}",
        new.name
    )
}

fn has_shared_name(machine: &Machine) -> bool {
    certificates_in(&machine.certs.path("server.crt"))[0].is_for(SHARED_NAME)
}

fn rotate(machine: &Machine, verb: &str) -> CommandOutput {
    machine.etcd(&format!("cert rotate-ca {verb} --timeout=120s --endpoints={}", url(machine.at.0)))
}

fn serve(machine: &mut Machine) {
    machine.start();
    machine.start_issuer();
    machine.wait_for_value("k", "1");
}

fn works_and_renews(new: &Machine, app: &CertDir) {
    eventually("the client", || new.admits(app, "app").then_some(()));
    let before = app.read("clients/app.crt");
    app.run(&["renew", "--issuer", &url(new.issuer_at)]).good();
    assert_ne!(app.read("clients/app.crt"), before);
    eventually("the renewed client", || new.admits(app, "app").then_some(()));
}

#[test]
fn a_backup_of_a_member_without_ca_keys_brings_back_trust_names_and_policy() {
    let mut first = Machine::first();
    first.etcd(&format!("cert names add {SHARED_NAME}")).good();
    let [app, stolen] = ["app", "stolen"].map(|name| client(&first, name));
    let mut second = Machine::new("m2");
    second.enter("join", &first.token("m2", &[])).good();
    fs::write(second.file("etcd.conf.yml"), second.settings() + "quota-backend-bytes: 123456789\n")
        .unwrap();
    second.start();
    second.wait_for_voters(2);
    let list = second.certs.read("client.crl");
    first.etcd("cert revoke stolen").good();
    eventually("the revocation and the name", || {
        let is_noted = second.certs.path("shared-names.json").exists() && has_shared_name(&second);
        (is_noted && second.certs.read("client.crl") != list).then_some(())
    });
    let backup = second.back_up();

    let mut new = Machine::new("m1");
    let recover = recovery(&new, &backup, &root_key(&first));
    let refused = new.etcd(&recover);
    for member in [&first, &second] {
        assert_refused(&refused, &format!("the cluster is running at {}", url(member.at.1)));
    }
    first.power_off();
    second.power_off();
    assert_refused(&second.etcd(&recover), "belongs to a cluster that has other members");
    assert_refused(&new.etcd(&format!("recover {backup} --yes")), "add --root-key");
    let wrong = first.certs.path("peer.key").display().to_string();
    assert_refused(&new.etcd(&(recovery(&new, &backup, &wrong) + " --force")), "has signed none");
    assert_says(
        &new.etcd(&format!("{recover} --dry-run")).good(),
        &[SHARED_NAME, "revocations recorded in the backup: 1", "Nothing was changed"],
    );
    for name in ["pki", "pki-issuer/ca", "etcd.conf.yml", "m1.etcd"] {
        assert!(!new.file(name).exists(), "{name}");
    }

    new.etcd(&recover).good();
    assert!(has_shared_name(&new) && !has_file(&new, "ca/root.key"));
    assert!(new.settings().contains("123456789"), "{}", new.settings());
    serve(&mut new);
    works_and_renews(&new, &app);
    for (certs, name) in [(&stolen, "stolen"), (&first.certs, "admin"), (&second.certs, "admin")] {
        assert!(!new.admits(certs, name), "{name}");
    }
    assert_refused(&stolen.run(&["renew", "--force", "--issuer", &url(new.issuer_at)]), "revoked");

    second.etcd(&format!("cert recover {}", root_key(&first))).good();
    for machine in [&new, &second] {
        assert_says(&machine.etcd("cert names list").good(), &[SHARED_NAME]);
    }
}

#[test]
fn a_drill_that_reaches_production_is_told_that_production_is_running() {
    let production = Machine::first();
    let backup = production.back_up();
    let other_ca = CertDir::ready();
    let peer_flags = |certs: &CertDir| {
        let [certificate, key, ca] =
            ["peer.crt", "peer.key", "peer-ca.crt"].map(|it| certs.path(it).display().to_string());
        format!("--peer-cert-file={certificate} --peer-key-file={key} --peer-trusted-ca-file={ca}")
    };
    let drill = Machine::new("drill");
    let own = format!("http://{}", drill.at.1);
    let recover = format!(
        "recover {backup} --yes --name=drill --data-dir=drill.etcd --listen-peer-urls={own} \
         --initial-advertise-peer-urls={own}"
    );
    let running = format!("a member of the cluster is running at {}", url(production.at.1));
    let named = format!("--initial-cluster=drill={own},m1={}", url(production.at.1));
    for (flags, text) in [
        (String::new(), running.as_str()),
        (named, &running),
        ("--peer-auto-tls".to_owned(), &running),
        (peer_flags(&other_ca), &running),
        (peer_flags(&production.certs), "a quorum still serves"),
    ] {
        let refused = drill.etcd(&format!("{recover} {flags}"));
        assert_refused(&refused, text);
        assert_refused(&refused, "production is running and within reach: rehearse in an isolated");
        assert!(!refused.stderr.contains("TLS is not configured"), "{}", refused.stderr);
        assert!(!drill.file("drill.etcd").exists(), "{flags}");
    }
    production.wait_for_value("k", "1");
}

#[test]
fn clients_outlive_a_rotation_and_the_loss_of_all_machines() {
    let mut lost = Machine::first();
    let app = client(&lost, "app");
    let first_root = app.read("ca.crt");
    let [old_key, midway] = ["old.key", "midway.db"].map(|it| lost.file(it).display().to_string());
    fs::copy(root_key(&lost), &old_key).unwrap();
    rotate(&lost, "start").good();
    app.run(&["renew"]).good();
    let signer = |certs: &CertDir, name: &str| certificates_in(&certs.path(name)).remove(0).issuer;
    eventually("the member's renewals", || {
        let is_new = |name: &str| signer(&lost.certs, name) == signer(&app, "clients/app.crt");
        (is_new("server.crt") && is_new("clients/admin.crt")).then_some(())
    });
    lost.ensure_put("k", "1");
    fs::rename(lost.back_up(), &midway).unwrap();
    rotate(&lost, "finish").good();
    let backup = lost.back_up();
    lost.power_off();

    let kept = app.contents();
    let mut new = Machine::new("m1");
    assert_refused(
        &new.etcd(&recovery(&new, &backup, &old_key)),
        "the root CA of --root-key was replaced",
    );
    new.etcd(&recovery(&new, &midway, &old_key)).good();
    serve(&mut new);
    works_and_renews(&new, &app);
    new.power_off();

    for (path, bytes) in kept {
        fs::write(path, bytes).unwrap();
    }
    fs::write(app.path("ca.crt"), first_root).unwrap();
    let mut new = Machine::new("m1");
    new.etcd(&recovery(&new, &backup, &root_key(&lost))).good();
    serve(&mut new);
    works_and_renews(&new, &app);
}

#[test]
fn an_early_start_a_backup_without_trust_and_an_interruption_are_overcome() {
    let mut lost = Machine::first();
    let app = client(&lost, "app");
    let snapshot = lost.back_up();
    lost.power_off();
    let [store, ca, list] = ["m1.etcd", "pki/client-ca.crt", "pki/client.crl"]
        .map(|it| lost.file(it).display().to_string());

    let mut new = Machine::new("m1");
    new.certs.run(&["init", "--issuer", &url(new.issuer_at)]).good();
    new.member = Some(enrol::found(&new.certs, new.at));
    new.wait_for_voters(1);
    new.power_off();
    assert_says(&new.etcd(&format!("recover {snapshot} --dry-run")).good(), &["add --root-key"]);
    assert_refused(&new.etcd(&recovery(&new, &snapshot, &root_key(&new))), "has signed none");
    let recover = recovery(&new, &store, &root_key(&lost));
    assert_refused(&new.etcd(&recover), "every client would need a new certificate");
    assert_refused(&new.etcd(&format!("{recover} --trust={ca}")), "accepted again");
    let recover = format!("{recover} --trust={ca},{list}");
    for step in ["exchange:1", "exchange:3"] {
        let killed = new.command(&recover).arg("--pki-dir=pki").env("FAIL_POINT", step).output();
        assert_eq!(killed.unwrap().status.code(), None, "{step}");
        new.start();
        new.exits_with("recover");
    }
    new.etcd(&recover).good();
    let made = new.certs.read("client-ca.crt");
    assert_refused(&new.etcd(&recover), "has newer data");
    assert_eq!(new.certs.read("client-ca.crt"), made);
    serve(&mut new);
    works_and_renews(&new, &app);
}

#[test]
fn the_archive_of_an_encrypted_cluster_is_recovered_only_with_a_master_key() {
    let mut lost = Machine::first();
    let app = client(&lost, "app");
    lost.power_off();
    lost.certs.home.ok("etcdutl encryption keygen master.key");
    fs::write(lost.file("etcd.conf.yml"), lost.settings() + "encryption-key: master.key\n")
        .unwrap();
    lost.start();
    lost.ensure_put("secret", "a-secret-value");
    let home = &lost.certs.home;
    let run = format!("etcdctl archive run --archive=archive --endpoints={}", url(lost.at.0));
    let mut agent = Process::start(home.command(&run).args(lost.certs.client_flags("admin")));
    eventually("a snapshot", || agent.printed().iter().position(|it| it.starts_with("Restorable")));
    eventually("the trust", || {
        home.ok("etcdctl archive attachments --archive=archive --encryption-key=master.key")
            .find("CRL")
    });
    agent.kill();
    lost.power_off();

    let mut new = Machine::new("m1");
    let archive = format!("--archive={}", lost.file("archive").display());
    let recover = recovery(&new, &archive, &root_key(&lost));
    assert_refused(&new.etcd(&recover), "specify the master key");
    let recover = format!("{recover} --encryption-old-keys={}", lost.file("master.key").display());
    assert_refused(&new.etcd(&recover), "Loss of encryption");
    new.certs.home.ok("etcdutl encryption keygen new.key");
    new.etcd(&format!("{recover} --encryption-key=new.key")).good();
    serve(&mut new);
    new.wait_for_value("secret", "a-secret-value");
    works_and_renews(&new, &app);
    new.power_off();
    let found =
        Command::new("grep").args(["-r", "a-secret-value"]).arg(new.file("m1.etcd")).output();
    assert_eq!(found.unwrap().status.code(), Some(1));
}

#[test]
fn a_member_without_a_master_key_stores_an_encrypted_clusters_backup_only_with_consent() {
    let mut member = Machine::first();
    member.power_off();
    let without_key = member.settings();
    let with_key = format!("{without_key}encryption-key: master.key\n");
    member.certs.home.ok("etcdutl encryption keygen master.key");
    fs::write(member.file("etcd.conf.yml"), &with_key).unwrap();
    member.start();
    member.ensure_put("secret", "a-secret-value");
    let recover = format!("recover {} --yes", member.back_up());
    member.power_off();
    fs::remove_dir_all(member.file("m1.etcd")).unwrap();

    fs::write(member.file("etcd.conf.yml"), without_key).unwrap();
    assert_refused(&member.etcd(&recover), "Loss of encryption");
    assert!(!member.file("m1.etcd/member").exists());
    member.etcd(&format!("{recover} --accept-loss=encryption --dry-run")).good();

    fs::write(member.file("etcd.conf.yml"), with_key).unwrap();
    member.etcd(&recover).good();
    assert!(member.file("m1.etcd/member").exists());
    let found =
        Command::new("grep").args(["-r", "a-secret-value"]).arg(member.file("m1.etcd")).output();
    assert_eq!(found.unwrap().status.code(), Some(1));
}

#[test]
fn a_member_that_keeps_its_cas_takes_the_backups_revocations_or_refuses() {
    let mut member = Machine::first();
    member.etcd("cert issue client stolen").good();
    let paths = ["pki/client.crl", "pki-issuer/client.crl"].map(|name| member.file(name));
    let outdated = paths.map(|path| (fs::read(&path).unwrap(), path));
    member.etcd("cert revoke stolen").good();
    let backup = member.back_up();
    member.power_off();
    fs::remove_dir_all(member.file("m1.etcd")).unwrap();
    for (list, path) in outdated {
        fs::write(path, list).unwrap();
    }

    // The first breaks the document of the trust, and the second only the CRL in it.
    for marker in [&b"generation\\\":"[..], b"BEGIN X509 CRL-----\\\\n"] {
        let mut bytes = fs::read(&backup).unwrap();
        bytes.truncate(bytes.len() - 32);
        let start = bytes.windows(marker.len()).position(|window| window == marker).unwrap();
        bytes[start + marker.len()] = b'A';
        bytes.extend(sha256(&bytes));
        fs::write(member.file("damaged.db"), bytes).unwrap();
        let recover = "recover damaged.db --yes --accept-loss=encryption";
        assert_refused(&member.etcd(recover), "the backup's revocations are unreadable");
        assert!(!member.file("m1.etcd/member").exists());
        member.etcd(&format!("{recover} --accept-loss=access --dry-run")).good();
    }

    member.etcd(&format!("recover {backup} --yes")).good();
    serve(&mut member);
    assert!(member.admits(&member.certs, "admin") && !member.admits(&member.certs, "stolen"));
}
