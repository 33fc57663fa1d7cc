//! `etcd cert csr`, `sign` and `export-trust`, which work without an issuer.

use crate::cert::CertDir;
use crate::cert::machines::assert_refused;

#[test]
fn a_request_is_signed_elsewhere_and_its_key_stays() {
    let signer = CertDir::ready();
    let node = CertDir::new();
    node.run(&["csr", "peer", "db2", "--san", "10.0.0.6"]).good();
    let key = node.read("peer.key");
    assert_eq!(node.mode("peer.key"), 0o600);
    assert!(!node.read("peer.csr").contains("PRIVATE"));
    // Repeating the command changes nothing. Other SANs need `--force`, which still keeps the key.
    node.run(&["csr", "peer", "db2", "--san", "10.0.0.6"]).good();
    assert_eq!(node.run(&["csr", "peer", "db2", "--san", "10.0.0.7"]).code, Some(1));
    node.run(&["csr", "peer", "db2", "--san", "10.0.0.7", "--force"]).good();
    assert_eq!(node.read("peer.key"), key);
    let csr = node.path("peer.csr").display().to_string();
    let signed = signer.run(&["sign", "peer", &csr, "--output=json"]).good().json();
    assert!(signed["names"].as_array().unwrap().contains(&"10.0.0.7".into()), "{signed}");
    // Signing again changes nothing. Other SANs or another purpose need `--force`.
    let text = node.read("peer.crt");
    let again = signer.run(&["sign", "peer", &csr, "--output=json"]).good().json();
    assert_eq!((&again["changed"], &again["serial"]), (&false.into(), &signed["serial"]));
    for other in [&["sign", "peer", &csr, "--san", "10.0.0.8"][..], &["sign", "server", &csr]] {
        assert_eq!(signer.run(other).code, Some(1), "replaced without --force: {other:?}");
    }
    assert_eq!(node.read("peer.crt"), text);
    let ca = signer.path("ca.crt").display().to_string();
    let pair = ["verify", "--pair", "pki/peer.crt", "pki/peer.key", "--cacert", &ca];
    let result = node.run(&pair);
    assert_eq!(result.code, Some(0), "{}", result.stdout);
    assert!(result.stdout.contains("a peer certificate needs both"), "{}", result.stdout);
    // Signing twice for one key gives two serial numbers, and revoking the name revokes both.
    let again = signer.run(&["sign", "peer", &csr, "--force", "--output=json"]).good().json();
    assert_ne!(again["serial"], signed["serial"]);
    assert_refused(&signer.run(&["revoke", "db2"]), "no member responds");
    let revoked = signer.run(&["revoke", "db2", "--accept-loss=quorum", "--output=json"]).good();
    assert!(revoked.stderr.contains("no member responds"), "{}", revoked.stderr);
    let revoked = revoked.json();
    assert_eq!(revoked["revoked"].as_array().unwrap().len(), 2, "{revoked}");
}

#[test]
fn the_signer_says_what_a_certificate_is_good_for() {
    let signer = CertDir::ready();
    let node = CertDir::new();
    node.run(&["csr", "server", "x"]).good();
    let csr = node.path("server.csr").display().to_string();
    signer.run(&["sign", "client", &csr, "--name", "app", "--san", "app.example"]).good();
    let row = node.run(&["status", "pki/server.crt"]).good().stdout;
    let row = row.lines().nth(1).unwrap();
    assert!(row.contains("  client,application  ") && row.contains("  app.example  "), "{row}");
    std::fs::write(node.path("bad.csr"), node.read("server.csr").replace("MI", "MJ")).unwrap();
    let bad = node.path("bad.csr").display().to_string();
    let refused = signer.run(&["sign", "server", &bad]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("bad.csr: not a usable certificate signing request"));
    assert_eq!(node.run(&["sign", "server", &csr]).code, Some(1), "signed without an authority");
}

#[test]
fn trust_is_exported_with_its_fingerprints() {
    let certs = CertDir::ready();
    let result = certs.run(&["export-trust"]).good();
    assert_eq!(result.stdout, certs.read("ca.crt"));
    let json = certs.run(&["export-trust", "--output=json"]).good().json();
    for name in ["sha256", "spki_sha256"] {
        let print = json[name].as_str().unwrap();
        assert_eq!(print.split(':').count(), 32, "{print}");
        assert!(result.stderr.contains(print), "{}", result.stderr);
    }
    certs.run(&["export-trust", "--out", "trust.crt"]).good();
    certs.run(&["export-trust", "--out", "trust.crt"]).good();
    std::fs::write(certs.home.path("trust.crt"), "another").unwrap();
    assert_eq!(certs.run(&["export-trust", "--out", "trust.crt"]).code, Some(1));
    certs.run(&["export-trust", "--out", "trust.crt", "--force"]).good();
    let copy = std::fs::read_to_string(certs.home.path("trust.crt")).unwrap();
    assert_eq!(copy, certs.read("ca.crt"));
}
