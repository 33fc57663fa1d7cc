//! `etcd cert status` and `etcd cert verify` find problems and name their fixes.

use std::time::Duration;

use etcd::certs::{Purpose, Validity};
use etcd::types::clock::unix_time;

use crate::cert::{CertDir, replace_server};
use crate::support::command::CommandOutput;
use crate::support::server::{Kind, Server};

const DAY: Duration = Duration::from_secs(86_400);

fn ending(left: Duration) -> Validity {
    let now = unix_time();
    Validity { from: now - 90 * DAY, until: now + left }
}

fn row<'a>(result: &'a CommandOutput, file: &str) -> &'a str {
    result.stdout.lines().find(|line| line.starts_with(file)).unwrap()
}

/// The detail and the fix of a check that failed.
fn failed(result: &CommandOutput, check: &str) -> (String, String) {
    let json = result.json();
    let checks = json["checks"].as_array().unwrap();
    let found = checks.iter().find(|one| one["check"] == check && one["outcome"] == "BAD");
    let found = found.unwrap_or_else(|| panic!("{check} did not fail: {}", result.stdout));
    let text = |name: &str| found[name].as_str().unwrap().to_owned();
    assert_eq!(result.code, Some(1));
    (text("detail"), text("fix"))
}

#[test]
fn status_reports_due_and_expired_certificates() {
    let certs = CertDir::ready();
    let well = certs.run(&["status"]);
    assert_eq!(well.code, Some(0), "{}", well.stdout);
    for head in ["FILE", "ROLE", "SUBJECT", "SANS", "ISSUER", "EXPIRES", "LEFT", "STATE"] {
        assert!(well.stdout.lines().next().unwrap().contains(head));
    }
    for file in ["ca.crt", "client-ca.crt", "peer-ca.crt", "client.crl", "clients/admin.crt"] {
        row(&well, file);
    }
    let names = ["localhost"];
    let before = unix_time() - 90 * DAY;
    replace_server(&certs, &names, Purpose::Server, ending(10 * DAY));
    let warned = certs.run(&["status"]);
    assert_eq!(warned.code, Some(1));
    assert!(row(&warned, "server.crt").ends_with("renew"), "{}", warned.stdout);
    let over = Validity { from: before, until: unix_time() - DAY };
    replace_server(&certs, &names, Purpose::Server, over);
    let expired = certs.run(&["status"]);
    assert_eq!(expired.code, Some(2));
    assert!(row(&expired, "server.crt").ends_with("expired"), "{}", expired.stdout);
    let json = certs.run(&["status", "--output=json"]);
    assert_eq!((json.code, json.json()["state"].as_str()), (Some(2), Some("expired")));
    certs.run(&["renew"]).good();
    assert_eq!(certs.run(&["status"]).code, Some(0));
    let path = certs.path("server.key");
    std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    let loose = certs.run(&["status"]);
    assert_eq!(loose.code, Some(1));
    assert!(row(&loose, "server.crt").contains("chmod 600"), "{}", loose.stdout);
}

#[test]
fn a_healthy_server_passes_every_check() {
    let certs = CertDir::ready();
    let server = certs.server();
    let result = certs.run(&["verify", &server.url()]);
    assert_eq!(result.code, Some(0), "{}", result.stdout);
    for word in ["reachable", "TLS 1.3", "h2", "trusted by", "serverAuth", "127.0.0.1 is among"] {
        assert!(result.stdout.contains(word), "{word}: {}", result.stdout);
    }
    assert!(result.stdout.contains("accepted the client certificate"), "{}", result.stdout);
    let status = certs.run(&["status", "--endpoints", &server.url()]);
    assert_eq!((status.code, status.stdout.lines().count()), (Some(0), 3), "{}", status.stdout);
    let with_nobody = format!("{},https://127.0.0.1:1", server.url());
    let status = certs.run(&["status", "--endpoints", &with_nobody]);
    assert_eq!(status.code, Some(1), "{}", status.stdout);
    assert!(row(&status, "https://127.0.0.1:1").contains("refuses connections"));
}

