//! Defaults from the certificates that `etcd cert` has put on this machine, so that its
//! administrators need no flags.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::global_flags::{CACERT, CERT, ENDPOINTS, KEY};
use crate::session::client_log::log;
use etcd_admin::user_certificate::{self, Login};
use etcd_base::files::{self, Account};
use etcd_base::types::url::Url;
use etcd_command::Environment;
use etcd_config as config;
use etcd_config::stack::{Entry, Origin};
use etcd_installation::Installation;
use etcd_pki::certs::{Files, Layout};
use etcd_storage::datadir;

/// The default `--pki-dir` of `etcd cert`, relative to the root directory.
const DIRECTORY: &str = "etc/etcd/pki";
/// The endpoint to use if the local server's configuration advertises no TLS URL.
const DEFAULT_ENDPOINT: &str = "https://localhost:2379";

fn user_login(environment: &Environment) -> Option<(Login, Layout)> {
    let layout = user_certificate::layout(|name| environment.get(name).map(String::as_str))?;
    Some((Login::read(&layout)?, layout))
}

/// Default `etcdctl` settings for the user's own certificate, or else for the administrator's of
/// this machine. Empty if a file is missing or unreadable.
pub(crate) fn find(environment: &Environment, root: &Path) -> Vec<Entry> {
    let own = user_login(environment).and_then(|(login, layout)| {
        entries(&layout, &login.files(&layout), || login.endpoints.join(","))
    });
    let layout = Layout::of(&root.join(DIRECTORY));
    let admin = || {
        let entries = entries(&layout, &layout.admin(), || server(layout.dir()));
        entries.filter(|_| !runs_only_plaintext(&layout))
    };
    own.or_else(admin).unwrap_or_default()
}

/// The defaults for the user's own certificate, if the `chosen` settings only select endpoints of the
/// cluster that it has joined, as `snapshot save` requires.
pub(crate) fn for_own_cluster<'a>(
    mut chosen: impl Iterator<Item = &'a Entry>,
    environment: &Environment,
) -> Vec<Entry> {
    let Some((login, layout)) = user_login(environment) else { return Vec::new() };
    let is_known = |endpoint: &str| login.endpoints.iter().any(|known| known == endpoint);
    let selects_known = |entry: &Entry| {
        let endpoints = entry.value.as_str().filter(|_| entry.key == ENDPOINTS.name);
        endpoints.is_some_and(|endpoints| endpoints.split(',').all(is_known))
    };
    if !chosen.all(selects_known) {
        return Vec::new();
    }
    entries(&layout, &login.files(&layout), || login.endpoints.join(",")).unwrap_or_default()
}

/// Whether the certificates are left from an earlier member, and a server without TLS now has the
/// default endpoint. A stranger's server does not count, because it could collect what root writes.
fn runs_only_plaintext(layout: &Layout) -> bool {
    let owner = layout.dir().metadata().map_or(0, |found| found.uid());
    let trusted = [0, Account::current().uid, owner].map(|uid| Some(uid.to_string()));
    let servers = Installation::running().into_iter().filter(|it| trusted.contains(&it.user));
    let urls = servers.flat_map(|it| it.launch.load_unchecked().member.listen_client_urls);
    let urls: Vec<_> = urls.collect();
    let is_default =
        |url: &Url| url.port() == Some(2379) && (url.is_local() || url.host() == "0.0.0.0");
    urls.iter().any(is_default) && !urls.iter().any(|url| url.scheme.is_tls())
}

fn entries(layout: &Layout, pair: &Files, endpoints: impl Fn() -> String) -> Option<Vec<Entry>> {
    let ca = layout.root();
    let there =
        [&ca, &pair.certificate, &pair.key].into_iter().all(|path| files::open(path).is_ok());
    // Certificate files ending in `.insecure` are for testing, and used only if named explicitly.
    if !there || !layout.suffix().is_empty() {
        return None;
    }
    let values = [
        (CACERT.name, ca.display().to_string()),
        (CERT.name, pair.certificate.display().to_string()),
        (KEY.name, pair.key.display().to_string()),
        (ENDPOINTS.name, endpoints()),
    ];
    let origin = Origin::derived(layout.dir().display());
    Some(values.map(|(name, text)| Entry::new(name, text, origin.clone())).into())
}

/// Renews the user's own certificate if it is `certificate` and is due. A failure is a warning,
/// since the old one may still be valid.
pub(crate) async fn renew_own(certificate: &str, environment: &Environment) {
    if let Some((login, layout)) = user_login(environment)
        && login.files(&layout).certificate == Path::new(certificate)
        && let Err(error) = login.renew_if_due(&layout).await
    {
        let message = ("msg", "the client certificate is due for renewal, and was not renewed");
        log("warn", &[message, ("certificate", certificate), ("error", &error.to_string())]);
    }
}

/// The TLS client URLs that the local server's configuration file advertises. Its certificate is
/// valid for them.
fn server(directory: &Path) -> String {
    let file = directory.with_file_name("etcd.conf.yml");
    let described = config::check_file(&file.display().to_string(), datadir::contents).config;
    let urls = described.map(|config| config.member.advertise_client_urls).unwrap_or_default();
    let urls = urls.iter().filter(|url| url.scheme.is_tls()).map(ToString::to_string);
    let urls = urls.collect::<Vec<_>>().join(",");
    if urls.is_empty() { DEFAULT_ENDPOINT.to_owned() } else { urls }
}
