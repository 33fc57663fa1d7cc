//! The manual keeps its promises: its commands run as they stand, its links lead somewhere, and its error
//! messages are those of the programs.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{fs, thread};

use crate::support::own_network;
use crate::support::server::Kind;

/// The folder of the source.
pub(crate) const SOURCE: &str = env!("CARGO_MANIFEST_DIR");
/// The hosts of the examples.
const HOSTS: [(&str, &str); 3] = [("db1", "10.0.0.5"), ("db2", "10.0.0.6"), ("db3", "10.0.0.7")];

/// A fenced block: the words behind the fence, and what it holds.
struct Block {
    info: String,
    text: String,
}

/// README and every page under `docs`.
pub(crate) fn pages() -> Vec<(PathBuf, String)> {
    let docs = fs::read_dir(Path::new(SOURCE).join("docs")).unwrap();
    let mut pages: Vec<PathBuf> = docs.map(|entry| entry.unwrap().path()).collect();
    pages.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages.extend(
        ["README.md", "SECURITY.md", "packaging/README.md"]
            .map(|name| Path::new(SOURCE).join(name)),
    );
    pages.sort();
    assert!(pages.len() > 10, "{pages:?}");
    pages.into_iter().map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

fn blocks(page: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    for line in page.lines() {
        match (line.strip_prefix("```"), &mut open) {
            (Some(info), None) => open = Some(Block { info: info.to_owned(), text: String::new() }),
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (None, Some(block)) => {
                let _ = writeln!(block.text, "{line}");
            }
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "a block without an end");
    blocks
}

/// The shell script that runs a page's commands on its hosts, if it has any for this test.
fn script(page: &str) -> Option<String> {
    let mut script = include_str!("manual.sh").to_owned();
    let (mut known, mut here) = (BTreeSet::new(), 0);
    for (number, block) in blocks(page).into_iter().enumerate() {
        let (host, address) = match block.info.as_str() {
            "sh" => (format!("here{here}"), ""),
            "sh fresh" => {
                here += 1;
                (format!("here{here}"), "")
            }
            // Those are run by tests/packages and by .ci/run.
            "sh packages" | "ini packages" | "sh ci" => continue,
            // Configuration of other programs.
            "yaml" => continue,
            "sh host" => ("service".to_owned(), ""),
            other => {
                let host = HOSTS.iter().find(|(name, _)| other == format!("sh {name}"));
                let (name, address) = host.unwrap_or_else(|| panic!("who runs `{other}`?"));
                ((*name).to_owned(), *address)
            }
        };
        if known.insert(host.clone()) {
            let _ = writeln!(script, "host {host} {address}");
            if host == "service" {
                script.push_str("service\n");
            }
        }
        let text = block.text.replace("TOKEN", "$(cat \"$top/token\")");
        let _ = writeln!(
            script,
            "cat > block{number} <<'BLOCK'\n{text}BLOCK\nblock {host} $top/block{number}"
        );
    }
    (!known.is_empty()).then_some(script)
}

#[test]
fn every_command_runs_as_it_stands() {
    let programs = ["etcd", "etcdctl", "etcdutl"].map(|name| (name, Kind::Ours.program(name)));
    let pages: Vec<_> = pages()
        .into_iter()
        .filter_map(|(path, page)| Some((path.display().to_string(), script(&page)?)))
        .collect();
    assert!(pages.len() >= 5, "{}", pages.len());
    thread::scope(|scope| {
        for (path, script) in &pages {
            let run = || own_network::run(script, &programs);
            thread::Builder::new().name(path.clone()).spawn_scoped(scope, run).unwrap();
        }
    });
}

/// The anchor that a heading gets on the usual web sites.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    let kept = kept.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
    kept.map(|letter| if letter == ' ' { '-' } else { letter }).collect()
}

#[test]
fn every_link_leads_somewhere() {
    let mut faults = Vec::new();
    for (path, page) in pages() {
        for link in
            page.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link)
        {
            if link.contains("://") {
                continue;
            }
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let file =
                if file.is_empty() { path.clone() } else { path.parent().unwrap().join(file) };
            let found = match fs::read_to_string(&file) {
                Ok(_) if wanted.is_empty() => true,
                Ok(text) => {
                    let headings = text.lines().filter(|line| line.starts_with('#'));
                    headings
                        .map(|line| anchor(line.trim_start_matches('#')))
                        .any(|one| one == wanted)
                }
                Err(_) => file.is_dir() && wanted.is_empty(),
            };
            if !found {
                faults.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Adds the code in a folder to `text`.
pub(crate) fn sources(folder: &Path, text: &mut String) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text.push_str(&fs::read_to_string(path).unwrap());
        }
    }
}

#[test]
fn every_message_explained_is_one_that_is_printed() {
    let page = fs::read_to_string(Path::new(SOURCE).join("docs/troubleshooting.md")).unwrap();
    let mut text = String::new();
    sources(&Path::new(SOURCE).join("src"), &mut text);
    // Long texts are broken across lines in the source.
    let text = text.replace("\\\n", "").split_whitespace().collect::<Vec<_>>().join(" ");
    let messages: Vec<&str> = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once('`').map(|(message, _)| message))
        .collect();
    assert!(messages.len() > 15, "{messages:?}");
    let unknown: Vec<_> = messages.into_iter().filter(|message| !text.contains(message)).collect();
    assert!(unknown.is_empty(), "{unknown:?}");
}

#[test]
fn every_guarantee_names_a_test_that_exists() {
    let page = fs::read_to_string(Path::new(SOURCE).join("docs/guarantees.md")).unwrap();
    let mut tests = String::new();
    sources(&Path::new(SOURCE).join("tests/it"), &mut tests);
    let rows = page.lines().filter_map(|line| line.strip_suffix(" |")?.rsplit_once(" | "));
    let cells: Vec<&str> = rows.map(|(_, cell)| cell).filter(|cell| *cell != "test").collect();
    assert!(cells.len() > 20, "{cells:?}");
    for name in cells.iter().flat_map(|cell| cell.split(", ")) {
        assert!(tests.contains(&format!("fn {}()", name.trim_matches('`'))), "no test {name}");
    }
}
