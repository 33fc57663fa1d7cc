//! Which role a client's certificate gets, and that it keeps it.

use std::fs;

use etcd::certs::{CertificateInfo, CertificateRole, certificates_in};
use serde_json::{Value, json};

use crate::audit::line;
use crate::cert::machines::assert_refused;
use crate::cert::{CertDir, enrol};
use crate::support::command::CommandOutput;
use CertificateRole::{Administrator, Application, Monitor};

impl CertDir {
    /// Runs `etcd cert` with the words of `line`.
    fn run_line(&self, line: &str) -> CommandOutput {
        self.run(&Vec::from_iter(line.split(' ')))
    }

    /// The first certificate in a file below the working directory.
    fn leaf(&self, file: &str) -> CertificateInfo {
        certificates_in(&self.home.path(file)).remove(0)
    }

    pub(super) fn role_of(&self, client: &str) -> CertificateRole {
        self.leaf(&format!("pki/clients/{client}.crt")).role().unwrap()
    }
}

/// The `client_role` of the entry of a JSON list whose `field` has this value.
fn listed_role<'a>(list: &'a Value, field: &str, value: &str) -> &'a Value {
    &list.as_array().unwrap().iter().find(|entry| entry[field] == value).unwrap()["client_role"]
}

#[test]
fn the_role_is_shown_and_outlasts_every_local_renewal() {
    let certs = CertDir::ready();
    let clients = [("shop", Application), ("prometheus", Monitor), ("alice", Administrator)];
    certs.run_line("issue client shop").good();
    certs.run_line("issue client prometheus --role=monitor --no-common-name").good();
    certs.run_line("issue client alice --role=administrator").good();
    for (name, role) in clients {
        let file = format!("clients/{name}.crt");
        for command in ["issue client", "renew"] {
            let before = certs.read(&file);
            let printed = certs.run_line(&format!("{command} {name} --force")).good().stdout;
            assert!(printed.contains(&format!("for \"{name}\" ({role})")), "{printed}");
            assert!(certs.read(&file) != before && certs.role_of(name) == role, "{command} {name}");
        }
        let verify = format!("verify --pair pki/{file} pki/clients/{name}.key");
        for command in [&format!("list {name}"), &format!("status pki/{file}"), &verify] {
            let printed = certs.run_line(command).good().stdout;
            assert!(printed.contains(role.as_str()) && !printed.contains(".invalid"), "{printed}");
        }
        let listed = certs.run_line("list --output=json").good().json();
        assert_eq!(listed_role(&listed["certificates"], "name", name), role.as_str());
        let status = certs.run_line("status --output=json").good().json();
        assert_eq!(listed_role(&status["certificates"], "file", &file), role.as_str());
    }

    fs::copy(certs.path("ca/root.key"), certs.home.path("root.key")).unwrap();
    fs::remove_dir_all(certs.path("ca")).unwrap();
    certs.run_line("recover root.key").good();
    certs.run_line("renew --force").good();
    let signer = certs.leaf("pki/client-ca.crt");
    for (name, role) in clients {
        assert!(certs.leaf(&format!("pki/clients/{name}.crt")).is_signed_by(&signer), "{name}");
        assert_eq!(certs.role_of(name), role);
    }
}

#[test]
fn a_role_changes_only_when_that_is_asked_for() {
    let certs = CertDir::ready();
    certs.run_line("issue client alice --role=monitor").good();
    assert_refused(&certs.run_line("issue client alice --role=administrator"), "--force");
    certs.run_line("issue client alice").good();
    // The key may have moved to the client.
    fs::remove_file(certs.path("clients/alice.key")).unwrap();
    certs.run_line("issue client alice --force").good();
    assert_eq!(certs.role_of("alice"), Monitor);

    certs.run_line("issue client alice --role=administrator --force").good();
    certs.run_line("revoke alice").good();
    assert_refused(&certs.run_line("issue client alice"), "pass --role administrator");
    certs.run_line("issue client alice --role=administrator").good();
    // Whoever owns a directory could have put any public certificate there.
    certs.run_line("issue client shop --out=shop").good();
    fs::copy(certs.path("clients/alice.crt"), certs.home.path("shop/shop.crt")).unwrap();
    let planted = certs.run_line("issue client shop --out=shop --force");
    assert_refused(&planted, "pass --role administrator");

    let lowered = certs.run_line("issue client alice --role=client --force").good();
    assert!(lowered.stderr.contains("etcd cert revoke alice"), "{}", lowered.stderr);
    assert_eq!(certs.role_of("alice"), Application);

    certs.run_line("csr client reports").good();
    let sign =
        |flags: &str| certs.run_line(&format!("sign client pki/clients/reports.csr {flags}"));
    assert!(sign("--role=monitor").good().stdout.contains("for \"reports\" (monitor)"));
    assert_eq!(sign("--output=json").good().json()["changed"], false);
    assert_refused(&sign("--role=application"), "has the role monitor");
    assert_eq!(sign("--force --output=json").good().json()["client_role"], "monitor");
}

