//! JWT signing and verification with each kind of key, and reloading of the key files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rcgen::{KeyPair, SignatureAlgorithm};
use tempfile::TempDir;

use super::*;
use etcd_base::types::clock::unix_time;

fn write(path: &Path, content: impl AsRef<[u8]>) {
    fs::write(path, content).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

fn pair(dir: &Path, name: &str, kind: &'static SignatureAlgorithm) -> Jwt {
    let pair = KeyPair::generate_for(kind).unwrap();
    let private = dir.join(format!("{name}.key"));
    let public = dir.join(format!("{name}.pub"));
    write(&private, pair.serialize_pem());
    write(&public, pair.public_key_pem());
    Jwt {
        private_key: Some(private),
        public_key: Some(public),
        ttl: Duration::from_secs(60),
        ..Jwt::default()
    }
}

fn open(options: &Jwt) -> Result<Arc<JwtKeys>, KeyError> {
    JwtKeys::open(options.clone(), false, &Registry::new())
}

/// Options with keys for every signing method except RSA, whose keys are slow to generate.
fn options(dir: &Path) -> Vec<Jwt> {
    let with = |method: &str, jwt: Jwt| Jwt { method: method.into(), ..jwt };
    let secret = dir.join("secret");
    write(&secret, "some words\n");
    let secret = Jwt { private_key: Some(secret), ttl: Duration::from_secs(60), ..Jwt::default() };
    let mut all = vec![
        with("ES256", pair(dir, "p256", &rcgen::PKCS_ECDSA_P256_SHA256)),
        with("ES384", pair(dir, "p384", &rcgen::PKCS_ECDSA_P384_SHA384)),
        with("EdDSA", pair(dir, "ed", &rcgen::PKCS_ED25519)),
    ];
    all.extend(["HS256", "HS384", "HS512"].map(|method| with(method, secret.clone())));
    all
}

#[test]
fn a_token_verifies_only_with_its_own_key_and_method() {
    let dir = TempDir::new().unwrap();
    let all = options(dir.path());
    for options in &all {
        let keys = open(options).unwrap();
        let token = keys.sign("alice", 7, 0).unwrap();
        assert_eq!(keys.verify(&token, 0, None), Some(("alice".into(), 7)), "{}", options.method);
        let mut other = token.clone();
        other.replace_range(0..3, "AAA");
        assert_eq!(keys.verify(&other, 0, None), None, "{}", options.method);
        let (signed, signature) = token.rsplit_once('.').unwrap();
        assert_eq!(keys.verify(&format!("{signed}.{}", signature.to_lowercase()), 0, None), None);
        if options.public_key.is_some() {
            let verifier = open(&Jwt { private_key: None, ..options.clone() }).unwrap();
            assert_eq!(verifier.verify(&token, 0, None), Some(("alice".into(), 7)));
            assert_eq!(verifier.sign("alice", 7, 0), Err(SignError::VerifyOnly));
            // Without a public key file, the public key is derived from the private one.
            let signer = open(&Jwt { public_key: None, ..options.clone() }).unwrap();
            assert!(verifier.verify(&signer.sign("bob", 1, 0).unwrap(), 0, None).is_some());
        }
        for foreign in all.iter().filter(|foreign| foreign.method != options.method) {
            let foreign = open(foreign).unwrap();
            assert_eq!(foreign.verify(&token, 0, None), None, "another method and another key");
        }
    }
}

#[test]
fn an_expired_token_is_refused() {
    let dir = TempDir::new().unwrap();
    let mut options = options(dir.path()).remove(0);
    options.ttl = Duration::ZERO;
    let keys = open(&options).unwrap();
    assert_eq!(keys.verify(&keys.sign("alice", 1, 0).unwrap(), 0, None), None);
}

#[test]
fn fractional_exp_and_nbf_are_honoured() {
    let dir = TempDir::new().unwrap();
    let keys = open(&options(dir.path()).remove(0)).unwrap();
    let now = unix_time().as_secs_f64();
    let holds = |nbf: f64, exp: f64| {
        let claims = serde_json::json!({
            "username": "alice", "revision": 7.0, "nbf": now + nbf, "exp": now + exp,
        });
        let live = keys.live.load();
        let signer = live.signer.as_ref().unwrap();
        keys.verify(&encode(&Header::new(live.algorithm), &claims, signer).unwrap(), 0, None)
            .is_some()
    };
    assert!(holds(0.0, 300.5) && holds(-300.5, 300.5));
    assert!(!holds(-300.5, -0.5), "it is over");
    assert!(!holds(60.5, 300.5), "it has not begun");
}

#[test]
fn claims_and_header_fields_that_etcd_ignores_are_ignored() {
    let dir = TempDir::new().unwrap();
    let keys = open(&options(dir.path()).remove(0)).unwrap();
    let live = keys.live.load();
    let header = Header { kid: Some("key".into()), typ: None, ..Header::new(live.algorithm) };
    for other in [serde_json::json!("other"), serde_json::json!(7)] {
        let claims = serde_json::json!({
            "username": "alice", "revision": 7, "aud": other, "iss": other, "sub": other,
        });
        let token = encode(&header, &claims, live.signer.as_ref().unwrap()).unwrap();
        assert_eq!(keys.verify(&token, 0, None), Some(("alice".into(), 7)), "{other}");
    }
}

#[test]
fn a_token_of_a_go_member_counts_at_most_at_the_first_auth_revision() {
    let dir = TempDir::new().unwrap();
    let keys = open(&options(dir.path()).remove(0)).unwrap();
    let live = keys.live.load();
    let now = unix_time().as_secs();
    let first = Some(FirstAuthRevision { revision: 5, time: now });
    let counted = |token: &str| keys.verify(token, 0, first).unwrap().1;
    let foreign = |revision: u64, exp: u64| {
        let claims = serde_json::json!({ "username": "alice", "revision": revision, "exp": exp });
        encode(&Header::new(live.algorithm), &claims, live.signer.as_ref().unwrap()).unwrap()
    };
    let expires = now + keys.options.ttl.as_secs();
    assert_eq!(counted(&foreign(7, expires)), 5);
    assert_eq!(counted(&foreign(4, expires)), 4);
    assert_eq!(counted(&foreign(7, expires + 3600)), 7, "another program has signed it later");
    assert_eq!(counted(&keys.sign("alice", 7, 0).unwrap()), 7);
}

#[test]
fn keys_that_do_not_fit_are_refused_with_file_expectation_and_finding() {
    let dir = TempDir::new().unwrap();
    let all = options(dir.path());
    let refused = |options: &Jwt| open(options).unwrap_err().to_string();
    let wrong_kind = Jwt { method: "ES384".into(), ..all[0].clone() };
    let text = refused(&wrong_kind);
    assert!(text.starts_with("auth: invalid auth options: private key "), "{text}");
    assert!(text.contains("p256.key: expected an ECDSA key of the curve P-384, got another"));
    let wrong_public = Jwt { private_key: None, ..wrong_kind };
    assert!(refused(&wrong_public).contains("p256.pub: expected an ECDSA key of the curve P-384"));
    let other = pair(dir.path(), "other", &rcgen::PKCS_ECDSA_P256_SHA256);
    let mixed = Jwt { public_key: other.public_key, ..all[0].clone() };
    assert!(refused(&mixed).contains("do not belong together"));
    let missing = Jwt { private_key: Some(dir.path().join("none")), ..all[0].clone() };
    assert!(refused(&missing).contains("none: No such file"));
    let half = dir.path().join("half.key");
    let whole = fs::read_to_string(all[0].private_key.as_ref().unwrap()).unwrap();
    write(&half, &whole[..whole.len() / 2]);
    let half = Jwt { private_key: Some(half), ..all[0].clone() };
    assert!(refused(&half).contains("a file without a complete PEM private key"));
    let loose = all[1].private_key.clone().unwrap();
    fs::set_permissions(&loose, Permissions::from_mode(0o644)).unwrap();
    assert!(refused(&all[1]).contains("mode 0644 lets every user of this machine access it"));
    assert!(JwtKeys::open(all[1].clone(), true, &Registry::new()).is_ok());
    assert!(refused(&Jwt { method: "HS256".into(), ..all[1].clone() }).contains("mode 0644"));
}

#[test]
fn the_fault_is_reported_while_a_reload_waits_for_the_files() {
    let dir = TempDir::new().unwrap();
    let keys = open(&options(dir.path()).remove(0)).unwrap();
    let shared = Arc::clone(&keys);
    let (sender, fault) = std::sync::mpsc::channel();
    let _reloading = keys.stamp.lock();
    std::thread::spawn(move || sender.send(shared.fault()));
    assert_eq!(fault.recv_timeout(Duration::from_secs(30)), Ok(None));
}

#[test]
fn bad_files_never_replace_good_keys_and_good_ones_do() {
    let dir = TempDir::new().unwrap();
    let options = options(dir.path()).remove(0);
    let keys = open(&options).unwrap();
    let token = keys.sign("alice", 1, 0).unwrap();
    let key = options.private_key.as_ref().unwrap();
    let whole = fs::read(key).unwrap();
    write(key, &whole[..40]);
    assert!(keys.reload().is_err());
    assert!(keys.fault().unwrap().contains("without a complete PEM"));
    assert!(
        keys.verify(&token, 0, None).is_some() && keys.sign("bob", 1, 0).is_ok(),
        "the old ones hold"
    );
    // Replace the JWT private key first and the public key later, so that they briefly mismatch.
    let new = pair(dir.path(), "new", &rcgen::PKCS_ECDSA_P256_SHA256);
    fs::rename(new.private_key.unwrap(), key).unwrap();
    assert!(keys.reload().is_err());
    assert!(keys.fault().unwrap().contains("do not belong together"));
    fs::rename(new.public_key.unwrap(), options.public_key.as_ref().unwrap()).unwrap();
    keys.reload().unwrap();
    assert_eq!((keys.fault(), keys.verify(&token, 0, None)), (None, None));
    assert!(keys.verify(&keys.sign("alice", 2, 0).unwrap(), 0, None).is_some());
}
