//! Keeps statements to one binding: a tuple is not built only to be taken apart at once.

use std::fs;
use std::path::Path;

use super::{all_rust_files, split, words};

#[test]
fn no_statement_packs_several_bindings() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut violations = Vec::new();
    for path in all_rust_files(root).unwrap() {
        let file = path.strip_prefix(root).unwrap().display();
        for line in packed_lines(&fs::read_to_string(&path).unwrap()) {
            violations.push(format!("{file}:{line}: write one binding a line"));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn packed_bindings_are_found_and_patterns_are_not() {
    for (text, lines) in [
        ("let (a, b) = (x, y);", vec![1]),
        ("f();\nlet (mut a, b): (u8, _) =\n    (f(1, 2), \")\");", vec![2]),
        ("let (a, b) = pair;", vec![]),
        ("let (a, b) = (*pair).clone();", vec![]),
        ("let (Some(a), Some(b)) = (x, y) else { return };", vec![]),
        ("if let (Some(a), 1) = (x, y) { f(a); }", vec![]),
        ("// let (a, b) = (x, y);", vec![]),
    ] {
        assert_eq!(packed_lines(text), lines, "{text}");
    }
}

fn packed_lines(text: &str) -> Vec<usize> {
    let (code, _) = split(text);
    let is_packed = |at: &usize| {
        let after_value = after_parentheses(&code[at + "let".len()..])
            .and_then(|rest| rest.split_once('='))
            .and_then(|(_, value)| after_parentheses(value));
        after_value.is_some_and(|rest| rest.starts_with(';'))
    };
    words(&code, "let").filter(is_packed).map(|at| code[..at].matches('\n').count() + 1).collect()
}

/// What follows the parentheses with which `code` begins.
fn after_parentheses(code: &str) -> Option<&str> {
    let inside = code.trim_start().strip_prefix('(')?;
    let mut depth = 1;
    let end = inside.find(|letter| {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        depth == 0
    })?;
    Some(&inside[end + 1..])
}
