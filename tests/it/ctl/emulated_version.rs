//! `etcdctl --emulated-version`: where it is read from, and that it alone selects the layout.

use super::{ended, run};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::bare_etcdctl;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

const AT_3_7: &str = "--emulated-version=3.7";

#[test]
fn the_level_comes_from_flag_variable_or_file_and_version_reports_it() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("etcdctl/config.yml");
    std::fs::create_dir(file.parent().unwrap()).unwrap();
    let with = |text: &str, variable: &str, words: &[&str]| {
        std::fs::write(&file, text).unwrap();
        let mut command = bare_etcdctl("127.0.0.1:1");
        command.env("XDG_CONFIG_HOME", dir.path()).env("ETCDCTL_EMULATED_VERSION", variable);
        run(command.args(words))
    };
    let old = "etcdctl version: 3.5.33\nAPI version: 3.5\n";
    let new = "etcdctl version: 3.7.5\nAPI version: 3.7\n";
    let in_file = "emulated-version: 3.7\n";
    assert_eq!(with("", "", &["version"]).stdout, old);
    assert_eq!(with(in_file, "", &["version"]).stdout, new);
    assert_eq!(with(in_file, "3.5", &["version"]).stdout, old);
    assert_eq!(with("", "3.5", &["version", "--emulated-version", "3.7"]).stdout, new);
    assert!(with(in_file, "", &["--help"]).stdout.contains("\nKey-value commands\n  compaction "));
    assert!(with("", "", &["--help"]).stdout.starts_with("NAME:\n"));
    let misused = with("", "", &["get", "--bogus", AT_3_7]);
    assert!(misused.stderr.starts_with("Error: unknown flag: --bogus\nUsage:\n"), "{misused:?}");
    assert_eq!((misused.code, misused.stderr.matches("Error:").count()), (Some(1), 1));

    for (text, variable, words, origin) in [
        ("emulated-version: 3.6\n", "", &["version"][..], format!("file {}:1", file.display())),
        ("", "3.6", &["get", "a"], "environment ETCDCTL_EMULATED_VERSION".to_owned()),
        ("", "", &["get", "a", "--emulated-version=3.6"], "flag --emulated-version".to_owned()),
    ] {
        let error = format!("Error: emulated-version must be 3.5 or 3.7, not \"3.6\" ({origin})\n");
        let refused = with(text, variable, words);
        assert_eq!((refused.code, refused.stderr), (Some(128), error));
    }
}

#[test]
fn hex_prints_ids_in_hexadecimal_in_the_fields_format_at_3_7_only() {
    let server = Server::start(&Kind::Ours);
    let granted = ended(&server, &["lease", "grant", "3600"]).stdout;
    let lease = granted.split(' ').nth(1).unwrap();
    assert_eq!(ended(&server, &["put", "k", "v", "--lease", lease]).code, Some(0));
    let members = ended(&server, &["member", "list"]).stdout;
    let member = members.split(',').next().unwrap();
    for (words, name, hex) in [
        (&["get", "k"][..], "Lease", lease),
        (&["get", "k"], "MemberID", member),
        (&["lease", "list"], "ID", lease),
        (&["lease", "timetolive", lease], "ID", lease),
        (&["lease", "keep-alive", "--once", lease], "ID", lease),
        (&["member", "list"], "ID", member),
    ] {
        let decimal = u64::from_str_radix(hex, 16).unwrap().to_string();
        for (flags, id) in
            [(&["--hex", AT_3_7][..], hex), (&["--hex"], &decimal), (&[AT_3_7], &decimal)]
        {
            let out = ended(&server, &[words, flags, &["-w", "fields"]].concat()).stdout;
            assert!(out.contains(&format!("\"{name}\" : {id}\n")), "{words:?} {flags:?}: {out}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_layout_follows_the_level_of_etcdctl_and_not_that_of_the_cluster() {
    let cluster = Cluster::start(Plan::production()).await;
    let dir = tempfile::tempdir().unwrap();
    let print = |words: &[&str]| {
        eventually("a command to succeed", || {
            let mut command = bare_etcdctl(&cluster.members[0].client_url());
            command.current_dir(dir.path()).args(cluster.client_flags());
            Some(run(command.args(words)))
                .filter(|ended| ended.code == Some(0))
                .map(|ended| ended.stdout)
        })
    };
    let columns = |words: &[&str]| {
        print(words).lines().map(|line| line.split(", ").count()).collect::<Vec<_>>()
    };
    assert_eq!(columns(&["endpoint", "status", "--cluster"]), [10; 3]);
    assert_eq!(columns(&["endpoint", "status", "--cluster", AT_3_7]), [16; 3]);
    assert_eq!(columns(&["endpoint", "hashkv", "--cluster"]), [2; 3]);
    assert_eq!(columns(&["endpoint", "hashkv", "--cluster", AT_3_7]), [3; 3]);
    assert!(!print(&["endpoint", "status", "-w", "json"]).contains("dbSizeQuota"));
    let table = print(&["endpoint", "status", "-w", "table", AT_3_7]);
    assert!(table.contains("│ DOWNGRADE ENABLED │\n"), "{table}");
    assert_eq!(print(&["snapshot", "save", "s.db"]), "Snapshot saved at s.db\n");
    let saved = print(&["snapshot", "save", "s.db", AT_3_7]);
    assert_eq!(saved, "Snapshot saved at s.db\nServer version 3.7.0\n");
}