#[test]
fn privileged_names_are_signed_only_for_an_administrator() {
    let certs = CertDir::ready();
    for name in ["root", "admin", "etcd-issuer"] {
        let request = certs.run_line(&format!("csr client {name} --out=request")).good().stdout;
        assert!(request.contains(".csr --role administrator"), "{request}");
        certs.run_line("csr client reports --out=request").good();
        for command in [
            format!("issue client {name} --out=issued"),
            format!("issue client {name} --out=nameless --no-common-name"),
            format!("sign client request/{name}.csr"),
            format!("sign client request/reports.csr --name={name} --out={name}.crt"),
            format!("token create --name={name} --role=client"),
        ] {
            let before = certs.contents();
            for command in [&command, &format!("{command} --role=monitor")] {
                assert_refused(&certs.run_line(command), "pass --role administrator");
            }
            assert!(certs.contents() == before, "{command} has changed the directory");
            let granted = certs.run_line(&format!("{command} --role=administrator --output=json"));
            assert_eq!(granted.good().json()["client_role"], "administrator", "{command}");
        }
    }
}

#[test]
fn no_name_can_state_a_role() {
    let certs = CertDir::ready();
    let mark = Administrator.mark();
    let mut params = rcgen::CertificateParams::new([mark.clone()]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, "shop");
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let request = params.serialize_request(&key).unwrap().pem().unwrap();
    fs::write(certs.home.path("shop.csr"), request).unwrap();
    let before = certs.contents();
    for command in [
        "sign client shop.csr".to_owned(),
        format!("sign client shop.csr --san={mark}"),
        format!("issue client shop --san={mark}"),
        format!("issue client shop --san={}.", mark.to_uppercase()),
        format!("issue client {mark} --no-common-name"),
        format!("issue peer {mark}"),
        format!("csr client shop --san={mark}"),
        format!("renew peer --san={mark}"),
        format!("names add {mark}"),
        format!("token create --role=member --name=m2 --issuer=https://127.0.0.1:1 --san={mark}"),
    ] {
        let refused = certs.run_line(&command);
        let names_it = refused.stderr.to_lowercase().contains(&mark);
        assert!(refused.code != Some(0) && names_it, "{command}: {refused:?}");
    }
    assert!(certs.contents() == before, "a refused command has changed the directory");
}

#[test]
fn only_the_machines_own_administrator_leaves_with_its_member() {
    let certs = CertDir::new();
    certs.run_line("init --name=m1 --config-out=etcd.conf.yml").good();
    let has_left = |file: &str| {
        let leaf = certs.leaf(file);
        assert!(leaf.role() == Some(Administrator) && !leaf.has_left(["m1"]), "{leaf:?}");
        leaf.has_left(["m2"])
    };
    certs.run_line("issue client admin --force").good();
    assert!(has_left("pki/clients/admin.crt"));
    assert_refused(&certs.run_line("issue client admin --force --role=monitor"), "reserved");

    fs::rename(certs.path("clients"), certs.home.path("laptop")).unwrap();
    certs.run_line("issue client admin").good();
    assert!(has_left("pki/clients/admin.crt"));
    certs.run_line("csr client admin").good();
    certs.run_line("sign client pki/clients/admin.csr --role=administrator --force").good();
    assert!(has_left("pki/clients/admin.crt"));

    let on_laptop = "issue client admin --out=laptop --force";
    assert_refused(&certs.run_line(on_laptop), "pass --role administrator");
    certs.run_line(&format!("{on_laptop} --role=administrator")).good();
    assert!(!has_left("laptop/admin.crt"));
}

#[test]
fn a_token_gives_its_role_and_the_issuer_renews_it() {
    let certs = CertDir::ready();
    let issuer = enrol::serve(&certs, &["--audit-log-output=audit.log"]);
    let client = CertDir::new();
    for role in [Administrator, Monitor, Application] {
        let token = enrol::token(&certs, &issuer, role.as_str(), "shop", &[]);
        // A certificate with another role is not what this token is for.
        let joined = enrol::join(client.home.dir(), &token, &["--if-needed"]).good().stdout;
        assert!(joined.contains(&format!("for \"shop\" ({role})")), "{joined}");
        assert_eq!(joined.contains("endpoint status"), role == Monitor, "{joined}");
        client.run_line("renew shop --force").good();
        assert_eq!(client.role_of("shop"), role);
        line(&certs.home.path("audit.log"), &json!({"method": "Enrol", "client_role": role}));
        line(&certs.home.path("audit.log"), &json!({"method": "Renew", "old_role": role}));
        let listed = certs.run_line("token list").good().stdout;
        assert!(listed.contains(&format!(" client,{role} ")), "{listed}");
    }
    let lesser = format!("token create --role=monitor --name=shop --issuer={}", issuer.url);
    let said = certs.run_line(&lesser).good().stderr;
    assert!(said.contains("keep the role") && said.contains("etcd cert revoke shop"), "{said}");
}
