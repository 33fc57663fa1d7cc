//! Configuration files, and variables beside them.

use std::process::Command;

use super::Host;
use crate::support::command::CommandOutput;
use crate::support::pki::Pki;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};

#[test]
fn ignored_keys_are_warnings_for_a_server_and_errors_for_the_check() {
    let host = Host::new();
    for (text, warning) in [
        ("nmae: x", "etcd.yml:1: unknown key nmae; did you mean name?"),
        ("raft-read-timeout: 5s", "cannot be set in the file"),
        ("name: a\nname: b", "etcd.yml:1: name is given twice; the value on line 2 is used"),
        ("name: a\n---\nname: b", "etcd.yml:3: only the first YAML document counts"),
        ("peer-transport-security: {peer-client-cert-auth: false}", "unknown key"),
        ("peer-transport-security: {ca-file: /a, trusted-ca-file: /b}", "ca-file"),
        ("client-transport-security: {client-cert-aut: true, trusted-ca-file: /b}", "unknown key"),
        ("x-tls: &tls {trusted-ca-file: /b}\npeer-transport-security: *tls", "unknown key x-tls"),
    ] {
        host.show(text, &[]).assert(0, &["warning: ", warning]);
        host.check(&[]).assert(1, &["fault: ", warning]);
    }
}

#[test]
fn an_ignored_security_key_is_applied() {
    let host = Host::new();
    for (text, setting, value) in [
        ("peer-transport-security: {peer-client-cert-auth: true}", "peer-client-cert-auth", "true"),
        ("peer-transport-security: {peer-trusted-ca-file: /a}", "peer-trusted-ca-file", "/a"),
        ("peer-transport-security: {ca-file: /a}", "peer-trusted-ca-file", "/a"),
        (
            "peer-transport-security: {ca-file: /a, trusted-ca-file: /b}",
            "peer-trusted-ca-file",
            "/b",
        ),
        ("peer-cert-allowed-cn: a", "peer-cert-allowed-cn", "a"),
        ("client-transport-security: {crl-file: /r}", "client-crl-file", "/r"),
        ("client-transport-security: {tls-min-version: TLS1.3}", "tls-min-version", "TLS1.3"),
        (
            "client_cert_auth: yes\nclient-transport-security: {client-cert-auth: no}",
            "client-cert-auth",
            "true",
        ),
        (
            "client-transport-security: {trusted-ca-file: /a}\nclient-transport-security: {}",
            "trusted-ca-file",
            "/a",
        ),
    ] {
        assert_eq!(host.show(text, &[]).value(setting), value, "{text}");
    }
    for text in [
        "client-transport-securty: {client-cert-auth: true}",
        "peer-transport-security: {trusted-ca-fiel: /a}",
        "peer-transport-security:\n\u{a0}\u{a0}client-cert-auth: true",
        "name: a\n---\nclient-transport-security:\n  client-cert-auth: true",
    ] {
        host.show(text, &[]).assert(1, &["security"]);
    }
}

