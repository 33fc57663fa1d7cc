//! `etcd config` on a host with the packaged unit.

use super::Host;

/// A host with the packaged unit, in which `/etc/etcd` is replaced by the host's directory.
fn installed(variables: &str) -> (Host, String) {
    let host = Host::new();
    let unit =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/systemd/etcd.service"))
            .unwrap();
    let folder = host.0.dir().display().to_string();
    host.write(
        "etcd.service",
        unit.replace("/etc/etcd", &folder).replace("/var/lib/etcd", &folder),
    );
    // The directories that this one stands for are not in the unit's private /tmp.
    host.write("etcd.service.d/host.conf", format!("[Service]\nBindPaths={folder}\n"));
    host.write("etcd.conf", variables);
    (host, folder)
}

#[test]
fn config_show_has_the_settings_of_the_service_with_their_origins() {
    let (host, folder) = installed(
        "#ETCD_NAME=no\nETCD_NAME=\"db1\"\nETCD_MAX_TXN_OPS = 7 \nETCD_INITIAL_CLUSTER_TOKEN='a#'\"b\\\nc\"\n\
         MORE=--snapshot-count 5\n",
    );
    host.write(
        "etcd.service.d/override.conf",
        "[Service]\nEnvironment=ETCD_MAX_TXN_OPS=1 \"ETCD_LOG_LEVEL=warn\"\nExecStart=\n\
         ExecStart=/usr/bin/etcd $MORE \\\n  --wal-dir=/wal/${ETCD_NAME}\n",
    );
    let shown = host.etcd(&["config", "show"], &[]);
    for (name, row) in [
        ("name", format!("db1 environment ETCD_NAME in {folder}/etcd.conf:2")),
        ("max-txn-ops", format!("7 environment ETCD_MAX_TXN_OPS in {folder}/etcd.conf:3")),
        ("initial-cluster-token", "a#bc environment".to_owned()),
        (
            "log-level",
            format!("warn environment ETCD_LOG_LEVEL in {folder}/etcd.service.d/override.conf:2"),
        ),
        ("require-tls", format!("true environment ETCD_REQUIRE_TLS in {folder}/etcd.service:")),
        ("listen-client-urls", "https://localhost:2379 follows from --pki-dir".to_owned()),
        ("snapshot-count", "5 flag".to_owned()),
        ("wal-dir", "/wal/db1 flag".to_owned()),
    ] {
        assert!(shown.row(name).starts_with(&row), "{name}: {}", shown.row(name));
    }
    // With a variable of its own, the command describes that configuration instead of the
    // service's.
    let own = host.etcd(&["config", "show"], &[("ETCD_NAME", "own")]);
    own.assert(0, &["etcd.service are not shown, because ETCD_NAME is given"]);
    assert_eq!((own.value("name"), own.value("require-tls")), ("own".into(), "false".into()));
}

#[test]
fn config_check_knows_the_variables_that_the_service_has_beside_the_file() {
    let (host, folder) = installed("ETCD_CONFIG_FILE=etcd.yml\nETCD_DATA_DIR=new\n");
    host.write("old/member/data", "");
    host.write("etcd.yml", "data-dir: old");
    host.check(&[]).assert(1, &[&format!("ETCD_DATA_DIR in {folder}/etcd.conf:2")]);
    host.etcd(&["config", "check"], &[]).assert(1, &["remove the variable"]);
    // The packages read these notes when they replace a Go etcd.
    let file = format!("\nnote: loaded server configuration from {folder}/etcd.yml\n");
    let directory = format!("; relative paths begin at {folder}\n");
    host.etcd(&["config", "show"], &[]).assert(1, &["remove the variable", &file, &directory]);
    host.write("other.yml", "data-dir: old");
    host.etcd(&["config", "check", "other.yml"], &[]).assert(0, &[]);
}

