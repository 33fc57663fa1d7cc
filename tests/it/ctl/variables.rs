//! The commands that etcd's tools lack obey the variable of each of their flags, or refuse to run.

use super::run;
use crate::support::command::{CommandOutput, TIMEOUTS, bare_etcdctl};
use crate::support::server::{Kind, Server};

/// The commands of etcd's tools. Every other one is ours, also in one of their groups.
const OF_ETCDCTL: &str = "alarm disarm,alarm list,auth disable,auth enable,auth status,check datascale,\
    check perf,compaction,completion,defrag,del,downgrade cancel,downgrade enable,downgrade validate,elect,\
    endpoint hashkv,endpoint health,endpoint status,get,help,lease grant,lease keep-alive,lease list,\
    lease revoke,lease timetolive,lock,make-mirror,member add,member list,member promote,member remove,\
    member update,move-leader,options,put,role add,role delete,role get,role grant-permission,role list,\
    role revoke-permission,snapshot restore,snapshot save,snapshot status,txn,user add,user delete,user get,\
    user grant-role,user list,user passwd,user revoke-role,version,watch";
const OF_ETCDUTL: &str = "backup,check v2store,completion,defrag,hashkv,help,migrate,snapshot restore,\
    snapshot save,snapshot status,version";

/// Runs a command in an empty directory, with an output format that ends it before it connects.
fn attempt(tool: &str, line: &str, variable: Option<(&str, &str)>) -> CommandOutput {
    offline(tool, &format!("{line} --write-out=none"), variable)
}

/// Runs a command in an empty directory.
pub(super) fn offline(tool: &str, line: &str, variable: Option<(&str, &str)>) -> CommandOutput {
    let home = tempfile::tempdir().unwrap();
    let mut command = Kind::Ours.command(tool);
    command.envs(variable).current_dir(home.path());
    run(command.args(line.split_whitespace()))
}

fn help(tool: &str, path: &str) -> String {
    attempt(tool, &format!("{path} --help"), None).stdout
}

