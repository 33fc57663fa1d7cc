//! How commands find and change the settings of a service.

use std::fs;
use std::process::Command;

use super::Host;
use crate::support::command::printed;
use crate::support::reference;
use crate::support::server::{Kind, Server};

const YAML: &str = "# mine\nname: db1\nelection-timeout: 5000\nheartbeat-interval: 900\n";

/// A unit whose `etcd.conf` is YAML, and the path of that file.
fn host() -> (Host, String) {
    let host = Host::new();
    let file = host.write("etcd.conf", YAML);
    host.write("etcd.service", format!("[Service]\nExecStart=/bin/etcd --config-file {file}\n"));
    (host, file)
}

#[test]
fn a_setting_is_written_in_the_syntax_of_the_members_file() {
    let (host, file) = host();
    let setting = "auto-compaction-retention=24h";
    host.etcd(&["config", "set", setting, "--dry-run"], &[]).assert(0, &[]);
    assert_eq!(fs::read_to_string(&file).unwrap(), YAML);
    host.etcd(&["config", "set", setting], &[]).assert(0, &[]);
    let wanted = format!("{YAML}auto-compaction-retention: '24h'\n");
    assert_eq!(fs::read_to_string(&file).unwrap(), wanted);
    host.etcd(&["config", "unset", "auto-compaction-retention"], &[]).assert(0, &[]);
    assert_eq!(fs::read_to_string(&file).unwrap(), YAML);
}

/// The Go etcd reads the types of all keys before it looks at any value, such as the URL here.
#[test]
#[ignore = "needs real etcd"]
fn the_go_etcd_can_read_every_setting_that_was_written() {
    let (host, file) = host();
    let mut written = String::new();
    for flag in etcd::config::server_flags() {
        let is_written = ["1", "1s", "stderr", "TLS_AES_128_GCM_SHA256"].iter().any(|value| {
            let setting = format!("{}={value}", flag.name);
            host.etcd(&["config", "set", &setting], &[]).code == Some(0)
        });
        if is_written {
            let text = fs::read_to_string(&file).unwrap();
            let key = format!("{}:", flag.name);
            written.extend(text.split_inclusive('\n').filter(|line| line.starts_with(&key)));
            fs::write(&file, YAML).unwrap();
        }
    }
    for key in
        ["auto-compaction-retention", "log-outputs", "grpc-keepalive-timeout", "enable-pprof"]
    {
        assert!(written.contains(key), "{key} is not in {written}");
    }
    fs::write(&file, written + "listen-peer-urls: invalid\n").unwrap();
    for release in [reference::patched(), reference::newest()] {
        let output = Command::new(release.join("etcd")).args(["--config-file", &file]).output();
        let said = printed(&output.unwrap());
        assert!(said.contains("setting up listen-peer-urls"), "{said}");
    }
}

#[test]
fn a_dry_run_names_only_the_files_that_would_differ() {
    let (host, file) = host();
    for (setting, files) in
        [("election-timeout=5000", vec![]), ("election-timeout=6000", vec![&file])]
    {
        let words =
            ["config", "set", setting, "--config-file", &file, "--dry-run", "--output=json"];
        let report: serde_json::Value =
            serde_json::from_str(&host.etcd(&words, &[]).stdout).unwrap();
        assert_eq!(report["would_edit"], serde_json::json!(files), "{report}");
    }
}

#[test]
fn a_change_with_which_the_member_would_not_start_leaves_the_file_as_it_was() {
    let (host, file) = host();
    for (verb, word, code, message) in [
        ("set", "quota-backend-bytes=much", 1, "nothing was changed"),
        ("unset", "election-timeout", 1, "nothing was changed"),
        ("set", "ETCD_LOG_LEVEL=debug", 2, "did you mean log-level?"),
        ("set", "name=a\nforce-new-cluster: true", 2, "on one line"),
    ] {
        host.etcd(&["config", verb, word], &[]).assert(code, &[message]);
        assert_eq!(fs::read_to_string(&file).unwrap(), YAML, "{word}");
    }
}

#[test]
fn a_few_flags_do_not_stand_for_the_settings_of_the_service() {
    let host = Host::new();
    let data = format!("--data-dir={}/data", host.0.dir().display());
    host.write("etcd.service", format!("[Service]\nExecStart=/bin/etcd --name=db1 {data}\n"));
    for flag in [data.as_str(), "--name=db1"] {
        host.etcd(&["recover", flag, "--yes"], &[]).assert(2, &["leave the flags out"]);
    }
}

#[test]
fn a_member_is_not_pointed_away_from_its_data() {
    let host = Host::new();
    let server = Server::start(&Kind::Ours);
    let text = format!("data-dir: {}\n", server.home().join("data").display());
    let file = host.write("etcd.yml", &text);
    host.etcd(&["config", "set", "data-dir=typo", "--config-file", &file], &[])
        .assert(1, &["holds no data"]);
    assert_eq!(fs::read_to_string(&file).unwrap(), text);
}
