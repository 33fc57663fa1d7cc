//! How the words of a command line select a command.

use std::ffi::OsString;

use super::ETCDCTL;
use etcd_command::find::{self, Found, unknown};
use etcdutl::ETCDUTL;

fn find(line: &str) -> (String, Vec<String>) {
    let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
    match find::find(&ETCDCTL, &words) {
        Found::Command(command, words) => {
            let words = words.iter().map(|word| word.to_string_lossy().into_owned());
            (command.path.to_owned(), words.collect())
        }
        Found::Unknown(word) => (unknown(&ETCDCTL, &word), Vec::new()),
    }
}

#[test]
fn commands_are_found_after_flags_and_by_prefix() {
    assert_eq!(find("--endpoints x -w json get a").0, "get");
    assert_eq!(find("--endpoints=x --hex p a b").1, ["--endpoints=x", "--hex", "a", "b"]);
    assert_eq!(find("end --cluster heal").0, "endpoint health");
    assert_eq!(find("endpoint bogus").0, "endpoint");
    assert_eq!(find("-wjson g a").0, "get");
    assert_eq!(find("memb li -w table").0, "member list");
    assert_eq!(find("member re 1").0, "member", "remove or replace");
    assert_eq!([find("u list").0, find("un a").0], ["user list", "undo"]);
    assert_eq!(find("man").0, "man");
    assert_eq!(find("follow --data-dir x").0, "follow");
    assert_eq!(find("--debug").0, "");
    assert_eq!(find("-h get").0, "get");
}

#[test]
fn every_command_is_found_by_its_name() {
    for tool in [&ETCDCTL, &ETCDUTL] {
        for command in tool.commands {
            let words: Vec<OsString> = command.path.split(' ').map(OsString::from).collect();
            let words = if command.path.is_empty() { Vec::new() } else { words };
            match find::find(tool, &words) {
                Found::Command(found, rest) => {
                    assert_eq!((found.path, rest.len()), (command.path, 0));
                }
                Found::Unknown(word) => panic!("{}: unknown {word}", command.path),
            }
        }
    }
}

#[test]
fn an_unknown_command_gets_suggestions() {
    assert_eq!(find("nonsense").0, "unknown command \"nonsense\" for \"etcdctl\"");
    assert!(find("gte").0.ends_with("Did you mean this?\n\tget\n"));
    assert_eq!(find("rm").0, "unknown command \"rm\" for \"etcdctl\"");
    assert!(find("lss").0.ends_with("\tls\n"));
}
