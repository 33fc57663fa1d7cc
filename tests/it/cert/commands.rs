//! The files that the `etcd cert` commands leave on disk.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use etcd::certs::{CertificateInfo, own_names};

use crate::cert::CertDir;
use crate::support::allowed::skip;

/// The DER-encoded OID of the curve P-256 (RFC 5480, section 2.1.1.1).
const P256: [u8; 10] = [0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

#[test]
fn init_makes_everything_and_a_second_run_changes_nothing() {
    let certs = CertDir::new();
    let first = certs.run(&["init", "--san", "db1.example.org,10.9.8.7", "--output=json"]).good();
    let first = first.json();
    assert_eq!(first["changed"], true);
    for name in ["localhost", "127.0.0.1", "::1", "db1.example.org", "10.9.8.7"] {
        for names in ["server_names", "peer_names"] {
            assert!(first[names].as_array().unwrap().contains(&name.into()), "{name}");
        }
    }
    for name in ["ca.crt", "client-ca.crt", "peer-ca.crt", "client.crl", "peer.crl"] {
        assert_eq!(certs.mode(name), 0o644, "{name}");
    }
    for name in own_names() {
        assert!(
            first["server_names"].as_array().unwrap().contains(&name.as_str().into()),
            "{name}"
        );
    }
    for name in ["server.crt", "peer.crt", "clients/admin.crt"] {
        let facts = CertificateInfo::from_pem(name, &certs.read(name)).unwrap().remove(0);
        assert_eq!(facts.life().as_secs(), 90 * 86_400, "{name}");
        assert!(facts.spki.windows(P256.len()).any(|part| part == P256), "{name}");
    }
    for name in ["server.key", "peer.key", "clients/admin.key", "ca/root.key", "ca/peer-ca.key"] {
        assert_eq!(certs.mode(name), 0o600, "{name}");
    }
    assert_eq!((certs.mode("ca"), certs.mode("clients")), (0o700, 0o700));
    let before = certs.contents();
    assert!(before.iter().all(|(path, _)| path.extension().is_none_or(|end| end != "tmp")));
    let second = certs.run(&["init"]).good();
    assert!(second.stdout.contains("nothing was changed"), "{}", second.stdout);
    // No warning: the existing certificates have every SAN that the second run wants.
    assert_eq!((second.stderr.as_str(), certs.contents() == before), ("", true));
    let more = certs.run(&["init", "--san", "new.example.org"]).good();
    assert!(more.stderr.contains("renew server --san new.example.org"), "{}", more.stderr);
    assert!(certs.contents() == before);
    certs.run(&["renew", "server", "--san", "new.example.org"]).good();
    let status = certs.run(&["status"]).good();
    let row = status.stdout.lines().find(|line| line.starts_with("server.crt")).unwrap();
    for name in ["db1.example.org", "new.example.org"] {
        assert!(row.contains(name), "{row}");
    }
}

#[test]
fn issue_advises_the_other_kind_only_while_it_is_missing() {
    let certs = CertDir::new();
    certs.run(&["init"]).good();
    for (first, second, rest) in
        [("server", "peer", &["db2"][..]), ("peer", "server", &["db3", "--out=db3"][..])]
    {
        let issue = |kind: &str| certs.run(&[&["issue", kind][..], rest].concat()).good().stdout;
        let one = issue(first);
        assert!(one.contains(&format!("etcd cert issue {second} {}", rest[0])), "{one}");
        assert_eq!(one.contains(" --out "), rest.len() == 2, "{one}");
        let both = issue(second);
        assert!(both.contains("copy the contents") && !both.contains("cert issue"), "{both}");
    }
}

#[test]
fn file_modes_do_not_depend_on_the_umask() {
    for (umask, command) in [("077", "init"), ("000", "init"), ("077", "csr"), ("000", "csr")] {
        let certs = CertDir::new();
        let mut run = std::process::Command::new("sh");
        run.current_dir(certs.home.dir());
        run.args([
            "-c",
            &format!("umask {umask}; exec \"$0\" cert {command} --pki-dir=pki \"$@\""),
        ]);
        run.arg(crate::support::server::Kind::Ours.program("etcd"));
        run.args(if command == "csr" { &["client", "admin"][..] } else { &[] });
        super::CommandOutput::of(&run.output().unwrap()).good();
        let (public, private): (&[&str], &[&str]) = match command {
            "csr" => (&["clients/admin.csr"], &["clients/admin.key"]),
            _ => (&["ca.crt", "client.crl", "server.crt", "issuer.json"], &["server.key"]),
        };
        for (names, mode) in
            [(public, 0o644), (private, 0o600), (&[""], 0o755), (&["clients"], 0o700)]
        {
            for name in names {
                assert_eq!(certs.mode(name), mode, "{command} {name:?} under umask {umask}");
            }
        }
    }
}

#[test]
fn names_come_from_the_urls_of_the_server() {
    let certs = CertDir::new();
    std::fs::write(
        certs.home.path("etcd.yml"),
        "listen-client-urls: https://0.0.0.0:2379\nadvertise-client-urls: https://from.file:2379\n",
    )
    .unwrap();
    let result = certs.run(&[
        "init",
        "--config-file=etcd.yml",
        "--initial-advertise-peer-urls",
        "https://10.1.2.3:2380",
        "--initial-cluster=default=https://10.1.2.3:2380",
        "--output=json",
    ]);
    let result = result.good().json();
    let has = |names: &str, name: &str| result[names].as_array().unwrap().contains(&name.into());
    assert!(has("server_names", "from.file") && !has("server_names", "10.1.2.3"));
    assert!(has("peer_names", "10.1.2.3") && !has("peer_names", "0.0.0.0"));
    let flags = result["flags"].as_array().unwrap();
    assert!(flags.contains(&"--advertise-client-urls=https://from.file:2379".into()), "{flags:?}");
    let refused = certs.run(&["init", "--heartbeat-interval=0"]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("heartbeat-interval"), "{}", refused.stderr);
}

#[test]
fn an_interrupted_run_is_continued() {
    let certs = CertDir::ready();
    let root = certs.read("ca.crt");
    let key = certs.read("server.key");
    // Simulate an interruption. Keys are written before their certificates.
    for name in ["server.crt", "clients/admin.crt", "clients/admin.key", "peer-ca.crt", "peer.crl"]
    {
        std::fs::remove_file(certs.path(name)).unwrap();
    }
    for name in ["peer.crt", "peer.key"] {
        std::fs::remove_file(certs.path(name)).unwrap();
    }
    std::fs::write(certs.path("peer.crt.tmp"), "half").unwrap();
    let again = certs.run(&["init"]).good();
    assert!(!again.stdout.contains("nothing was changed"));
    assert_eq!((certs.read("ca.crt"), certs.read("server.key")), (root, key));
    assert!(!certs.path("peer.crt.tmp").exists());
    for name in ["server", "peer", "clients/admin"] {
        let certificate = format!("pki/{name}.crt");
        let key = format!("pki/{name}.key");
        let result = certs.run(&["verify", "--pair", &certificate, &key]);
        assert_eq!(result.code, Some(0), "{}", result.stdout);
    }
    // An interruption never leaves a certificate without its key, so that is an error.
    std::fs::remove_file(certs.path("server.key")).unwrap();
    let refused = certs.run(&["init"]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("server.key is missing; --force"), "{}", refused.stderr);
}

/// Whether the file belongs to one set of CAs, unlike their records and the `.gitignore`.
fn is_of_set(certs: &CertDir, path: &Path) -> bool {
    !path.starts_with(certs.path("ca/issued")) && path != certs.path(".gitignore")
}

#[test]
fn only_init_force_replaces_existing_files() {
    let certs = CertDir::ready();
    let before = certs.contents();
    certs.run(&["issue", "client", "admin"]).good();
    assert!(certs.contents() == before, "an issued certificate was replaced");
    let forced = certs.run(&["init", "--force", "--verbose"]).good();
    assert!(!forced.stdout.contains("kept"), "{}", forced.stdout);
    for (path, bytes) in before.iter().filter(|(path, _)| is_of_set(&certs, path)) {
        assert!(std::fs::read(path).unwrap() != *bytes, "{} is the old one", path.display());
    }
    assert_eq!(certs.run(&["status"]).code, Some(0));
    let issued = std::fs::read_dir(certs.path("ca/issued")).unwrap().flatten();
    let certificates =
        issued.filter(|entry| entry.path().extension().is_some_and(|end| end == "crt"));
    assert_eq!(certificates.count(), 3);
}

#[test]
fn the_root_key_may_be_away() {
    let certs = CertDir::ready();
    std::fs::remove_file(certs.path("ca/root.key")).unwrap();
    certs.run(&["init"]).good();
    certs.run(&["issue", "client", "app"]).good();
    std::fs::remove_file(certs.path("peer-ca.crt")).unwrap();
    let refused = certs.run(&["init"]);
    assert_eq!(refused.code, Some(1));
    assert!(
        refused.stderr.contains("ca/root.key is missing on this machine"),
        "{}",
        refused.stderr
    );
}

#[test]
fn a_directory_others_can_read_is_not_worked_with() {
    let certs = CertDir::ready();
    std::fs::set_permissions(certs.path("ca"), std::fs::Permissions::from_mode(0o755)).unwrap();
    for words in [&["init"][..], &["issue", "client", "app"], &["renew"], &["revoke", "admin"]] {
        let refused = certs.run(words);
        assert_eq!(refused.code, Some(1), "{words:?}");
        assert!(refused.stderr.contains("chmod 700"), "{}", refused.stderr);
    }
}

fn everything(path: &Path, found: &mut Vec<PathBuf>) {
    found.push(path.to_owned());
    for entry in std::fs::read_dir(path).into_iter().flatten() {
        everything(&entry.unwrap().path(), found);
    }
}

/// The paths below `dir` that `user` does not own.
fn of_others(dir: &Path, user: u32) -> Vec<PathBuf> {
    use std::os::unix::fs::MetadataExt;
    let mut found = Vec::new();
    everything(dir, &mut found);
    found.retain(|path| std::fs::metadata(path).unwrap().uid() != user);
    found
}

#[test]
fn new_files_get_the_owner_of_the_directory() {
    use std::os::unix::fs::MetadataExt;
    if !rustix::process::geteuid().is_root() {
        skip("only root gives files away");
        return;
    }
    let certs = CertDir::new();
    certs.run(&["init", "--owner", "12345:23456"]).good();
    certs.run(&["issue", "server", "other"]).good();
    let owner = |name: &str| {
        let found = std::fs::metadata(certs.path(name)).unwrap();
        (found.uid(), found.gid())
    };
    for name in ["", "ca.crt", "server.key", "peer.crt", "clients", "clients/admin.key"] {
        assert_eq!(owner(name), (12345, 23456), "{name}");
    }
    for name in ["nodes", "nodes/other", "nodes/other/server.key", "nodes/other/peer-ca.crt"] {
        assert_eq!(owner(name), (12345, 23456), "{name}");
    }
    // Files that root creates in the CA directory get its owner too, because the service renews
    // with them.
    certs.run(&["issue", "client", "app"]).good();
    certs.run(&["token", "create", "--role=client", "--name=app2"]).good();
    certs.run(&["revoke", "app"]).good();
    let started = certs.run(&["rotate-ca", "start", "--timeout=0s"]);
    assert!(started.stderr.contains("member list is unavailable"), "{}", started.stderr);
    assert!(certs.path("ca/rotation/new/ca/root.key").is_file());
    assert_eq!(of_others(&certs.path("ca"), 12345), Vec::<PathBuf>::new());
    // Once root owns the CA directory, new files in it belong to root.
    for path in of_others(&certs.path("ca"), 0) {
        std::os::unix::fs::chown(path, Some(0), Some(0)).unwrap();
    }
    certs.run(&["renew", "app", "--force"]).good();
    assert_eq!(of_others(&certs.path("ca"), 0), Vec::<PathBuf>::new());
    assert_eq!(owner("clients/app.key"), (12345, 23456));
}

#[test]
fn a_pem_bundle_holds_certificate_issuer_and_key() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app", "--bundle=pem"]).good();
    let bundle = certs.read("clients/app.pem");
    assert_eq!(bundle.matches("BEGIN CERTIFICATE").count(), 2);
    assert_eq!(bundle.matches("BEGIN PRIVATE KEY").count(), 1);
    assert_eq!(certs.mode("clients/app.pem"), 0o600);
    // Renewal updates the bundle, but never overwrites a `.pem` file that is not this certificate's
    // bundle.
    certs.run(&["renew", "app", "--force"]).good();
    assert!(certs.read("clients/app.pem").starts_with(&certs.read("clients/app.crt")));
    assert!(certs.read("clients/app.pem").ends_with(&certs.read("clients/app.key")));
    std::fs::write(certs.path("clients/app.pem"), "my notes").unwrap();
    certs.run(&["renew", "app", "--force"]).good();
    let refused = certs.run(&["issue", "client", "app", "--bundle=pem"]);
    assert!(refused.stderr.contains("not a bundle (combined PEM file)"), "{}", refused.stderr);
    assert_eq!((refused.code, &*certs.read("clients/app.pem")), (Some(1), "my notes"));
    certs.run(&["issue", "client", "app", "--bundle=pem", "--force"]).good();
    assert!(certs.read("clients/app.pem").starts_with(&certs.read("clients/app.crt")));
    let other = CertDir::ready();
    let out = other.path("").display().to_string();
    let before = other.contents();
    let refused = certs.run(&["issue", "client", "app2", "--out", &out]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("differs from"), "{}", refused.stderr);
    assert!(other.contents() == before, "another authority's directory was written to");
    certs.run(&["issue", "client", "app2", "--out", "elsewhere"]).good();
    assert!(certs.home.path("elsewhere/ca.crt").is_file());
    for bad in [
        &["issue", "client", "x", "--san", "https://a:1"][..],
        &["issue", "client", "../x"],
        &["issue", "client", ""],
        &["issue", "robot", "x"],
    ] {
        assert_ne!(certs.run(bad).code, Some(0), "{bad:?}");
    }
}

