//! Master keys from files and systemd credentials, and the status that names them.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use crate::support::cluster::{Cluster, Plan, address, requests};
use crate::support::command::TIMEOUTS;
use crate::support::home::Home;
use crate::support::process::Process;
use crate::support::proxy::Proxy;
use crate::support::session::put_request;
use crate::support::wait::comes_true;

#[test]
fn keygen_makes_a_private_file_and_never_replaces_one() {
    let home = Home::with_keys();
    let printed = home.ok("etcdutl encryption keygen c.key");
    let key = fs::read_to_string(home.path("c.key")).unwrap();
    assert_eq!(fs::metadata(home.path("c.key")).unwrap().permissions().mode() & 0o777, 0o600);
    assert_ne!(key, fs::read_to_string(home.path("a.key")).unwrap());
    assert!(home.error("etcdutl encryption keygen c.key").contains("the file exists"));
    assert_eq!(key, fs::read_to_string(home.path("c.key")).unwrap());

    let member = home.start("--encryption-key=c.key");
    let id = home.key_id("data").unwrap();
    assert_eq!(printed, format!("Master key ID: {id}\n"));
    let status = member.etcdctl("endpoint encryption");
    assert_eq!(status, format!("{}, encrypted, {id}\n", member.address));
    assert!(!member.process.output().concat().contains(key.trim()));
    home.ok("etcdutl encryption status --data-dir=data --encryption-key=c.key");
    let other = home.error("etcdutl encryption status --data-dir=data --encryption-key=a.key");
    assert!(other.contains(&id), "{other}");
}

#[test]
fn a_store_that_was_set_aside_follows_the_master_key_and_keeps_its_data() {
    let home = Home::with_keys();
    drop(home.start("--wal-dir=log").with_secrets());
    let kept = etcd::storage::datadir::set_aside(&home.path("data"), Some(&home.path("log")));
    let number = kept.unwrap().unwrap().file_name().unwrap().display().to_string();
    assert!(home.exposes("log"));
    drop(home.start("--wal-dir=log --encryption-key=a.key"));
    assert!(!home.exposes("data") && !home.exposes("log"));

    drop(home.start("--wal-dir=log --encryption-key=b.key --encryption-old-keys=a.key"));
    for name in ["data", "log"] {
        fs::rename(home.path(name), home.path("former")).unwrap();
        fs::rename(home.path(&format!("former/set-aside/{number}")), home.path(name)).unwrap();
        fs::remove_dir_all(home.path("former")).unwrap();
    }
    home.start("--wal-dir=log --encryption-key=b.key").assert_has_secrets();
}

#[test]
fn the_status_names_what_it_finds_beside_the_store() {
    let home = Home::with_keys();
    drop(home.start("").with_secrets());
    let kept = etcd::storage::datadir::set_aside(&home.path("data"), None).unwrap().unwrap();
    // A damaged store is not rewritten.
    fs::write(kept.join("member/damaged"), "a bad checksum\n").unwrap();
    let kept = kept.strip_prefix(home.path("")).unwrap().to_str().unwrap();
    let member = home.start("--encryption-key=a.key");
    assert!(member.process.output().concat().contains("set-aside/, is in plaintext"));
    let status = "etcdutl encryption status --data-dir=data --encryption-key=a.key";
    let output = home.command(status).output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    assert!(output.stdout.ends_with(format!("are not: {kept}\n").as_bytes()), "{output:?}");

    fs::rename(home.path(kept), home.path("data/backups")).unwrap();
    let output = home.command(status).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let skipped = "not checked, as it is not part of the store: \"data/backups\"\n";
    assert_eq!(String::from_utf8(output.stderr).unwrap(), skipped);
}

