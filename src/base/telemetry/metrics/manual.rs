//! Tests that docs/reference/metrics.md and the code name the same metrics.

use std::fs;
use std::path::Path;

/// The prefix of the metrics that etcd does not have.
const OWN: &str = "etcd_rs_";
const PREFIXES: [&str; 5] = ["etcd_", "grpc_server_", "process_", "os_fd_", "promhttp_"];

/// The concatenated contents of all files below `dir` with the extension `ending`.
fn texts(dir: &Path, ending: &str) -> String {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let text = |path: std::path::PathBuf| match path.extension() {
        _ if path.is_dir() => texts(&path, ending),
        Some(found) if found == ending => fs::read_to_string(path).unwrap(),
        _ => String::new(),
    };
    entries.map(text).collect()
}

fn names(text: &str, mark: char) -> Vec<&str> {
    let is_name = |word: &&str| {
        let letters = |letter: char| letter.is_ascii_lowercase() || letter == '_';
        word.chars().all(letters) && PREFIXES.iter().any(|prefix| word.starts_with(prefix))
    };
    text.split(mark).filter(is_name).collect()
}

#[test]
fn the_manual_lists_every_metric_and_no_other() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let code = texts(&root.join("src"), "rs");
    let manual = texts(&root.join("docs"), "md");
    let declared = names(&code, '"');
    let explained = names(&manual, '`');
    for name in declared.iter().filter(|name| name.starts_with(OWN) && **name != OWN) {
        assert!(explained.contains(name), "{name} needs a row in docs/reference/metrics.md");
    }
    // The variables of the Ansible role look like metrics.
    let role = texts(&root.join("packaging/ansible"), "yml").replace([':', ',', '\n'], " ");
    let variables = names(&role, ' ');
    for name in explained.into_iter().filter(|name| !variables.contains(name)) {
        assert!(declared.contains(&name), "the manual has {name}, which no module declares");
    }
}