#[test]
fn renewal_touches_only_what_is_due() {
    let certs = CertDir::ready();
    let before = certs.contents();
    let idle = certs.run(&["renew"]).good();
    assert!(idle.stdout.contains("Nothing is due"), "{}", idle.stdout);
    assert!(certs.contents() == before);
    let admin = certs.read("clients/admin.crt");
    certs.run(&["renew", "server", "--force"]).good();
    assert_eq!(certs.read("clients/admin.crt"), admin);
    let file = |name: &str| before.iter().find(|(path, _)| *path == certs.path(name)).unwrap();
    assert_ne!(certs.read("server.crt").into_bytes(), file("server.crt").1);
    assert_ne!(certs.read("server.key").into_bytes(), file("server.key").1);
    // A key that does not match its certificate, as after an interrupted renewal, makes it due at
    // once.
    std::fs::copy(certs.path("server.key"), certs.path("peer.key")).unwrap();
    assert_eq!(certs.run(&["status"]).code, Some(1));
    certs.run(&["renew", "--all"]).good();
    assert_eq!(certs.run(&["status"]).code, Some(0));
    // An unreadable certificate is reported, and does not stop `status`, `renew` or `revoke` for
    // the others.
    let broken = certs.path("peer.crt");
    let good = certs.read("peer.crt");
    std::fs::write(&broken, &good[..300]).unwrap();
    let status = certs.run(&["status"]);
    let row = |file: &str| status.stdout.lines().find(|line| line.starts_with(file)).unwrap();
    assert!(
        row("peer.crt").contains("PEM") && row("server.crt").ends_with("ok"),
        "{}",
        status.stdout
    );
    assert_eq!(status.code, Some(1));
    let others = certs.run(&["renew", "--all"]).good();
    assert!(others.stderr.contains("peer.crt: "), "{}", others.stderr);
    certs.run(&["revoke", "admin", "--accept-loss=access"]).good();
    std::fs::write(&broken, good).unwrap();
    let unknown = certs.run(&["renew", "nobody"]);
    assert!(
        unknown.stderr.contains("certificates: server, peer, clients/admin"),
        "{}",
        unknown.stderr
    );
}

