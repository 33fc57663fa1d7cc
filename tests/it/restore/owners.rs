//! Root's commands and servers in directories that they share with another user.

use std::os::unix::process::CommandExt;
use std::process::Command;

use etcd::files::Account;

use super::planted::Host;
use crate::support::command::err;
use crate::support::process::Process;
use crate::support::server::{ALONE, Kind, client_address};

const USER: u32 = 12345;
const RESTORE: &str = "etcdutl snapshot restore vault/s.db --data-dir";

fn daemon(host: &Host, flags: &str) -> Command {
    let mut command = Kind::Ours.daemon(host.0.home(), "http", ALONE);
    command.arg("--logger=zap").args(flags.split_whitespace());
    command
}

fn serve_once(command: &mut Command) {
    let mut process = Process::start(command);
    process.wait_line("the client address", client_address);
    process.signal("TERM");
    process.wait_end();
}

/// Starts the server as [`USER`], runs the command that its error advises, and starts it again.
fn serves_after_advice(host: &Host, flags: &str, start_of_command: &str) {
    let mut command = daemon(host, flags);
    let mut refused = Process::start(command.uid(USER).gid(USER));
    let advice = refused.wait_line("advice", |line| {
        line.split('`').find(|part| part.starts_with(start_of_command)).map(str::to_owned)
    });
    assert_eq!(refused.wait_end().code(), Some(1));
    host.succeed(&advice);
    serve_once(&mut command);
}

#[test]
fn tools_work_after_root_has_served_in_another_users_directory() {
    let Some(host) = Host::new() else { return };
    for dirs in ["--data-dir=lib/own", "--data-dir=lib/own --wal-dir=wal"] {
        host.succeed("rm -rf lib/own; install -d -m 700 -o 12345 -g 12345 lib/own; mkdir -p wal");
        // From the second run on, the files have mixed owners.
        for tool in ["defrag", "defrag", "revert"] {
            serve_once(&mut daemon(&host, dirs));
            host.succeed(&format!("etcdutl {tool} {dirs}"));
            assert_eq!(host.succeed("find lib wal -mindepth 1 ! -uid 12345"), "", "{tool} {dirs}");
        }
    }
}

#[test]
fn root_recovers_its_store_in_and_below_another_users_directory() {
    let Some(host) = Host::new() else { return };
    for (dir, owner) in [("lib/theirs", USER), ("lib/roots", 0)] {
        host.succeed(&format!(
            "install -d -m 700 -o {owner} {dir}
             printf 'data-dir: %s\\ninitial-advertise-peer-urls: {ALONE}\\n' $PWD/{dir} >etcd.yml
             echo 'listen-peer-urls: {ALONE}\nlisten-client-urls: {ALONE}' >>etcd.yml
             echo 'advertise-client-urls: {ALONE}' >>etcd.yml"
        ));
        let mut server = daemon(&host, &format!("--data-dir={dir}"));
        serve_once(&mut server);
        let recover = "etcd recover vault/s.db --config-file etcd.yml --pki-dir pki --force";
        host.succeed(&format!("{recover} --dry-run"));
        assert_eq!(host.succeed(&format!("find {dir}/* ! -uid 0")), "");
        let said = host.succeed(&format!("{recover} --yes 2>&1"));
        assert!(said.contains(&format!("{dir}/set-aside/")), "{said}");
        assert_eq!(host.succeed(&format!("find {dir} ! -uid {owner}")), "");
        serve_once(&mut server);
    }
}

#[test]
fn a_dry_run_of_a_recovery_changes_no_file_and_no_owner() {
    let Some(host) = Host::new() else { return };
    host.succeed("rm -r lib/data/*");
    serve_once(&mut daemon(&host, "--data-dir=lib/data"));
    host.succeed(
        "mkdir lib/empty lib/wal; chown -R 0:0 lib/data/*; cp -a lib/data lib/killed
         mkdir -m 700 lib/killed/recovering; cd lib/killed/recovering; touch lock request
         chown -R 12345:12345 .",
    );
    let list = "find lib -printf '%p %U %G %m\\n' -type f -printf '%p %s %T@\\n' | sort";
    let before = host.succeed(list);
    for (launcher, flags) in [
        ("", "--data-dir lib/empty"),
        ("", "--data-dir lib/missing/data --wal-dir lib/wal"),
        ("", "--data-dir lib/killed"),
        ("setpriv --bounding-set -dac_read_search", "--data-dir lib/data"),
    ] {
        let said = host.succeed(&format!(
            "{launcher} etcd recover vault/s.db --dry-run --force --pki-dir pki --name default \
             --initial-advertise-peer-urls {ALONE} --listen-peer-urls {ALONE} {flags}"
        ));
        assert!(said.contains("Nothing was changed") && !said.contains("unread"), "{said}");
        assert_eq!(host.succeed(list), before, "{flags}");
    }
}

#[test]
fn only_the_files_of_the_store_go_to_its_owner() {
    let Some(host) = Host::new() else { return };
    let defrag = "etcdutl defrag --data-dir lib/data";
    let key = format!(
        "echo '{}' >7",
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem()
    );
    for plant in [
        key.as_str(),
        "etcdutl encryption keygen 7",
        "mkdir 7; touch 7/lock 7/root.key",
        "mkdir 7; ln ../../../vault/secret 7/lock",
    ] {
        host.succeed(&format!("umask 077; cd lib/data/member; {plant}"));
        let said = err(&host.run(defrag));
        assert!(said.contains("`chown -R 12345 /"), "{plant}: {said}");
        assert_eq!(host.succeed("cd lib/data/member; find 7 ! -uid 0; rm -r 7"), "", "{plant}");
    }
    host.succeed(&format!("{RESTORE} vault/other --wal-dir wal"));
    assert!(!host.run(&format!("{defrag} --wal-dir wal")).status.success());
    assert!(!host.run(&format!("{RESTORE} lib/new --wal-dir wal")).status.success());
    assert_eq!(host.succeed("find vault wal ! -uid 0"), "");
}

