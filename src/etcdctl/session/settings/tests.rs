//! Tests of the precedence of settings, with files in a temporary root directory.

use std::ffi::OsString;
use std::path::Path;

use tempfile::TempDir;

use super::*;
use crate::global_flags::{COMMAND_TIMEOUT, HEX, WRITE_OUT};
use etcd_base::args::parse;
use etcd_pki::certs::{Layout, Purpose};

fn root(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    root
}

/// Resolves a command line with `$XDG_CONFIG_HOME` at `root/user`. Returns the values and the
/// `--debug` text.
fn resolve(
    root: &Path,
    line: &str,
    variables: &[(&str, &str)],
) -> Result<(Values, String), String> {
    let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();

    let mut values = parse(&words, GLOBAL).unwrap().values;
    let variables = variables.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
    let mut environment: Environment = variables.collect();
    environment.insert("XDG_CONFIG_HOME".into(), root.join("user").display().to_string());
    let settings = Settings::resolve(&mut values, &environment, root)
        .map_err(|failure| failure.message.unwrap_or_default())?;
    let shown = settings.show(&values).join("\n").replace(&root.display().to_string(), "");
    Ok((values, shown))
}

const MACHINE: &str = "etc/etcd/etcdctl.yml";
const USER_FILE: &str = "user/etcdctl/config.yml";

#[test]
fn the_source_of_highest_precedence_wins_and_debug_names_it() {
    let root = root(&[
        (
            MACHINE,
            "endpoints: [a:1, b:2]\nwrite-out: json\nkeepalive-time: 30s\ndial-timeout: 7s\n",
        ),
        (USER_FILE, "# mine\nwrite-out: fields\ndial-timeout: 8s\nhex: true\ncacert: ca.crt\n"),
    ]);
    let variables = [
        ("ETCDCTL_WRITE_OUT", "table"),
        ("ETCDCTL_DIAL_TIMEOUT", "9s"),
        ("ETCDCTL_USER", "root:secret"),
        ("ETCDCTL_PASSWORD", "secret"),
        ("ETCDCTL_KEY", ""),
        ("ETCDCTL_COMMAND_TIMEOUT", "soon"),
    ];
    let (values, shown) = resolve(root.path(), "-w simple --endpoints=c:3", &variables).unwrap();
    assert_eq!(values.get(&ENDPOINTS), ["c:3"]);
    assert!(values.get(&HEX));
    assert_eq!(values.text(&COMMAND_TIMEOUT), "5s", "what cannot be read is passed over");
    let ca = root.path().join("user/etcdctl/ca.crt").display().to_string();
    assert_eq!(values.text(&CACERT), ca, "a path in a file begins at the file");
    for line in [
        "ETCDCTL_WRITE_OUT=simple # flag --write-out",
        "ETCDCTL_DIAL_TIMEOUT=9s # environment ETCDCTL_DIAL_TIMEOUT",
        "ETCDCTL_HEX=true # file /user/etcdctl/config.yml:4",
        "ETCDCTL_KEEPALIVE_TIME=30s # file /etc/etcd/etcdctl.yml:3",
        "ETCDCTL_ENDPOINTS=[c:3] # flag --endpoints",
        "ETCDCTL_COMMAND_TIMEOUT=5s # default",
        "ETCDCTL_USER=root # environment ETCDCTL_USER",
        "ETCDCTL_PASSWORD=*** # environment ETCDCTL_PASSWORD",
    ] {
        assert!(shown.lines().any(|shown| shown == line), "{line}\n{shown}");
    }
    assert!(!shown.contains("secret"), "{shown}");
    let (values, _) = resolve(root.path(), "", &[]).unwrap();
    assert_eq!(values.get(&ENDPOINTS), ["a:1", "b:2"]);
    assert!(!values.is_given(&WRITE_OUT), "a file changes defaults");
}

#[test]
fn errors_in_settings_files_are_reported_with_their_lines() {
    let root = root(&[
        (MACHINE, "endpoint: x\nnonsense: 1\n"),
        (USER_FILE, "hex: maybe\nhex: true\nuser: [a]\ndial-timeout: 5\n"),
    ]);
    let errors = resolve(root.path(), "", &[]).unwrap_err();
    let errors = errors.replace(&root.path().display().to_string(), "");
    let lines: Vec<&str> = errors.lines().collect();
    assert_eq!(
        lines,
        [
            "/etc/etcd/etcdctl.yml:1: unknown key endpoint; did you mean endpoints?",
            "/etc/etcd/etcdctl.yml:2: unknown key nonsense",
            "/user/etcdctl/config.yml:1: hex: strconv.ParseBool: parsing \"maybe\": invalid syntax",
            "/user/etcdctl/config.yml:2: hex is given twice, first in line 1",
            "/user/etcdctl/config.yml:3: user: must be one value, not a list",
            "/user/etcdctl/config.yml:4: dial-timeout: time: missing unit in duration \"5\"",
        ]
    );
    let root = self::root(&[(USER_FILE, "[x]\n")]);
    assert!(
        resolve(root.path(), "", &[])
            .unwrap_err()
            .ends_with(":1: the file must consist of keys and values (a YAML mapping)")
    );
}

