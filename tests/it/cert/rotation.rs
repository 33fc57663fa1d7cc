//! CA rotation with `etcd cert rotate-ca`.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::certs::{CertError, CertificateInfo, Layout, Leaf, Lifetimes, Pki, Purpose};
use etcd::transport::verify_chain;
use etcd::types::clock::unix_time;

use crate::cert::access::ctl;
use crate::cert::load::{Cluster, Load, point_at, term, url};
use crate::cert::{CertDir, enrol};
use crate::support::allowed::skip;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::puts::connect_and_put;
use crate::support::reference;
use crate::support::server::Kind;
use crate::support::wait::{comes_true, eventually};

fn subjects(path: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap();
    CertificateInfo::from_pem("", &text).unwrap().into_iter().map(|facts| facts.subject).collect()
}

/// Copies the root and the admin certificate, as a client would hold them that ignores the
/// rotation.
fn keep(certs: &CertDir) -> PathBuf {
    let kept = certs.home.path("kept");
    std::fs::create_dir(&kept).unwrap();
    for (from, to) in [
        ("ca.crt", "ca.crt"),
        ("clients/admin.crt", "admin.crt"),
        ("clients/admin.key", "admin.key"),
    ] {
        std::fs::copy(certs.path(from), kept.join(to)).unwrap();
    }
    kept
}

/// Runs `etcd cert renew` for a client that joined.
fn renew(client: &Path) {
    let mut renew = Kind::Ours.command("etcd");
    renew.args(["cert", "renew", "--pki-dir"]).arg(client);
    CommandOutput::of(&renew.output().unwrap()).good();
}

