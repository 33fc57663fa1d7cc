//! Keeps retired words out of identifiers and file names.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{all_rust_files, split};

/// Words that may not be part of an identifier, and what to write instead.
const RETIRED: [(&str, &str); 11] = [
    ("patience patient", "timeout or deadline"),
    ("most", "max or limit"),
    ("answer answers", "response"),
    ("ask asks asked asker asking", "request"),
    ("piece pieces", "chunk"),
    ("greet greeting", "ClientHello"),
    ("authorities", "CAs"),
    ("place places", "slot, permit, waiter or position"),
    ("floors", "path length"),
    ("upkeep", "maintenance"),
    ("look looks tell tells told elder leaver onlooker opinion crew", "what it is or does"),
];

/// Names of types that say nothing.
const RETIRED_TYPES: [&str; 5] = ["Then", "What", "Why", "Took", "Clock"];

/// Phrases in which a retired word has its plain meaning, and names of the offered API.
const ALLOWED: [&str; 6] =
    ["at_most", "the_most", "in_place", "look_up", "looks_up", "max_answer_bytes"];

/// Files with the terms of a protocol: the sections of a DNS message (RFC 1035, section 4.1), and
/// the one-word fields of our protobuf messages, which are offered API.
const PROTOCOL_TERMS: [(&str, &str); 6] = [
    ("src/net/transport/dns/", "answers authorities"),
    ("src/consensus/peers/receive_snapshot", "answer piece"),
    ("src/consensus/peers/send_snapshot", "answer piece"),
    ("src/consensus/peers/fuzz", "piece"),
    ("src/cluster/maintenance/crl_exchange", "authorities"),
    ("src/net/transport/fuzz", "authorities"),
];

#[test]
fn no_identifier_has_a_retired_word() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut protobuf = BTreeSet::new();
    for entry in fs::read_dir(root.join("src/proto/defs")).unwrap() {
        let (code, _) = split(&fs::read_to_string(entry.unwrap().path()).unwrap());
        protobuf.extend(identifiers(&code).map(snake_case).filter(|name| name.contains('_')));
    }
    let mut violations = BTreeSet::new();
    for path in all_rust_files(root).unwrap() {
        let file = path.strip_prefix(root).unwrap().to_str().unwrap();
        let (code, _) = split(&fs::read_to_string(&path).unwrap());
        let names: BTreeSet<&str> = identifiers(&code).chain(identifiers(file)).collect();
        for name in names.into_iter().filter(|name| !protobuf.contains(&snake_case(name))) {
            if let Some(advice) = replacement(file, name) {
                violations.insert(format!("{file}: `{name}`: write {advice}"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", Vec::from_iter(violations).join("\n"));
}

#[test]
fn retired_words_are_found_in_every_spelling() {
    for name in ["PATIENCE", "MOST_KEYS", "RangeAnswer", "next_piece", "ask", "Then"] {
        assert!(replacement("src/a.rs", name).is_some(), "{name}");
    }
    for name in ["task", "replace", "at_most_once", "MAX_ANSWER_BYTES", "then", "almost"] {
        assert_eq!(replacement("src/a.rs", name), None, "{name}");
    }
}

fn replacement(file: &str, name: &str) -> Option<&'static str> {
    if RETIRED_TYPES.contains(&name) {
        return Some("what it is");
    }
    let name = ALLOWED.iter().fold(snake_case(name), |name, allowed| name.replace(allowed, ""));
    let has = |list: &str, word: &str| list.split(' ').any(|listed| listed == word);
    let is_term = |word: &str| {
        PROTOCOL_TERMS.iter().any(|(path, terms)| file.starts_with(path) && has(terms, word))
    };
    let mut words = name.split('_').filter(|word| !is_term(word));
    words
        .find_map(|word| RETIRED.iter().find(|(list, _)| has(list, word)))
        .map(|(_, advice)| *advice)
}

fn identifiers(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    let mut after_lower = false;
    for letter in name.chars() {
        if after_lower && letter.is_ascii_uppercase() {
            snake.push('_');
        }
        after_lower = letter.is_ascii_lowercase();
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
