//! Root's tools, after the daemon's user has planted links and pipes in its own directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Output};

use crate::support::allowed::skip;
use crate::support::command::{err, out};
use crate::support::server::{Kind, Server};

/// The daemon owns `lib`, with a stopped member in `lib/data`. Root has a snapshot and a copy of that
/// member in `vault`.
pub(super) struct Host(pub(super) Server);

impl Host {
    pub(super) fn new() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            skip("only root gives files away");
            return None;
        }
        let host = Self(Server::start(&Kind::Ours));
        host.succeed(
            "chmod 755 .; mkdir -m 700 vault lib; echo SECRET >vault/secret
             etcdctl snapshot save vault/s.db; etcdutl snapshot restore vault/s.db --data-dir vault/data
             cp -a vault/data lib; chown -R 12345:12345 lib",
        );
        Some(host)
    }

    pub(super) fn run(&self, script: &str) -> Output {
        let programs = Kind::Ours.program("etcd").with_file_name("");
        let mut shell = Command::new("/usr/bin/timeout");
        shell.current_dir(self.0.home()).env_clear().env("ETCDCTL_ENDPOINTS", self.0.url());
        shell.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
        shell.args(["60", "sh", "-ec", script]).output().unwrap()
    }

    pub(super) fn succeed(&self, script: &str) -> String {
        let output = self.run(script);
        assert!(output.status.success(), "{script}: {}", err(&output));
        out(&output)
    }
}

/// A name in `lib`, its target in `vault`, and a command that uses it.
const USES: [(&str, &str, &str); 20] = [
    ("data", "data", "etcdutl defrag --data-dir lib/data"),
    ("data/member/state", "data/member/state", "etcdutl defrag --data-dir lib/data"),
    ("data/set-aside", "", "etcdutl revert --data-dir lib/data"),
    ("data/member/wal/reverting.tmp", "secret", "etcdutl revert --data-dir lib/data"),
    ("data/lock", "secret", "etcdutl migrate --data-dir lib/data --target-version 3.6"),
    ("data/member/state/1/x", "secret", "etcdutl backup --data-dir lib/data --backup-dir lib/b"),
    (
        "data/member/state/1/x",
        "secret",
        "ETCDCTL_API=2 etcdctl backup --data-dir lib/data --backup-dir lib/b",
    ),
    ("data/member/state/1/x", "secret", "etcdutl snapshot save lib/s.db --data-dir lib/data"),
    ("data/member/format", "secret", "etcdutl encryption status --data-dir lib/data"),
    ("data/lock", "secret", "etcdutl wal verify --data-dir lib/data"),
    ("new.unfinished", "", "etcdutl snapshot restore vault/s.db --data-dir lib/new"),
    ("new.unfinished", "", "etcdutl import --from old --data-dir lib/new"),
    ("new", "", "etcdctl follow --data-dir lib/new"),
    ("s.db", "s.db", "etcdutl snapshot restore lib/s.db --data-dir lib/new"),
    ("backups", "", "etcdctl snapshot save lib/backups/secret"),
    ("backups", "", "etcdctl doctor --bundle lib/backups/bundle"),
    ("format", "secret", "etcdctl archive verify --archive lib"),
    ("ca.crt", "secret", "ETCDCTL_ENDPOINTS=unixs://none etcdctl --cacert lib/ca.crt get k"),
    ("key", "secret", "etcdutl defrag --data-dir lib/data --encryption-key lib/key"),
    ("etcd.yml", "secret", "etcd config show --config-file lib/etcd.yml"),
];

