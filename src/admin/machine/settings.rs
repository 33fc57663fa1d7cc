//! The server's settings that `etcd cert init`, `etcd cert join` and `etcd rejoin` decide, and how
//! they enter its configuration file without disturbing what the operator has written there.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};

use crate::cert::config_file::{self, MARK};
use crate::cert::context;
use crate::error::CommandError;
use etcd_base::types::url::Url;
use etcd_config::policy::Item;
use etcd_config::yaml::{self, Content, YamlError};
use etcd_config::{ClusterState, Config};
use etcd_installation::YamlLines;
use etcd_installation::YamlValue::{Bare, Quoted, Section};
use etcd_pki::certs::{Layout, Purpose, Side, read};

pub(crate) const NAME: &str = "name";
pub(crate) const DATA_DIR: &str = "data-dir";
pub(crate) const INITIAL_CLUSTER: &str = "initial-cluster";
pub(crate) const NEAR_QUOTA: &str = Item::NearQuota.name();
pub(crate) const INITIAL_STATE: &str = "initial-cluster-state";
pub(crate) const STANDBY: &str = "standby";

/// Values by the names of their flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings(pub(crate) Vec<(&'static str, String)>);

/// The flags and values of the listen and advertise URLs for clients or for peers.
fn urls_of(config: &Config, side: Side) -> [(&'static str, &[Url]); 2] {
    let member = &config.member;
    match side {
        Side::Client => [
            ("listen-client-urls", &member.listen_client_urls),
            ("advertise-client-urls", &member.advertise_client_urls),
        ],
        Side::Peer => [
            ("listen-peer-urls", &member.listen_peer_urls),
            ("initial-advertise-peer-urls", &member.initial_advertise_peer_urls),
        ],
    }
}

pub(super) fn join(urls: &[Url]) -> String {
    urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn address(url: &Url) -> Option<IpAddr> {
    url.host().parse().ok().filter(|_| !url.scheme.is_unix())
}

/// Whether the URL names an IP address that this machine does not have.
pub fn is_foreign(url: &Url) -> bool {
    address(url).is_some_and(|address| UdpSocket::bind((address, 0)).is_err())
}

/// The value of `--initial-cluster`, with TLS.
pub(crate) fn initial_cluster(config: &Config) -> String {
    if config.cluster.initial_members.is_empty() {
        return config.cluster.initial_cluster.clone();
    }
    let members = config.cluster.initial_members.iter();
    let members = members
        .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={}", url.with_tls())));
    members.collect::<Vec<_>>().join(",")
}

impl Settings {
    /// The values in the files of `config`.
    pub(crate) fn of(config: &Config) -> Self {
        let config = &config.as_configured();
        let member = &config.member;
        let mut values =
            vec![(NAME, member.name.clone()), (DATA_DIR, member.data_dir.display().to_string())];
        for (key, urls) in Side::ALL.into_iter().flat_map(|side| urls_of(config, side)) {
            values.push((key, join(urls)));
        }
        let existing = config.cluster.initial_cluster_state == ClusterState::Existing;
        values.push((INITIAL_CLUSTER, config.cluster.initial_cluster.clone()));
        values.push((INITIAL_STATE, if existing { "existing" } else { "new" }.to_owned()));
        Self(values)
    }

    /// The same values with TLS in every URL.
    pub(crate) fn secured(mut self) -> Self {
        for (_, value) in self.0.iter_mut().filter(|(key, _)| ![NAME, DATA_DIR].contains(key)) {
            let secured = value.replace("http://", "https://").replace("unix://", "unixs://");
            let mut seen = std::collections::HashSet::new();
            *value = Vec::from_iter(secured.split(',').filter(|url| seen.insert(*url))).join(",");
        }
        self
    }

    /// Whether every URL that the member advertises uses TLS.
    pub(crate) fn is_secure(&self) -> bool {
        let mut advertised = self.0.iter().filter(|(key, _)| key.contains("advertise"));
        advertised.all(|(_, urls)| {
            Url::parse_list(urls).is_ok_and(|urls| urls.iter().all(|url| url.scheme.is_tls()))
        })
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| *known == key).map(|(_, value)| value.as_str())
    }

    pub(crate) fn set(&mut self, key: &'static str, value: impl Into<String>) {
        match self.0.iter_mut().find(|(known, _)| *known == key) {
            Some(entry) => entry.1 = value.into(),
            None => self.0.push((key, value.into())),
        }
    }

    pub(crate) fn flags(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(key, value)| format!("--{key}={value}"))
    }

    /// Advertises `urls`, and listens there. Further listen URLs of the operator stay.
    pub(crate) fn advertise(&mut self, config: &Config, side: Side, urls: &[Url]) {
        let [(listen_key, listen), (key, advertised)] = urls_of(config, side);
        self.set(key, join(urls));
        let is_any = |url: &Url| address(url).is_some_and(|address| address.is_unspecified());
        let covers = |any: &Url| is_any(any) && urls.iter().all(|url| url.port() == any.port());
        if advertised == urls || listen.iter().any(covers) {
            return;
        }
        let mut all: Vec<Url> = urls.iter().flat_map(|url| listening(url, side)).collect();
        let is_covered = all.iter().any(is_any);
        let is_further = |url: &&Url| {
            let is_local =
                url.is_local() && advertised.iter().chain(urls).any(|one| one.port() == url.port());
            let is_old = is_local || is_any(url) || advertised.contains(url) || is_foreign(url);
            url.scheme.is_unix() || !(is_old || is_covered)
        };
        all.extend(listen.iter().filter(is_further).cloned());
        all.sort_by_key(ToString::to_string);
        all.dedup();
        self.set(listen_key, join(&all));
    }

    /// Puts `host` wherever the member has its present host, or `localhost`.
    pub(crate) fn move_to(&mut self, config: &Config, host: &str) {
        let member = &config.member;
        let old = member.initial_advertise_peer_urls.first().map_or("localhost", Url::host);
        let moved = |urls: &[Url], hosts: &[&str]| -> Vec<Url> {
            let moved = |url: &Url| match url.port().filter(|_| hosts.contains(&url.host())) {
                Some(port) => Url { scheme: url.scheme, ..Url::https(host, port) },
                None => url.clone(),
            };
            urls.iter().map(moved).collect()
        };
        for side in Side::ALL {
            let [_, (_, advertised)] = urls_of(config, side);
            let urls: Vec<Url> =
                moved(advertised, &[old, "localhost"]).iter().map(Url::with_tls).collect();
            self.advertise(config, side, &urls);
        }
        for (key, urls) in [
            ("listen-metrics-urls", &member.listen_metrics_urls),
            ("listen-client-http-urls", &member.listen_client_http_urls),
        ] {
            if urls.iter().any(is_foreign) {
                self.set(key, join(&moved(urls, &[old])));
            }
        }
    }

    /// Lists the member with its present name and peer URLs in `initial-cluster`, in place of its
    /// entry in `config`.
    pub(crate) fn list_self(&mut self, config: &Config) {
        let name = self.get(NAME).unwrap_or_default();
        let [_, (key, _)] = urls_of(config, Side::Peer);
        let own = self.get(key).unwrap_or_default().split(',').map(|url| format!("{name}={url}"));
        let members = &config.cluster.initial_members;
        let is_other =
            |other: &str| members.len() > 1 && other != name && other != config.member.name;
        let others = members.iter().filter(|(other, _)| is_other(other));
        let others =
            others.flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
        self.set(INITIAL_CLUSTER, others.chain(own).collect::<Vec<_>>().join(","));
    }

    /// The configuration file `text` with these settings. Of the keys that it has, only `changed`
    /// ones are rewritten; comments and all other keys stay. `tls` says whether a side is to get the
    /// certificates of `layout`, given whether the file has a section for it.
    pub(crate) fn merge(
        &self,
        text: &str,
        changed: &[&str],
        layout: &Layout,
        tls: impl Fn(Side, bool) -> bool,
        command: &str,
    ) -> Result<String, YamlError> {
        let mut file = YamlLines::of(text);
        if !text.starts_with(MARK) {
            file.prepend(format!(
                "{MARK}{command}`, which keeps other settings that are added here."
            ));
        }
        for (key, value) in &self.0 {
            if changed.contains(key) || !file.has(key) {
                file.set(key, Bare(&etcd_config::yaml_value(key, value)));
            }
        }
        if !file.has("member-file") {
            file.set("member-file", Quoted(&layout.member_file().to_string_lossy()));
        }
        if text.is_empty() && !self.0.iter().any(|(_, value)| value.contains("http://")) {
            file.set("require-tls", Bare("true"));
        }
        for (section, crl, purpose) in [
            ("client-transport-security", "ClientTLSInfo", Purpose::Server),
            ("peer-transport-security", "PeerTLSInfo", Purpose::Peer),
        ] {
            let pair = layout.pair(purpose, "");
            let side = purpose.side();
            let certificate = pair.certificate.to_string_lossy();
            if text.contains(&*certificate) || !tls(side, file.has(section)) {
                continue;
            }
            file.set(
                section,
                Section(&[
                    ("cert-file", Quoted(&certificate)),
                    ("key-file", Quoted(&pair.key.to_string_lossy())),
                    ("client-cert-auth", Bare("true")),
                    ("trusted-ca-file", Quoted(&layout.ca(side).to_string_lossy())),
                ]),
            );
            let revocations = layout.revocations(side);
            file.set(crl, Section(&[("CRLFile", Quoted(&revocations.to_string_lossy()))]));
        }
        file.text()
    }
}

