//! Certificate events in the audit logs of a server and of the issuer.

use std::fs;

use etcd::certs::CertificateInfo;
use etcd::types::hex::hex;
use serde_json::json;

use crate::audit::line;
use crate::cert::revocation::{can_put, ctl};
use crate::cert::{CertDir, enrol};
use crate::support::process::Process;
use crate::support::server::Kind;

fn serial(pem: &str) -> String {
    hex(&CertificateInfo::from_pem("", pem).unwrap()[0].serial)
}

#[test]
fn a_revocation_and_its_effects_are_in_the_audit_log() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app"]).good();
    let serial = serial(&certs.read("clients/app.crt"));
    let server = certs.server_with(&["--audit-log-output=audit.log"]);
    let log = server.home().join("audit.log");
    let _watch =
        Process::start(&mut ctl(&Kind::Ours, &certs, server.address(), "app", &["watch", "k"]));
    line(&log, &json!({"method": "Watch", "serial": serial}));
    certs.run(&["revoke", "app"]).good();
    line(&log, &json!({"method": "CertificatesReload", "revoked": "1", "result": "OK"}));
    line(&log, &json!({"method": "ConnectionRevoked", "serial": serial}));
    assert!(!can_put(&certs, server.address(), "app", "v"));
    line(&log, &json!({"method": "Handshake", "listener": "client", "result": "Refused"}));
}

#[test]
fn the_issuer_records_what_it_signs_and_refuses() {
    let certs = CertDir::ready();
    let issuer = enrol::serve(&certs, &["--audit-log-output=audit.log"]);
    let log = certs.home.path("audit.log");
    let token = enrol::token(&certs, &issuer, "client", "app", &[]);
    let [first, second] = ["first", "second"].map(|name| certs.home.dir().join(name));
    enrol::join(&first, &token, &[]).good();
    assert_ne!(enrol::join(&second, &token, &[]).code, Some(0));
    let serial = serial(&fs::read_to_string(first.join("pki/clients/app.crt")).unwrap());
    let signed = line(&log, &json!({"method": "Enrol", "client_serial": serial, "result": "OK"}));
    line(&log, &json!({"token_id": signed["token_id"], "result": "PermissionDenied"}));
    assert!(!fs::read_to_string(log).unwrap().contains(&token));
}
