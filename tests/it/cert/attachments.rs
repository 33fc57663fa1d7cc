//! The public trust and the policy that snapshots and archives carry.

use std::fs;
use std::path::Path;
use std::process::Command;

use etcd::certs::{PublicTrust, RevocationList, certificates_in};
use etcd_snapshot::encryption::Identities;
use etcd_snapshot::{Attachments, snapshot_file};

use crate::cert::load::url;
use crate::cert::machines::Machine;
use crate::cert::{CertDir, collect};
use crate::support::backup_unit;
use crate::support::command::{CommandOutput, stdout_of, succeeds};
use crate::support::home::Home;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server, alone_flags};
use crate::support::wait::eventually;

const BALANCER: &str = "etcd.example.org";
const ARCHIVE: &str = "--archive=archive --identity=identity";

fn attached(file: &Path, identities: &Identities) -> Attachments {
    snapshot_file::open(file, identities, true).unwrap().attachments().unwrap()
}

fn trust(attachments: &Attachments) -> Option<PublicTrust> {
    attachments.trust.as_ref().map(|text| serde_json::from_str(text).unwrap())
}

fn revokes(trust: &PublicTrust, serial: &[u8]) -> bool {
    let lists = RevocationList::all_from_pem("the trust", trust.client_revocations.as_bytes());
    lists.unwrap().iter().any(|list| list.names(serial))
}

fn assert_no_private_key(attachments: &Attachments, certs: &CertDir) {
    let json = attachments.to_json();
    assert!(!json.contains("PRIVATE"), "{json}");
    let mut files = Vec::new();
    collect(&certs.path(""), &mut files);
    files.retain(|(path, _)| path.extension().is_some_and(|extension| extension == "key"));
    assert!(files.len() > 2, "{} keys", files.len());
    for (path, pem) in files {
        // The first line ends within the secret. Later lines have the public key too.
        let start = std::str::from_utf8(&pem).unwrap().lines().nth(1).unwrap();
        assert!(!json.contains(start), "{}", path.display());
    }
}

#[test]
fn a_member_that_cannot_issue_gives_the_newest_trust_to_encrypted_backups_elsewhere() {
    let first = Machine::first();
    let mut second = Machine::new("m2");
    second.enter("cert join", &first.token("m2", &[])).good();
    second.start();
    first.wait_for_voters(2);
    first.etcd("cert issue client app").good();
    let serial = certificates_in(&first.certs.path("clients/app.crt")).remove(0).serial;

    let home = Home::new();
    let recipient = home.ok("etcdctl archive keygen identity");
    let etcdctl = |words: &str| {
        let mut command = home.command(&format!("etcdctl {words} --encrypt-to={recipient}"));
        command.args(["--endpoints", &url(second.at.0)]).args(first.certs.client_flags("admin"));
        command
    };
    let archived = || -> Attachments {
        serde_json::from_str(&home.ok(&format!("etcdctl archive attachments {ARCHIVE}"))).unwrap()
    };
    let mut agent = Process::start(&mut etcdctl("archive run --archive=archive"));
    let revision = eventually("a snapshot", || {
        let lines = agent.printed();
        let rest = lines.iter().find_map(|line| line.strip_prefix("Restorable from revision "))?;
        Some(rest.chars().take_while(char::is_ascii_digit).collect::<String>())
    });
    assert!(!revokes(&eventually("the first trust", || trust(&archived())), &serial));

    first.etcd("cert revoke app").good();
    first.etcd(&format!("cert names add {BALANCER}")).good();
    let is_current = |attachments: &Attachments| {
        let trust = trust(attachments).unwrap();
        assert_eq!(trust.roots, first.certs.read("ca.crt"));
        assert!(attachments.policy.is_some());
        revokes(&trust, &serial) && trust.shared_names == [BALANCER]
    };
    eventually("the revocation and the name", || is_current(&archived()).then_some(()));
    agent.kill();

    home.ok("etcdctl archive prune --archive=archive --keep-for=1s --keep-snapshots=1");
    home.ok(&format!("etcdctl archive export before.db {ARCHIVE} --to-revision={revision}"));
    assert!(is_current(&attached(&home.path("before.db"), &Identities::default())));
    assert!(home.error("etcdctl archive attachments --archive=archive").contains("--identity"));

    succeeds(&mut etcdctl("snapshot backup daily --max-disk-percent=0"));
    let files: Vec<_> = fs::read_dir(home.path("daily")).unwrap().map(Result::unwrap).collect();
    assert_eq!(files.len(), 1);
    let identities = Identities::read(&[home.path("identity")]).unwrap();
    assert!(is_current(&attached(&files[0].path(), &identities)));
}