#[test]
fn what_is_wrong_with_a_connection_is_named_with_its_fix() {
    let certs = CertDir::ready();
    let plain = Server::start(&Kind::Ours);
    let verify = |words: &[&str]| certs.run(&[&["verify", "--output=json"], words].concat());
    let https = format!("https://{}", plain.address());
    let (detail, fix) = failed(&verify(&[&https]), "protocol");
    assert!(detail.contains("plaintext") && fix.contains("http://"), "{detail}: {fix}");
    let (_, fix) = failed(&verify(&["https://127.0.0.1:1"]), "reachable");
    assert!(fix.contains("--listen-client-urls"), "{fix}");
    let server = certs.server();
    let http = format!("http://{}", server.address());
    let (_, fix) = failed(&verify(&[&http]), "protocol");
    assert!(fix.contains("https://"), "{fix}");
    let (detail, _) = failed(&verify(&[&server.url(), "--server-name", "other.example"]), "name");
    assert!(
        detail.contains("requested name other.example") && detail.contains("localhost"),
        "{detail}"
    );
    let stranger = CertDir::ready();
    let ca = stranger.path("ca.crt").display().to_string();
    let (detail, fix) = failed(&verify(&[&server.url(), "--cacert", &ca]), "chain");
    assert!(detail.contains("etcd root CA") && fix.contains("--cacert"), "{detail}: {fix}");
    let pair = [
        "--cert".to_owned(),
        stranger.path("clients/admin.crt").display().to_string(),
        "--key".to_owned(),
        stranger.path("clients/admin.key").display().to_string(),
    ];
    let words: Vec<&str> = pair.iter().map(String::as_str).collect();
    let url = server.url();
    let (detail, _) = failed(&verify(&[&[url.as_str()], words.as_slice()].concat()), "client");
    assert!(detail.contains("refuses the client certificate"), "{detail}");
    std::fs::rename(certs.path("clients/admin.crt"), certs.path("clients/gone")).unwrap();
    let (detail, fix) = failed(&verify(&[&server.url()]), "client");
    assert!(detail.contains("got none") && fix.contains("--cert"), "{detail}: {fix}");
}

#[test]
fn verify_distinguishes_dates_and_purpose_from_a_wrong_chain() {
    let certs = CertDir::without_renewal();
    let now = unix_time();
    replace_server(
        &certs,
        &[],
        Purpose::Client,
        Validity { from: now - 9 * DAY, until: now - DAY },
    );
    let flags = [
        format!("--cert-file={}", certs.path("server.crt").display()),
        format!("--key-file={}", certs.path("server.key").display()),
    ];
    let server = Server::start_with(&Kind::Ours, "https", &[&flags[0], &flags[1]]);
    let result = certs.run(&["verify", &server.url(), "--output=json"]);
    assert!(failed(&result, "dates").0.contains("expired"), "{}", result.stdout);
    assert!(failed(&result, "purpose").0.contains("lacks serverAuth"), "{}", result.stdout);
    assert!(failed(&result, "name").0.contains("valid for: nothing"), "{}", result.stdout);
    let chain = result.json()["checks"]
        .as_array()
        .unwrap()
        .iter()
        .any(|check| check["check"] == "chain" && check["outcome"] == "BAD");
    assert!(!chain, "{}", result.stdout);
    let status = certs.run(&["status", "--endpoints", &server.url()]);
    assert_eq!(status.code, Some(2), "{}", status.stdout);
}

