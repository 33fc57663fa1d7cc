//! Certificates and keys as OpenSSL and Java write them, in the daemon and in `etcd cert`.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::support::allowed::skip;
use crate::support::server::{Kind, Server};

/// Runs a script of `openssl` commands in a temporary directory; `None` if openssl is not
/// installed.
fn made(script: &str) -> Option<TempDir> {
    let home = tempfile::tempdir().unwrap();
    if Command::new("openssl").arg("version").output().is_err() {
        skip("there is no openssl");
        return None;
    }
    let script = format!("set -e\nexec 2>&1\n{script}");
    let ran = Command::new("sh").args(["-c", &script]).current_dir(home.path()).output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stdout));
    Some(home)
}

const NAMES: &str = "-addext subjectAltName=IP:127.0.0.1,DNS:localhost";

/// Starts a server with `server.crt`, `server.key` and `ca.crt`, and puts a key with `client.crt`
/// and `client.key`.
fn serve_and_put(home: &Path) -> Result<(), String> {
    let file = |name: &str| home.join(name).display().to_string();
    let flags = [
        "--client-cert-auth".to_owned(),
        format!("--cert-file={}", file("server.crt")),
        format!("--key-file={}", file("server.key")),
        format!("--trusted-ca-file={}", file("ca.crt")),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let server = Server::start_with(&Kind::Ours, "https", &flags);
    for kind in Kind::available() {
        let put = kind
            .command("etcdctl")
            .args(["--cacert", &file("ca.crt"), "--cert", &file("client.crt")])
            .args(["--key", &file("client.key"), "--endpoints", &server.url(), "put", "k", "v"])
            .output()
            .unwrap();
        if !put.status.success() {
            let printed = String::from_utf8_lossy(&put.stderr).into_owned();
            return Err(format!("{printed}\n{}", server.process.output().join("\n")));
        }
    }
    Ok(())
}

#[test]
fn one_self_signed_certificate_serves_calls_and_is_trusted() {
    for kind in
        ["rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-256", "ec -pkeyopt ec_paramgen_curve:P-521"]
    {
        let Some(home) = made(&format!(
            "openssl req -x509 -newkey {kind} -nodes -days 2 -subj /CN=all {NAMES} -keyout all.key -out all.crt
             for name in server client; do cp all.key $name.key; cp all.crt $name.crt; done
             cp all.crt ca.crt"
        )) else {
            return;
        };
        assert_eq!(serve_and_put(home.path()), Ok(()), "{kind}");
    }
}

#[test]
fn old_certificates_and_bare_keys_are_taken_and_strangers_are_not() {
    let Some(home) = made(&format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=ca -keyout ca.key -out ca.crt
         openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=ca -keyout other.key -out other.crt
         openssl ecparam -name prime256v1 -genkey -out server.key
         grep -q 'EC PARAMETERS' server.key
         openssl req -x509 -key server.key -days 2 -subj /CN=server {NAMES} -out self.crt
         openssl req -new -key server.key -subj /CN=server -out server.csr
         printf 'subjectAltName=IP:127.0.0.1' > names
         openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 2 -extfile names -out server.crt
         openssl ecparam -name prime256v1 -genkey -noout | openssl ec -no_public -out bare.key
         openssl pkcs8 -topk8 -nocrypt -in bare.key -out client.key
         openssl req -new -key client.key -subj /CN=client -out client.csr
         openssl x509 -req -in client.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 2 -out client.crt
         openssl x509 -req -in client.csr -CA other.crt -CAkey other.key -CAcreateserial -days 2 -out forged.crt"
    )) else {
        return;
    };
    assert_eq!(serve_and_put(home.path()), Ok(()));
    fs::rename(home.path().join("forged.crt"), home.path().join("client.crt")).unwrap();
    let refused = serve_and_put(home.path()).unwrap_err();
    assert!(refused.contains("certificate"), "{refused}");
}

/// A template can yield an invalid host name for SNI. Go's server ignores it in TLS 1.2 and 1.3,
/// also on session resumption.
#[test]
fn any_sni_is_served() {
    let Some(home) = made(&format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=all {NAMES} -keyout all.key -out all.crt"
    )) else {
        return;
    };
    let [certificate, key] =
        ["all.crt", "all.key"].map(|name| home.path().join(name).display().to_string());
    let pair = [format!("--cert-file={certificate}"), format!("--key-file={key}")];
    let trust = ["--client-cert-auth".to_owned(), format!("--trusted-ca-file={certificate}")];
    // With client authentication, sessions are not resumed.
    for (flags, is_resumed) in [(pair.to_vec(), true), ([pair, trust].concat(), false)] {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let server = Server::start_with(&Kind::Ours, "https", &flags);
        for name in ["etcd-.x", "-etcd", "a b", "etcd..x", "usual.example"] {
            for version in ["-tls1_2", "-tls1_3"] {
                assert!(!get_version_resumes(&server, home.path(), name, version, "-sess_out"));
                let resumed = get_version_resumes(&server, home.path(), name, version, "-sess_in");
                assert_eq!(resumed, is_resumed, "{name} {version}");
            }
        }
    }
}

/// Gets `/version` with `name` as SNI, and returns whether the TLS session was resumed.
fn get_version_resumes(server: &Server, home: &Path, name: &str, tls: &str, session: &str) -> bool {
    let script = format!(
        "printf 'GET /version HTTP/1.1\\r\\nHost: a\\r\\nConnection: close\\r\\n\\r\\n' |
         openssl s_client -connect {} -servername '{name}' {tls} {session} session \
           -ign_eof -cert all.crt -key all.key -CAfile all.crt -verify_return_error 2>&1",
        server.address()
    );
    let ran = Command::new("sh").args(["-c", &script]).current_dir(home).output();
    let printed = String::from_utf8_lossy(&ran.unwrap().stdout).into_owned();
    assert!(printed.contains("etcdserver"), "{name} {tls}: {printed}");
    printed.contains("Reused, ")
}

/// `csr` reuses keys that OpenSSL wrote, and `sign` accepts its CSRs.
#[test]
fn keys_and_requests_of_other_tools_are_used() {
    let script = "openssl ecparam -name prime256v1 -genkey -out a.key
        openssl genrsa -traditional -out b.key 2048
        openssl ecparam -name secp384r1 -genkey -noout -out c.key
        openssl ecparam -name secp521r1 -genkey -out d.key
        openssl req -new -key a.key -subj /CN=tool -addext subjectAltName=DNS:tool.example \
          -addext tlsfeature=status_request -addext 1.2.3.4=DER:0500 -out tool.csr";
    let Some(home) = made(script) else { return };
    let run = |args: &[&str]| {
        let mut command = Kind::Ours.command("etcd");
        let ran = command.current_dir(home.path()).arg("cert").args(args).output();
        let ran = ran.unwrap();
        let printed = [ran.stdout, ran.stderr].concat();
        assert!(ran.status.success(), "{args:?}: {}", String::from_utf8_lossy(&printed));
    };
    run(&["init", "--pki-dir", "pki"]);
    fs::create_dir_all(home.path().join("out")).unwrap();
    for name in ["a", "b", "c", "d"] {
        fs::rename(
            home.path().join(format!("{name}.key")),
            home.path().join(format!("out/{name}.key")),
        )
        .unwrap();
        run(&["csr", "client", name, "--out", "out", "--pki-dir", "pki"]);
        run(&["sign", "client", &format!("out/{name}.csr"), "--pki-dir", "pki"]);
    }
    run(&["sign", "server", "tool.csr", "--pki-dir", "pki"]);
}