/// Whether every member has loaded the issuer's current trust generation.
fn all_ready(cluster: &Cluster) -> Option<()> {
    let printed = cluster.rotate("status").good().json();
    let members = printed["members"].as_array()?;
    members.iter().all(|member| member["state"] == "ready").then_some(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cas_are_rotated_under_load_and_no_client_fails() {
    let cluster = Cluster::start();
    let certs = &cluster.certs;
    let app = cluster.app();
    let kept = keep(certs);
    let old = subjects(&kept.join("ca.crt"));
    let before = term(&app).await;
    let load = Load::start(&app).await;

    let early = cluster.rotate("finish").good().json();
    assert_eq!((&early["phase"], &early["changed"]), (&"settled".into(), &false.into()));
    cluster.rotate("start").good();
    assert_eq!(subjects(&certs.path("ca.crt")).len(), 2);
    let printed = cluster.rotate("status").good().json();
    assert_eq!(printed["phase"], "reissuing");
    // `finish` names the client that joined, which still has to renew.
    let late = cluster.rotate_with("finish", &["--timeout=0s"]);
    assert!(late.stderr.contains("of \"app\""), "{}", late.stderr);
    renew(&cluster.app);
    // The client is restarted, so that it works with the new certificate.
    load.end().await;
    let load = Load::start(&app).await;
    let finish = || Some(cluster.rotate_with("finish", &["--timeout=0s"]));
    let printed = eventually("the end", || finish().filter(|it| it.code == Some(0))).json();
    assert_eq!((&printed["phase"], &printed["changed"]), (&"settled".into(), &true.into()));
    let again = cluster.rotate("finish").good().json();
    assert_eq!((&again["changed"], &again["generation"]), (&false.into(), &printed["generation"]));

    assert_eq!(term(&app).await, before, "a leader was lost");
    let new = subjects(&certs.path("ca.crt"));
    assert!(new.len() == 1 && new != old, "{new:?}");
    comes_true("every member to go by the new CAs alone", async || all_ready(&cluster)).await;
    // The daemons run under umask 077, yet the certificates that they wrote are readable by
    // clients.
    for home in ["m2/pki", "m3/pki"].map(|home| certs.home.dir().join(home)) {
        for (file, mode) in [("ca.crt", 0o644), ("server.crt", 0o644), ("server.key", 0o600)] {
            let found = std::fs::metadata(home.join(file)).unwrap().permissions().mode() & 0o777;
            assert_eq!(found, mode, "{file}: {found:o}");
        }
    }
    load.end().await;
    // A client that trusts only the old root still connects, because servers present the
    // cross-signed CA.
    connect_and_put(&cluster.options(&kept.join("ca.crt"), &certs.path("clients/admin")), 0)
        .await
        .unwrap();
    let refused =
        connect_and_put(&cluster.options(&certs.path("ca.crt"), &kept.join("admin")), 0).await;
    refused.unwrap_err();
    assert!(!certs.path("ca/rotation").exists());
    // A machine that joins now gets only the new root.
    let home = certs.home.path("late");
    let token = enrol::token(certs, &cluster.issuer, "client", "late", &[]);
    enrol::join(&home, &token, &[]).good();
    assert_eq!(subjects(&home.join("pki/ca.crt")), new);
}

#[test]
fn a_member_that_is_down_blocks_a_rotation_unless_it_is_forced() {
    let mut cluster = Cluster::start();
    let old = subjects(&cluster.certs.path("ca.crt"));
    cluster.members[2].kill();
    let waits = cluster.rotate_with("start", &["--timeout=0s"]);
    assert_eq!(waits.code, Some(1));
    assert!(waits.stderr.contains("\"m3\": "), "{}", waits.stderr);
    assert_eq!(cluster.rotate("status").good().json()["phase"], "trusting");
    eventually("those that are up to trust both", || {
        let again = cluster.rotate_with("start", &["--timeout=0s"]);
        (!again.stderr.contains("\"m1\"") && !again.stderr.contains("\"m2\"")).then_some(())
    });
    let forced = cluster.rotate_with("start", &["--timeout=0s", "--force"]).good();
    assert!(forced.stderr.contains("continuing because of --force"), "{}", forced.stderr);
    assert_eq!(forced.json()["phase"], "reissuing");
    eventually("a write through those that are up", || {
        let put = enrol::as_admin(&cluster.certs, cluster.addresses[0].0, &["put", "k", "2"]);
        (put.code == Some(0)).then_some(())
    });
    // The old CAs are still trusted, so the member can come back and catch up with the rotation.
    let home = cluster.certs.home.path("m3");
    cluster.members[2] = enrol::start(&home);
    enrol::three_voters(&cluster.certs, &cluster.addresses);
    eventually("everybody to be done with the old ones", || all_ready(&cluster));
    // A member that has renewed its certificates may be down while the old CAs are dropped.
    cluster.members[2].kill();
    renew(&cluster.app);
    let warnings = cluster.rotate("finish").good().json()["warnings"].to_string();
    let named = ["m1", "m2", "m3"].map(|name| warnings.contains(&format!(r#"\"{name}\""#)));
    assert_eq!(named, [false, false, true], "{warnings}");
    let new = subjects(&cluster.certs.path("ca.crt"));
    assert_ne!(new, old);
    assert_eq!(subjects(&cluster.certs.home.dir().join("m2/pki/ca.crt")), new);
    cluster.members[2] = enrol::start(&home);
    eventually("every member to go by the new CAs alone", || all_ready(&cluster));
    enrol::three_voters(&cluster.certs, &cluster.addresses);
}

/// Verifies a chain as Python and curl do. Unlike Go and webpki, OpenSSL tries only one path.
fn verify_with_openssl(chain: &Path, root: &Path) {
    let mut command = Command::new("openssl");
    command
        .args(["verify", "-no-CApath", "-CAfile"])
        .arg(root)
        .arg("-untrusted")
        .args([chain, chain]);
    match command.output() {
        Ok(output) => assert!(output.status.success(), "{}: {output:?}", root.display()),
        Err(_) => skip("there is no openssl"),
    }
}

#[test]
fn server_chains_verify_against_each_of_the_last_six_roots() {
    let dir = tempfile::tempdir().unwrap();
    let now = unix_time();
    let lives = Lifetimes::default();
    let pki = Pki::create(Layout::of(&dir.path().join("pki")), None, now).unwrap();
    pki.ensure_cas(lives.ca, false).unwrap();
    let pairs = [(Purpose::Client, "app"), (Purpose::Server, "db1")].map(|(purpose, name)| {
        let files = pki.layout().pair(purpose, name);
        let common_name = name.to_owned();
        let validity = pki.validity(lives.leaf);
        let leaf = Leaf { common_name, hosts: vec!["db1".to_owned()], purpose, validity };
        pki.ensure_leaf(&files, &leaf, false).unwrap();
        files
    });
    let mut roots = Vec::new();
    let mut replace = || {
        pki.start_rotation(lives.ca)?;
        let kept = dir.path().join(format!("root{}", roots.len()));
        std::fs::copy(pki.layout().root(), &kept).unwrap();
        roots.push(kept);
        for (new, phase) in [(false, "both"), (true, "the new one"), (true, "it alone")] {
            pki.sign_with(new)?;
            if phase == "it alone" {
                pki.end_rotation()?;
            }
            pki.publish()?;
            pairs.iter().try_for_each(|files| pki.renew(files, &[], None).map(|_| ()))?;
            let presented = std::fs::read_to_string(&pairs[1].certificate).unwrap();
            let presented: Vec<_> = CertificateInfo::from_pem("", &presented)?
                .into_iter()
                .map(|facts| facts.der)
                .collect();
            let newest = dir.path().join("newest");
            let trusted = pki.roots()?;
            std::fs::write(
                &newest,
                trusted.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap(),
            )
            .unwrap();
            for root in roots.iter().chain([&newest]) {
                verify_with_openssl(&pairs[1].certificate, root);
                let found = verify_chain(&presented, root, false, now.as_secs().cast_signed());
                assert_eq!(found, Ok(()), "{} when {phase} signs", root.display());
            }
        }
        Ok::<_, CertError>(())
    };
    for _ in 0..6 {
        replace().unwrap();
    }
}

/// The words of a command as it was printed, up to the end of its line or sentence.
fn printed(text: &str, start: &str) -> Vec<String> {
    let at = text.find(start).unwrap_or_else(|| panic!("no {start:?} in {text}"));
    let command = text[at..].split([';', '\n']).next().unwrap();
    command.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn a_client_with_the_first_root_gets_in_after_two_replacements_that_went_as_printed() {
    let certs = CertDir::new();
    let addr = (address::reserve(), address::reserve());
    let _member = enrol::found(&certs, addr);
    let issuer = enrol::serve(&certs, &["--endpoints", &url(addr.0)]);
    point_at(&certs, &issuer);
    let root = keep(&certs).join("ca.crt");
    let put = |value: &str| {
        let dir = reference::optional();
        for kind in [Some(Kind::Ours), dir.map(Kind::Reference)].into_iter().flatten() {
            let mut command = kind.command("etcdctl");
            command.arg(format!("--endpoints={}", url(addr.0)));
            command.arg("--cacert").arg(&root).arg("--cert").arg(certs.path("clients/admin.crt"));
            command.arg("--key").arg(certs.path("clients/admin.key")).args(["put", "k", value]);
            CommandOutput::of(&command.output().unwrap()).good();
        }
    };
    eventually("a write", || {
        (enrol::as_admin(&certs, addr.0, &["put", "k", "1"]).code == Some(0)).then_some(())
    });
    let rotate = |verb: &str, limit: &str| {
        let timeout = format!("--timeout={limit}");
        certs.run(&["rotate-ca", verb, &timeout, "--endpoints", &url(addr.0)])
    };
    // With the root key moved away, as `init` advises, the error names the path where it is needed.
    let key = certs.path("ca/root.key");
    let safe = certs.home.path("safe");
    std::fs::rename(&key, &safe).unwrap();
    let refused = rotate("start", "60s");
    assert!(refused.stderr.contains(key.to_str().unwrap()), "{}", refused.stderr);
    std::fs::rename(&safe, &key).unwrap();
    // A client whose certificate will never be renewed.
    let issued = certs.run(&["issue", "client", "gone", "--out=gone"]).good();
    let used = printed(&issued.stdout, "etcdctl ");
    let mut command = Kind::Ours.command("etcdctl");
    CommandOutput::of(&command.args(&used[1..]).output().unwrap()).good();
    rotate("start", "60s").good();
    put("2");
    let waits = rotate("finish", "0s");
    let line = waits.stderr.lines().find(|line| line.contains("\"gone\"")).unwrap();
    let revoke = printed(line, "etcd cert revoke");
    let mut command = Kind::Ours.command("etcd");
    CommandOutput::of(&command.args(&revoke[1..]).output().unwrap()).good();
    let ended = rotate("finish", "60s").good();
    assert!(ended.stdout.contains(key.to_str().unwrap()), "{}", ended.stdout);
    put("3");
    rotate("start", "60s").good();
    put("4");
    rotate("finish", "60s").good();
    put("5");
}

#[test]
fn the_plans_name_what_old_clients_lose_and_the_cross_signed_chain_ends_only_with_consent() {
    let certs = CertDir::new();
    let addr = (address::reserve(), address::reserve());
    let _member = enrol::found(&certs, addr);
    let issuer = enrol::serve(&certs, &["--endpoints", &url(addr.0)]);
    point_at(&certs, &issuer);
    let old_root = keep(&certs).join("ca.crt");
    let admin = certs.path("clients/admin");
    let put = |root: &Path| ctl(&url(addr.0), root, Some(&admin), &["put", "k", "v"]);
    let rotate = |words: &[&str]| {
        certs.run(&[&["rotate-ca", "--timeout=60s", "--endpoints", &url(addr.0)], words].concat())
    };
    let plan = rotate(&["start", "--dry-run"]).good().stdout;
    assert!(plan.contains("proxy_ssl_verify_depth"), "{plan}");
    assert!(!certs.path("ca/rotation").exists());
    let started = rotate(&["start"]).good();
    assert!(started.stderr.contains("proxy_ssl_verify_depth"), "{}", started.stderr);
    assert_eq!(rotate(&["finish", "--dry-run"]).code, Some(2));
    rotate(&["finish"]).good();

    let refused = rotate(&["end-cross-signing"]);
    let names_old_root = refused.stderr.contains(&subjects(&old_root)[0]);
    assert!(refused.code == Some(1) && names_old_root, "{refused:?}");
    put(&old_root).good();
    rotate(&["end-cross-signing", "--accept-loss=access"]).good();
    let verify = |root: &Path| {
        let root = format!("--cacert={}", root.display());
        certs.run(&["verify", &url(addr.0), &root]).code
    };
    assert_eq!([verify(&old_root), verify(&certs.path("ca.crt"))], [Some(1), Some(0)]);
    assert_eq!(subjects(&certs.path("server.crt")).len(), 2);
    // Nothing is left to lose.
    rotate(&["end-cross-signing"]).good();
}

#[test]
fn an_aborted_rotation_restores_the_old_cas() {
    let certs = CertDir::new();
    let addr = (address::reserve(), address::reserve());
    let _member = enrol::found(&certs, addr);
    let issuer = enrol::serve(&certs, &["--endpoints", &url(addr.0)]);
    let old = subjects(&certs.path("ca.crt"));
    let rotate = |verb: &str, limit: &str| {
        let timeout = format!("--timeout={limit}");
        certs.run(&["rotate-ca", verb, &timeout, "--endpoints", &url(addr.0)])
    };
    eventually("a write", || {
        (enrol::as_admin(&certs, addr.0, &["put", "k", "1"]).code == Some(0)).then_some(())
    });
    // The member's `issuer.json` has the wrong port, so it cannot report that it trusts the new
    // CAs.
    let refused = rotate("start", "0s");
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("has not reported"), "{}", refused.stderr);
    assert_eq!(subjects(&certs.path("ca.crt"))[0], old[0], "the old root signs still");
    point_at(&certs, &issuer);
    rotate("start", "60s").good();
    eventually("a certificate of the new CA", || {
        let issuers = subjects(&certs.path("client-ca.crt"));
        let text = certs.read("server.crt");
        let facts = CertificateInfo::from_pem("", &text).unwrap().remove(0);
        (facts.issuer == issuers[0]).then_some(())
    });
    enrol::as_admin(&certs, addr.0, &["put", "k", "2"]).good();
    rotate("abort", "60s").good();
    assert_eq!(subjects(&certs.path("ca.crt")), old);
    enrol::as_admin(&certs, addr.0, &["put", "k", "3"]).good();
    let nothing = rotate("abort", "0s").good();
    assert!(nothing.stdout.contains("No CA is being replaced"), "{}", nothing.stdout);
}

#[test]
fn cas_that_another_machine_has_made_at_its_first_start_found_no_cluster() {
    for has_client in [false, true] {
        let certs = CertDir::ready();
        if has_client {
            certs.run(&["issue", "client", "app"]).good();
        }
        let root = certs.read("ca.crt");
        let origin = Layout::of(&certs.path("")).ca_dir().join("origin.json");
        std::fs::write(origin, r#"{"first-start": "another machine"}"#).unwrap();
        let token = certs.run(&["token", "create", "--role=member", "--name=db2"]);
        assert!(
            token.code == Some(1) && token.stderr.contains("another machine"),
            "{}",
            token.stderr
        );
        let init = certs.run(&["init"]);
        assert_eq!(init.code, Some(i32::from(has_client)), "{}", init.stderr);
        assert_eq!(certs.read("ca.crt") == root, has_client);
    }
}
