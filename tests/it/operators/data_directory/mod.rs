//! Operators' procedures that move, copy and remove `member/`.

mod restored_log;
mod scripts;
mod wal;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use etcd::proto::members::ReplaceRequest;
use etcd::storage::datadir::DataDir;
use tokio::task::block_in_place;

use crate::support::cluster::requests::{put, rpc, try_get};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::err;
use crate::support::home::{Home, Member};
use crate::support::process::Process;
use crate::support::wait::comes_true;

const WAL: &str = "--wal-dir=wal";

/// A working directory for commands. The data directory is `data`, unless a flag overrides it.
struct Host(Home);

impl Host {
    fn new() -> Self {
        Self(Home::new())
    }

    /// A host with a stopped member that holds `k=new`, and its snapshot `s.db` with `k=old`.
    fn used(flags: &[&str]) -> Self {
        let host = Self::new();
        let member = host.start(flags);
        member.etcdctl("put k old");
        member.etcdctl(&format!("snapshot save {}", host.path("s.db").display()));
        member.etcdctl("put k new");
        member.stop();
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path(name)
    }

    fn daemon(&self, flags: &[&str]) -> Process {
        Process::start(self.0.daemon().args(flags))
    }

    fn start(&self, flags: &[&str]) -> Member<'_> {
        self.0.serving(self.daemon(flags))
    }

    /// Starts the member, and returns the value of `k`.
    fn serves(&self, flags: &[&str]) -> String {
        self.start(flags).etcdctl("get k --print-value-only").trim().to_owned()
    }

    #[track_caller]
    fn refuses(&self, flags: &[&str], words: &str) {
        let mut process = self.daemon(flags);
        let status = process.wait_end();
        let output = process.output().join("\n");
        assert!(status.code() == Some(1) && output.contains(words), "{status}: {output}");
    }

    fn etcdutl(&self, words: &str) -> Output {
        self.0.program("etcdutl").args(words.split(' ')).output().unwrap()
    }

    #[track_caller]
    fn succeeds(&self, words: &str) {
        let ended = self.etcdutl(words);
        assert!(ended.status.success(), "{words}: {ended:?}");
    }

    #[track_caller]
    fn fails(&self, words: &str, error: &str) {
        let ended = self.etcdutl(words);
        let stderr = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success() && stderr.contains(error), "{words}: {stderr}");
    }

    #[track_caller]
    fn restore(&self, words: &str) {
        self.succeeds(&format!("snapshot restore {words} {}", Home::alone()));
    }

    #[track_caller]
    fn shell(&self, script: &str) {
        let status = Command::new("sh").args(["-ec", script]).current_dir(self.0.dir()).status();
        assert!(status.unwrap().success(), "{script}");
    }

    /// Converts a data directory and its WAL to the layout of releases without `member/format` and
    /// `STORE`.
    fn make_earlier(&self, data: &str, wal: &str) {
        let header = self.path(data).join("format");
        let text = fs::read_to_string(&header).unwrap();
        let body: String = text.split_inclusive('\n').take(3).collect();
        let checksum = crc32c::crc32c(body.as_bytes());
        fs::write(header, format!("{body}checksum: {checksum:08x}\n")).unwrap();
        self.shell(&format!("rm {data}/member/format {wal}/STORE"));
    }
}

/// The checksum of every file below a directory.
fn checksums(folder: &Path) -> BTreeMap<PathBuf, u32> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(checksums(&path));
        } else {
            found.insert(path.clone(), crc32c::crc32c(&fs::read(path).unwrap()));
        }
    }
    found
}

#[test]
fn a_directory_without_a_member_is_empty() {
    let host = Host::used(&[]);
    for remove in ["rm -r data/member", "rm -r data/member/*"] {
        host.shell(remove);
        let member = host.start(&[]);
        assert_eq!(member.etcdctl("get k"), "", "{remove}");
        member.etcdctl("put k again");
        drop(member);
        assert_eq!(host.serves(&[]), "again");
    }
    host.make_earlier("data", "data/member/wal");
    host.shell("rm -r data/member");
    assert_eq!(host.serves(&[]), "");
    host.shell("rm -r data/member; mkdir -p data/member/snap; echo keys > data/member/snap/db");
    host.refuses(&[], "holds a data directory of the Go etcd");
}

