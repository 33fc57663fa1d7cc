use super::*;

fn values(text: &str) -> Vec<(&'static str, String)> {
    let contents = parse("f", text);
    assert!(contents.errors.is_empty(), "{:?}", contents.errors);
    contents.entries.iter().map(|entry| (entry.key, settings::display(entry))).collect()
}

/// The errors that `etcd config check` reports for `text`.
fn errors(text: &str) -> Vec<String> {
    let contents = parse("f", text);
    [contents.errors, contents.ignored].concat()
}

#[test]
fn only_comments_may_be_in_another_encoding() {
    let contents = parse_bytes("f", b"# \xd6\xd0\nname: x # \xce\xc4\n");
    assert!(contents.errors.is_empty(), "{:?}", contents.errors);
    assert_eq!(settings::display(&contents.entries[0]), "x");
    let errors = parse_bytes("f", b"name: 'x # \xce\xc4'\n").errors;
    assert_eq!(errors, ["f: the value of name is not UTF-8; save the file as UTF-8"]);
    assert!(!parse_bytes("f", b"\xff\xfen\0a").errors.is_empty());
}

#[test]
fn keys_of_every_etcd_version_are_accepted_in_any_case() {
    for (text, name, displayed) in [
        ("name: x", "name", "x"),
        ("Name: 123", "name", "123"),
        ("client-transport-security:\n  cert-file: /c", "cert-file", "/c"),
        ("client-transport-security: {client-cert-auth: yes}", "client-cert-auth", "true"),
        ("peer-transport-security:\n  allowed-cn: [a, b]", "peer-cert-allowed-cn", "a,b"),
        ("ClientTLSInfo: {CRLFile: /r}", "client-crl-file", "/r"),
        ("SocketOpts: {ReusePort: true}", "socket-reuse-port", "true"),
        ("socket-options: {reuse-port: true}", "socket-reuse-port", "true"),
        ("experimental-snapshot-catch-up-entries: 7", "snapshot-catchup-entries", "7"),
        ("experimental-watch-progress-notify-interval: 5s", "watch-progress-notify-interval", "5s"),
        ("experimental-enable-lease-checkpoint: true", "LeaseCheckpoint", "true"),
        ("discovery-config: {client: {secure: {cert: /c}}}", "discovery-cert", "/c"),
    ] {
        assert_eq!(values(text), [(name, displayed.to_owned())], "{text}");
    }
}

#[test]
fn values_are_read_as_etcd_reads_them_and_a_little_more() {
    for (text, displayed) in [
        ("grpc-keepalive-min-time: 5000000000", "5s"),
        ("grpc-keepalive-min-time: 5s", "5s"),
        ("grpc-keepalive-min-time: 0", "0s"),
        ("listen-client-urls: http://b:1,http://a:1", "http://a:1,http://b:1"),
        ("listen-client-urls: [http://b:1]", "http://b:1"),
        ("log-outputs: [stderr]", "stderr"),
        ("log-outputs: stderr,/f", "stderr,/f"),
        ("auto-compaction-retention: 1", "1"),
        ("election-timeout: \"5000\"", "5000"),
        ("pre-vote: off", "false"),
        ("listen-metrics-urls: \"\"", ""),
        // Configuration templates write large integers as floats.
        ("quota-backend-bytes: 8.589934592e+09", "8589934592"),
        ("max-txn-ops: 1000.0", "1000"),
        ("grpc-keepalive-min-time: 5e+09", "5s"),
    ] {
        let values = values(text);
        assert_eq!(
            values.iter().map(|(_, displayed)| displayed.as_str()).collect::<Vec<_>>(),
            [displayed],
            "{text}"
        );
    }
    assert_eq!(values("name:\nwal-dir: ~\nclient-transport-security:\n"), []);
    let half = "f:1: max-txn-ops: invalid value \"1000.5\": parse error";
    assert_eq!(errors("max-txn-ops: 1000.5"), [half]);
}

#[test]
fn an_empty_text_keeps_the_default_where_etcd_keeps_it() {
    for key in [
        "listen-client-urls",
        "listen-peer-urls",
        "advertise-client-urls",
        "cors",
        "initial-cluster-state",
        "proxy",
        "discovery-fallback",
        "v2-deprecation",
    ] {
        assert_eq!(values(&format!("{key}: \"\"")), [], "{key}");
    }
    assert_eq!(values("listen-client-urls: []"), []);
    // For a text setting, the empty string is a value.
    assert_eq!(values("initial-cluster-token: \"\""), [("initial-cluster-token", String::new())]);
}

#[test]
fn keys_of_older_versions_count() {
    let old = "debug: false\nlog-package-levels:\nlog-output: stderr\n\
               client-transport-security:\n  ca-file: ''\n";
    assert_eq!(values(old), [("debug", "false".to_owned()), ("log-output", "stderr".to_owned())]);
    let secured = errors("client-transport-security:\n  ca-file: /c");
    assert!(secured[0].contains("trusted-ca-file and client-cert-auth: true"), "{secured:?}");
}

#[test]
fn an_unknown_key_is_reported_with_its_line_and_a_suggestion() {
    for (text, expected) in [
        (
            "name: x\nclient-transport-security:\n  client-cert-auht: true",
            "f:3: unknown key client-transport-security.client-cert-auht; did you mean \
             client-transport-security.client-cert-auth? (the key may be a security setting, so the \
             server refuses to start: correct the key to client-transport-security.client-cert-auth)",
        ),
        (
            "lisen-client-urls: x",
            "f:1: unknown key lisen-client-urls; did you mean listen-client-urls?",
        ),
        (
            "cert-file: x",
            "f:1: unknown key cert-file; did you mean client-transport-security.cert-file?",
        ),
        (
            "client-transport-securty: {}",
            "f:1: unknown key client-transport-securty; did you mean client-transport-security?",
        ),
        ("zzzzzzzzzzzzzzzzzz: 1", "f:1: unknown key zzzzzzzzzzzzzzzzzz"),
        (
            "raft-read-timeout: 5s",
            "f:1: raft-read-timeout cannot be set in the file; use --raft-read-timeout",
        ),
        ("LeaseCheckpoint: true", "f:1: unknown key LeaseCheckpoint"),
    ] {
        assert_eq!(errors(text), [expected], "{text}");
    }
}

#[test]
fn all_errors_of_a_file_are_reported_at_once() {
    let text = "name: x\nname: y\nelection-timeout: abc\npeer-transport-security: 1\n\
                log-outputs: {a: b}\nname2:\n  - [\n";
    assert_eq!(errors(text).len(), 1, "syntax comes first");
    let text = text.trim_end_matches("name2:\n  - [\n");
    assert_eq!(
        errors(text),
        [
            "f:3: election-timeout: invalid value \"abc\": parse error",
            "f:4: peer-transport-security must be a section of keys and values",
            "f:5: log-outputs: expected a value, found a section",
            "f:1: name is given twice; the value on line 2 is used",
        ]
    );
}

#[test]
fn a_missing_file_gets_the_error_text_of_etcd() {
    assert_eq!(read("/nope.yml").errors, ["open /nope.yml: no such file or directory"]);
    assert_eq!(read("/").errors, ["read /: is a directory"]);
    assert_eq!(errors("- a\n- b"), ["f:1: the file must consist of keys and values"]);
}
