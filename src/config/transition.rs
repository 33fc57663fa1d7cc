//! What a member accepted before `etcd init` or `etcd join` took it over.
//!
//! The configuration files describe the member as it will be after the transition, because a
//! sandboxed server cannot change them. This record adds the old ways until the server deletes it.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::settings::Config;
use etcd_base::files::Resolved;
use etcd_base::types::pki_files::{CLIENT_PORT, PEER_PORT};
use etcd_base::types::tls_settings::Tls;
use etcd_base::types::transition::{Original, directory};
use etcd_base::types::url::Url;

/// The record of a member in a transition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct OldWays {
    /// The Unix time at which the member was taken over.
    pub since: u64,
    /// The listen URLs without TLS.
    pub plaintext_listeners: Vec<String>,
    /// The advertised URLs without TLS, including the peer URLs of the other members.
    pub plaintext_advertised: Vec<String>,
    /// The earlier settings of the client port, with copies of their files.
    pub client_tls: Tls,
    /// The same for the peer port.
    pub peer_tls: Tls,
    /// What the server keeps each copy equal to. A copy that is not listed stays as it is.
    #[serde(default)]
    pub originals: BTreeMap<PathBuf, Original>,
}

impl OldWays {
    /// Where a member with this `--pki-dir` has its record.
    pub fn path(pki_dir: &Path) -> PathBuf {
        directory(pki_dir).join("old-ways.json")
    }

    /// `None` outside a transition, and for a user who may not look into the directory.
    pub fn read(pki_dir: &Path) -> Result<Option<Self>, String> {
        let path = Self::path(pki_dir);
        let failed = |why: String| format!("cannot read {}: {why}", path.display());
        if !path.exists() {
            return Ok(None);
        }
        match Resolved::open(&path).and_then(std::io::read_to_string) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed(error.to_string())),
            Ok(text) => serde_json::from_str(&text).map_err(|error| failed(error.to_string())),
        }
    }

    fn add_to(self, config: &mut Config) {
        let plain = |listed: &[String], url: &Url| {
            Some(url.without_tls())
                .filter(|plain| plain != url && listed.contains(&plain.to_string()))
        };
        let member = &mut config.member;
        for urls in [
            &mut member.listen_client_urls,
            &mut member.listen_client_http_urls,
            &mut member.listen_peer_urls,
        ] {
            let twins =
                Vec::from_iter(urls.iter().filter_map(|it| plain(&self.plaintext_listeners, it)));
            urls.extend(twins);
        }
        let listed = config.cluster.initial_members.iter_mut().flat_map(|(_, urls)| urls);
        let own = [&mut member.advertise_client_urls, &mut member.initial_advertise_peer_urls];
        for url in own.into_iter().flatten().chain(listed) {
            if let Some(old) = plain(&self.plaintext_advertised, url) {
                *url = old;
            }
        }
        config.client_tls.old = Some(self.client_tls.into());
        config.peer_tls.old = Some(self.peer_tls.into());
    }
}

impl Config {
    /// Whether the member also accepts what it accepted before it was taken over.
    #[doc(hidden)]
    pub fn is_in_transition(&self) -> bool {
        self.peer_tls.old.is_some()
    }

    /// The configuration as the files have it, without what a transition adds.
    #[doc(hidden)]
    #[must_use]
    pub fn as_configured(&self) -> Self {
        let mut config = self.clone();
        if !self.is_in_transition() {
            return config;
        }
        let member = &mut config.member;
        for urls in [
            &mut member.listen_client_urls,
            &mut member.listen_client_http_urls,
            &mut member.listen_peer_urls,
        ] {
            let all = urls.clone();
            urls.retain(|url| url.scheme.is_tls() || !all.contains(&url.with_tls()));
        }
        let listed = config.cluster.initial_members.iter_mut().flat_map(|(_, urls)| urls);
        let own = [&mut member.advertise_client_urls, &mut member.initial_advertise_peer_urls];
        own.into_iter().flatten().chain(listed).for_each(|url| *url = url.with_tls());
        (config.client_tls.old, config.peer_tls.old) = (None, None);
        config
    }
}

/// Applies the record in `--pki-dir` if the member has its certificates there, and returns a warning
/// to log. Relative paths start at `working_dir`.
pub(super) fn apply(config: &mut Config, working_dir: &Path) -> Result<Option<String>, String> {
    let Some(dir) = config.pki_dir.clone() else { return Ok(None) };
    let ports = [(&config.client_tls, CLIENT_PORT), (&config.peer_tls, PEER_PORT)];
    if ports.iter().any(|(tls, port)| tls.cert_file != Some(dir.join(port.certificate))) {
        return Ok(None);
    }
    let Some(old) = OldWays::read(&working_dir.join(dir))? else { return Ok(None) };
    old.add_to(config);
    Ok(Some(
        "the transition to mutual TLS is unfinished, so this member still accepts the plaintext and \
         the certificates that it accepted before; see `etcd cert transition status`"
            .to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::load;

    #[test]
    fn the_released_record_is_read() {
        let sample = include_str!("../../tests/released/transition/old-ways.json");
        let old: OldWays = serde_json::from_str(sample).unwrap();
        assert_eq!(old.plaintext_listeners, ["http://127.0.0.1:2379"]);
        assert!(old.peer_tls.client_cert_auth && old.peer_tls.allowed_cn == ["etcd"]);
        assert!(old.client_tls.cert_file.is_none() && old.client_tls.trusted_ca_file.is_some());
        assert!(old.originals.is_empty());
    }

    #[test]
    fn only_what_was_plaintext_stays_plaintext() {
        let dir = tempfile::tempdir().unwrap();
        let flags = format!(
            "--pki-dir={} --require-tls --name=a --initial-cluster=a=https://a:2,b=https://b:2 \
             --listen-client-urls=https://10.0.0.5:1,https://127.0.0.1:1 --advertise-client-urls=https://a:1 \
             --listen-peer-urls=https://10.0.0.5:2 --initial-advertise-peer-urls=https://a:2",
            dir.path().display()
        );
        let config = || load(&Vec::from_iter(flags.split(' ').map(Into::into)), []).unwrap().config;
        let texts = |list: &str| Vec::from_iter(list.split(',').map(str::to_owned));
        let configured = config();
        let old = OldWays {
            plaintext_listeners: texts("http://127.0.0.1:1,http://10.0.0.5:2,http://gone:9"),
            plaintext_advertised: texts("http://a:2,http://b:2"),
            ..OldWays::default()
        };
        std::fs::create_dir(directory(dir.path())).unwrap();
        std::fs::write(OldWays::path(dir.path()), serde_json::to_string(&old).unwrap()).unwrap();
        let config = config();
        let member = &config.member;
        for (urls, expected) in [
            (
                &member.listen_client_urls,
                "https://10.0.0.5:1,https://127.0.0.1:1,http://127.0.0.1:1",
            ),
            (&member.listen_peer_urls, "https://10.0.0.5:2,http://10.0.0.5:2"),
            (&member.advertise_client_urls, "https://a:1"),
            (&member.initial_advertise_peer_urls, "http://a:2"),
            (&config.cluster.initial_members[1].1, "http://b:2"),
        ] {
            assert_eq!(Vec::from_iter(urls.iter().map(Url::to_string)), texts(expected));
        }
        assert!(config.is_in_transition() && !configured.is_in_transition());
        assert_eq!(config.as_configured(), configured);
    }
}
