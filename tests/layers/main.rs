//! What Cargo cannot check of the layers: the order of the modules inside a crate, the size of a
//! crate, and which files may use a command line, some libraries and etcd's error texts.

mod crates;

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Libraries that may be used only under these paths of `src`.
const LIBRARIES: [(&str, &[&str]); 3] = [
    ("openraft", &["consensus/"]),
    ("fjall", &["storage/"]),
    (
        "aws_lc_rs",
        &[
            "storage/encryption/cipher.rs",
            "net/transport/tls/provider.rs",
            "base/types/hash.rs",
            "base/types/keys",
            "base/types/signatures",
        ],
    ),
];

/// Paths of `src`, each with the only modules of its own crate that it may use.
const LOWER_MODULES: [(&str, &[&str]); 5] = [
    ("base/types/", &["types"]),
    ("base/args/", &["args", "types"]),
    ("net/transport/", &["transport"]),
    ("pki/certs/", &["certs"]),
    ("state/logins/", &["logins"]),
];

/// Paths of `src`, each with the modules of its own crate that it must not use.
const UPPER_MODULES: [(&str, &[&str]); 3] = [
    ("admin/", &["commands"]),
    ("admin/machine/", &["config", "preflight"]),
    ("admin/cert/", &["config", "machine"]),
];

/// The paths that may use every module of their crate, because they list or define its commands.
const TOPS: [&str; 4] =
    ["admin/commands/", "admin/daemon.rs", "admin/daemon_help.rs", "admin/lib.rs"];

/// The type of a parsed command line, its crate, and the only path there that may name it.
const COMMAND_LINE: (&str, &str, &str) = ("Args", "admin/", "admin/commands/");

/// The prefix of etcd's error texts, and the paths that may contain it outside tests: the API, and
/// the tools that recognise these errors.
const WIRE: (&str, [&str; 3]) = ("etcdserver: ", ["api/errors/", "command/", "etcdctl/"]);

/// Parts of commands that differ between installations, and the paths whose texts may have them:
/// where advice is worded, and where `etcd.service` is known to be what runs.
const ADVICE: ([&str; 3], [&str; 2]) =
    (["systemctl ", "journalctl ", "--pki-dir {"], ["installation/", "admin/machine/systemctl.rs"]);

/// A help text shows this as the value of a flag.
const EXAMPLE: &str = "systemctl reload patroni";

