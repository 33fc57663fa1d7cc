//! Every pair of key and hash that Go verifies, in certificates made by OpenSSL.

use std::fs;
use std::path::Path;
use std::process::Command;

use etcd::certs::CertificateInfo;
use etcd::transport::verify_chain;
use etcd::types::clock::unix_time;
use etcd::types::der;
use tempfile::TempDir;

use crate::support::allowed::skip;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// Creates a CA for each kind of key, all in `ca.crt`, and certificates for one key as
/// `good/CA-HASH.crt` and `bad/…`.
const CERTIFICATES: &str = r#"
mkdir good bad
ca() { openssl req -x509 -nodes -days 2 -subj /CN=$1 -keyout $1.key -out $1.crt -newkey $2; cat $1.crt >> ca.crt; }
sign() { # FOLDER CA NAME OPTIONS
  openssl x509 -req -in leaf.csr -days 2 -extfile names -set_serial 7 -CA $2.crt -CAkey $2.key -out $1/$2-$3.crt $4
}
echo subjectAltName=IP:127.0.0.1 > names
openssl ecparam -name prime256v1 -genkey -noout -out leaf.key
openssl req -new -key leaf.key -subj /CN=leaf -out leaf.csr
pss='-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen'
for bits in 1024 1537 2048; do
  ca rsa$bits rsa:$bits
  for hash in sha256 sha384 sha512; do
    sign good rsa$bits $hash -$hash
    # That key has no room for this hash and its salt.
    [ $bits$hash = 1024sha512 ] || sign good rsa$bits pss-$hash "-$hash $pss:digest"
  done
done
for curve in P-224 P-256 P-384 P-521; do
  ca $curve "ec -pkeyopt ec_paramgen_curve:$curve"
  for hash in sha256 sha384 sha512; do sign good $curve $hash -$hash; done
done
ca ed25519 ed25519
sign good ed25519 pure ''
sign bad rsa2048 sha1 -sha1
sign bad P-256 sha224 -sha224
sign bad rsa2048 salt "-sha256 $pss:20"
"#;

pub(super) fn shell(home: &Path, script: &str) -> String {
    let script = format!("set -e\nexec 2>&1\n{script}");
    let ran = Command::new("sh").args(["-c", &script]).current_dir(home).output().unwrap();
    let printed = String::from_utf8_lossy(&ran.stdout).into_owned();
    assert!(ran.status.success(), "{script}\n{printed}");
    printed
}

fn certificates() -> Option<TempDir> {
    if Command::new("openssl").arg("version").output().is_err() {
        skip("there is no openssl");
        return None;
    }
    let home = tempfile::tempdir().unwrap();
    shell(home.path(), CERTIFICATES);
    // As other CAs encode their algorithms: ECDSA with a NULL parameter, PSS without those of its hashes.
    let with_null = |usual: &[u8]| [usual, &[5, 0]].concat();
    sign_again(home.path(), "P-256", "sha256", "", with_null);
    let pss = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest";
    sign_again(home.path(), "rsa2048", "pss-sha256", pss, without_nulls);
    Some(home)
}

fn read(path: &Path) -> Vec<u8> {
    CertificateInfo::from_pem("", &fs::read_to_string(path).unwrap()).unwrap().remove(0).der
}

fn field(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    der::write(&mut out, tag, content);
    out
}

fn without_nulls(fields: &[u8]) -> Vec<u8> {
    let kept = der::each(fields).filter(|(tag, _)| *tag != 5);
    kept.flat_map(|(tag, content)| match tag & 0x20 {
        0 => field(tag, content),
        _ => field(tag, &without_nulls(content)),
    })
    .collect()
}