#[test]
fn the_variables_of_the_packaged_unit_contradict_no_file() {
    let (host, _) = installed("ETCD_CONFIG_FILE=etcd.yml\n");
    host.write("old/member/data", "");
    host.write(
        "etcd.yml",
        "data-dir: old\nrequire-tls: true\npki-dir: own\nallow-loose-modes: true\n\
         client-transport-security: {auto-tls: true, client-cert-auth: true, trusted-ca-file: ca}\n",
    );
    assert_eq!(host.etcd(&["config", "show"], &[]).value("data-dir"), "old");
}

#[test]
fn a_variable_that_the_command_uses_is_not_called_unrecognized() {
    let (host, _) = installed("ETCD_OPTS=--data-dir=data\nETCD_OPTIONS=\nETCD_NAEM=db1\n");
    for (command, is_misspelt) in [
        ("/usr/bin/etcd $ETCD_OPTS $ETCD_OPTIONS", true),
        ("/usr/bin/etcd ${ETCD_OPTS} --name=${ETCD_NAEM}", false),
        ("/usr/local/bin/script", false),
    ] {
        let drop_in = format!("[Service]\nExecStart=\nExecStart={command}\n");
        host.write("etcd.service.d/override.conf", drop_in);
        for word in ["show", "check"] {
            let said = host.etcd(&["config", word], &[]).stderr;
            assert!(!said.contains("ETCD_OPT"), "{command}: {said}");
            assert_eq!(said.contains("ETCD_NAEM"), is_misspelt, "{command}: {said}");
        }
    }
    // The server itself sees only the expanded command line.
    let variables = [("ETCD_OPTS", "--name 'a' --pre-vote=true"), ("ETCD_PRE_VOT", "true")];
    let shown = host.etcd(&["config", "show", "--name", "a", "--pre-vote=true"], &variables);
    shown.assert(0, &["ETCD_PRE_VOT;"]);
    assert!(!shown.stderr.contains("ETCD_OPTS"), "{shown:?}");
}

#[test]
fn config_check_takes_the_environment_file_or_nothing_for_the_service() {
    let (host, folder) = installed("ETCD_NAME=db1\n");
    let file = format!("{folder}/etcd.conf");
    for words in [["config", "check"].as_slice(), &["config", "check", &file]] {
        host.write("etcd.conf", "ETCD_NAME=db1\n");
        host.etcd(words, &[]).assert(0, &[]);
        host.write("etcd.conf", "ETCD_HEARTBEAT_INTERVAL=soon\nETCD_NAEM=db1\n");
        host.etcd(words, &[]).assert(1, &["soon", "ETCD_NAEM"]);
    }
}

#[test]
fn config_check_and_set_foresee_a_directory_in_the_private_tmp() {
    const PRIVATE: &str = "is in a private temporary directory of etcd.service";
    let (host, _) = installed("ETCD_CONFIG_FILE=etcd.yml\nETCD_REQUIRE_TLS=false\nETCD_PKI_DIR=\n");
    let check = || host.etcd(&["config", "check", "etcd.yml"], &[]);
    host.write("etcd.yml", "name: a\n");
    host.etcd(&["config", "set", "data-dir=/var/tmp/data"], &[]).assert(1, &[PRIVATE]);
    check().assert(0, &[]);

    host.write("etcd.yml", "data-dir: /var/tmp/data\nwal-dir: /tmp/wal\n");
    check().assert(1, &["the data directory /var/tmp/data is", "the WAL directory /tmp/wal is"]);
    for cure in ["PrivateTmp=false", "BindPaths=/var/tmp/data -/srv/wal:/tmp/wal:norbind"] {
        host.write("etcd.service.d/override.conf", format!("[Service]\n{cure}\n"));
        check().assert(0, &[]);
    }
    host.write("etcd.service.d/override.conf", "");
    host.etcd(&["config", "set", "wal-dir=/srv/wal"], &[]).assert(0, &[]);
}

