//! Defaults from the certificates that `etcd cert init` made on this machine, so that its
//! administrator needs no flags.

use std::fs::File;
use std::path::Path;

use crate::certs::{Layout, Purpose};
use crate::cli::ctl::global_flags::{CACERT, CERT, ENDPOINTS, KEY};
use crate::config;
use crate::config::stack::{Entry, Origin};

/// The default `--pki-dir` of `etcd cert`, relative to the root directory.
const DIRECTORY: &str = "etc/etcd/pki";
/// The client whose certificate `etcd cert init` makes.
const ADMINISTRATOR: &str = "admin";
/// The endpoint to use if the local server's configuration advertises no TLS URL.
const DEFAULT_ENDPOINT: &str = "https://localhost:2379";

/// Default `etcdctl` settings for the local administrator certificate, CA and server. Empty if one
/// of the files is missing or unreadable.
pub(in crate::cli::ctl) fn find(root: &Path) -> Vec<Entry> {
    let directory = root.join(DIRECTORY);
    let layout = Layout::of(&directory);
    let pair = layout.pair(Purpose::Client, ADMINISTRATOR);
    let ca = layout.root();
    let readable = |path: &Path| File::open(path).is_ok();
    let there = [&ca, &pair.certificate, &pair.key].into_iter().all(|path| readable(path));
    // Certificate files ending in `.insecure` are for testing, and used only if named explicitly.
    if !there || !layout.suffix().is_empty() {
        return Vec::new();
    }
    let values = [
        (CACERT.name, ca.display().to_string()),
        (CERT.name, pair.certificate.display().to_string()),
        (KEY.name, pair.key.display().to_string()),
        (ENDPOINTS.name, server(&directory)),
    ];
    values.map(|(name, text)| Entry::new(name, text, Origin::derived(directory.display()))).into()
}

/// The TLS client URLs that the local server's configuration file advertises. Its certificate is
/// valid for them.
fn server(directory: &Path) -> String {
    let file = directory.with_file_name("etcd.conf.yml");
    let described = config::check_file(&file.display().to_string()).config;
    let urls = described.map(|config| config.member.advertise_client_urls).unwrap_or_default();
    let urls = urls.iter().filter(|url| url.scheme.is_tls()).map(ToString::to_string);
    let urls = urls.collect::<Vec<_>>().join(",");
    if urls.is_empty() { DEFAULT_ENDPOINT.to_owned() } else { urls }
}
