//! A secret that is given instead of the path of its file is refused, and never shown.

use std::fs;
use std::process::Command;

use crate::support::home::Home;
use crate::support::pki::Pki;
use crate::support::process::Process;

/// The contents of a master key file, of a TLS key file and of an age identity file.
fn secrets(home: &Home) -> [String; 3] {
    home.ok("etcdctl archive keygen identity");
    let pki = Pki::new();
    [home.path("a.key"), pki.file("server.key"), home.path("identity")]
        .map(|path| fs::read_to_string(path).unwrap().trim().to_owned())
}

#[track_caller]
fn assert_refuses(command: &mut Command, secret: &str) {
    let mut process = Process::start(command);
    assert!(!process.wait_end().success(), "{command:?}");
    let output = process.output().join("\n");
    assert!(output.contains("takes the path of a file"), "{command:?}: {output}");
    for line in secret.lines().filter(|line| !line.starts_with(['#', '-']) && line.len() > 8) {
        assert!(!output.contains(line), "{command:?}: {output}");
    }
}

#[test]
fn the_server_shows_no_key_from_a_flag_a_variable_or_its_file() {
    let home = Home::with_keys();
    let [master, pem, _] = &secrets(&home);
    let jwt = |method: &str, key: &str| format!("jwt,sign-method={method},priv-key={key}");
    for (flag, value, secret) in [
        ("encryption-key", master.clone(), master.as_str()),
        ("encryption-old-keys", format!("b.key,{master}"), master),
        ("key-file", pem.clone(), pem),
        ("cert-file", pem.clone(), pem),
        ("peer-key-file", pem.clone(), pem),
        ("client-key-file", pem.clone(), pem),
        ("peer-client-key-file", pem.clone(), pem),
        ("discovery-key", pem.clone(), pem),
        ("auth-token", jwt("ES256", pem), pem),
        ("auth-token", jwt("HS256", "correct horse"), "correct horse"),
    ] {
        let variable = format!("ETCD_{flag}").to_uppercase().replace('-', "_");
        assert_refuses(home.daemon_with("").env(&variable, &value), secret);
        assert_refuses(home.daemon_with("").arg(format!("--{flag}={value}")), secret);
        assert_refuses(home.command("etcd config show").env(&variable, &value), secret);
    }
    fs::write(home.path("etcd.yml"), format!("encryption-key: {master:?}\n")).unwrap();
    assert_refuses(&mut home.daemon_with("--config-file=etcd.yml"), master);
    assert_refuses(&mut home.command("etcd config check etcd.yml"), master);
    assert!(!home.path("data").exists());
}

#[test]
fn the_tools_show_no_key_from_a_flag_or_a_variable() {
    let home = Home::with_keys();
    let [master, pem, identity] = &secrets(&home);
    // A socket that does not exist, so that no command could reach a server.
    let etcdctl = "etcdctl --endpoints=unix://none.sock:0";
    let ctl = |words: &str| format!("{etcdctl} {words}");
    let proxy = "etcd grpc-proxy start --listen-addr=127.0.0.1:0 --endpoints=unix://none.sock:0";
    for (line, flag, secret) in [
        (proxy.to_owned(), "key", pem),
        (proxy.to_owned(), "key-file", pem),
        ("etcd cert verify unix://none.sock:0".to_owned(), "key", pem),
        ("etcd cert init --pki-dir=pki".to_owned(), "encryption-key", master),
        (ctl("get k"), "key", pem),
        (ctl("make-mirror unix://none.sock:0"), "dest-key", pem),
        (ctl("follow --data-dir=d"), "encryption-key", master),
        (ctl("archive verify"), "identity", identity),
        ("etcdutl snapshot status s".to_owned(), "identity", identity),
        ("etcdutl snapshot restore s".to_owned(), "encryption-old-keys", master),
    ] {
        assert_refuses(home.command(&line).arg(format!("--{flag}={secret}")), secret);
    }
    for (line, variable, secret) in [
        (ctl("get k"), "ETCDCTL_KEY", pem),
        (ctl("archive verify"), "ETCDCTL_IDENTITY", identity),
        ("etcdutl encryption status --data-dir=d".to_owned(), "ETCDUTL_ENCRYPTION_KEY", master),
    ] {
        assert_refuses(home.command(&line).env(variable, secret), secret);
    }
    let mut old = home.command(etcdctl);
    assert_refuses(old.env("ETCDCTL_API", "2").arg(format!("--key-file={pem}")).arg("ls"), pem);
    let mut old = home.command(&ctl("ls"));
    assert_refuses(old.env("ETCDCTL_API", "2").env("ETCDCTL_KEY_FILE", pem), pem);

    let mut unknown = home.command(&ctl("get k --command-timeout=1ms"));
    let output = unknown.env("ETCDCTL_KEY_FILE", pem).output().unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(log.contains("ETCDCTL_KEY_FILE=***") && !log.contains("BEGIN"), "{log}");
}
