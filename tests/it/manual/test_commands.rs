//! Every command that the manual gives for a test selects that test, and does not skip it.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::mentions::spans;
use super::{SOURCE, blocks, commands, pages, sources};

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(SOURCE).join(file)).unwrap()
}

fn code(dirs: &[&str]) -> String {
    let mut text = String::new();
    dirs.iter().for_each(|dir| sources(&Path::new(SOURCE).join(dir), &mut text));
    text
}

/// The tests of this program that libtest lists with these arguments.
fn listed(arguments: &[&str]) -> Vec<String> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.arg("--list").args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    let lines = String::from_utf8(output.stdout).unwrap();
    lines.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect()
}

/// The tests that `cargo test --test it ARGUMENTS` runs, unless it passes over one that it selects.
fn selected(arguments: &[&str]) -> Result<Vec<String>, String> {
    let arguments: Vec<&str> = arguments.iter().copied().filter(|word| *word != "--").collect();
    if !arguments.iter().any(|word| ["--ignored", "--include-ignored"].contains(word))
        && let Some(test) = listed(&[&arguments[..], &["--ignored"]].concat()).first()
    {
        return Err(format!("it skips {test}"));
    }
    Some(listed(&arguments)).filter(|tests| !tests.is_empty()).ok_or("it selects no test".into())
}

/// What is wrong with a command that runs tests. `code` is that of `src` and `tests`.
fn fault(line: &str, code: &str) -> Option<String> {
    let words: Vec<&str> = line.split_whitespace().filter(|word| *word != "--locked").collect();
    let start = words.iter().position(|word| ["cargo", ".ci/run"].contains(word))?;
    let mut variables = words[..start].iter().filter_map(|word| Some(word.split_once('=')?.0));
    let is_read = |name: &str| {
        let name = name.trim_start_matches("ETCD_DIFFERENTIAL_");
        name.starts_with("CARGO_") || code.contains(&format!("\"{name}\""))
    };
    if let Some(name) = variables.find(|name| !is_read(name)) {
        return Some(format!("nothing reads {name}"));
    }
    match &words[start..] {
        [".ci/run", steps @ ..] => {
            let script = read(".ci/run");
            let is_known = |step: &str| {
                ["all", "help", "quick", "release"].contains(&step)
                    || script.contains(&format!("\nstep_{step}() "))
            };
            steps.iter().find(|step| !is_known(step)).map(|step| format!("there is no step {step}"))
        }
        ["cargo", "test", "--test", "it", "NAME", ..] | ["cargo", "test"] => None,
        ["cargo", "test", "--test", "it", arguments @ ..] => selected(arguments).err(),
        // The unit tests are another program, so their names are looked up in the code.
        ["cargo", "test", "-p", package, ..]
            if !read("Cargo.toml").contains(&format!("\n{package} = ")) =>
        {
            Some(format!("there is no crate {package}"))
        }
        ["cargo", "test", "-p", _] => None,
        ["cargo", "test", "--lib", filter, ..] | ["cargo", "test", "-p", _, filter, ..] => {
            let exists =
                |part| ["mod", "fn"].iter().any(|kind| code.contains(&format!("{kind} {part}")));
            filter.split("::").find(|part| !exists(*part)).map(|part| format!("there is no {part}"))
        }
        ["cargo", "test", ..] => Some("this test does not know that form".to_owned()),
        ["cargo", .., "--features", feature] => {
            let is_known = read("Cargo.toml").contains(&format!("\n{feature} = ["));
            (!is_known).then(|| format!("there is no feature {feature}"))
        }
        _ => None,
    }
}

#[test]
fn every_test_command_selects_a_test_and_skips_none() {
    let code = code(&["src", "tests"]);
    let mut errors = Vec::new();
    let mut count = 0;
    for (path, page) in pages() {
        let fenced = blocks(&page).into_iter().flat_map(|block| commands(&block.text));
        for line in fenced.chain(spans(&page)) {
            count += usize::from(line.contains("cargo test"));
            errors.extend(
                fault(&line, &code).map(|why| format!("{}: {line}: {why}", path.display())),
            );
        }
    }
    assert!(count > 15 && errors.is_empty(), "{count} commands: {errors:#?}");
}