#[test]
fn a_first_start_that_failed_under_an_earlier_release_begins_anew() {
    let host = Host::new();
    let mut command = host.0.daemon();
    let mut failed = Process::start(command.env("FAIL_POINT", "start-unmarked:1"));
    failed.wait_end();
    host.make_earlier("data", "data/member/wal");
    assert_eq!(host.serves(&[]), "");
}

#[test]
fn a_restore_replaces_a_removed_member() {
    let host = Host::used(&[]);
    host.fails("snapshot restore s.db --data-dir=data", "not empty");
    assert_eq!(host.serves(&[]), "new");
    host.shell("rm -r data/member; mkdir data/revocations data/fixtures");
    host.restore("s.db --data-dir=data --initial-cluster-token=second");
    assert_eq!(host.serves(&[]), "old");
    host.shell("mkdir other; echo mine > other/format");
    host.fails("snapshot restore s.db --data-dir=other", "not empty");
    host.refuses(&["--data-dir=other"], "other/format is damaged");
}

#[test]
fn a_member_folder_is_whole_wherever_it_is_put() {
    let host = Host::used(&[]);
    host.shell("mkdir copy; cp -a data/member copy");
    assert_eq!(host.serves(&["--data-dir=copy"]), "new");
    host.make_earlier("copy", "copy/member/wal");
    drop(DataDir::open(&host.path("failed"), None).unwrap());
    // Move `member/` beside three outer headers: this release's, an earlier release's, and an
    // interrupted first start's.
    for data in ["data", "copy", "failed"] {
        host.restore("s.db --data-dir=restored --initial-cluster-token=second");
        let header = fs::read(host.path("restored/format")).unwrap();
        host.shell(&format!("rm -r {data}/member; mv restored/member {data}; rm -r restored"));
        assert_eq!(host.serves(&[&format!("--data-dir={data}")]), "old", "{data}");
        assert_eq!(fs::read(host.path(data).join("format")).unwrap(), header, "{data}");
    }
}

#[test]
fn a_store_of_an_earlier_release_is_whole_after_one_start() {
    let host = Host::used(&[WAL]);
    host.make_earlier("data", "wal");
    host.succeeds("defrag --data-dir=data");
    assert!(!host.path("data/member/format").exists(), "a tool may run as another user");
    assert_eq!(host.serves(&[WAL]), "new");
    host.shell("mkdir copy; mv data/member copy");
    assert_eq!(host.serves(&[WAL, "--data-dir=copy"]), "new");
}

#[test]
fn a_member_folder_of_an_earlier_release_is_kept_until_its_header_follows() {
    let host = Host::used(&[]);
    host.restore("s.db --data-dir=earlier --initial-cluster-token=second");
    host.make_earlier("earlier", "earlier/member/wal");
    drop(DataDir::open(&host.path("failed"), None).unwrap());
    for data in ["empty", "data", "failed"] {
        let flag = format!("--data-dir={data}");
        host.shell(&format!("mkdir -p {data}; rm -rf {data}/member; cp -a earlier/member {data}"));
        host.refuses(&[&flag], &format!("no format header {data}/member/format"));
        host.shell(&format!("cp earlier/format {data}/member"));
        assert_eq!(host.serves(&[&flag]), "old", "{data}");
    }
    host.shell("rm earlier/format");
    host.restore("earlier/member --data-dir=rescued");
    assert_eq!(host.serves(&["--data-dir=rescued"]), "old");
}

/// An earlier release's stale outer header is undetectable if `member/` has no header of its own.
#[test]
fn a_stale_header_of_an_earlier_release_can_be_corrected_after_a_start() {
    let host = Host::used(&[]);
    host.restore("s.db --data-dir=restored --initial-cluster-token=second");
    host.make_earlier("data", "data/member/wal");
    host.make_earlier("restored", "restored/member/wal");
    host.shell("rm -r data/member; mv restored/member data");
    let warning = "was moved here without its format file";
    host.daemon(&[]).wait_line(warning, |line| line.contains(warning).then_some(()));
    host.shell("cp restored/format data");
    assert_eq!(host.serves(&[]), "old");
}