#[test]
fn a_server_with_an_ignored_ca_file_demands_certificates_with_the_allowed_name() {
    let host = Host::new();
    let pki = Pki::new();
    let [cert, key, ca] =
        ["server.crt", "server.key", "ca.crt"].map(|name| pki.file(name).display().to_string());
    pki.issue("other", etcd::certs::Purpose::Client, &[], crate::support::pki::valid());
    let text = format!(
        "client-transport-security:\n  cert-file: {cert}\n  key-file: {key}\n  ca-file: {ca}\n  \
         allowed-cn: [client]\n"
    );
    let file = format!("--config-file={}", host.write("etcd.yml", text));
    let mut server = Server::start_with(&Kind::Ours, "https", &[&file]);
    let is_warning = |line: &str| line.contains(r#""level":"warn""#) && line.contains("etcd.yml:4");
    server.process.wait_line("the warning", |line| is_warning(line).then_some(()));
    let get = |flags: &[String], timeout: &str| {
        let mut command = Kind::Ours.command("etcdctl");
        command.args(["--endpoints", &server.url(), "get", "a"]).args(flags);
        CommandOutput::run(command.args(["--dial-timeout", timeout, "--command-timeout", timeout]))
            .code
    };
    assert_eq!(get(&pki.client_flags("client"), "60s"), Some(0));
    assert_eq!(get(&pki.client_flags("other"), "500ms"), Some(1));
    assert_eq!(get(&[format!("--cacert={ca}")], "500ms"), Some(1));
}

/// YAML files that etcd accepts, all of which set the name to `x`.
const YAML: &[&str] = &[
    "name:\tx\nmax-txn-ops:\t\t7\npeer-transport-security:\t\n  auto-tls:\tfalse\n",
    "name: x\n---\n",
    "name: x\n---\nname: z\n",
    "name: x\n---\n[ }\n",
    "name: x\n...\nmore\n",
    "name: z\nname: x\n",
    "name: x\nName: z\n",
    "base: &base {name: x}\n<<: *base\n",
    "<<: {name: z}\nname: x\n",
    "name: z\n<<: [{name: x}, {name: w}]\n",
    "name: x\nclient-transport-security: &tls\n  auto-tls: false\npeer-transport-security: *tls\n",
    "name: x\npre-vote: y\nenable-pprof: N\nmax-txn-ops: +1__000_\n",
    "name: x\nlog-outputs: [\nstderr\n]\n",
    "name: x\npeer-transport-security:\n  allowed-cn: [\n  a,\n b\n]\n",
    "name: x\ninitial-cluster-token: 'a''s,\nb'\n",
    "name: x\ninitial-cluster-token: \"a\\'s,\\\n\tb\"\n",
    "name: 'x'# comment\nlog-outputs: [stderr]# comment\n",
    "name: !!binary eA==\n",
    "name: x\u{85}max-txn-ops: 7\u{2028}pre-vote: true\r\n",
    "name: x\nenable-log-rotation: true\nlog-outputs: [stderr, log]\nlog-rotation-config-json: '{\"MaxSize\": 1, \"more\": 2}'\n",
];

/// [`YAML`] with free ports, and one text in each encoding.
fn files() -> Vec<Vec<u8>> {
    let urls = ["listen-client-urls", "advertise-client-urls", "listen-peer-urls"];
    let urls = urls.map(|key| format!("{key}: http://127.0.0.1:0\n")).concat();
    let mut files: Vec<Vec<u8>> = YAML.iter().map(|text| format!("{urls}{text}").into()).collect();
    let marked = format!("\u{feff}{urls}name: x\n");
    files.push(marked.encode_utf16().flat_map(u16::to_le_bytes).collect());
    files.push(marked.encode_utf16().flat_map(u16::to_be_bytes).collect());
    files.push(marked.into());
    files
}

#[test]
fn the_yaml_of_etcd_is_read() {
    let host = Host::new();
    for file in files() {
        assert_eq!(host.show(&file, &[]).value("name"), "x", "{}", String::from_utf8_lossy(&file));
    }
    let shown =
        host.show("name:\tx\nlog-outputs: [\nstdout\n]\ninitial-cluster-token: 'a\nb'\n---\n", &[]);
    assert_eq!(shown.row("initial-cluster-token"), "a b file etcd.yml:5");
    host.check(&[]).assert(0, &[]);
    host.show("name: x\nlog-outputs: [stderr\npre-vote: true\n", &[])
        .assert(1, &["this is not YAML"]);
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_reads_the_same_yaml() {
    for file in files() {
        let host = Host::new();
        let mut command = Command::new(reference::folder().join("etcd"));
        command
            .current_dir(host.0.dir())
            .env_clear()
            .arg("--config-file")
            .arg(host.write("etcd.yml", &file));
        let is_start = |line: &str| line.contains("starting an etcd server");
        let line = Process::start(&mut command)
            .wait_line("its start", |line| is_start(line).then(|| line.to_owned()));
        assert!(line.contains(r#""name":"x""#), "{}: {line}", String::from_utf8_lossy(&file));
    }
}

#[test]
fn errors_name_their_cause() {
    let host = Host::new();
    for (text, code, cause) in [
        ("name: a,b", 1, "(file etcd.yml:1) contains ','"),
        ("name: a=b", 1, "(file etcd.yml:1) contains '='"),
        ("initial-cluster-state: NEW", 1, "must be one of: new, existing"),
        ("pre-vote: true\nname:\u{a0}x\nwal-dir: w", 1, "line 2 contains a no-break space"),
        ("name:\u{a0}x", 1, "line 1 contains a no-break space"),
        ("peer-transport-security:\n  auto-tls:\u{a0}true", 1, "a no-break space"),
        ("pre-vote: true\u{a0}", 1, "a no-break space"),
        ("\u{a0}name: x", 0, "a no-break space"),
        (
            "data-dir: d\u{200b}",
            0,
            "data-dir (file etcd.yml:1) contains an invisible character (U+200B)",
        ),
    ] {
        host.show(text, &[]).assert(code, &[cause]);
    }
    host.etcd(&["config", "show", "--name\u{a0}x"], &[]).assert(2, &["a no-break space"]);
    host.etcd(&["config", "show", "\u{a0}--name=x"], &[]).assert(1, &["a no-break space"]);
}

#[test]
fn a_variable_that_weakens_the_tls_of_the_file_is_refused() {
    let host = Host::new();
    let text = "listen-client-urls: https://127.0.0.1:2379\nadvertise-client-urls: https://127.0.0.1:2379\n\
                client-transport-security: {auto-tls: true, client-cert-auth: true}\n\
                peer-transport-security: {allowed-cn: [a, b]}\ntls-min-version: TLS1.3\n";
    for (name, value, overridden) in [
        (
            "ETCD_LISTEN_CLIENT_URLS",
            "http://127.0.0.1:2379",
            "https://127.0.0.1:2379 (file etcd.yml:1)",
        ),
        (
            "ETCD_LISTEN_CLIENT_HTTP_URLS",
            "http://127.0.0.1:1",
            "https://127.0.0.1:2379 (file etcd.yml:1)",
        ),
        ("ETCD_CLIENT_CERT_AUTH", "false", "true (file etcd.yml:3)"),
        ("ETCD_PEER_CERT_ALLOWED_CN", "a,c", "a,b (file etcd.yml:4)"),
        ("ETCD_TLS_MIN_VERSION", "TLS1.2", "TLS1.3 (file etcd.yml:5)"),
    ] {
        let line = format!("{value} (environment {name}) overrides {overridden}");
        host.show(text, &[(name, value)]).assert(1, &[&line, "remove the variable;"]);
        host.check(&[(name, value)]).assert(1, &[&line]);
    }
    let harmless =
        [("ETCD_LISTEN_CLIENT_URLS", "https://127.0.0.1:1"), ("ETCD_PEER_CERT_ALLOWED_CN", "a")];
    host.show(text, &harmless).assert(0, &[]);
}

#[test]
fn a_variable_that_leaves_the_data_of_the_file_is_refused() {
    let host = Host::new();
    let elsewhere = [("ETCD_DATA_DIR", "new")];
    host.show("data-dir: old", &elsewhere).assert(0, &[]);
    host.write("old/member/data", "");
    let parts = ["new (environment ETCD_DATA_DIR)", "overrides old (file etcd.yml:1)"];
    host.show("data-dir: old", &elsewhere).assert(1, &parts);
    host.check(&elsewhere).assert(1, &parts);
    host.etcd(&["--config-file=etcd.yml"], &elsewhere).assert(1, &parts);
    assert!(!host.0.path("new").exists());
    // A flag is deliberate, unless it only passes the variable on, as in the unit of CentOS.
    let with_flag =
        |flag| host.etcd(&["config", "show", "--config-file=etcd.yml", flag], &elsewhere);
    with_flag("--data-dir=other").assert(0, &[]);
    with_flag("--data-dir=new").assert(1, &["remove the variable and the flag --data-dir"]);
    host.write("new/member/data", "");
    host.check(&elsewhere).assert(0, &[]);
    host.write("a.etcd/member/data", "");
    host.show("name: a", &[("ETCD_NAME", "b")]).assert(1, &["b.etcd (environment ETCD_NAME)"]);
    // The member file keeps the data directory when the name changes.
    let data = host.0.path("a.etcd");
    let record = serde_json::json!({"data-dir": data, "cluster": "1", "member": "1",
        "history": "1", "name": "a", "members": []});
    let record = host.write("member.json", record.to_string());
    host.show("name: a", &[("ETCD_NAME", "b"), ("ETCD_MEMBER_FILE", &record)]).assert(0, &[]);
}

#[test]
fn the_file_that_etcd_cert_writes_allows_no_plaintext_from_a_variable() {
    let host = Host::new();
    host.etcd(&["cert", "init", "--pki-dir=pki", "--config-out=etcd.yml"], &[]).assert(0, &[]);
    let plaintext = [("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:2379")];
    let shown = host.etcd(&["config", "show", "--config-file=etcd.yml"], &plaintext);
    shown.assert(1, &["(environment ETCD_LISTEN_CLIENT_URLS), but require-tls (file etcd.yml:"]);
}