#[test]
fn no_file_breaks_a_rule() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    rust_files(&src, &mut files).unwrap();
    assert!(files.len() > 100, "only {} files found in {}", files.len(), src.display());
    let mut violations = Vec::new();
    for path in files {
        let name = path.strip_prefix(&src).unwrap().to_str().unwrap();
        violations.extend(check(name, &fs::read_to_string(&path).unwrap()));
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn a_broken_rule_is_found_and_a_kept_one_is_not() {
    for (file, text, violations) in [
        ("pki/certs/a.rs", "use crate::issuer::X;", 1),
        ("pki/issuer/a.rs", "use crate::certs::X;", 0),
        ("base/args/a.rs", "fn f() {}\nfn g() { crate::files::h(); }", 1),
        ("base/args/a.rs", "use crate::{types::{A, b::C}, args, tasks};", 1),
        ("pki/certs/a.rs", "let c = '\"'; use crate::issuer::X; let d = '\"';", 1),
        ("pki/certs/a.rs", "let s = r#\"crate::issuer \"\"#; crate::attic::f();", 1),
        ("storage/a.rs", "let s = \"\\\" openraft::\"; fjall::open();", 0),
        ("pki/certs/a.rs", "// crate::a\n/* /**/ crate::a */ fn f<'a>(x: &'a str) {}", 0),
        ("admin/machine/a.rs", "use crate::commands::join::FORCE;", 1),
        ("admin/report.rs", "use super::{commands::flags, error};", 1),
        ("admin/daemon.rs", "use super::commands::join;", 0),
        ("admin/commands/a.rs", "use crate::{commands::args::Args, config, machine};", 0),
        ("admin/cert/a.rs", "use crate::{error, machine::Machine};", 1),
        ("admin/cert/a.rs", "use super::super::machine; use super::machine_set;", 1),
        ("admin/machine/a.rs", "use crate::{cert, config::change}; use etcd_config::Config;", 1),
        ("admin/config/a.rs", "use crate::machine::change;", 0),
        ("admin/machine/a.rs", "fn f(args: &Args) {} // Args", 1),
        ("admin/daemon.rs", "fn f(args: &Args, more: Arguments) {}", 1),
        ("etcdctl/a.rs", "use crate::commands::Args;", 0),
        ("storage/a.rs", "use openraft::Raft;", 1),
        ("api/a.rs", "use rustls::crypto::{CryptoProvider, aws_lc_rs};", 1),
        ("api/a.rs", "let fjall = 1; self.fjall.len();", 0),
        ("api/a.rs", "format!(\"etcdserver: {x}\")", 1),
        ("pki/a.rs", "f(\"run `systemctl stop etcd`\", \"see journalctl -u etcd\")", 2),
        ("admin/a.rs", "format!(\"etcd cert list --pki-dir {dir}\")", 1),
        ("admin/a.rs", "run(\"systemctl\")", 0),
        ("installation/a.rs", "\"systemctl stop etcd\"", 0),
        ("api/errors/auth.rs", "\"etcdserver: x\"", 0),
        ("api/a.rs", "fn f() {}\n#[cfg(test)]\nmod tests { f(\"etcdserver: x\"); }", 0),
        ("api/a/tests.rs", "f(\"etcdserver: x\");", 0),
    ] {
        let found = check(file, text);
        assert_eq!(found.len(), violations, "{file}: {text}: {found:?}");
    }
}

fn rust_files(dir: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            rust_files(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    Ok(())
}

/// The violations in one file, each as `src/FILE:LINE: rule`.
fn check(file: &str, text: &str) -> Vec<String> {
    let (code, texts) = split(text);
    let mut violations = Vec::new();
    let mut report = |at: usize, rule: String| {
        violations.push(format!("src/{file}:{}: {rule}", text[..at].matches('\n').count() + 1));
    };
    for (path, allowed) in LOWER_MODULES.iter().filter(|(path, _)| file.starts_with(path)) {
        for (at, other) in modules_named(&code, "crate") {
            if !allowed.contains(&other) {
                report(at, format!("src/{path} must not use `{other}`, which lies above it"));
            }
        }
    }
    let is_in = |homes: &[&str]| homes.iter().any(|home| file.starts_with(home));
    for (path, upper) in UPPER_MODULES.iter().filter(|(path, _)| is_in(&[path]) && !is_in(&TOPS)) {
        for (at, other) in ["crate", "super"].iter().flat_map(|root| modules_named(&code, root)) {
            if upper.contains(&other) {
                report(at, format!("src/{path} must not use `{other}`, which lies above it"));
            }
        }
    }
    let (name, of_crate, home) = COMMAND_LINE;
    for at in words(&code, name).filter(|_| is_in(&[of_crate]) && !is_in(&[home])) {
        report(at, format!("`{name}` may be named in src/{home} only; take a typed request"));
    }
    for (library, homes) in LIBRARIES.iter().filter(|(_, homes)| !is_in(homes)) {
        let home = homes.join(", src/");
        for at in words(&code, library).filter(|&at| in_path(&code, at, library.len())) {
            report(at, format!("`{library}` may be named in src/{home} only"));
        }
    }
    let in_tests = file.ends_with("/tests.rs") || file.contains("/tests/");
    let tests = code.find("#[cfg(test)]\nmod tests").filter(|_| !in_tests);
    let end = if in_tests { 0 } else { tests.unwrap_or(code.len()) };
    let (prefix, homes) = WIRE;
    for (at, _) in texts.iter().filter(|(at, text)| *at < end && text.starts_with(prefix)) {
        if !is_in(&homes) {
            report(*at, format!("texts that begin with `{prefix}` belong in src/{}", homes[0]));
        }
    }
    let (parts, homes) = ADVICE;
    for (at, text) in texts.iter().filter(|(at, _)| *at < end && !is_in(&homes)) {
        let text = text.replace(EXAMPLE, "");
        if let Some(part) = parts.iter().find(|part| text.contains(**part)) {
            report(*at, format!("advice with `{part}` comes from `Advice` or `CertTask`"));
        }
    }
    violations
}

/// Every module named after `root::`, also inside nested braces, with its byte offset.
fn modules_named<'a>(code: &'a str, root: &'a str) -> Vec<(usize, &'a str)> {
    let mut modules = Vec::new();
    for start in words(code, root) {
        let Some(rest) = code[start + root.len()..].strip_prefix("::") else { continue };
        let from = code.len() - rest.len();
        let mut depth = 0;
        let mut wanted = true;
        for (at, letter) in rest.bytes().enumerate() {
            match letter {
                b'{' => depth += 1,
                b'}' => depth -= 1,
                b',' if depth == 1 => wanted = true,
                _ if wanted && in_word(letter) => {
                    modules.push((
                        from + at,
                        rest[at..]
                            .split(|c: char| !c.is_alphanumeric() && c != '_')
                            .next()
                            .unwrap_or_default(),
                    ));
                    wanted = false;
                }
                _ => {}
            }
            if depth == 0 {
                break;
            }
        }
    }
    modules
}

fn in_word(letter: u8) -> bool {
    letter.is_ascii_alphanumeric() || letter == b'_'
}

/// The byte offsets at which `word` occurs as a whole identifier.
fn words<'a>(code: &'a str, word: &'a str) -> impl Iterator<Item = usize> + 'a {
    let bytes = code.as_bytes();
    code.match_indices(word).map(|(at, _)| at).filter(move |&at| {
        !bytes[..at].last().is_some_and(|&letter| in_word(letter))
            && !bytes.get(at + word.len()).is_some_and(|&letter| in_word(letter))
    })
}

/// Whether the identifier at `at` is part of a path: `word::…`, `…::word` or `use …word`.
fn in_path(code: &str, at: usize, length: usize) -> bool {
    let before = code[..at].rsplit(['\n', ';']).next().unwrap_or_default().trim_start();
    code[at + length..].starts_with("::") || before.ends_with("::") || before.starts_with("use ")
}

/// Returns the code with comments and literals blanked out, and the string literals with their
/// offsets.
fn split(text: &str) -> (String, Vec<(usize, &str)>) {
    let mut code = String::with_capacity(text.len());
    let mut texts = Vec::new();
    let mut at = 0;
    while let Some(letter) = text[at..].chars().next() {
        let rest = &text[at..];
        let length = match letter {
            '/' if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            '/' if rest.starts_with("/*") => comment(rest),
            '\'' if rest.starts_with("'\\") => 3 + rest[3..].find('\'').map_or(0, |end| end + 1),
            '\'' if rest.chars().nth(2) == Some('\'') => {
                rest.chars().take(3).map(char::len_utf8).sum()
            }
            '"' => quoted(&text[..at], rest),
            _ => 0,
        };
        if letter == '"' {
            texts.push((at, &rest[1..length]));
        }
        let blank = |c: char| if c == '\n' { "\n".to_owned() } else { " ".repeat(c.len_utf8()) };
        code.extend(rest[..length].chars().map(blank));
        if length == 0 {
            code.push(letter);
        }
        at = text.len().min(at + length.max(letter.len_utf8()));
    }
    (code, texts)
}

/// Length of a block comment; they nest.
fn comment(rest: &str) -> usize {
    let mut at = 0;
    let mut depth = 0;
    while at < rest.len() {
        match &rest.as_bytes()[at..rest.len().min(at + 2)] {
            b"/*" => {
                at += 2;
                depth += 1;
            }
            b"*/" => {
                at += 2;
                depth -= 1;
            }
            _ => at += 1,
        }
        if depth == 0 {
            break;
        }
    }
    at
}

/// The length of a string literal, raw or escaped, at the start of `rest`.
fn quoted(before: &str, rest: &str) -> usize {
    let bare = before.trim_end_matches('#');
    if bare.ends_with('r') {
        let close = format!("\"{}", &before[bare.len()..]);
        return rest[1..].find(&close).map_or(rest.len(), |end| 1 + end + close.len());
    }
    let mut escaped = false;
    let close = rest[1..].bytes().position(|letter| {
        let ends = letter == b'"' && !escaped;
        escaped = letter == b'\\' && !escaped;
        ends
    });
    close.map_or(rest.len(), |end| end + 2)
}
