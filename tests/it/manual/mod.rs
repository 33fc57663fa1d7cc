//! Checks the manual: its commands run and print what it shows, its links resolve, and the error messages that
//! it quotes exist in the source.
//!
//! The word after `sh` in the opening fence selects where a block runs:
//!
//! | fence | where the block runs |
//! |---|---|
//! | `sh` | on a host without the package, which the blocks of a page share in order |
//! | `sh fresh` | on a new host without the package, which the following `sh` blocks use too |
//! | `sh host` | as root on a default installation under systemd, which is new for each page |
//! | `sh db1`, `sh db2`, `sh db3` | on that host, in a network of three with the package |
//! | `sh packages NAME` | in the test in `tests/packages` that refers to `NAME` |
//! | `sh packages`, indented | in the test in `tests/it/moving_in` that calls `documented` for it |
//! | `sh kubernetes`, `sh compose` | not verbatim: tests perform the task with their own commands |
//! | `sh ci` | nowhere, because it starts a long build, test or benchmark |
//!
//! Blocks with the same `NAME` must be identical. `documented` takes the page and the first two
//! words of the command.
//!
//! A server in the foreground must be the last command of an `sh` or `sh fresh` block. When it is
//! ready, the next block runs in a new shell. `tests/manual/outputs` has the rules for `text`
//! blocks.

mod commands;
mod mentions;
mod runbooks;
mod test_commands;
mod tutorial;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, thread};

use crate::support::command::text;
use crate::support::own_network;
use crate::support::server::Kind;

pub(crate) const SOURCE: &str = env!("CARGO_MANIFEST_DIR");
/// The commands of `etcd` that serve until they are stopped, as it does without a command.
const SERVERS: [&str; 4] = ["cert serve", "discovery serve", "gateway start", "grpc-proxy start"];

/// Each page starts servers, which compete with the other tests for the processors.
const PAGES_AT_ONCE: usize = 5;

/// A fenced code block: its info string and its content.
struct Block {
    info: String,
    text: String,
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            found.push(path);
        }
    }
    found
}