#[test]
fn the_log_from_before_a_restore_is_refused() {
    let host = Host::used(&[WAL]);
    host.shell("rm -r data/member");
    host.refuses(&[WAL], "this log belongs to another store");
    // This restore yields the same member and cluster ID as before.
    host.restore("s.db --data-dir=data");
    let before = checksums(&host.path("wal"));
    host.refuses(&[WAL], "this log belongs to another store");
    assert_eq!(checksums(&host.path("wal")), before);
    host.shell("rm -r wal");
    host.start(&[WAL]).etcdctl("put k newer");
    // Restore the same snapshot again, so that the old WAL would even continue the new state.
    host.shell("rm -r data");
    host.restore("s.db --data-dir=data --wal-dir=second");
    host.refuses(&[WAL], "this log belongs to another store");
    assert_eq!(host.serves(&["--wal-dir=second"]), "old");
}

#[test]
fn the_log_from_before_a_restore_is_refused_whichever_release_wrote_the_two() {
    for (earlier_log, earlier_restore) in [(true, false), (false, true), (true, true)] {
        let host = Host::used(&[WAL]);
        if earlier_log {
            host.make_earlier("data", "wal");
        }
        host.shell("rm -r data");
        host.restore("s.db --data-dir=data");
        if earlier_restore {
            host.make_earlier("data", "data/member/wal");
        }
        host.refuses(&[WAL], "this log belongs to another store");
        assert_eq!(host.serves(&[]), "old");
    }
}

#[test]
fn a_log_that_was_copied_to_another_disk_is_accepted() {
    let host = Host::used(&[]);
    host.shell("cp -a data/member/wal wal");
    host.start(&[WAL]).etcdctl("put k newer");
    host.make_earlier("data", "wal");
    host.shell("rm data/member/wal/STORE");
    for _ in 0..2 {
        assert_eq!(host.serves(&[WAL]), "newer");
    }
}

#[test]
fn the_log_may_lie_anywhere_in_the_data_directory() {
    let source = Host::used(&[]);
    let in_member = ["", "/wal/", "/wal/deep", "/snap", "/state"];
    let in_member = in_member.map(|path| format!("data/member{path}"));
    let others = ["data", "data/a/b", "./data/../data/log", "."].map(str::to_owned);
    for wal in in_member.iter().chain(&others) {
        let host = Host::new();
        let flag = format!("--wal-dir={wal}");
        // Begin with a failed first start, in a directory with the mode of a freshly mounted
        // volume.
        host.shell("mkdir -m 755 data");
        let strict = "--allow-loose-modes=false";
        let modes = if wal == "." { "--allow-loose-modes" } else { strict };
        host.refuses(&[&flag, modes, "--name=unknown"], "couldn't find local name");
        let member = host.start(&[&flag]);
        member.etcdctl("put k new");
        let output = member.process.output().join("\n");
        assert!(!output.contains("found invalid file"), "{wal}: {output}");
        drop(member);
        if wal == "data" {
            host.succeeds(&format!("backup --data-dir=data {flag} --backup-dir=copy"));
            assert_eq!(host.serves(&["--data-dir=copy"]), "new");
        }
        assert_eq!(host.serves(&[&flag]), "new", "{wal}");
        if wal != "." {
            host.shell("rm -r data");
            host.restore(&format!("{} --data-dir=data {flag}", source.path("s.db").display()));
            assert_eq!(host.serves(&[&flag]), "old", "{wal}");
        }
    }
    for reserved in ["lock", "format", "member/state/2/log"] {
        Host::new().refuses(&[&format!("--wal-dir=data/{reserved}")], "for its own files");
    }
}

