//! The server configuration file that `etcd cert init` and `etcd cert join` write.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::context;
use super::report::CommandError;
use crate::certs::{Action, Layout, New, Owner, Purpose, Step, read, write_all};
use crate::config::yaml::{self, Content};

/// The start of the first line of a configuration file that `etcd cert` has generated.
const MARK: &str = "# Written by `etcd cert ";

/// The contents of the generated server configuration file, except the certificate paths.
pub(super) struct Settings {
    pub(super) command: &'static str,
    pub(super) name: String,
    pub(super) data_dir: PathBuf,
    /// Listen and advertise URLs for clients, then listen and advertise URLs for peers.
    pub(super) urls: [Vec<String>; 4],
    /// The value of `initial-cluster`: `name=url,…`.
    pub(super) initial_cluster: String,
    /// Whether `initial-cluster-state` is `existing`.
    pub(super) existing: bool,
}

impl Settings {
    pub(super) fn to_text(&self, layout: &Layout) -> String {
        let mut out = format!("{MARK}{}`. Start it with: etcd --config-file FILE\n", self.command);
        let state = if self.existing { "existing" } else { "new" };
        let [listen, advertise, listen_peers, advertise_peers] = &self.urls;
        for (key, value) in [
            ("name", self.name.clone()),
            ("data-dir", self.data_dir.display().to_string()),
            ("listen-client-urls", listen.join(",")),
            ("advertise-client-urls", advertise.join(",")),
            ("listen-peer-urls", listen_peers.join(",")),
            ("initial-advertise-peer-urls", advertise_peers.join(",")),
            ("initial-cluster", self.initial_cluster.clone()),
            ("initial-cluster-state", state.to_owned()),
        ] {
            // Writing to a string cannot fail, here and below.
            let _ = writeln!(out, "{key}: {}", quoted(&value));
        }
        out.push_str("require-tls: true\n");
        for (section, crl, purpose) in [
            ("client-transport-security", "ClientTLSInfo", Purpose::Server),
            ("peer-transport-security", "PeerTLSInfo", Purpose::Peer),
        ] {
            let (pair, side) = (layout.pair(purpose, ""), purpose.side());
            let path = |path: &Path| quoted(&path.display().to_string());
            let _ = writeln!(
                out,
                "{section}:\n  cert-file: {}\n  key-file: {}\n  client-cert-auth: true\n  \
                 trusted-ca-file: {}\n{crl}:\n  CRLFile: {}",
                path(&pair.certificate),
                path(&pair.key),
                path(&layout.ca(side)),
                path(&layout.revocations(side)),
            );
        }
        out
    }

    /// Writes the server configuration file. Unless `force` is set, an earlier generated file is
    /// kept and any other file is an error.
    pub(super) fn write(
        &self,
        path: &Path,
        layout: &Layout,
        force: bool,
    ) -> Result<Step, CommandError> {
        check(path, force)?;
        let what = "the server's configuration".to_owned();
        let existing = read(path)?;
        if existing.is_some() && !force {
            return Ok(Step { path: path.to_owned(), action: Action::Kept, what });
        }
        let dir = path.parent().unwrap_or(Path::new("/"));
        std::fs::create_dir_all(dir).map_err(|error| {
            CommandError::Failed(format!("cannot make {}: {error}", dir.display()))
        })?;
        write_all(&[New::public(path, &self.to_text(layout), Owner::of(dir)?)])?;
        let action = if existing.is_some() { Action::Replaced } else { Action::Made };
        Ok(Step { path: path.to_owned(), action, what })
    }
}

/// Fails if the path holds a file that `etcd cert` did not generate, unless `force` is set.
pub(super) fn check(path: &Path, force: bool) -> Result<(), CommandError> {
    match read(path)? {
        Some(text) if !force && !text.starts_with(MARK) => Err(CommandError::Failed(format!(
            "{} is there already; --force replaces it, --config-out names another",
            path.display()
        ))),
        _ => Ok(()),
    }
}

/// The path of the configuration file: `given`, or next to the certificate directory.
pub(super) fn config_path(given: Option<&str>, layout: &Layout) -> Result<PathBuf, CommandError> {
    match given {
        Some(path) => context::absolute(path),
        None => Ok(layout.dir().with_file_name("etcd.conf.yml")),
    }
}

/// The client URLs of this machine's server: those of the generated configuration file, or the
/// packaged default.
pub(super) fn client_urls(layout: &Layout) -> String {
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

/// A single-quoted YAML scalar, in which only the quote itself needs escaping.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