#[test]
fn config_set_warns_of_a_memory_limit_without_a_unit() {
    let (host, _) = installed("");
    host.etcd(&["config", "set", "memory-limit=2048"], &[]).assert(0, &["write it with a unit"]);
}

#[test]
fn plaintext_under_the_unit_names_the_variable_that_allows_it() {
    let old = "ETCD_LISTEN_CLIENT_URLS=http://localhost:2379\nETCD_ADVERTISE_CLIENT_URLS=http://localhost:2379\n";
    let (host, _) = installed(old);
    let refused = host.etcd(&["config", "show"], &[]);
    refused.assert(1, &["set ETCD_REQUIRE_TLS=false and an empty ETCD_PKI_DIR"]);
    assert!(!refused.stderr.contains("--require-tls"), "{refused:?}");
    host.write("etcd.conf", format!("{old}ETCD_REQUIRE_TLS=false\nETCD_PKI_DIR=\n"));
    assert_eq!(
        host.etcd(&["config", "show"], &[]).value("listen-peer-urls"),
        "http://localhost:2380"
    );
}

#[test]
fn one_plaintext_url_costs_no_other_port_its_tls() {
    let assert_has_tls = |host: &Host, folder: &str| {
        let shown = host.etcd(&["config", "show"], &[]);
        assert_eq!(shown.value("cert-file"), format!("{folder}/pki/server.crt"));
        assert_eq!(shown.value("peer-cert-file"), format!("{folder}/pki/peer.crt"));
        assert_eq!(shown.value("client-cert-auth"), "true");
    };
    let (host, folder) = installed("ETCD_LISTEN_METRICS_URLS=http://127.0.0.1:2381\n");
    assert_has_tls(&host, &folder);
    for setting in [
        "ETCD_LISTEN_METRICS_URLS=http://0.0.0.0:2381\n",
        "ETCD_LISTEN_CLIENT_URLS=https://localhost:2379,http://127.0.0.1:4001\n\
         ETCD_ADVERTISE_CLIENT_URLS=https://localhost:2379\n",
    ] {
        let (host, folder) = installed(setting);
        let file = host.write("etcd.conf.yml", "require-tls: true\n");
        let refused = host.etcd(&["config", "show"], &[]);
        refused.assert(1, &["run `etcd config set require-tls=false`)", "anyone who can reach"]);
        host.etcd(&["config", "set", "require-tls=false"], &[]).assert(0, &[]);
        host.etcd(&["config", "check", &file], &[]).assert(0, &[]);
        assert_has_tls(&host, &folder);
    }
}

#[test]
fn environment_files_are_found_and_read_as_systemd_does() {
    let (host, folder) =
        installed("\u{feff}ETCD_NAME=a\rexport ETCD_NAME=b\rETCD_WAL_DIR=/w # fast\r");
    let unit = format!("[Service]\nEnvironmentFile=-{folder}/c?nf.d/[0-9]*.conf\n");
    host.write("etcd.service.d/more.conf", unit);
    for name in ["1.conf", "20.conf", "3.conf.bak", "x.conf"] {
        host.write(&format!("conf.d/{name}"), format!("ETCD_DATA_DIR=/{name}\n"));
    }
    let shown = host.etcd(&["config", "show"], &[]);
    shown.assert(
        0,
        &[
            "byte order mark",
            "etcd.conf:2: systemd ignores",
            "etcd.conf:3: ETCD_WAL_DIR has a comment",
        ],
    );
    assert_eq!([shown.value("name"), shown.value("data-dir")], ["default", "/20.conf"]);
    host.etcd(&["config", "show"], &[("ETCD_NAME", "a # b")]).assert(0, &["has a comment"]);
    host.show("name: \u{201c}a\u{201d}\nhost-whitelist:\n- a\n  b\n", &[])
        .assert(0, &["a curly quote", "etcd.yml:3: several list items"]);
}
