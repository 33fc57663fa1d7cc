//! Finds environment variables that undo the file's TLS settings or point away from its data. etcd
//! ignores variables when it has a file, so container images export defaults that were never meant
//! to apply. Each is an error.

use std::path::Path;

use figment::value::Value;

use super::data_dir::{Inspect, may_hold_data};
use super::settings;
use super::settings::member::Member;
use super::settings::tls::{ClientTls, PeerTls, TlsFlags};
use super::stack::{Entry, Layer, Stack};
use super::value::Kind;
use etcd_base::types::url::{Scheme, Url};

/// List settings in which an added item may admit more certificates.
const ALLOW_LISTS: [&str; 8] = [
    ClientTls::TRUSTED_CA_FILE.name,
    ClientTls::CRL_FILE.name,
    ClientTls::ALLOWED_CN.name,
    ClientTls::ALLOWED_HOSTNAME.name,
    PeerTls::TRUSTED_CA_FILE.name,
    PeerTls::CRL_FILE.name,
    PeerTls::ALLOWED_CN.name,
    PeerTls::ALLOWED_HOSTNAME.name,
];

/// Returns an error for each variable that weakens the file's TLS or points away from its data.
/// `all` has the `entries` of every layer, and the data directory that the server would use.
/// Relative paths start at `directory`.
pub(super) fn find(
    entries: &[Entry],
    all: &Stack,
    directory: &Path,
    inspect: Inspect,
) -> Vec<String> {
    let of_layer = |layer| {
        let mut stack = settings::defaults();
        stack.merge(entries.iter().filter(|entry| entry.origin.layer == layer).cloned());
        stack
    };
    let file = &of_layer(Layer::File);
    let in_file = settings::effective(file);
    if in_file.is_empty() {
        return Vec::new();
    }
    let values = all.values();
    let mut messages = Vec::new();
    for (setting, variable) in settings::effective(&of_layer(Layer::Environment)) {
        // A flag with the variable's value counts too: the unit of CentOS passes variables on so.
        if values.get(setting.name) != Some(&variable.value) {
            continue;
        }
        let flag = all.origin(setting.name).filter(|origin| origin.layer == Layer::Flag);
        let flag = flag.map(|origin| format!(" and the {origin}")).unwrap_or_default();
        let cure =
            format!("remove the variable{flag}; if you intend this change, make it in the file");
        let name = setting.name;
        let http_urls = Member::LISTEN_CLIENT_HTTP_URLS;
        // A new plaintext HTTP client port would bypass the TLS of `--listen-client-urls`.
        let is_second_port = name == http_urls.name && !http_urls.is_set(file);
        let compared = if is_second_port { Member::LISTEN_CLIENT_URLS.name } else { name };
        if let Some((_, overridden)) = in_file.iter().find(|(_, entry)| entry.key == compared)
            && let Some(effect) = weakens(name, setting.kind, &overridden.value, &variable.value)
        {
            let [new, old] = [&variable, overridden]
                .map(|entry| format!("{} ({})", settings::display(entry), entry.origin));
            messages.push(format!("{name}: {new} overrides {old} and {effect}; {cure}"));
        }
        let abandoned = abandons_data(&variable, file, all, directory, inspect);
        messages.extend(abandoned.map(|problem| format!("{problem}; {cure}")));
    }
    messages
}

/// Describes how changing a setting from `old` to `new` reduces security, if it does.
fn weakens(name: &str, kind: Kind, old: &Value, new: &Value) -> Option<&'static str> {
    let old_items = items(old);
    let new_items = items(new);
    let mut added = new_items.iter().filter(|item| !old_items.contains(item));
    let scheme = |url: &&str| Url::parse(url).ok().map(|url| url.scheme);
    let switched = old.to_bool().zip(new.to_bool());
    let (is_weaker, effect) = if [ClientTls::CERT_AUTH.name, PeerTls::CERT_AUTH.name]
        .contains(&name)
    {
        (switched == Some((true, false)), "turns certificate authentication off")
    } else if name == TlsFlags::REQUIRED.name {
        (switched == Some((true, false)), "allows plaintext")
    } else if name == PeerTls::SKIP_SAN_VERIFICATION.name {
        (switched == Some((false, true)), "skips a check of the peers' certificates")
    } else if name == TlsFlags::MIN_VERSION.name {
        (old_items == ["TLS1.3"] && old != new, "allows an older TLS")
    } else if ALLOW_LISTS.contains(&name) {
        (!old_items.is_empty() && added.next().is_some(), "may accept other certificates")
    } else if name == TlsFlags::CIPHER_SUITES.name {
        (!old_items.is_empty() && added.next().is_some(), "allows other suites")
    } else {
        let was_tls = kind == Kind::Urls && old_items.iter().filter_map(scheme).any(Scheme::is_tls);
        (was_tls && added.any(|url| scheme(url) == Some(Scheme::Http)), "allows plaintext")
    };
    is_weaker.then_some(effect)
}

/// The non-empty items of a list; a single text counts as a list of one.
fn items(value: &Value) -> Vec<&str> {
    let items = value.as_array().unwrap_or(std::slice::from_ref(value));
    items.iter().filter_map(Value::as_str).filter(|item| !item.is_empty()).collect()
}

/// The problem with a variable that replaces a directory with data by an empty one.
fn abandons_data(
    variable: &Entry,
    file: &Stack,
    all: &Stack,
    directory: &Path,
    inspect: Inspect,
) -> Option<String> {
    let name = variable.key;
    // The default data directory is derived from the member's name.
    let moves_default = name == Member::NAME.name && Member::DATA_DIR.get(all).is_empty();
    let is_data_dir = name == Member::DATA_DIR.name || moves_default;
    if !is_data_dir && name != Member::WAL_DIR.name {
        return None;
    }
    let key = if is_data_dir { Member::DATA_DIR } else { Member::WAL_DIR };
    let [(old, old_origin), (new, _)] = [file, all].map(|stack| match key.get(stack) {
        path if path.is_empty() && is_data_dir => {
            (format!("{}.etcd", Member::NAME.get(stack)), stack.describe(Member::NAME.name))
        }
        path => (path, stack.describe(key.name)),
    });
    let has_data = |path: &str| {
        let path = directory.join(path);
        match std::fs::read_dir(&path) {
            Ok(_) if is_data_dir => Some(may_hold_data(inspect, &path)),
            Ok(mut entries) => Some(entries.next().is_some()),
            Err(error) => (error.kind() == std::io::ErrorKind::NotFound).then_some(false),
        }
    };
    (!old.is_empty() && has_data(&old)? && !has_data(&new)?).then(|| {
        format!(
            "{}: {new} ({}), which is empty, overrides {old} ({old_origin}), which holds data",
            key.name, variable.origin
        )
    })
}