#[test]
fn a_stopped_member_is_restored_with_all_that_its_log_holds() {
    let host = Host::used(&[]);
    host.shell("cp -a data/member/state state");
    let member = host.start(&[]);
    member.etcdctl("put k newest");
    host.fails(
        "snapshot restore data/member/snap/db --data-dir=new",
        "is locked by another process",
    );
    drop(member);
    // Put back an older state, so that the last write is only in the WAL, as after a power cut.
    host.shell("rm -r data/member/state data/member/index; mv state data/member");
    host.shell("cp -a data/member member.bak");
    let before = checksums(&host.path("data"));
    for source in ["data/member/snap/db --skip-hash-check", "data", "member.bak/snap/db"] {
        host.restore(&format!("{source} --data-dir=new"));
        assert_eq!(fs::read_dir(host.path("new")).unwrap().count(), 3, "format, lock and member");
        assert_eq!(host.serves(&["--data-dir=new"]), "newest", "{source}");
        host.shell("rm -r new");
    }
    assert_eq!(checksums(&host.path("data")), before);
    for command in ["snapshot status", "hashkv"] {
        host.fails(
            &format!("{command} data/member/snap/db"),
            "etcdutl snapshot save FILE --data-dir",
        );
    }
    host.shell("rm -r data/member/wal");
    host.fails("snapshot save lost.db --data-dir=data", "--skip-wal");
    let saved = host.etcdutl("snapshot save lost.db --data-dir=data --skip-wal");
    assert!(saved.status.success() && err(&saved).contains("warning: --skip-wal"), "{saved:?}");
    host.restore("lost.db --data-dir=new");
    assert_eq!(host.serves(&["--data-dir=new"]), "new");
}

#[test]
fn a_stopped_member_with_a_separate_log_is_saved() {
    let host = Host::used(&[WAL]);
    host.fails("snapshot restore data/member/snap/db --data-dir=new", "--wal-dir DIRECTORY");
    host.fails("snapshot save saved.db --data-dir=wal", "is not a data directory of this etcd");
    host.succeeds("snapshot save saved.db --data-dir=data --wal-dir=wal");
    assert!(!host.path("new").exists() && !host.path("saved.db.unfinished").exists());
    host.restore("saved.db --data-dir=new");
    assert_eq!(host.serves(&["--data-dir=new"]), "new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_rebuilt_from_its_last_member_and_one_rejoins_without_its_folder() {
    let mut cluster = Cluster::start(Plan::production()).await;
    put(&cluster.client(0), "k", "kept").await;
    (0..3).for_each(|member| cluster.kill(member));
    let host = Host::new();
    let last = cluster.members[0].data().join("member/snap/db");
    let everybody = cluster.entries(0..3);
    for (index, member) in cluster.members.iter().enumerate() {
        let own =
            format!("--name={} --initial-advertise-peer-urls={}", member.name, member.peer_url());
        let new = format!(
            "--data-dir={index} --initial-cluster={everybody} --initial-cluster-token=second"
        );
        let words = format!("snapshot restore {} --skip-hash-check {own} {new}", last.display());
        block_in_place(|| host.succeeds(&words));
    }
    for index in 0..3 {
        let data = cluster.members[index].data();
        host.shell(&format!("rm -r {0}/member; mv {index}/member {0}", data.display()));
        cluster.launch(index);
    }
    for index in 0..3 {
        cluster.wait_ready(index).await;
    }

    let lost = cluster.follower().await;
    let other = (lost + 1) % 3;
    let id = cluster.id(lost).await;
    cluster.kill(lost);
    fs::remove_dir_all(cluster.members[lost].data().join("member")).unwrap();
    let request = ReplaceRequest { id, peer_urls: vec![cluster.members[lost].peer_url()] };
    let client = cluster.client(other);
    let founders = cluster.list(other).await;
    comes_true("the replacement to be listed", async || {
        // The replacement is refused while the old member still counts as alive.
        let _refused = rpc(client.members().replace(request.clone())).await;
        let is_new = |id| founders.iter().all(|founder| founder.id != id);
        cluster.list(other).await.iter().any(|member| is_new(member.id)).then_some(())
    })
    .await;
    cluster.joins(lost, &founders);
    cluster.restart(lost).await;
    let client = cluster.client(lost);
    let kept = comes_true("a read", async || try_get(&client, "k").await.ok()).await;
    assert_eq!(kept.as_deref(), Some("kept"));
    assert_ne!(cluster.id(lost).await, id);
    let users = block_in_place(|| cluster.etcdctl(other, &["auth", "status"]));
    assert!(users.contains("Authentication Status: true"), "{users}");
}
