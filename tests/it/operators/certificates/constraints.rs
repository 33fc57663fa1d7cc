//! Name constraints, policies and critical extensions of CAs, in certificates made by OpenSSL.

use std::path::Path;

use super::algorithms::{serves, shell};
use crate::support::allowed::skip;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// The extensions of each certificate from the trusted CA down to the last CA, and those of leaves
/// that are accepted and that are refused. A semicolon and a space separate extensions.
type Case = (&'static [&'static str], &'static [&'static str], &'static [&'static str]);

/// `NC`, `SAN`, `CP` and `PC` stand for OpenSSL's long names.
const CASES: &[Case] = &[
    (
        &["NC=critical,permitted;URI:corp.test"],
        &["SAN=URI:spiffe://corp.test/app", "SAN=URI:https://u@a.CORP.test:1/,DNS:other.test", ""],
        &[
            "SAN=URI:spiffe://other.test/app",
            "SAN=URI:spiffe://corp.test/app,URI:spiffe://xcorp.test/app",
            "SAN=URI:spiffe://corp.test@other.test/corp.test",
            "SAN=URI:urn:x://corp.test",
        ],
    ),
    (
        &["", "NC=critical,excluded;URI:.corp.test"],
        &["SAN=URI:spiffe://corp.test/app"],
        &[
            "SAN=URI:spiffe://a.corp.test",
            "SAN=URI:spiffe://a.corp.test.",
            "SAN=URI:https://10.0.0.1",
        ],
    ),
    (
        &["", "NC=critical,permitted;email:corp.test,excluded;email:root@corp.test"],
        &["SAN=email:app@corp.test", "SAN=email:root@a.corp.test"],
        &["SAN=email:app@other.test", "SAN=email:root@CORP.test", "SAN=email:corp.test"],
    ),
    (
        &["NC=permitted;DNS:corp.test", "NC=excluded;DNS:db.corp.test"],
        &["SAN=DNS:corp.test,DNS:etcd-.corp.test,DNS:*.a.corp.test,IP:10.0.0.1"],
        &["SAN=DNS:localhost", "SAN=DNS:a.db.corp.test", "SAN=DNS:*.corp.test"],
    ),
    (&["NC=permitted;DNS:corp.test", "SAN=DNS:other.test"], &[], &["SAN=DNS:corp.test"]),
    (
        &["NC=critical,permitted;IP:10.0.0.0/255.0.0.0,excluded;IP:10.1.0.0/255.255.0.0"],
        &["SAN=IP:10.2.0.1"],
        &["SAN=IP:11.0.0.1", "SAN=IP:10.1.0.1", "SAN=IP:a00::1"],
    ),
    (
        &["", "NC=permitted;dirName:company,permitted;DNS:corp.test"],
        &["SAN=DNS:corp.test"],
        &["SAN=DNS:other.test"],
    ),
    (&["NC=excluded;dirName:company"], &[""], &[]),
    (&["NC=critical,permitted;dirName:company"], &[], &[""]),
    (&["", "1.2.3.4=DER:0500"], &[""], &["1.2.3.4=critical,DER:0500"]),
    (&["", "1.2.3.4=critical,DER:0500"], &[], &[""]),
    (&["1.2.3.4=critical,DER:0500"], &[], &[""]),
    (&["", "keyUsage=critical,cRLSign"], &[], &[""]),
    (&["PC=critical,requireExplicitPolicy:0", "CP=critical,1.2.1"], &["", "CP=1.2.2"], &[]),
    (
        &["", "CP=1.2.1; PC=critical,requireExplicitPolicy:1"],
        &["CP=critical,1.2.1", "CP=2.5.29.32.0"],
        &["", "CP=1.2.2"],
    ),
    (&["", "PC=critical,requireExplicitPolicy:2"], &[""], &[]),
    (
        &["", "CP=2.5.29.32.0; PC=requireExplicitPolicy:0; inhibitAnyPolicy=critical,0"],
        &["CP=1.2.1"],
        &["CP=2.5.29.32.0"],
    ),
    (
        &["", "CP=1.2.1; PC=requireExplicitPolicy:0; policyMappings=critical,1.2.1:1.2.2"],
        &["CP=1.2.2"],
        &["CP=1.2.1"],
    ),
    (
        &[
            "",
            "CP=1.2.1,1.2.3; PC=requireExplicitPolicy:0,inhibitPolicyMapping:0",
            "CP=1.2.1,1.2.3; policyMappings=1.2.1:1.2.2",
        ],
        &["CP=1.2.3"],
        &["CP=1.2.1", "CP=1.2.2"],
    ),
];

