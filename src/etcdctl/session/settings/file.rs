//! Settings files: YAML maps whose keys are the names of the global flags.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::global_flags::{CACERT, CERT, GLOBAL, KEY};
use etcd_admin::user_certificate::config_dir;
use etcd_base::args::Kind;
use etcd_base::args::suggest::nearest;
use etcd_base::types::go_formats::io_error;
use etcd_command::Environment;
use etcd_config::stack::{Entry, Origin};
use etcd_config::yaml;
use etcd_config::yaml::{Content, Node};

/// The system-wide settings file of `etcdctl`, relative to the root directory.
const MACHINE: &str = "etc/etcd/etcdctl.yml";
/// The user's settings file of `etcdctl`, relative to `$XDG_CONFIG_HOME/etcdctl`.
const USER: &str = "config.yml";
/// Larger settings files are rejected.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Settings that are paths. In a file they are relative to the file's directory.
const PATHS: [&str; 3] = [CACERT.spec.name, CERT.spec.name, KEY.spec.name];

/// Reads the system-wide settings file, then the user's; missing files are skipped. Returns the
/// valid settings, and all errors with their file and line.
pub(crate) fn read_all(environment: &Environment, root: &Path) -> (Vec<Entry>, Vec<String>) {
    let mut settings = Vec::new();
    let mut errors = Vec::new();
    let paths = [Some(root.join(MACHINE)), user_file(environment)];
    for path in paths.into_iter().flatten() {
        match read(&path) {
            Ok(text) => {
                warn_of_typos(&path, &text);
                parse(&path, &text, &mut settings, &mut errors);
            }
            // Skip a settings file that this user may not read: every user may run `etcdctl`.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
                ) => {}
            Err(error) => errors.push(format!("open {}: {}", path.display(), io_error(&error))),
        }
    }
    (settings, errors)
}

/// A command reads the files several times, and warns once.
fn warn_of_typos(path: &Path, text: &str) {
    static CHECKED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    if CHECKED.lock().insert(path.to_owned()) {
        for typo in yaml::typos::find(text) {
            eprintln!("Warning: {}:{}: {}", path.display(), typo.line, typo.text);
        }
        let Ok(Node { content: Content::Map(entries), .. }) = yaml::parse(text) else { return };
        for (key, _, node) in &entries {
            if let Some(flag) = GLOBAL.iter().find(|flag| flag.name == key) {
                flag.warn_of_octal(&text_of(flag.kind, node).unwrap_or_default());
            }
        }
    }
}

fn user_file(environment: &Environment) -> Option<PathBuf> {
    config_dir(|name| environment.get(name).map(String::as_str)).map(|dir| dir.join(USER))
}

fn read(path: &Path) -> io::Result<String> {
    if std::fs::metadata(path)?.len() > MAX_FILE_BYTES {
        return Err(ErrorKind::FileTooLarge.into());
    }
    yaml::text_of(&std::fs::read(path)?)
}

pub(crate) fn parse(path: &Path, text: &str, settings: &mut Vec<Entry>, errors: &mut Vec<String>) {
    let mut report = |line: usize, text: &str| {
        errors.push(format!("{}:{line}: {text}", path.display()));
    };
    let entries = match yaml::parse(text) {
        Ok(Node { content: Content::Map(entries), .. }) => entries,
        Ok(node) if node.is_null() => return,
        Ok(node) => {
            return report(node.line, "the file must consist of keys and values (a YAML mapping)");
        }
        Err(error) => return report(error.line, &format!("this is not YAML: {}", error.text)),
    };
    for (index, (key, line, node)) in entries.iter().enumerate() {
        let before = entries.iter().take(index).find(|(other, ..)| other == key);
        let Some(flag) = GLOBAL.iter().find(|flag| flag.name == key) else {
            let known = nearest(key, GLOBAL.iter().map(|flag| flag.name));
            let hint = known.map(|known| format!("; did you mean {known}?")).unwrap_or_default();
            report(*line, &format!("unknown key {key}{hint}"));
            continue;
        };
        if let Some((_, first, _)) = before {
            report(*line, &format!("{key} is given twice, first in line {first}"));
            continue;
        }
        if node.is_null() {
            continue;
        }
        let text = text_of(flag.kind, node).and_then(|text| flag.check(&text));
        match text {
            Ok(text) => {
                let text = if PATHS.contains(&flag.name) { relative_to(path, &text) } else { text };
                settings.push(Entry::new(flag.name, text, Origin::file(path.display(), *line)));
            }
            Err(why) => report(node.line, &format!("{key}: {why}")),
        }
    }
}

fn text_of(kind: Kind, node: &Node) -> Result<String, String> {
    match (&node.content, kind) {
        (Content::Scalar { text, .. }, _) => Ok(text.clone()),
        (Content::List(nodes), Kind::List) => {
            let texts = nodes.iter().map(|node| text_of(Kind::String, node));
            texts.collect::<Result<Vec<_>, _>>().map(|texts| texts.join(","))
        }
        (Content::List(_), _) => Err("must be one value, not a list".to_owned()),
        (Content::Map(_), _) => Err("must be a value, not a section".to_owned()),
    }
}

fn relative_to(file: &Path, text: &str) -> String {
    match file.parent() {
        Some(dir) if !text.is_empty() => dir.join(text).display().to_string(),
        _ => text.to_owned(),
    }
}
