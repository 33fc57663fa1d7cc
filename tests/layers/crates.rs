//! The size of each crate, and that the architecture page and its diagram match the manifests.

use std::fs;
use std::path::{Path, PathBuf};

use crate::rust_files;

/// A larger crate takes too long to compile after an edit.
const MAX_CRATE_LINES: usize = 30_000;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn folder(name: &str) -> PathBuf {
    root().join("src").join(name)
}

/// The folders of the product's crates, sorted.
fn crates() -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(root().join("src"))? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| name != "test_support" && folder(name).join("Cargo.toml").exists());
    names.sort();
    Ok(names)
}

/// The folders of our crates that a manifest needs outside its tests.
fn dependencies(manifest: &str) -> Vec<String> {
    let lines = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    let names = lines.take_while(|line| !line.starts_with('[')).filter(|it| it.starts_with("etcd"));
    let names = names.filter_map(|line| line.split(['.', ' ']).next());
    names.map(|name| name.trim_start_matches("etcd-").replace('-', "_")).collect()
}

#[test]
fn every_crate_is_small() {
    for name in crates().unwrap() {
        let mut files = Vec::new();
        rust_files(&folder(&name), &mut files).unwrap();
        let lines = files.iter().map(|file| fs::read_to_string(file).unwrap().lines().count());
        let lines: usize = lines.sum();
        assert!(lines <= MAX_CRATE_LINES, "{name} has {lines} lines: split it");
    }
}

#[test]
fn the_table_and_the_diagram_have_every_crate_after_its_dependencies() {
    let page = fs::read_to_string(root().join("docs/internals/architecture.md")).unwrap();
    let rows = page.lines().skip_while(|line| !line.starts_with("| Crate |")).skip(2);
    let table: Vec<&str> = rows.map_while(|row| row.split('`').nth(1)).collect();

    let diagram = fs::read_to_string(root().join("docs/internals/crates.svg")).unwrap();
    let labels = diagram.lines().filter_map(|line| line.split_once(r#"15" font-weight="bold">"#));
    let labels = labels.filter_map(|(_, rest)| rest.strip_suffix("</text>"));
    let from_the_bottom = labels.filter(|label| !label.contains("root package")).rev().collect();

    for (what, order) in [("the table", table), ("the diagram", from_the_bottom)] {
        let mut sorted = order.clone();
        sorted.sort_unstable();
        assert_eq!(sorted, crates().unwrap(), "the crates in {what}, and those in src");
        let mut checked = 0;
        for (at, name) in order.iter().enumerate() {
            let manifest = fs::read_to_string(folder(name).join("Cargo.toml")).unwrap();
            for needed in dependencies(&manifest) {
                assert!(
                    order[..at].contains(&&*needed),
                    "{what} misplaces {name}: it uses {needed}"
                );
                checked += 1;
            }
        }
        assert!(checked > order.len(), "only {checked} dependencies were found");
    }
}