/// The listen URLs for an advertised URL: its IP address, or all addresses if it has a host name.
/// Clients also get the loopback address, for tools on this machine.
fn listening(url: &Url, side: Side) -> Vec<Url> {
    let port = url.port().unwrap_or_default();
    match address(url) {
        Some(address)
            if side == Side::Client && !address.is_loopback() && !address.is_unspecified() =>
        {
            vec![url.clone(), Url::https("127.0.0.1", port)]
        }
        None if url.host() != "localhost" && !url.scheme.is_unix() => {
            vec![Url::https("0.0.0.0", port)]
        }
        _ => vec![url.clone()],
    }
}

/// Fails if the path holds a file that `etcd cert` has not written to, unless `force` is set.
pub(crate) fn check(path: &Path, force: bool) -> Result<(), CommandError> {
    match read(path)? {
        Some(text) if !force && !text.starts_with(MARK) => Err(CommandError::Failed(format!(
            "{} already exists; --force updates the name, addresses and certificates in that \
             file and keeps other settings; --config-out writes a different file",
            path.display()
        ))),
        _ => Ok(()),
    }
}

/// The path of the configuration file: `given`, or next to the certificate directory.
pub(crate) fn config_path(given: Option<&str>, layout: &Layout) -> Result<PathBuf, CommandError> {
    match given {
        Some(path) => context::absolute(path),
        None => Ok(config_file::beside(layout)),
    }
}