#[test]
fn status_flags_a_certificate_that_is_unfit_for_its_file() {
    for (from, to, usage) in [
        ("server", "peer", "clientAuth"),
        ("server", "clients/server", "clientAuth"),
        ("clients/admin", "peer", "serverAuth"),
        ("clients/admin", "server", "serverAuth"),
    ] {
        let certs = CertDir::ready();
        for end in ["crt", "key"] {
            let path = |stem| certs.path(&format!("{stem}.{end}"));
            std::fs::copy(path(from), path(to)).unwrap();
        }
        let status = certs.run(&["status"]);
        assert_eq!(status.code, Some(1), "{}", status.stdout);
        assert!(row(&status, &format!("{to}.crt")).contains(usage), "{}", status.stdout);
        assert!(row(&status, &format!("{from}.crt")).ends_with(" ok"), "{}", status.stdout);
    }
}

#[test]
fn status_flags_a_certificate_of_an_unknown_ca() {
    let certs = CertDir::ready();
    let stranger = CertDir::ready();
    for end in ["crt", "key"] {
        let from = stranger.path(&format!("clients/admin.{end}"));
        std::fs::copy(from, certs.path(&format!("clients/other.{end}"))).unwrap();
    }
    let status = certs.run(&["status"]);
    assert_eq!(status.code, Some(1), "{}", status.stdout);
    assert!(row(&status, "clients/other.crt").contains("which is not a CA in"));
    assert!(row(&status, "clients/admin.crt").ends_with(" ok"), "{}", status.stdout);
    assert!(row(&status, "server.crt").contains(" server "), "{}", status.stdout);
    let server = certs.server();
    assert_eq!(certs.run(&["status", "--endpoints", &server.url()]).code, Some(0));
    let other = stranger.run(&["status", "--endpoints", &server.url()]);
    assert_eq!(other.code, Some(1));
    assert!(other.stdout.contains("which is not a CA in"), "{}", other.stdout);
}

#[test]
fn verify_explains_why_a_client_certificate_is_refused() {
    let certs = CertDir::ready();
    let stranger = CertDir::ready();
    certs.run(&["issue", "client", "app"]).good();
    certs.run(&["revoke", "app"]).good();
    let server = certs.server_with(&["--client-cert-allowed-hostname=db.example"]);
    let why = |certs: &CertDir, pair: &str| {
        let files = ["cert", "key"].map(|kind| {
            let end = if kind == "cert" { "crt" } else { "key" };
            format!("--{kind}={}", certs.path(&format!("{pair}.{end}")).display())
        });
        let result =
            stranger.run(&["verify", &server.url(), &files[0], &files[1], "--output=json"]);
        failed(&result, "client").0
    };
    for (result, printed) in [
        (why(&certs, "clients/app"), "was revoked"),
        (why(&certs, "clients/admin"), "does not allow the certificate's name"),
        (why(&certs, "server"), "cannot be used as a client certificate"),
        (why(&certs, "peer"), "the server accepts only certificates from"),
        (why(&stranger, "clients/admin"), &certs.name_of("client-ca.crt")),
    ] {
        assert!(result.contains(printed), "{printed}: {result}");
    }
}

#[test]
fn verify_pair_needs_no_server() {
    let certs = CertDir::ready();
    let verify =
        |words: &[&str]| certs.run(&[&["verify", "--output=json", "--pair"], words].concat());
    assert_eq!(verify(&["pki/server.crt", "pki/server.key"]).code, Some(0));
    let (detail, _) = failed(&verify(&["pki/server.crt", "pki/peer.key"]), "key");
    assert!(detail.contains("does not belong to the certificate"), "{detail}");
    failed(&verify(&["pki/server.key", "pki/server.crt"]), "certificate");
    failed(&verify(&["pki/server.crt", "pki/none.key"]), "key");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o640);
    std::fs::set_permissions(certs.path("server.key"), mode).unwrap();
    let (_, fix) = failed(&verify(&["pki/server.crt", "pki/server.key"]), "mode");
    assert!(fix.starts_with("chmod 600"), "{fix}");
    let stranger = CertDir::ready();
    let ca = stranger.path("ca.crt").display().to_string();
    failed(&verify(&["pki/peer.crt", "pki/peer.key", "--cacert", &ca]), "chain");
}
