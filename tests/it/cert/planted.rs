//! Root's commands, after the daemon has planted files and links in its own directory.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};

use etcd::certs::{INSECURE, Layout};

use crate::cert::CertDir;
use crate::cert::issuers::{has_file, setup};
use crate::cert::machines::{Machine, assert_refused};
use crate::support::allowed::skip;

const DAEMON: Option<u32> = Some(12345);

/// A machine after its first start, whose daemon has a user of its own.
fn packaged() -> Option<Machine> {
    if !rustix::process::geteuid().is_root() {
        skip("only root gives files away");
        return None;
    }
    let machine = Machine::new("m1");
    fs::create_dir(machine.certs.path("")).unwrap();
    chown(machine.certs.path(""), DAEMON, DAEMON).unwrap();
    setup(&machine).good();
    Some(machine)
}

fn beside(machine: &Machine, name: &str) -> PathBuf {
    machine.certs.home.dir().join(name)
}

/// The texts of the regular files below `dir`.
fn texts(dir: &Path) -> Vec<String> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| {
        if path.is_dir() { texts(&path) } else { vec![fs::read_to_string(path).unwrap()] }
    };
    paths.filter(|path| !path.is_symlink()).flat_map(read).collect()
}

/// Copies the files of `from` into the daemon's directory, with a suffix.
fn plant(machine: &Machine, from: &CertDir, suffix: &str) {
    for (path, bytes) in from.contents() {
        let name = path.strip_prefix(from.path("")).unwrap().display();
        let path = machine.certs.path(&format!("{name}{suffix}"));
        etcd::certs::make_dir(path.parent().unwrap(), 0o700, None).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

#[test]
fn a_pki_with_another_suffix_brings_the_daemon_no_ca_key() {
    let Some(machine) = packaged() else { return };
    let path = |name: &str| machine.certs.path(name);
    for name in ["ca", "ca.crt", "server.crt", "server.key"] {
        fs::remove_file(path(name)).unwrap();
    }
    plant(&machine, &CertDir::ready(), INSECURE);
    fs::rename(path("ca"), path("hidden")).unwrap();
    symlink("hidden", path("ca")).unwrap();
    let keys = [("server", "root"), ("peer", "peer-ca"), ("clients/admin", "client-ca")].map(
        |(stem, ca)| {
            let key = beside(&machine, &format!("pki-issuer/ca/{ca}.key"));
            for end in ["crt", "key"] {
                fs::remove_file(path(&format!("{stem}.{end}{INSECURE}"))).unwrap();
            }
            symlink(&key, path(&format!("{stem}.key{INSECURE}"))).unwrap();
            fs::read_to_string(key).unwrap()
        },
    );
    setup(&machine).good();
    assert!(texts(&path("")).iter().all(|text| !keys.contains(text)));
    let layout = Layout::of(&path(""));
    assert!(layout.is_separated() && layout.suffix().is_empty(), "{layout:?}");
}

#[test]
fn no_mix_of_links_makes_root_read_or_write_for_the_daemon() {
    let files = [
        "ca.crt",
        "client.crl",
        "server.key",
        "peer.key",
        "clients/app.key",
        "clients/app.pem",
        "member.json",
    ];
    let commands = [
        "init",
        "issue client app --bundle=pem --force",
        "issue peer m2",
        "csr client root",
        "renew --force",
        "revoke admin --accept-loss=access",
        "export-trust",
    ];
    for seed in 0..12 {
        let Some(machine) = packaged() else { return };
        let mut random = fastrand::Rng::with_seed(seed);
        let vault = beside(&machine, "vault");
        let secret = vault.join("root.key");
        fs::create_dir(&vault).unwrap();
        fs::rename(beside(&machine, "pki-issuer/ca/root.key"), &secret).unwrap();
        let before = texts(&vault);
        for name in files.into_iter().filter(|_| random.u8(..4) == 0) {
            let path = machine.certs.path(name);
            let _ = fs::remove_file(path.with_extension("crt"));
            let _ = fs::remove_file(&path);
            symlink(&secret, path).unwrap();
        }
        for name in ["clients", "nodes"].into_iter().filter(|_| random.bool()) {
            let _ = fs::remove_dir_all(machine.certs.path(name));
            symlink("../vault", machine.certs.path(name)).unwrap();
        }
        setup(&machine);
        for command in commands {
            let mut seen = vec![machine.etcd(&format!("cert {command}")).stdout];
            seen.extend(texts(&machine.certs.path("")));
            assert!(texts(&vault) == before, "seed {seed}: {command} wrote through a link");
            assert!(seen.iter().all(|text| !text.contains(&before[0])), "seed {seed}: {command}");
        }
    }
}

#[test]
fn a_link_is_followed_only_to_what_the_daemon_has() {
    let Some(machine) = packaged() else { return };
    let clients = beside(&machine, "clients");
    fs::rename(machine.certs.path("clients"), &clients).unwrap();
    symlink(&clients, machine.certs.path("clients")).unwrap();
    machine.etcd("cert issue client app").good();
    assert!(clients.join("app.key").is_file());

    fs::hard_link(beside(&machine, "pki-issuer/ca/root.key"), clients.join("hard.key")).unwrap();
    assert_refused(&machine.etcd("cert csr client hard"), "hard.key is a link");
    let pipe = clients.join("pipe.key");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RUSR).unwrap();
    lchown(pipe, DAEMON, DAEMON).unwrap();
    assert_refused(&machine.etcd("cert csr client pipe"), "neither a regular file");
}

#[test]
fn the_daemon_cannot_have_another_users_store_set_aside() {
    let Some(machine) = packaged() else { return };
    let other = beside(&machine, "other");
    fs::create_dir_all(other.join("member")).unwrap();
    let link = machine.certs.path("data");
    symlink(&other, &link).unwrap();
    let refused = etcd::storage::datadir::set_aside(&link, None).unwrap_err().to_string();
    assert!(refused.contains("is a link") && other.join("member").is_dir(), "{refused}");

    let file = machine.certs.path("member.json");
    let text = serde_json::json!({
        "data-dir": other, "cluster": "1", "member": "1", "history": "", "name": "m1", "members": [],
    });
    fs::write(&file, text.to_string()).unwrap();
    chown(&file, DAEMON, DAEMON).unwrap();
    let is_used = || {
        let shown = machine.etcd("config show --member-file=pki/member.json").good();
        shown.stdout.contains(other.to_str().unwrap())
    };
    assert!(!is_used());
    chown(&other, DAEMON, DAEMON).unwrap();
    assert!(is_used());
}

#[test]
fn a_planted_root_is_not_passed_on() {
    let machine = Machine::first();
    let genuine = machine.certs.read("ca.crt");
    let other = CertDir::ready();
    fs::write(machine.certs.path("ca.crt"), other.read("ca.crt")).unwrap();
    assert_eq!(machine.etcd("cert export-trust").good().stdout, genuine);
    assert_eq!(crate::cert::issuers::client(&machine, "app").read("ca.crt"), genuine);
}

#[test]
fn a_planted_root_key_is_not_adopted() {
    let machine = Machine::new("m1");
    machine.etcd("cert init").good();
    fs::remove_file(machine.certs.path("ca/root.key")).unwrap();
    fs::remove_file(machine.certs.path("ca")).unwrap();
    fs::create_dir(machine.certs.path("ca")).unwrap();
    fs::copy(machine.certs.path("peer.key"), machine.certs.path("ca/root.key")).unwrap();
    assert_refused(&setup(&machine), "is not the key of");
    assert!(!has_file(&machine, "ca/root.key"));
}

#[test]
fn recovery_trusts_a_planted_ca_only_if_the_operator_names_it() {
    let lost = CertDir::ready();
    let other = CertDir::ready();
    let recover = format!("cert recover {}", lost.path("ca/root.key").display());
    for (name, added) in [
        ("ca.crt", other.path("ca.crt")),
        ("peer-ca.crt", other.path("peer-ca.crt")),
        ("peer-ca.crt", lost.path("client-ca.crt")),
    ] {
        let machine = Machine::new("m2");
        plant(&machine, &lost, "");
        fs::remove_dir_all(machine.certs.path("ca")).unwrap();
        fs::remove_file(machine.certs.path("issuer.json")).unwrap();
        let text = lost.read(name) + &fs::read_to_string(&added).unwrap();
        fs::write(machine.certs.path(name), text).unwrap();
        assert_refused(
            &machine.etcd(&recover),
            "pass your own copy of its certificate with --trust",
        );
        assert!(!has_file(&machine, "ca"));
        machine.etcd(&format!("{recover} --trust={}", added.display())).good();
    }
}

#[test]
fn cas_behind_a_link_sign_while_the_issuer_has_none() {
    let machine = Machine::new("m1");
    plant(&machine, &CertDir::ready(), "");
    fs::rename(machine.certs.path("ca"), beside(&machine, "volume")).unwrap();
    symlink("../volume", machine.certs.path("ca")).unwrap();
    setup(&machine).good();
    machine.etcd("cert issue client app").good();
    machine.etcd("cert init --force").good();
    assert!(has_file(&machine, "ca/root.key"));
}

#[test]
fn a_clients_key_outside_the_directory_is_not_the_daemons() {
    let Some(machine) = packaged() else { return };
    machine.etcd("cert issue client app --out=elsewhere --bundle=pem").good();
    for name in ["", "app.key", "app.pem"] {
        assert_eq!(beside(&machine, "elsewhere").join(name).metadata().unwrap().uid(), 0, "{name}");
    }
}