/// Writes `NAME.crt`. All certificates have the same key, and belong to the directory `company`.
fn issue(home: &Path, name: &str, issuer: Option<&str>, extensions: &str) {
    let extensions = extensions
        .replace("; ", "\n")
        .replace("NC=", "nameConstraints=")
        .replace("SAN=", "subjectAltName=")
        .replace("CP=", "certificatePolicies=")
        .replace("PC=", "policyConstraints=");
    std::fs::write(home.join("extensions"), format!("{extensions}\n[company]\nO=corp\n")).unwrap();
    let signer = issuer.map_or("-signkey key".to_owned(), |ca| format!("-CA {ca}.crt -CAkey key"));
    let script = format!(
        "openssl req -new -key key -subj /O=corp/CN={name} |
         openssl x509 -req -days 2 -set_serial 7 -extfile extensions {signer} -out {name}.crt"
    );
    shell(home, &script);
}

/// Adds the first CA of a case to the file `trusted`, and returns the name of its last CA.
fn issue_cas(home: &Path, case: usize, cas: &[&str]) -> String {
    let mut issuer = None;
    for (depth, extensions) in cas.iter().enumerate() {
        let name = format!("ca{case}-{depth}");
        issue(home, &name, issuer.as_deref(), &format!("basicConstraints=CA:TRUE; {extensions}"));
        issuer = Some(name);
    }
    shell(home, &format!("cat ca{case}-0.crt >> trusted; cat ca{case}-*.crt > chain{case}"));
    issuer.unwrap()
}

fn run_cases(kind: &Kind) -> Option<Server> {
    if std::process::Command::new("openssl").arg("version").output().is_err() {
        skip("there is no openssl");
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path();
    shell(home, "openssl ecparam -name prime256v1 -genkey -noout -out key");
    issue(home, "server", None, "SAN=IP:127.0.0.1");
    let issuers: Vec<_> =
        CASES.iter().enumerate().map(|(case, (cas, ..))| issue_cas(home, case, cas)).collect();
    let files = [("cert", "server.crt"), ("key", "key"), ("trusted-ca", "trusted")];
    let flags = files.map(|(flag, file)| format!("--{flag}-file={}", home.join(file).display()));
    let server =
        Server::start_with(kind, "https", &[&flags[0], &flags[1], &flags[2], "--client-cert-auth"]);
    let mut wrong = Vec::new();
    for (case, (cas, accepted, refused)) in CASES.iter().enumerate() {
        let options = format!("-no-CAfile -key key -cert leaf.crt -cert_chain chain{case}");
        for leaf in accepted.iter().chain(*refused) {
            issue(home, "leaf", Some(&issuers[case]), leaf);
            if serves(&server, home, &options) != accepted.contains(leaf) {
                wrong.push((cas, leaf));
            }
        }
    }
    assert!(wrong.is_empty(), "judged wrongly: {wrong:#?}");
    Some(server)
}

#[test]
fn the_constraints_of_a_ca_are_enforced_and_a_refusal_has_the_name() {
    let Some(mut server) = run_cases(&Kind::Ours) else { return };
    server.process.wait_line("the reason", |line| {
        line.contains(r#"URI \"spiffe://other.test/app\" is not permitted"#).then_some(())
    });
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_accepts_and_refuses_the_same() {
    run_cases(&Kind::Reference(reference::newest()));
}