#[test]
fn init_set_creates_files_marked_as_insecure() {
    let certs = CertDir::new();
    let set = concat!(env!("CARGO_MANIFEST_DIR"), "/certs-dev/set.yml");
    certs.run(&["init", "--set", set]).good();
    for (path, _) in certs.contents().iter().filter(|(path, _)| is_of_set(&certs, path)) {
        assert!(path.to_str().unwrap().ends_with(".insecure"), "{}", path.display());
    }
    for name in ["nodes/infra3/peer.key", "clients/app.key", "strangers/stranger.key"] {
        assert_eq!(certs.mode(&format!("{name}.insecure")), 0o600, "{name}");
    }
    let before = certs.contents();
    certs.run(&["init", "--set", set]).good();
    assert!(certs.contents() == before, "a second run changed something");
    let status = certs.run(&["status", "--output=json"]);
    assert_eq!(status.code, Some(0), "{}", status.stdout);
    let left: Vec<i64> = status.json()["certificates"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|one| one["left_seconds"].as_i64())
        .collect();
    assert!(
        left.iter().all(|left| *left <= 30 * 86_400) && left.len() == 3 + 3 + 6 + 1,
        "{left:?}"
    );
    let stranger = |ca: &str| {
        let crt = "pki/strangers/stranger.crt.insecure";
        let key = "pki/strangers/stranger.key.insecure";
        certs.run(&["verify", "--pair", crt, key, "--cacert", ca])
    };
    assert_eq!(stranger("pki/ca.crt.insecure").code, Some(1));
}

