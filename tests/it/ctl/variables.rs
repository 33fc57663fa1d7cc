//! The commands that etcd's tools lack obey the variable of each of their flags, or refuse to run.

use std::process::Command;

use super::{Ended, etcdctl, run};
use crate::support::server::{Kind, Server};

/// The commands and groups of etcd's tools. Every other one is ours.
const OF_ETCD: &str = "alarm,auth,backup,check,compaction,completion,defrag,del,downgrade,elect,\
    endpoint hashkv,endpoint health,endpoint status,get,hashkv,help,lease,lock,make-mirror,member add,\
    member list,member promote,member remove,member update,migrate,move-leader,options,put,role,\
    snapshot,txn,user,version,watch";

/// Runs a command in an empty directory, with an output format that ends it before it connects.
fn attempt(tool: &str, line: &str, variable: Option<(&str, &str)>) -> Ended {
    let (home, mut command) =
        (tempfile::tempdir().unwrap(), Command::new(Kind::Ours.program(tool)));
    command.env_clear().envs(variable).current_dir(home.path());
    run(command.args(line.split_whitespace()).arg("--write-out=none"))
}

fn help(tool: &str, path: &str) -> String {
    attempt(tool, &format!("{path} --help"), None).out
}

/// The commands of our own at or below `path`.
fn own_commands(tool: &str, path: &str) -> Vec<String> {
    if OF_ETCD.split(',').any(|known| format!("{path} ").starts_with(&format!("{known} "))) {
        return Vec::new();
    }
    let help = help(tool, path);
    let list =
        help.split_once("\nCOMMANDS:\n").or_else(|| help.split_once("Available Commands:\n"));
    let Some((_, list)) = list else { return vec![path.to_owned()] };
    let rows = list.lines().take_while(|row| !row.is_empty()).map(str::trim);
    let names =
        rows.map(|row| row.split(if tool == "etcdctl" { '\t' } else { ' ' }).next().unwrap());
    names.flat_map(|name| own_commands(tool, format!("{path} {name}").trim())).collect()
}

/// The names of the flags in a help text.
fn flags(help: &str) -> Vec<&str> {
    let (_, table) = help.split_once("OPTIONS:\n").or_else(|| help.split_once("Flags:\n")).unwrap();
    let names = table.lines().filter_map(|row| row.split_once("--"));
    names.map(|(_, rest)| rest.split(['=', '[', ' ']).next().unwrap()).collect()
}

#[test]
fn every_command_of_our_own_obeys_or_refuses_the_variable_of_each_flag() {
    for (tool, known) in [("etcdctl", "archive prune"), ("etcdutl", "audit verify")] {
        let (commands, root) = (own_commands(tool, ""), help(tool, ""));
        assert!(commands.iter().any(|path| path == known), "{commands:?}");
        for path in commands {
            let help = help(tool, &path);
            let mut flags = flags(&help);
            // The format is always given, and other tests cover the global flags of etcdctl.
            let others =
                if tool == "etcdctl" { self::flags(&root) } else { vec!["help", "write-out"] };
            flags.retain(|flag| !others.contains(flag) && *flag != "emulated-version");
            let required = flags.iter().filter(|flag| ["data-dir", "from"].contains(flag));
            let required = required.filter(|_| tool == "etcdutl").map(|flag| format!("--{flag}=d"));
            let file = if path == "encryption keygen" { "file" } else { "" };
            let line = format!("{path} {file} {}", required.collect::<Vec<_>>().join(" "));
            for flag in flags.iter().filter(|flag| !line.contains(&format!("--{flag}="))) {
                let name = format!("{tool}_{flag}").to_uppercase().replace('-', "_");
                let by_variable = attempt(tool, &line, Some((&name, "x")));
                if by_variable.code == Some(128) && by_variable.err.contains(&format!("{name}: ")) {
                    continue;
                }
                let by_flag = attempt(tool, &format!("{line} --{flag}=x"), None);
                assert_eq!(format!("{by_variable:?}"), format!("{by_flag:?}"), "{name} {line}");
            }
        }
    }
}

#[test]
fn variables_neither_choose_what_to_undo_nor_disturb_other_commands() {
    let server = Server::start(&Kind::Ours);
    let with = |variables: &[(&str, &str)], line: &str| {
        let mut command = etcdctl(server.address());
        command.args(["--command-timeout=1m", "--dial-timeout=1m"]);
        run(command.envs(variables.iter().copied()).args(line.split(' ')))
    };
    let unrelated =
        [("ETCDCTL_ARCHIVE", "a"), ("ETCDCTL_DRY_RUN", "true"), ("ETCDCTL_YES", "true")];
    for line in ["put k v", "ls", "limit list", "del k"] {
        assert_eq!(with(&unrelated, line).code, Some(0), "{line}");
    }
    for variable in [("ETCDCTL_TO_REVISION", "2"), ("ETCDCTL_FORCE", "true")] {
        let refused = with(&[variable], "undo k --yes");
        assert!(refused.code == Some(128) && refused.err.contains(variable.0), "{refused:?}");
    }
    let dry = with(&[&unrelated[..], &[("ETCDCTL_FORCE", "false")]].concat(), "undo k --yes");
    assert!(dry.out.contains("Recreate 1 key") && dry.err.is_empty(), "{dry:?}");
    assert_eq!(with(&[], "get k").out, "");
    assert_eq!(with(&unrelated, "undo k --yes --dry-run=false").code, Some(0));
    assert_eq!(with(&[], "get k").out, "k\nv\n");
}
