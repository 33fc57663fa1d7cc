//! `--pki-dir`: a directory made by `etcd cert`, which provides the TLS settings that are not
//! configured. With it alone, a server serves mutual TLS on localhost.

use std::path::{Path, PathBuf};

use super::schema::Key;
use super::settings::compaction::AutoCompaction;
use super::settings::member::Member;
use super::settings::process::General;
use super::settings::tls::{ClientTls, PeerTls};
use super::stack::{Layer, Stack};
use super::value::{Bool, Text, Urls};
use etcd_base::types::pki_files::{CLIENT_PORT, PEER_PORT};
use etcd_base::types::url::Url;

const FROM: &str = "--pki-dir";

/// The URL and TLS settings of either the client or the peer listeners.
struct Side {
    listen: Key<Urls>,
    advertise: Key<Urls>,
    port: u16,
    /// Each TLS file setting with the name of its file in `--pki-dir`.
    files: [(Key<Text>, &'static str); 4],
    cert_auth: Key<Bool>,
    auto_tls: Key<Bool>,
    /// Whether etcd advertises the default URL even when the listen URLs are configured.
    always_advertised: bool,
}

const SIDES: [Side; 2] = [
    Side {
        listen: Member::LISTEN_CLIENT_URLS,
        advertise: Member::ADVERTISE_CLIENT_URLS,
        port: 2379,
        files: [
            (ClientTls::CERT_FILE, CLIENT_PORT.certificate),
            (ClientTls::KEY_FILE, CLIENT_PORT.key),
            (ClientTls::TRUSTED_CA_FILE, CLIENT_PORT.ca),
            (ClientTls::CRL_FILE, CLIENT_PORT.revocations),
        ],
        cert_auth: ClientTls::CERT_AUTH,
        auto_tls: ClientTls::AUTO,
        always_advertised: false,
    },
    Side {
        listen: Member::LISTEN_PEER_URLS,
        advertise: Member::ADVERTISE_PEER_URLS,
        port: 2380,
        files: [
            (PeerTls::CERT_FILE, PEER_PORT.certificate),
            (PeerTls::KEY_FILE, PEER_PORT.key),
            (PeerTls::TRUSTED_CA_FILE, PEER_PORT.ca),
            (PeerTls::CRL_FILE, PEER_PORT.revocations),
        ],
        cert_auth: PeerTls::CERT_AUTH,
        auto_tls: PeerTls::AUTO,
        always_advertised: true,
    },
];

/// The configuration file that `etcd cert join` and `etcd cert init --config-out` write beside the
/// directory, if it exists.
pub(super) fn config_file(dir: &str) -> Option<String> {
    let file = Path::new(dir).with_file_name("etcd.conf.yml");
    (!dir.is_empty() && file.is_file()).then(|| file.display().to_string())
}

/// The file that turns `--compact-near-quota` on unless it is set. The package's first start makes
/// it, which may write to no other directory with settings.
pub fn near_quota_file(dir: &Path) -> PathBuf {
    dir.join(AutoCompaction::NEAR_QUOTA.name)
}

/// Derives the unset TLS settings and URLs from `--pki-dir`, and returns a note to log.
pub(super) fn derive(stack: &mut Stack) -> Option<String> {
    let dir = General::PKI_DIR.get(stack);
    if dir.is_empty() {
        return None;
    }
    for side in &SIDES {
        side.derive(stack, Path::new(&dir));
    }
    let file = near_quota_file(Path::new(&dir));
    if !AutoCompaction::NEAR_QUOTA.is_set(stack) && file.is_file() {
        AutoCompaction::NEAR_QUOTA.derive(stack, true, &file.display().to_string());
    }
    Some(format!("certificate settings that you have not set default to the files in {dir}"))
}

impl Side {
    fn derive(&self, stack: &mut Stack, dir: &Path) {
        let localhost = || vec![format!("https://localhost:{}", self.port)];
        let has_listen_urls = self.listen.is_set(stack);
        if !has_listen_urls {
            self.listen.derive(stack, localhost(), FROM);
        }
        let is_tls = |url: &String| Url::parse(url).is_ok_and(|url| url.scheme.is_tls());
        if !self.listen.get(stack).iter().any(is_tls) {
            return;
        }
        match self.advertise.layer(stack) {
            // The advertise URL derived from a 0.0.0.0 listen URL is http; switch it to https.
            Some(Layer::Derived) => {
                let urls = self.advertise.get(stack).iter().map(|url| with_https(url)).collect();
                self.advertise.derive(stack, urls, FROM);
            }
            None if !has_listen_urls || self.always_advertised => {
                self.advertise.derive(stack, localhost(), FROM);
            }
            _ => {}
        }
        if self.files.iter().any(|(key, _)| key.is_set(stack)) || self.auto_tls.get(stack) {
            return;
        }
        for (key, file) in self.files {
            key.derive(stack, dir.join(file).display().to_string(), FROM);
        }
        if !self.cert_auth.is_set(stack) {
            self.cert_auth.derive(stack, true, FROM);
        }
    }
}

fn with_https(url: &str) -> String {
    let parsed = Url::parse(url).map(|url| url.with_tls());
    parsed.map_or_else(|_| url.to_owned(), |url| url.to_string())
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use crate::Loaded;
    use crate::tests::load;

    fn run(args: &[&str], env: &[(&str, &str)]) -> Loaded {
        let args: Vec<OsString> = args.iter().map(Into::into).collect();
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        load(&args, env).unwrap_or_else(|exit| panic!("{}", exit.stderr))
    }

    fn texts(urls: &[etcd_base::types::url::Url]) -> String {
        urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    #[test]
    fn pki_dir_alone_serves_mutual_tls_on_localhost() {
        let env = [("ETCD_PKI_DIR", "/nowhere/pki"), ("ETCD_REQUIRE_TLS", "true")];
        let config = run(&[], &env).config;
        let member = &config.member;
        assert_eq!(texts(&member.listen_client_urls), "https://localhost:2379");
        assert_eq!(texts(&member.advertise_client_urls), "https://localhost:2379");
        assert_eq!(texts(&member.listen_peer_urls), "https://localhost:2380");
        assert_eq!(config.cluster.initial_cluster, "default=https://localhost:2380");
        for (tls, file, trusted) in [
            (&config.client_tls, "/nowhere/pki/server.crt", "/nowhere/pki/client-ca.crt"),
            (&config.peer_tls, "/nowhere/pki/peer.crt", "/nowhere/pki/peer-ca.crt"),
        ] {
            assert_eq!(tls.cert_file.as_deref(), Some(file.as_ref()));
            assert_eq!(tls.trusted_ca_file.as_deref(), Some(trusted.as_ref()));
            assert!(tls.client_cert_auth && tls.crl_file.is_some());
        }
        // With `--pki-dir`, a name and addresses are enough to configure a cluster member.
        let named = [
            "--name=db1",
            "--listen-peer-urls=https://10.0.0.5:2380",
            "--initial-advertise-peer-urls=https://10.0.0.5:2380",
        ];
        let config = run(&named, &env).config;
        assert_eq!(config.cluster.initial_cluster, "db1=https://10.0.0.5:2380");
    }

    #[test]
    fn explicit_settings_override_the_pki_dir() {
        let pki = "--pki-dir=/nowhere/pki";
        let own = run(&[pki, "--cert-file=/a.crt", "--key-file=/a.key"], &[]).config;
        assert_eq!(own.client_tls.cert_file.as_deref(), Some("/a.crt".as_ref()));
        assert_eq!(own.client_tls.trusted_ca_file, None);
        assert!(own.peer_tls.cert_file.is_some());
        let auto = run(&[pki, "--auto-tls"], &[]).config;
        assert!(auto.client_tls.auto && auto.client_tls.cert_file.is_none());
        let plain = [
            "--listen-client-urls=http://localhost:1",
            "--advertise-client-urls=http://localhost:1",
            "--listen-peer-urls=http://localhost:2",
        ];
        let loaded = run(&[&plain[..], &[pki]].concat(), &[]);
        assert!(loaded.config.client_tls.is_empty() && loaded.config.peer_tls.is_empty());
        assert_eq!(loaded.warnings, Vec::<String>::new());
        let none = run(&[], &[("ETCD_PKI_DIR", "")]).config;
        assert_eq!(none, crate::Config::default());
    }

    #[test]
    fn the_configuration_beside_the_directory_is_read_unless_another_is_named() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("etcd.conf.yml"), "name: db7\n").unwrap();
        let pki = format!("--pki-dir={}", dir.path().join("pki").display());
        assert_eq!(run(&[&pki], &[]).config.member.name, "db7");
        let other = dir.path().join("other.yml");
        std::fs::write(&other, "name: db8\n").unwrap();
        let other = other.display().to_string();
        assert_eq!(run(&[&pki], &[("ETCD_CONFIG_FILE", &other)]).config.member.name, "db8");
    }
}