#[test]
fn init_warns_of_each_flag_of_the_server_that_it_does_not_write() {
    for (more, remedy) in [
        ("--address=db1.example.org", "etcd config set election-timeout=VALUE --config-file /"),
        ("--san=db1.example.org", "pass the flag to the server"),
    ] {
        let words = ["init", "--name", "m1", "--election-timeout", "3000", more];
        let warnings = CertDir::new().run(&words).good().stderr;
        assert_eq!(warnings.matches("does not save").count(), 1, "{warnings}");
        assert!(warnings.contains("--election-timeout;"), "{warnings}");
        assert!(warnings.contains(remedy), "{warnings}");
    }
}

#[test]
fn init_writes_no_configuration_that_lacks_a_given_protection() {
    for flag in ["--encryption-key=master.key", "--audit-log-output=audit.log"] {
        let certs = CertDir::new();
        let refused = certs.run(&["init", "--address=db1.example.org", flag]);
        assert_ne!(refused.code, Some(0));
        assert!(refused.stderr.contains("would run without it"), "{}", refused.stderr);
        assert!(!certs.path("ca.crt").exists());
    }
}

#[test]
fn issue_fails_if_it_keeps_a_certificate_without_a_requested_name() {
    let certs = CertDir::new();
    certs.run(&["init"]).good();
    let issue = ["issue", "server", "db2", "--out=db2"];
    certs.run(&issue).good();
    certs.run(&issue).good();
    let kept = certs.run(&[&issue[..], &["--san=db2.example.org"]].concat());
    assert_eq!(kept.code, Some(1), "{}", kept.stderr);
    assert!(kept.stderr.contains("--force"), "{}", kept.stderr);
    certs.run(&[&issue[..], &["--san=db2.example.org", "--force"]].concat()).good();
}
