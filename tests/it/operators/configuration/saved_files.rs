//! Files as editors save them mean the same as clean ones.

use std::fs;

use etcd::certs::Purpose;

use crate::support::command::CommandOutput;
use crate::support::home::Home;
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use etcd_base::files::saved_forms;

const TEXTS: [(&str, &str); 6] = [
    ("etcd.yml", "audit-log-output: audit.log\n"),
    ("policy.yml", "rules:\n  - record: true\n"),
    ("users.yml", "roles: {}\nusers:\n  alice: [root]\n"),
    ("root-password", "sécret\n"),
    ("passwords/alice", "密码\n"),
    ("etcdctl/config.yml", "write-out: json\n"),
];
const PEM_FILES: [&str; 6] =
    ["ca.crt", "server.crt", "server.key", "client.crt", "client.key", "list.crl"];

#[test]
fn every_kind_of_text_file_is_read_in_every_saved_form() {
    let pki = Pki::new();
    pki.issue("stolen", Purpose::Client, &[], valid());
    pki.revoke("stolen");
    let home = Home::new();
    let mut files =
        Vec::from(TEXTS.map(|(name, text)| (home.write(name, text), saved_forms(text))));
    for path in PEM_FILES.map(|name| pki.file(name)) {
        let forms = saved_forms(&fs::read_to_string(&path).unwrap());
        files.push((path, forms));
    }
    let flags = [
        format!("--config-file={}", home.path("etcd.yml").display()),
        format!("--audit-log-policy-file={}", home.path("policy.yml").display()),
        format!("--client-crl-file={}", pki.file("list.crl").display()),
        format!(
            "--auth-token=jwt,sign-method=ES256,priv-key={},pub-key={}",
            pki.file("client.key").display(),
            pki.file("client.crt").display()
        ),
        "--bcrypt-cost=4".to_owned(),
    ];
    let flags = [pki.server_flags().as_slice(), &flags].concat();
    let flags = Vec::from_iter(flags.iter().map(String::as_str));
    let password_file = home.path("root-password").display().to_string();
    for (at, (form, _)) in saved_forms("").into_iter().enumerate() {
        for (path, forms) in &files {
            fs::write(path, &forms[at].1).unwrap();
        }
        let variables = [("ETCD_ROOT_PASSWORD_FILE", password_file.as_str())];
        let mut server = Server::start_in(&Kind::Ours, "https", &flags, &variables);
        let etcdctl = |certificate: &str, line: &str| {
            let mut command = server.etcdctl(line);
            command.current_dir(home.dir()).env("XDG_CONFIG_HOME", home.dir());
            command.args(pki.client_flags(certificate));
            command
        };
        let apply = "--user=root:sécret auth apply users.yml --password-dir=passwords --yes";
        let applied = CommandOutput::run(&mut etcdctl("client", apply));
        assert_eq!(applied.code, Some(0), "{form}: {applied:?}");
        let put = CommandOutput::run(&mut etcdctl("client", "--user=alice:密码 put a b"));
        assert!(put.stdout.starts_with("{\"header\""), "{form}: {put:?}");
        let _retrying = Process::start(&mut etcdctl("stolen", "get a"));
        server.wait_rejection("revoked");
        assert!(server.home().join("audit.log").exists(), "{form}");
    }
}

#[test]
fn a_password_in_another_encoding_is_refused_and_not_shown() {
    let home = Home::new();
    let without_mark = b"h\0i\0d\0d\0e\0n\0".as_slice();
    for bytes in [b"hidden\xe9\n".as_slice(), without_mark] {
        home.write("password", bytes);
        let ended = CommandOutput::run(home.daemon().env("ETCD_ROOT_PASSWORD_FILE", "password"));
        ended.assert(1, &["ETCD_ROOT_PASSWORD_FILE", "save the file as UTF-8"]);
        assert!(!ended.stderr.contains("hidden"), "{ended:?}");
    }
}