/// The client URLs of this machine's server: those of the generated configuration file, or the
/// packaged default.
pub(crate) fn client_urls(layout: &Layout) -> String {
    let configured = || {
        let text = read(&config_path(None, layout).ok()?).ok()??;
        let Content::Map(entries) = yaml::parse(&text).ok()?.content else { return None };
        let (.., node) = entries.into_iter().find(|(key, ..)| key == "advertise-client-urls")?;
        match node.content {
            Content::Scalar { text, .. } => Some(text),
            _ => None,
        }
    };
    configured().unwrap_or_else(|| "https://localhost:2379".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(flags: &str) -> Config {
        let flags: Vec<_> = flags.split_whitespace().map(Into::into).collect();
        etcd_config::Launch::new(&flags, []).load(etcd_storage::datadir::contents).unwrap().config
    }

    #[test]
    fn merging_changes_only_the_named_keys() {
        let layout = Layout::of(Path::new("/nowhere/pki"));
        let mut settings = Settings::of(&config("--name=a")).secured();
        let first = settings.merge("", &[], &layout, |_, _| true, "join").unwrap();
        let own = "# mine\nlog-level: debug\n";
        let listed =
            "listen-peer-urls:\n- https://localhost:2380\n\n  # why\n- https://127.0.0.2:2380\n";
        let edited = first
            .replace("listen-peer-urls: 'https://localhost:2380'\n", &format!("{listed}{own}"));
        assert_eq!(settings.merge(&edited, &[], &layout, |_, _| true, "join").unwrap(), edited);
        settings.set("listen-peer-urls", "https://10.0.0.6:2380");
        let merged =
            settings.merge(&edited, &["listen-peer-urls"], &layout, |_, _| true, "join").unwrap();
        assert_eq!(merged, edited.replace(listed, "listen-peer-urls: 'https://10.0.0.6:2380'\n"));
    }

    #[test]
    fn a_move_keeps_wildcards_names_and_ports() {
        let before = config(
            "--name=a --listen-client-urls=http://0.0.0.0:1 --advertise-client-urls=http://192.0.2.1:1,http://vip:1 \
             --listen-peer-urls=http://192.0.2.1:2 --initial-advertise-peer-urls=http://192.0.2.1:2 \
             --listen-metrics-urls=http://192.0.2.1:3 --initial-cluster=a=http://192.0.2.1:2,b=http://b:2",
        );
        let mut settings = Settings::of(&before).secured();
        settings.move_to(&before, "192.0.2.9");
        settings.list_self(&before);
        for (key, value) in [
            ("listen-client-urls", "https://0.0.0.0:1"),
            ("advertise-client-urls", "https://192.0.2.9:1,https://vip:1"),
            ("listen-peer-urls", "https://192.0.2.9:2"),
            ("listen-metrics-urls", "http://192.0.2.9:3"),
            (INITIAL_CLUSTER, "b=http://b:2,a=https://192.0.2.9:2"),
        ] {
            assert_eq!(settings.get(key), Some(value), "{key}");
        }
    }
}