#[test]
fn no_link_or_pipe_misleads_a_tool() {
    let Some(host) = Host::new() else { return };
    let vault = || host.succeed("find vault -printf '%p %U %m %s %T@\\n'");
    let before = vault();
    for (name, target, command) in USES {
        let link = format!("ln -s $PWD/vault/{target}");
        for (plant, reason) in [(link.as_str(), "is a link"), ("mkfifo", "neither a regular file")]
        {
            host.succeed(&format!(
                "rm -rf lib/*; cp -a vault/data lib; rm -rf lib/{name}; {plant} lib/{name}
                 chown -hR 12345:12345 lib"
            ));
            let output = host.run(command);
            let said = err(&output);
            assert!(
                !output.status.success() && said.contains(reason),
                "{plant}, {command}: {said}"
            );
            assert!(!said.contains("SECRET"), "{command}: {said}");
            assert_eq!(vault(), before, "{command}");
        }
    }
}

#[test]
fn a_snapshot_is_not_written_into_a_planted_file() {
    let Some(host) = Host::new() else { return };
    host.succeed("ln -s ../vault/secret lib/a.part; ln vault/secret lib/b.part; mkfifo lib/c.part");
    for name in ["a", "c"] {
        let said = err(&host.run(&format!("etcdctl snapshot save lib/{name}")));
        assert!(said.contains("could not open"), "{said}");
    }
    host.succeed("etcdctl snapshot save lib/b; etcdutl snapshot status lib/b");
    assert_eq!(host.succeed("cat vault/secret"), "SECRET\n");
}

#[test]
fn root_writes_a_store_as_its_owner_also_behind_the_owners_links() {
    let Some(host) = Host::new() else { return };
    // The second mode hides the directories from their owner, as Docker does with a volume.
    for mode in ["755", "700"] {
        host.succeed(&format!(
            "chmod {mode} .; rm -rf lib/* wal
             etcdutl snapshot restore vault/s.db --data-dir lib/new
             ln -s new lib/data; mv lib/new/member/wal wal; ln -s $PWD/wal lib/new/member/wal
             etcdutl defrag --data-dir lib/data
             etcdutl backup --data-dir lib/data --backup-dir lib/copy
             etcdutl backup --data-dir lib/data --backup-dir vault/{mode}
             etcdutl snapshot restore lib/copy --data-dir lib/again
             etcdutl snapshot save lib/s.db --data-dir lib/data"
        ));
        assert_eq!(host.succeed("find lib wal ! -type l ! -uid 12345"), "lib/s.db\n");
        assert_eq!(host.succeed("find vault ! -uid 0"), "");
    }
}

#[test]
fn roots_own_store_in_another_users_directory_is_usable_if_that_user_is_trusted() {
    let Some(host) = Host::new() else { return };
    host.succeed("chown -R 0:0 lib/data/*");
    for consent in ["ETCD_TRUSTED_UIDS=7,12345", "SUDO_UID=12345"] {
        host.succeed(&format!("{consent} etcdutl defrag --data-dir lib/data"));
    }
    assert_eq!(fs::metadata(host.0.home().join("lib/data/member")).unwrap().uid(), 0);
    host.succeed("rm -r lib/data/member; etcdutl snapshot restore vault/s.db --data-dir lib/data");
    // A mounted Secret is a link to a link.
    host.succeed(
        "mkdir -p mount/..1; etcdutl encryption keygen mount/..1/key; ln -s ..1 mount/..data
         ln -s ..data/key mount/key
         etcdutl snapshot restore vault/s.db --data-dir lib/sealed --encryption-key mount/key",
    );
}

#[test]
fn root_never_keeps_its_ids_where_another_user_owns_a_directory_of_the_store() {
    let Some(host) = Host::new() else { return };
    let dirs = ["lib", "lib/data", "lib/data/member", "lib/data/member/state"];
    for owned in 0..1 << dirs.len() {
        let owner = |level: usize| if owned >> level & 1 == 1 { 12345 } else { 0 };
        for (level, dir) in dirs.iter().enumerate() {
            host.succeed(&format!("chown -R {0}:{0} {dir}", owner(level)));
        }
        let output = host.run("etcdutl defrag --data-dir lib/data");
        let said = err(&output);
        let is_usable = owner(1) != 0 || (owner(2) == 0 && owner(3) == 0);
        assert_eq!(said.contains("can redirect"), !is_usable, "{owned:b}: {said}");
        let strays = host.succeed(&format!("find lib/data ! -uid {}", owner(1)));
        assert_eq!(strays.is_empty(), is_usable, "{owned:b}: {strays}");
        assert_eq!(output.status.success(), is_usable, "{owned:b}: {said}");
    }
}