/// README, the changelog with its upgrade steps, and every page under `docs`.
pub(crate) fn pages() -> Vec<(PathBuf, String)> {
    let mut pages = files(&Path::new(SOURCE).join("docs"), "md");
    pages.extend(
        ["README.md", "CHANGELOG.md", "SECURITY.md", "packaging/README.md"]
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
        match (line.trim_start().strip_prefix("```"), &mut open) {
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

/// The commands of a block: continued lines joined, comments left out, lists split.
fn commands(text: &str) -> Vec<String> {
    let text = text.replace("\\\n", " ");
    let lines = text.lines().map(|line| line.split(" #").next().unwrap_or(line));
    let commands = lines.flat_map(|line| line.split("&&")).flat_map(|part| part.split(';'));
    let commands = commands.map(str::trim).filter(|one| !one.is_empty() && !one.starts_with('#'));
    commands.map(str::to_owned).collect()
}

/// Whether a command starts a server that keeps its terminal.
fn serves_in_foreground(command: &str) -> bool {
    let words = command.split_whitespace().skip_while(|word| word.contains('=') || *word == "do");
    let words: Vec<&str> = words.collect();
    let after_dashes = words.iter().position(|word| *word == "--").map(|at| &words[at + 1..]);
    let arguments = match words.as_slice() {
        [.., "&"] => return false,
        ["cargo", "run", ..] if !words.contains(&"--bin") && !words.contains(&"--example") => {
            after_dashes.unwrap_or_default()
        }
        ["runuser", ..] => {
            return serves_in_foreground(&after_dashes.unwrap_or_default().join(" "));
        }
        ["etcdctl", "archive", "run", ..] => return true,
        [program, arguments @ ..] if program.rsplit('/').next() == Some("etcd") => arguments,
        _ => return false,
    };
    match arguments {
        ["--version" | "--help", ..] => false,
        [first, ..] if first.starts_with(char::is_alphabetic) => {
            SERVERS.iter().any(|server| arguments.join(" ").starts_with(server))
        }
        _ => true,
    }
}

/// A server in the foreground that is followed by more commands, which a reader's shell would never reach.
fn blocking_command(text: &str) -> Option<String> {
    let mut commands = commands(text);
    commands.pop();
    commands.into_iter().find(|command| serves_in_foreground(command))
}

#[test]
fn no_block_goes_on_after_a_server_in_the_foreground() {
    let mut errors = Vec::new();
    for (path, page) in pages() {
        let shell =
            blocks(&page).into_iter().filter(|block| block.info.split(' ').next() == Some("sh"));
        let blocking = shell.filter_map(|block| blocking_command(&block.text));
        errors.extend(blocking.map(|command| format!("{}: {command}", path.display())));
    }
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn a_server_in_the_foreground_is_recognised() {
    for server in [
        "etcd",
        "etcd --name a \\\n  --data-dir b # a comment",
        "ETCD_NAME=a ./etcd",
        "etcd cert init && etcd cert serve",
        "for n in 1 2; do etcd --name $n; done",
        "cargo run --release --locked",
        "cargo run --release --locked -- --config-file etcd.conf.yml",
        "runuser -u etcd -- etcd gateway start",
        "etcdctl archive run --archive backups",
    ] {
        assert!(blocking_command(&format!("{server}\netcdctl get a\n")).is_some(), "{server}");
    }
    for other in [
        "etcd --name a \\\n  --data-dir b &",
        "etcd --version",
        "systemctl start etcd",
        "cargo run --release --locked -- cert init",
        "cargo run --release --locked --bin etcdctl -- get a",
    ] {
        assert_eq!(blocking_command(&format!("{other}\netcd\n")), None);
    }
}

/// The shell script that runs a page's commands on its hosts, if it has any for this test.
fn script(name: &str, page: &str, transcripts: &Path) -> Option<String> {
    let mut script = concat!(
        include_str!("../support/new_host.sh"),
        include_str!("../../manual/transcript.sh"),
        include_str!("host.sh")
    )
    .to_owned();
    let _ = writeln!(script, "transcripts='{}'; mkdir {name}", transcripts.display());
    let mut has_host = false;
    for (number, Block { info, text }) in blocks(page).into_iter().enumerate() {
        match info.as_str() {
            // These need Docker; tests/packages plays the services of the Compose file.
            "sh compose" => continue,
            "sh" if has_host => {}
            "sh" | "sh fresh" => {
                has_host = true;
                let _ = writeln!(script, "new_host host{number}");
            }
            // tests/packages and .ci/run run these blocks.
            "sh host" | "sh db1" | "sh db2" | "sh db3" | "sh ci" => continue,
            named if named.split(' ').nth(1) == Some("packages") => continue,
            // These need a Kubernetes cluster; tests/kubernetes plays their tasks.
            "sh kubernetes" => continue,
            // These blocks are not shell commands.
            "json" | "yaml" | "toml" | "rust" | "text" | "text layout" => continue,
            other => panic!("who runs `{other}`?"),
        }
        assert_eq!(blocking_command(&text), None, "the block would not end");
        let serves = commands(&text).last().is_some_and(|last| serves_in_foreground(last));
        let play = if serves { "play_server" } else { "play" };
        let _ = writeln!(
            script,
            "cat > {name}/{number} <<'BLOCK'\n{text}BLOCK\n{play} {name}/{number}"
        );
    }
    has_host.then_some(script)
}

#[test]
fn every_command_runs_as_it_stands() {
    let programs = ["etcd", "etcdctl", "etcdutl"].map(|name| (name, Kind::Ours.program(name)));
    let temporary = tempfile::tempdir().unwrap();
    let kept = env::var_os("ETCD_TRANSCRIPTS_DIR").map(PathBuf::from);
    let transcripts = kept.as_deref().unwrap_or(temporary.path()).join("processes");
    assert!(!transcripts.exists(), "{} is of an earlier run", transcripts.display());
    let mut scripts = Vec::new();
    for (path, page) in pages() {
        let name = path.strip_prefix(SOURCE).unwrap().display().to_string().replace('/', "-");
        scripts.extend(script(&name, &page, &transcripts));
    }
    assert!(scripts.len() >= 5, "{}", scripts.len());
    let run_all = |scripts: &[String]| {
        scripts.iter().all(|script| own_network::run(script, &programs).is_some())
    };
    let has_run = thread::scope(|scope| {
        let shares = scripts.chunks(scripts.len().div_ceil(PAGES_AT_ONCE));
        let threads: Vec<_> = shares.map(|share| scope.spawn(move || run_all(share))).collect();
        threads.into_iter().all(|thread| thread.join().unwrap())
    });
    if has_run {
        let mut compare = Command::new(Path::new(SOURCE).join("tests/manual/outputs"));
        let compared = compare.arg("processes").arg(&transcripts).output().unwrap();
        assert!(compared.status.success(), "{}", text(&compared.stderr));
    }
}

/// The anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    let kept = kept.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
    kept.map(|letter| if letter == ' ' { '-' } else { letter }).collect()
}

#[test]
fn every_link_leads_somewhere() {
    let mut errors = Vec::new();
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
                errors.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn the_package_reference_names_every_unit() {
    let page = fs::read_to_string(Path::new(SOURCE).join("docs/reference/packages.md")).unwrap();
    let units = ["service", "timer", "path", "socket"]
        .map(|extension| files(&Path::new(SOURCE).join("systemd"), extension))
        .concat();
    assert!(units.len() > 10, "{units:?}");
    let names = units.iter().map(|unit| format!("`{}`", unit.file_name().unwrap().display()));
    let missing: Vec<String> = names.filter(|name| !page.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Appends all Rust files below `dir` to `text`.
pub(crate) fn sources(dir: &Path, text: &mut String) {
    text.extend(files(dir, "rs").into_iter().map(|path| fs::read_to_string(path).unwrap()));
}

#[test]
fn every_message_explained_is_one_that_is_printed() {
    let page =
        fs::read_to_string(Path::new(SOURCE).join("docs/runbooks/error-messages.md")).unwrap();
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