/// The commands of our own at or below `path`.
pub(super) fn own_commands(tool: &str, path: &str) -> Vec<String> {
    let of_etcd = if tool == "etcdctl" { OF_ETCDCTL } else { OF_ETCDUTL };
    if of_etcd.split(',').any(|known| format!("{path} ").starts_with(&format!("{known} "))) {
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
pub(super) fn flags(help: &str) -> Vec<&str> {
    let (_, table) = help.split_once("OPTIONS:\n").or_else(|| help.split_once("Flags:\n")).unwrap();
    let names = table.lines().filter_map(|row| row.split_once("--"));
    names.map(|(_, rest)| rest.split(['=', '[', ' ']).next().unwrap()).collect()
}

/// A command with what its parser demands.
pub(super) fn complete(tool: &str, path: &str) -> String {
    let help = help(tool, path);
    let required = flags(&help).into_iter().filter(|flag| ["data-dir", "from"].contains(flag));
    let required = required.filter(|_| tool == "etcdutl").map(|flag| format!("--{flag}=d"));
    let file = if path == "encryption keygen" { "file" } else { "" };
    format!("{path} {file} {}", required.collect::<Vec<_>>().join(" "))
}

#[test]
fn every_command_of_our_own_obeys_or_refuses_the_variable_of_each_flag() {
    for (tool, known) in [("etcdctl", "archive prune"), ("etcdutl", "audit verify")] {
        let commands = own_commands(tool, "");
        let root = help(tool, "");
        assert!(commands.iter().any(|path| path == known), "{commands:?}");
        for path in commands {
            let help = help(tool, &path);
            let mut flags = flags(&help);
            // The format is always given, and other tests cover the global flags of etcdctl.
            let others =
                if tool == "etcdctl" { self::flags(&root) } else { vec!["help", "write-out"] };
            flags.retain(|flag| !others.contains(flag) && *flag != "emulated-version");
            let line = complete(tool, &path);
            for flag in flags.iter().filter(|flag| !line.contains(&format!("--{flag}="))) {
                let name = format!("{tool}_{flag}").to_uppercase().replace('-', "_");
                let by_variable = attempt(tool, &line, Some((&name, "x")));
                if by_variable.code == Some(128)
                    && by_variable.stderr.contains(&format!("{name}: "))
                {
                    continue;
                }
                let by_flag = attempt(tool, &format!("{line} --{flag}=x"), None);
                // A variable may be there for another form of the command.
                if by_flag.stderr.contains(&format!("--{flag} has no effect")) {
                    continue;
                }
                assert_eq!(format!("{by_variable:?}"), format!("{by_flag:?}"), "{name} {line}");
            }
        }
    }
}

#[test]
fn variables_neither_choose_what_to_undo_nor_disturb_other_commands() {
    let server = Server::start(&Kind::Ours);
    let with = |variables: &[(&str, &str)], line: &str| {
        let mut command = bare_etcdctl(server.address());
        command.args(TIMEOUTS);
        run(command.envs(variables.iter().copied()).args(line.split(' ')))
    };
    let unrelated =
        [("ETCDCTL_ARCHIVE", "a"), ("ETCDCTL_DRY_RUN", "true"), ("ETCDCTL_YES", "true")];
    for line in ["put k v", "ls", "limit list", "del k"] {
        assert_eq!(with(&unrelated, line).code, Some(0), "{line}");
    }
    for variable in [("ETCDCTL_TO_REVISION", "2"), ("ETCDCTL_FORCE", "true")] {
        let refused = with(&[variable], "undo k --yes");
        assert!(refused.code == Some(128) && refused.stderr.contains(variable.0), "{refused:?}");
    }
    let dry = with(&[&unrelated[..], &[("ETCDCTL_FORCE", "false")]].concat(), "undo k --yes");
    assert!(dry.stdout.contains("Recreate 1 key") && dry.stderr.is_empty(), "{dry:?}");
    assert_eq!(with(&[], "get k").stdout, "");
    assert_eq!(with(&unrelated, "undo k --yes --dry-run=false").code, Some(0));
    assert_eq!(with(&[], "get k").stdout, "k\nv\n");
}

#[test]
fn the_commands_of_etcd_obey_the_variables_of_keys() {
    for (tool, line, name) in [
        ("etcdctl", "snapshot restore file", "ETCDCTL_ENCRYPTION_KEY"),
        ("etcdutl", "snapshot restore file", "ETCDUTL_ENCRYPTION_KEY"),
        ("etcdutl", "snapshot restore file", "ETCDUTL_IDENTITY"),
        ("etcdutl", "snapshot save file --data-dir=d", "ETCDUTL_ENCRYPT_TO"),
    ] {
        let flag = name[8..].to_lowercase().replace('_', "-");
        let by_variable = offline(tool, line, Some((name, "x"))).stderr;
        assert_eq!(
            by_variable,
            offline(tool, &format!("{line} --{flag}=x"), None).stderr,
            "{name}"
        );
        assert_ne!(by_variable, offline(tool, line, None).stderr, "{name}");
    }
}

#[test]
fn the_warning_of_an_unknown_variable_shows_no_password() {
    let ended = attempt("etcdctl", "get k", Some(("ETCDCTL_V2_USER", "root:hidden")));
    assert!(
        ended.stderr.contains("ETCDCTL_V2_USER") && !ended.stderr.contains("hidden"),
        "{ended:?}"
    );
}

#[test]
fn the_certificate_commands_obey_their_directory_and_warn_of_other_variables() {
    let help = offline("etcd", "cert --help", None).stdout;
    let (_, list) = help.split_once("Commands:\n\n").unwrap();
    let names = list.lines().map_while(|row| row.split_whitespace().next());
    let paths: Vec<_> = names.map(|name| format!("cert {name}")).chain(["rejoin".into()]).collect();
    assert!(paths.len() > 10, "{paths:?}");
    for path in paths {
        let help = offline("etcd", &format!("{path} --help"), None).stdout;
        let flags = help.split_once("\nFlags:\n").unwrap().1.lines();
        let flags = flags.filter_map(|row| row.strip_prefix("  --")?.split(' ').next());
        // A command that takes the flags of the server reads its variables too.
        let reads_settings = help.contains("[flags of the server]");
        let flags = flags
            .filter(|flag| !(reads_settings && ["config-file", "encryption-key"].contains(flag)));
        for flag in flags.filter(|flag| !["data-dir", "help", "output", "pki-dir"].contains(flag)) {
            let name = format!("ETCD_{flag}").to_uppercase().replace('-', "_");
            // The output format ends the command before it acts.
            let line = format!("{path} --pki-dir=pki --output=none");
            let ended = offline("etcd", &line, Some((&name, "x")));
            assert!(ended.stderr.contains(&format!("warning: {name} has no effect")), "{ended:?}");
        }
    }
    let ended = offline("etcd", "cert export-trust", Some(("ETCD_PKI_DIR", "elsewhere")));
    assert!(ended.stderr.contains("/elsewhere/ca.crt"), "{ended:?}");
}
