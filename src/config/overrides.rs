//! Variables that undo what the file says about TLS or data. etcd ignores variables beside a file, so images export
//! defaults that nobody meant to count.

use std::path::Path;

use figment::value::Value;

use super::layers::{Given, Origin, Settings};
use super::value;
use crate::types::url::{Scheme, Url};

/// A line for each such variable. Relative paths begin at `directory`.
pub(super) fn find(file: &Settings, all: &Settings, directory: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for variable in all.tops().filter(|given| matches!(given.origin, Origin::Variable(_))) {
        let name = variable.setting.name;
        // Another port for clients gets around the TLS of the first.
        let is_second_port = name == "listen-client-http-urls" && !file.is_given(name);
        let covered = file.given_as(if is_second_port { "listen-client-urls" } else { name });
        let in_file = |given: &&Given| matches!(given.origin, Origin::File { .. });
        if let Some(covered) = covered.filter(in_file)
            && let Some(effect) = weakens(name, &covered.value, &variable.value)
        {
            let [new, old] = [variable, covered].map(|given| {
                format!("{} ({})", value::show(given.setting, &given.value), given.origin)
            });
            lines.push(format!("{name}: {new} overrides {old} and {effect}; unset the variable"));
        }
        lines.extend(leaves_data(variable, file, all, directory));
    }
    lines
}

/// What follows from `new` in the place of `old`, if that is less security.
fn weakens(name: &str, old: &Value, new: &Value) -> Option<&'static str> {
    let (old_words, new_words) = (words(old), words(new));
    let mut added = new_words.iter().filter(|word| !old_words.contains(word));
    let scheme = |url: &&str| Url::parse(url).ok().map(|url| url.scheme);
    let switched = old.to_bool().zip(new.to_bool());
    let (is_weaker, effect) = match name {
        "client-cert-auth" | "peer-client-cert-auth" => {
            (switched == Some((true, false)), "turns certificate authentication off")
        }
        "require-tls" => (switched == Some((true, false)), "allows plaintext"),
        "peer-skip-client-san-verification" => {
            (switched == Some((false, true)), "skips a check of the peers' certificates")
        }
        "tls-min-version" => (old_words == ["TLS1.3"] && old != new, "allows an older TLS"),
        "trusted-ca-file"
        | "peer-trusted-ca-file"
        | "client-crl-file"
        | "peer-crl-file"
        | "client-cert-allowed-cn"
        | "client-cert-allowed-hostname"
        | "peer-cert-allowed-cn"
        | "peer-cert-allowed-hostname" => {
            (!old_words.is_empty() && added.next().is_some(), "may accept other certificates")
        }
        "cipher-suites" => (!old_words.is_empty() && added.next().is_some(), "allows other suites"),
        _ if name.ends_with("-urls") => {
            let was_tls = old_words.iter().filter_map(scheme).any(Scheme::is_tls);
            (was_tls && added.any(|url| scheme(url) == Some(Scheme::Http)), "brings in plaintext")
        }
        _ => return None,
    };
    is_weaker.then_some(effect)
}

/// The items of a list, or the one of a text.
fn words(value: &Value) -> Vec<&str> {
    let items = value.as_array().unwrap_or(std::slice::from_ref(value));
    items.iter().filter_map(Value::as_str).filter(|word| !word.is_empty()).collect()
}

/// The line for a variable that leads from the data of the file to a directory without any.
fn leaves_data(
    variable: &Given,
    file: &Settings,
    all: &Settings,
    directory: &Path,
) -> Option<String> {
    let (name, content) = match variable.setting.name {
        "data-dir" => ("data-dir", "member"),
        // The default data directory follows from the name.
        "name" if all.get::<String>("data-dir").is_empty() => ("data-dir", "member"),
        "wal-dir" => ("wal-dir", ""),
        _ => return None,
    };
    let [old, new] = [file, all].map(|settings| match settings.get::<String>(name) {
        path if path.is_empty() && name == "data-dir" => {
            (format!("{}.etcd", settings.get::<String>("name")), settings.origin("name"))
        }
        path => (path, settings.origin(name)),
    });
    let has_data = |path: &str| match std::fs::read_dir(directory.join(path).join(content)) {
        Ok(mut entries) => Some(entries.next().is_some()),
        Err(error) => (error.kind() == std::io::ErrorKind::NotFound).then_some(false),
    };
    let has_file = file.given().iter().any(|given| matches!(given.origin, Origin::File { .. }));
    let ((old, old_origin), (new, new_origin)) = (old, new);
    let is_left = has_file && !old.is_empty() && has_data(&old)? && !has_data(&new)?;
    is_left.then(|| {
        format!(
            "{name}: {new} ({new_origin}), which is empty, overrides {old} ({old_origin}), which \
             holds data; unset the variable"
        )
    })
}