#[test]
fn roots_own_folder_below_another_users_stays_roots() {
    let Some(host) = Host::new() else { return };
    let said = host.succeed(&format!(
        "exec 2>&1; mkdir -p lib/own/empty
         {RESTORE} lib/own/empty; {RESTORE} lib/own/a/b --wal-dir lib/wal
         etcdutl defrag --data-dir lib/own/a/b --wal-dir lib/wal
         etcdutl backup --data-dir lib/own/empty --backup-dir lib/own/copy
         etcdutl snapshot save lib/own/s.db --data-dir lib/own/copy
         ! {RESTORE} lib/own/copy"
    ));
    assert!(said.contains("not empty") && !said.contains("/proc/"), "{said}");
    assert_eq!(host.succeed("find lib/own lib/wal ! -uid 0"), "");
}

#[test]
fn roots_archive_below_another_users_directory_stays_where_it_was_opened() {
    let Some(host) = Host::new() else { return };
    host.succeed(
        "mkdir lib/own; touch log; etcdctl put k v
         etcdctl archive run --archive lib/own/archive >log 2>&1 &
         trap \"kill $!; wait\" EXIT
         until grep -q Restorable log; do kill -0 $!; sleep 0.1; done
         mv lib/own lib/moved; install -d -o 12345 lib/own lib/own/archive; etcdctl put k later
         until etcdctl archive export vault/e.db --archive lib/moved/archive --to-revision 3
         do kill -0 $!; sleep 1; done",
    );
    host.succeed(
        "ln -s moved/archive lib/link; etcdctl archive verify --archive lib/link
         etcdctl archive restore --archive lib/moved/archive --data-dir lib/new",
    );
    let strays = "ls -A lib/own/archive; find lib/moved ! -uid 0; find lib/new ! -uid 12345";
    assert_eq!(host.succeed(strays), "");
}

#[test]
fn roots_link_to_its_own_directory_leads_to_a_store_but_to_no_key() {
    let Some(host) = Host::new() else { return };
    host.succeed(&format!(
        "mkdir vault/empty vault/wal; ln -s ../vault/empty lib/empty; ln -s $PWD/vault lib/link
         {RESTORE} lib/empty; {RESTORE} lib/link/new; etcdutl defrag --data-dir lib/empty
         etcdutl snapshot save lib/link/new.db --data-dir lib/empty; test -f vault/new.db
         test -d vault/empty/member -a -d vault/new/member; etcdutl encryption keygen vault/key"
    ));
    for flag in ["--encryption-key lib/link/key", "--wal-dir lib/link/wal"] {
        let said = err(&host.run(&format!("{RESTORE} lib/new {flag}")));
        assert!(said.contains("specify the target's path directly"), "{flag}: {said}");
    }
    assert_eq!(host.succeed("find vault ! -uid 0"), "");
}

#[test]
fn a_new_wal_directory_gets_the_owner_of_the_data_directory() {
    let Some(host) = Host::new() else { return };
    host.succeed(&format!(
        "mkdir disk; {RESTORE} lib/a --wal-dir disk; {RESTORE} lib/b --wal-dir new/wal"
    ));
    assert_eq!(host.succeed("find lib disk new ! -uid 12345"), "");
}

#[test]
fn root_follows_its_own_links_to_a_snapshot() {
    let Some(host) = Host::new() else { return };
    host.succeed(
        "ln -s ../vault/s.db lib/latest.db; ln vault/s.db lib/hard.db
         etcdutl encryption keygen lib/1.key; ln -s 1.key lib/key
         for name in latest hard; do
           etcdutl snapshot status lib/$name.db
           etcdutl snapshot restore lib/$name.db --data-dir $name --encryption-key lib/key
         done",
    );
}

#[test]
fn after_root_has_served_the_services_error_has_the_chown() {
    let Some(host) = Host::new() else { return };
    let files = "--data-dir=lib/own --wal-dir=lib/wal --member-file=lib/member.json";
    let logs = format!("{files} --log-outputs=stderr,lib/logs/etcd.log --enable-log-rotation");
    // Root makes the store, then adds to it, and then makes the log.
    for flags in [files, files, &logs] {
        serve_once(&mut daemon(&host, flags));
        serves_after_advice(&host, flags, "chown -R 12345 /");
    }
}

#[test]
fn the_advice_for_roots_open_key_keeps_it_readable_for_the_service() {
    let Some(host) = Host::new() else { return };
    host.succeed("etcdutl encryption keygen key; chmod 644 key");
    let flags = "--data-dir=lib/own --encryption-key=key --allow-loose-modes=false";
    serves_after_advice(&host, flags, "chown 12345 key && chmod 600");
}

#[test]
fn no_advice_changes_roots_file_behind_a_users_link() {
    let Some(host) = Host::new() else { return };
    host.succeed(
        "touch open; ln -s ../open lib/soft; ln open lib/hard; ln -s .. lib/up; ln -s lib/soft chain
         ln -s open roots; ln -s data lib/own",
    );
    let user = Account::of_uid(USER);
    for name in ["lib/soft", "lib/hard", "lib/up/open", "lib/up/", "chain", "roots", "lib/own"] {
        let path = host.0.home().join(name);
        let is_safe = ["roots", "lib/own"].contains(&name);
        assert_eq!(user.chmod_command(&path).is_some(), is_safe, "{name}");
        assert_eq!(user.chown_command(&[path]).is_some(), is_safe, "{name}");
    }
}