#[test]
fn the_backup_unit_saves_revocations_without_removing_a_daily_snapshot() {
    let first = Machine::first();
    let dir = first.certs.home.path("daily");
    let back_up = || {
        let mut unit = backup_unit::command(&dir);
        unit.args(["--keep=1", "--max-disk-percent=0", "--endpoints", &url(first.at.0)]);
        unit.args(first.certs.client_flags("admin")).env("ETCD_PKI_DIR", first.certs.path(""));
        succeeds(&mut unit);
        let paths = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
        let mut snapshots: Vec<_> = paths.filter(|path| path.extension().is_some()).collect();
        snapshots.sort();
        snapshots
    };
    let daily = back_up();
    for name in ["one", "two"] {
        first.etcd(&format!("cert issue client {name}")).good();
        let certificate = first.certs.path(&format!("clients/{name}.crt"));
        let serial = certificates_in(&certificate).remove(0).serial;
        first.etcd(&format!("cert revoke {name}")).good();
        let snapshots = back_up();
        assert!(snapshots.len() == 2 && snapshots[0] == daily[0], "{snapshots:?}");
        let newest = attached(&snapshots[1], &Identities::default());
        assert!(revokes(&trust(&newest).unwrap(), &serial));
    }
    let next_day = back_up();
    assert!(next_day.len() == 1 && next_day != daily, "{next_day:?}");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
fn a_backup_without_the_trust_warns_and_keeps_the_policy() {
    let mut first = Machine::first();
    first.issuer.take().unwrap().kill();
    let home = &first.certs.home;
    let root = first.certs.path("ca.crt");
    home.write("root.crt", first.certs.read("ca.crt"));
    // No mode keeps root from reading a file. The member may write this one again at any time.
    eventually("a directory in place of the file", || {
        fs::remove_file(&root).and_then(|()| fs::create_dir(&root)).ok()
    });
    let login = "--cacert=root.crt --cert=pki/clients/admin.crt --key=pki/clients/admin.key";
    let line = format!(
        "etcdctl snapshot backup daily --endpoints={} {login} --max-disk-percent=0",
        url(first.at.0)
    );
    eventually("the warning", || {
        let output = CommandOutput::run(&mut home.command(&line)).good();
        output.stderr.contains("but not the CA certificates").then_some(())
    });
    let file = fs::read_dir(home.path("daily")).unwrap().next().unwrap().unwrap().path();
    let attachments = attached(&file, &Identities::default());
    assert_eq!(attachments.trust, None);
    assert!(attachments.policy.is_some());
}

#[test]
fn a_backup_warns_of_a_ca_file_that_is_missing_or_empty() {
    let certs = CertDir::ready();
    let server = certs.server();
    certs.home.write("root.crt", certs.read("ca.crt"));
    let warnings = |dir: &str| {
        let login = "--cacert=root.crt --cert=pki/clients/admin.crt --key=pki/clients/admin.key";
        let url = server.url();
        let line =
            format!("etcdctl snapshot backup {dir} --endpoints={url} {login} --max-disk-percent=0");
        eventually("a recorded backup", || {
            let stderr = CommandOutput::run(&mut certs.home.command(&line)).good().stderr;
            (!stderr.contains("not recorded")).then_some(stderr)
        })
    };
    assert!(!warnings("whole").contains("but not the CA certificates"));
    fs::write(certs.path("ca.crt"), "").unwrap();
    let empty = warnings("empty");
    fs::remove_file(certs.path("ca.crt")).unwrap();
    for text in [empty, warnings("missing")] {
        assert!(text.contains("but not the CA certificates"), "{text}");
        assert!(text.contains("ca.crt: the file is missing or holds no certificate"), "{text}");
    }
}

/// Saves `s.db` from a server that can read the CAs' keys, and has a key in its certificate's file.
fn saved() -> CertDir {
    let certs = CertDir::ready();
    let server = certs.server();
    let bundle = certs.read("server.crt") + &certs.read("server.key");
    fs::rename(certs.home.write("bundle", bundle), certs.path("server.crt")).unwrap();
    for words in ["put k kept", "snapshot save s.db"] {
        let line = format!("etcdctl {words} --endpoints={}", server.url());
        succeeds(certs.home.command(&line).args(certs.client_flags("admin")));
    }
    let attachments = attached(&certs.home.path("s.db"), &Identities::default());
    assert_eq!(trust(&attachments).unwrap().client_cas, certs.read("client-ca.crt"));
    assert_no_private_key(&attachments, &certs);
    certs
}

fn assert_restores_only_the_data(kind: &Kind, home: &Home) {
    let etcdutl = |words: &[&str]| {
        let mut command = Command::new(kind.program("etcdutl"));
        command.env_clear().current_dir(home.dir()).arg("snapshot").args(words);
        command
    };
    let status = |file| CommandOutput::run(&mut etcdutl(&["status", "-w", "json", file])).good();
    let mut bytes = fs::read(home.path("s.db")).unwrap();
    let size = status("s.db").json()["totalSize"].as_u64().unwrap();
    assert!(bytes.split_off(usize::try_from(size).unwrap()).starts_with(b"etcd attachments"));
    home.write("bare.db", bytes);
    assert_eq!(status("s.db").json(), status("bare.db").json());

    let restored = tempfile::tempdir().unwrap();
    let data = restored.path().join("data");
    succeeds(etcdutl(&["restore", "s.db", "--data-dir"]).arg(data).args(alone_flags()));
    let server = Server::start_on(kind, restored, &[]);
    let etcdctl = |words: &str| {
        stdout_of(home.command(&format!("etcdctl {words}")).args(["--endpoints", &server.url()]))
    };
    etcdctl(&format!("put large {}", "v".repeat(50_000)));
    assert_eq!(etcdctl("get k"), "k\nkept\n");
    etcdctl("snapshot save again.db");
    assert_eq!(attached(&home.path("again.db"), &Identities::default()).trust, None);
}

#[test]
fn attachments_hold_no_private_key_change_no_hash_and_are_not_restored() {
    assert_restores_only_the_data(&Kind::Ours, &saved().home);
}

#[test]
#[ignore = "needs real etcd"]
fn the_go_etcd_restores_a_snapshot_with_attachments() {
    let certs = saved();
    for folder in [reference::patched(), reference::newest()] {
        assert_restores_only_the_data(&Kind::Reference(folder), &certs.home);
    }
}

#[test]
fn doctor_does_not_count_the_backup_of_a_cluster_with_other_cas() {
    let [own, other] = [(); 2].map(|()| Machine::first());
    let home = Home::new();
    let etcdctl = |at: &Machine, words: &str| {
        let mut command = home.command(&format!("etcdctl {words} --command-timeout=20s"));
        command.args(["--endpoints", &url(at.at.0)]).args(at.certs.client_flags("admin"));
        CommandOutput::run(&mut command)
    };
    for (source, dir, expected) in [
        (&other, "other", "is from a cluster that uses different CAs"),
        (&own, "own", "own (the last is"),
    ] {
        etcdctl(source, &format!("snapshot backup {dir} --max-disk-percent=0")).good();
        eventually("doctor's verdict on the backup", || {
            let report = etcdctl(&own, &format!("doctor -w=json --backup-dir={dir}")).stdout;
            eprintln!("{report}");
            (report.contains(expected) && !report.contains(".db is intact")).then_some(())
        });
    }
}