#[test]
fn an_endpoint_names_its_key_without_serving_metrics_and_a_proxy_names_its_member() {
    let home = Home::with_keys();
    let grpc = address::reserve().to_string();
    let urls = format!(
        "--listen-client-urls=http://{grpc} --listen-client-http-urls=http://{}",
        address::reserve()
    );
    let _member = home.start(&format!("--encryption-key=a.key {urls}"));
    let id = home.key_id("data").unwrap();
    let proxy = Proxy::start(&grpc, &[]);
    for endpoint in [&grpc, &proxy.address] {
        let line = format!("etcdctl --endpoints={endpoint} endpoint encryption");
        let output = home.command(&line).output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        assert_eq!(out, format!("{endpoint}, encrypted, {id}\n"), "{err}");
        assert_eq!(err.contains("is a proxy, so only member"), *endpoint != grpc, "{err}");
    }
}

#[test]
fn an_unusable_key_is_one_line_and_no_member_is_begun() {
    let home = Home::with_keys();
    fs::write(home.path("short.key"), "c2VjcmV0\n").unwrap();
    fs::set_permissions(home.path("b.key"), Permissions::from_mode(0o644)).unwrap();
    for (flags, expected) in [
        ("--encryption-key=none.key", "--encryption-key none.key: cannot read the master key"),
        ("--encryption-key=short.key", "expected 32 bytes in base64"),
        ("--encryption-key=/dev/zero", "expected 32 bytes in base64"),
        ("--encryption-old-keys=a.key,none.key", "--encryption-old-keys none.key: cannot read"),
        ("--encryption-key=credential:key", "add LoadCredential=key:FILE"),
        ("--encryption-key=b.key --allow-loose-modes=false", "run `chmod 600 b.key`"),
    ] {
        let error = home.refusal(flags);
        assert!(error.contains(expected) && !error.contains("c2VjcmV0"), "{flags}: {error}");
        assert!(!home.path("data/member").exists(), "{flags}");
    }
}

#[test]
fn a_misspelt_setting_starts_no_member_in_plaintext() {
    let home = Home::with_keys();
    fs::write(home.path("etcd.yml"), "encryptoin-key: a.key\n").unwrap();
    let output = home.command("etcd config check etcd.yml").output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && text.contains("correct the key to encryption-key"),
        "{text}"
    );
}

#[test]
fn a_setting_that_encrypts_nothing_gets_a_warning() {
    let home = Home::with_keys();
    for (flag, warning) in [
        ("--encryption-old-keys=a.key", "so the data will be in plaintext"),
        ("--encryption-kms-timeout=1m", "--encryption-kms-timeout changes nothing"),
    ] {
        let output = home.command(&format!("etcd config show {flag}")).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(warning), "{output:?}");
    }
}

#[test]
fn a_credential_is_the_same_key_as_its_file() {
    let home = Home::with_keys();
    let mut command = home.daemon_with("");
    command
        .env("CREDENTIALS_DIRECTORY", home.path(""))
        .env("ETCD_ENCRYPTION_KEY", "credential:a.key");
    drop(home.serving(Process::start(&mut command)).with_secrets());
    assert!(!home.exposes("data"));
    home.start("--encryption-key=a.key").assert_has_secrets();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_the_key_of_each_member_in_production() {
    let home = Home::with_keys();
    let mut cluster = Cluster::start(Plan::production()).await;
    let client = cluster.client(0);
    comes_true("a put", async || requests::try_put(&client, put_request("kept", "yes")).await.ok())
        .await;
    cluster.stop(1);
    cluster.launch_with(1, &[&format!("--encryption-key={}", home.path("a.key").display())]);
    cluster.wait_ready(1).await;
    let id = home.key_id(cluster.members[1].data().to_str().unwrap()).unwrap();
    for (member, expected) in [(0, "plaintext, -".to_owned()), (1, format!("encrypted, {id}"))] {
        let status =
            cluster.etcdctl(member, &[&["endpoint", "encryption"][..], &TIMEOUTS].concat());
        assert_eq!(status, format!("{}, {expected}\n", cluster.members[member].client_url()));
    }
    assert_eq!(requests::get(&cluster.client(1), "kept").await.as_deref(), Some("yes"));
}