#[test]
fn a_test_command_that_runs_nothing_is_detected() {
    for line in [
        "cargo test --test it no_such_test",
        "cargo test --test it undo_works_on_real_etcd",
        "cargo test --test it advisories -- --ignored",
        "cargo test --lib no_such_test",
        "cargo test -p etcd-none",
        "cargo test -p etcd-state no_such_test",
        "NO_SUCH_VARIABLE=1 cargo test",
        "cargo build --features none",
        ".ci/run none",
    ] {
        assert!(fault(line, "").is_some(), "{line}");
    }
}

/// The variables on which the body of a test depends, other than seeds.
fn variables_of(body: &str) -> Vec<&str> {
    let programs = [
        ("reference::folder", "ETCD_REFERENCE_DIR"),
        ("reference::patched", "ETCD_PATCHED_REFERENCE_DIR"),
        ("reference::newest", "ETCD_NEWEST_REFERENCE_DIR"),
        ("reference::client", "ETCD_CLIENTS_DIR"),
        ("reference::tool", "ETCD_TOOLS_DIR"),
        ("S3::start", "ETCD_TOOLS_DIR"),
    ];
    let programs = programs.into_iter().filter(|(call, _)| body.contains(call)).map(|row| row.1);
    let own = body.split("env::var(\"").skip(1).filter_map(|rest| rest.split('"').next());
    own.filter(|name| !name.ends_with("_SEED")).chain(programs).collect()
}

/// The comment that ends each guarantee. From the first heading to the exceptions, the page has
/// only headings and guarantees of one line each.
fn tests_of_guarantees(page: &str) -> Vec<&str> {
    let (guarantees, _) = page.split_once("\n## Known exceptions\n").unwrap();
    let lines = guarantees.lines().skip_while(|line| !line.starts_with("## "));
    let mut lists = Vec::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with("## ")) {
        let comment = line.strip_suffix("-->").and_then(|line| line.split_once("<!--"));
        lists.push(comment.unwrap_or_else(|| panic!("no test is named for {line}")).1.trim());
    }
    lists
}

#[test]
fn every_guarantee_names_a_test_that_its_command_runs() {
    let page = read("docs/reference/guarantees.md");
    let tests = code(&["tests/it"]);
    let command = spans(&page).into_iter().find(|span| span.starts_with("cargo test")).unwrap();
    let arguments = command.strip_prefix("cargo test --test it ").unwrap();
    let lists = tests_of_guarantees(&page);
    assert!(lists.len() > 20, "{lists:?}");
    for name in lists.iter().flat_map(|list| list.split(", ")) {
        let arguments = arguments.replace("NAME", name);
        let found = selected(&arguments.split(' ').collect::<Vec<_>>());
        let is_it = |test: &String| test.ends_with(&format!("::{name}"));
        assert!(found.as_ref().is_ok_and(|tests| tests.iter().any(is_it)), "{name}: {found:?}");
        let (_, rest) = tests.split_once(&format!("fn {name}()")).unwrap();
        for variable in variables_of(rest.split_once("\n}\n").unwrap().0) {
            assert!(page.contains(variable), "the page does not say that {name} reads {variable}");
        }
    }
}

#[test]
fn the_command_for_advisories_runs_a_test_of_each() {
    let page = read("docs/reference/security.md");
    let spans = spans(&page);
    let arguments = spans.iter().find_map(|span| span.strip_prefix("cargo test --test it "));
    let tests = selected(&arguments.unwrap().split(' ').collect::<Vec<_>>()).unwrap();
    let cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(' ').next());
    let names: Vec<_> =
        cells.filter(|cell| cell.starts_with("CVE-") || cell.starts_with("GHSA-")).collect();
    assert!(names.len() > 5, "{names:?}");
    for name in names.iter().map(|name| name.to_lowercase().replace('-', "_")) {
        assert!(tests.iter().any(|test| test.contains(&name)), "no test of {name}");
    }
}