/// Adds a copy of a good certificate whose algorithm is encoded in another way.
fn sign_again(home: &Path, ca: &str, name: &str, options: &str, encode: fn(&[u8]) -> Vec<u8>) {
    let certificate = read(&home.join(format!("good/{ca}-{name}.crt")));
    let parts: Vec<_> = der::each(der::read(&certificate).unwrap().1).collect();
    let usual = parts[1].1;
    let other = encode(parts[1].1);
    let fields = der::each(parts[0].1)
        .flat_map(|(tag, content)| field(tag, if content == usual { &other } else { content }));
    let signed = field(der::SEQUENCE, &fields.collect::<Vec<_>>());
    fs::write(home.join("signed"), &signed).unwrap();
    shell(home, &format!("openssl dgst -sha256 {options} -sign {ca}.key -out signature signed"));
    let bits = [vec![0], fs::read(home.join("signature")).unwrap()].concat();
    let whole = [signed, field(der::SEQUENCE, &other), field(der::BITS, &bits)].concat();
    let text = pem::encode(&pem::Pem::new("CERTIFICATE", field(der::SEQUENCE, &whole)));
    fs::write(home.join(format!("good/{ca}-{name}-encoded.crt")), text).unwrap();
}

fn start(kind: &Kind, home: &Path) -> Server {
    let files = [("cert", "good/P-256-sha512.crt"), ("key", "leaf.key"), ("trusted-ca", "ca.crt")];
    let flags = files.map(|(flag, file)| format!("--{flag}-file={}", home.join(file).display()));
    Server::start_with(kind, "https", &[&flags[0], &flags[1], &flags[2], "--client-cert-auth"])
}

/// Whether the server serves a client with these options of `openssl s_client`.
pub(super) fn serves(server: &Server, home: &Path, options: &str) -> bool {
    let script = format!(
        "printf 'GET /version HTTP/1.1\\r\\nHost: a\\r\\nConnection: close\\r\\n\\r\\n' |
         openssl s_client -connect {} -ign_eof -cipher DEFAULT@SECLEVEL=0 {options} || true",
        server.address()
    );
    shell(home, &script).contains("etcdserver")
}

fn play(server: &Server, home: &Path) {
    for (folder, count, expected) in [("good", 32, true), ("bad", 3, false)] {
        let files: Vec<_> = fs::read_dir(home.join(folder)).unwrap().map(Result::unwrap).collect();
        assert_eq!(files.len(), count);
        for file in files {
            let options = format!("-key leaf.key -cert {}", file.path().display());
            assert_eq!(serves(server, home, &options), expected, "{options}");
        }
    }
    // These keys must also work for the handshake signature, so use the CAs' own certificates as
    // client certificates.
    for (name, options) in [
        ("rsa1024", "-tls1_3"),
        ("rsa1024", "-tls1_2 -client_sigalgs RSA+SHA384"),
        ("P-256", "-tls1_2 -client_sigalgs ECDSA+SHA512"),
    ] {
        let options = format!("-key {name}.key -cert {name}.crt {options}");
        assert!(serves(server, home, &options), "{options}");
    }
}

#[test]
fn what_go_verifies_is_accepted_and_the_rest_is_refused_by_name() {
    let Some(home) = certificates() else { return };
    let mut server = start(&Kind::Ours, home.path());
    play(&server, home.path());
    server.process.wait_line("the reason", |line| {
        line.contains("x509: cannot verify signature").then_some(())
    });

    let now = unix_time().as_secs().cast_signed();
    let verify = |der: Vec<u8>| verify_chain(&[der], &home.path().join("ca.crt"), true, now);
    for file in fs::read_dir(home.path().join("good")).unwrap().map(|file| file.unwrap().path()) {
        let mut altered = read(&file);
        assert!(verify(altered.clone()).is_ok(), "{file:?}");
        let name = altered.windows(4).position(|bytes| bytes == b"leaf").unwrap();
        altered[name] = b'd';
        assert!(verify(altered).is_err(), "{file:?} was altered");
    }
    for (name, reason) in [
        ("rsa2048-sha1", "insecure algorithm SHA1-RSA"),
        ("P-256-sha224", "OID 1.2.840.10045.4.3.1"),
        ("rsa2048-salt", "a salt as long as that hash"),
    ] {
        let refused = format!("{:?}", verify(read(&home.path().join(format!("bad/{name}.crt")))));
        assert!(refused.contains(reason), "{refused}");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_accepts_and_refuses_the_same() {
    let Some(home) = certificates() else { return };
    play(&start(&Kind::Reference(reference::folder()), home.path()), home.path());
}