/// A root directory with empty files where `etcd cert init` puts its certificates.
fn with_certificates(more: &[(&str, &str)]) -> TempDir {
    let root = root(more);
    let layout = Layout::of(&root.path().join("etc/etcd/pki"));
    let pair = layout.pair(Purpose::Client, "admin");
    for path in [layout.root(), pair.certificate, pair.key] {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }
    root
}

#[test]
fn certificates_of_this_machine_are_used_when_nothing_else_is_said() {
    let root = with_certificates(&[]);
    let (values, shown) = resolve(root.path(), "-w json --dial-timeout=1s", &[]).unwrap();
    assert_eq!(values.get(&ENDPOINTS), ["https://localhost:2379"]);
    let key = root.path().join("etc/etcd/pki/clients/admin.key").display().to_string();
    assert_eq!(values.text(&KEY), key);
    let line = "ETCDCTL_CACERT=/etc/etcd/pki/ca.crt # follows from /etc/etcd/pki";
    assert!(shown.lines().any(|shown| shown == line), "{shown}");
    for (line, variables) in [
        ("--endpoints=localhost:2379", &[][..]),
        ("--insecure-transport", &[]),
        ("--insecure-skip-tls-verify", &[]),
        ("--cacert=/ca.crt", &[]),
        ("--discovery-srv=example.org", &[]),
        ("", &[("ETCDCTL_ENDPOINTS", "localhost:2379")]),
        ("", &[("ETCDCTL_CACERT", "/ca.crt")]),
    ] {
        let (values, _) = resolve(root.path(), line, variables).unwrap();
        assert_eq!(values.text(&CERT), "", "{line} {variables:?}");
    }
    let root = with_certificates(&[(USER_FILE, "endpoints: other:2379\n")]);
    assert_eq!(resolve(root.path(), "", &[]).unwrap().0.text(&CERT), "");
}

#[test]
fn the_server_of_this_machine_is_where_its_configuration_says() {
    let listen = "listen-client-urls: https://0.0.0.0:3379,http://127.0.0.1:1\n";
    let advertise = "advertise-client-urls: https://10.0.0.5:3379,http://10.0.0.5:1\n";
    let text = format!("{listen}{advertise}auto-tls: true\n");
    let text = text.replace("auto-tls", "client-transport-security:\n  auto-tls");
    let root = with_certificates(&[("etc/etcd/etcd.conf.yml", &text)]);
    let (values, _) = resolve(root.path(), "", &[]).unwrap();
    assert_eq!(values.get(&ENDPOINTS), ["https://10.0.0.5:3379"]);
}

#[test]
fn without_all_of_the_certificates_none_is_used() {
    let root = with_certificates(&[]);
    std::fs::remove_file(root.path().join("etc/etcd/pki/clients/admin.key")).unwrap();
    let (values, _) = resolve(root.path(), "", &[]).unwrap();
    assert_eq!((values.text(&CACERT), values.text(&ENDPOINTS)), ("", "127.0.0.1:2379"));
}

#[test]
fn variables_describe_an_archive_but_not_what_to_restore() {
    let applied = |path: &str, line: &str, variables: &[(&str, &str)]| {
        let command = crate::ETCDCTL.find(path).unwrap();
        let flags = command.all_flags();
        let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let mut values = parse(&words, &flags).unwrap().values;
        let variables = variables.iter().map(|(name, text)| (variable(name), (*text).to_owned()));
        apply_command_variables(command, &mut values, &variables.collect())
            .map_err(|e| e.message.unwrap())?;
        let given = |flag: &Spec| Some(format!("{}={}", flag.name, values.given(flag)?));
        let mut given: Vec<String> = flags.iter().filter_map(given).collect();
        given.sort();
        Ok::<_, String>(given.join(" "))
    };
    let variables = [
        ("archive", "a"),
        ("encrypt-to", "b"),
        ("flush-interval", "1000ms"),
        ("identity", "c"),
        ("scratch-dir", ""),
        ("to-revision", "5"),
    ];
    let given = |path, line| applied(path, line, &variables).unwrap();
    assert_eq!(given("archive run", "--encrypt-to=d"), "archive=a encrypt-to=d flush-interval=1s");
    assert_eq!(given("archive restore", "--to-revision=6"), "archive=a identity=c to-revision=6");
    let error = applied("archive restore", "", &variables).unwrap_err();
    assert!(error.starts_with("ETCDCTL_TO_REVISION: --to-revision is accepted only"), "{error}");
    assert_eq!(given("get", ""), "");
    let error = applied("archive run", "", &[("flush-interval", "soon")]).unwrap_err();
    assert!(error.starts_with("ETCDCTL_FLUSH_INTERVAL: invalid argument \"soon\""), "{error}");
}