#[test]
fn root_with_fewer_capabilities_becomes_the_owner_or_refuses() {
    let Some(host) = Host::new() else { return };
    let restore = "etcdutl snapshot restore vault/s.db --data-dir lib/new";
    let said = err(&host.run(&format!("setpriv --bounding-set -setuid {restore}")));
    assert!(said.contains("CAP_SETUID") && !host.0.home().join("lib/new").exists(), "{said}");
    host.succeed(&format!("chgrp 0 lib; setpriv --bounding-set -dac_read_search {restore}"));
    assert_eq!(host.succeed("find lib/new ! -uid 12345 -o -gid 0"), "");
}

#[test]
fn root_uses_an_archive_as_its_owner() {
    let Some(host) = Host::new() else { return };
    host.succeed(
        "etcdctl put k v; etcdctl archive run --archive lib/archive >log 2>&1 &
         until grep -q Restorable log; do kill -0 $!; sleep 0.1; done; kill $!; wait
         mkdir other; chown 54321:54321 other
         etcdctl archive restore --archive lib/archive --data-dir other/data
         etcdctl archive restore --archive lib/archive --data-dir vault/new
         etcdctl archive export vault/e.db --archive lib/archive --scratch-dir other
         etcdctl archive export lib/e.db --archive lib/archive; etcdutl snapshot status lib/e.db",
    );
    let strays = "find lib/archive ! -uid 12345; find other ! -uid 54321; find vault ! -uid 0";
    assert_eq!(host.succeed(strays), "");
    // The kernel checks each access, so no moment is left between a check and its use.
    let verify = "etcdctl archive verify --archive lib/archive";
    let said = err(&host.run(&format!("chown 0 lib/archive/format; {verify}")));
    assert!(said.contains("Permission denied"), "{said}");
    let said = err(&host.run(&format!("chown 0 lib/archive; {verify}")));
    assert!(said.contains("can redirect"), "{said}");
    host.succeed(&format!(
        "ETCD_TRUSTED_UIDS=12345 {verify}; chown -R 12345 lib/archive; {verify}"
    ));
}

#[test]
fn roots_empty_target_goes_to_the_owner_of_its_parent() {
    let Some(host) = Host::new() else { return };
    let restore = "etcdutl snapshot restore vault/s.db --data-dir";
    host.succeed(&format!(
        "mkdir -p lib/new lib/disk/lost+found; {restore} lib/new; {restore} lib/disk/"
    ));
    assert_eq!(host.succeed("find lib ! -uid 12345"), "lib/disk/lost+found\n");
    host.succeed("mkdir -p vault/empty lib/full/deep; ln -s ../vault/empty lib/link");
    host.succeed("chown -h 12345 lib/link");
    for target in ["link", "link/", "full"] {
        assert!(!host.run(&format!("{restore} lib/{target}")).status.success(), "{target}");
        assert_eq!(host.succeed("find vault lib/full ! -uid 0"), "", "{target}");
    }
}

#[test]
fn trusting_the_owner_keeps_roots_group_and_roots_input() {
    let Some(host) = Host::new() else { return };
    let trust = "ETCD_TRUSTED_UIDS=12345";
    host.succeed(&format!(
        "chgrp 0 lib; {trust} etcdutl snapshot restore vault/s.db --data-dir lib/new"
    ));
    assert_eq!(host.succeed("find lib/new ! -gid 0"), "");
    let backup = "setpriv --bounding-set -dac_read_search \
                  etcdutl backup --data-dir vault/data --backup-dir lib/copy";
    let said = err(&host.run(backup));
    assert!(said.contains(trust), "{said}");
    host.succeed(&format!("{trust} {backup}"));
}
