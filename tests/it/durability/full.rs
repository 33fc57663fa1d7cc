//! Tests on a really full disk: a small tmpfs that the test fills.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, RangeRequest};
use rustix::fs::{FallocateFlags, fallocate, major, stat, statvfs};
use tokio::task::JoinSet;
use tonic::Code;

use super::damage::stop;
use super::subject::{self, Subject};
use crate::support::allowed::{own_disk, skip};
use crate::support::http;
use crate::support::process::Process;
use crate::support::server::client_address;
use crate::support::session::{Session, put_request};
use crate::support::wait::{eventually, within};

const SMALL: [(&str, &str); 1] = [("STORAGE_SCALE", "16")];
const STEP: usize = 1 << 20;
/// Free bytes at which new writes are refused while accepted ones still complete.
const NEARLY_FULL: u64 = 16 << 20;

/// The inode limit of the small disk, far above what a member needs.
const FILES: u64 = 4000;

/// A 200 MiB tmpfs at the data directory, in a mount namespace that lasts as long as this value.
pub(crate) struct SmallDisk {
    holder: Process,
    /// The mount point, as seen from outside the namespace.
    pub(crate) data: PathBuf,
}

impl SmallDisk {
    /// Returns `None` if mount namespaces are not permitted here.
    pub(crate) fn mount(home: &Path) -> Option<Self> {
        Self::of_size(home, "200m")
    }

    fn of_size(home: &Path, size: &str) -> Option<Self> {
        if !own_disk() {
            return None;
        }
        let data = home.join("data");
        fs::create_dir(&data).unwrap();
        let mut command = Command::new("unshare");
        let script = format!(
            "mount -t tmpfs -o size={size},nr_inodes={FILES},mode=700 full data && echo mounted && \
             exec sleep infinity"
        );
        command.current_dir(home).args(["--mount", "sh", "-c", &script]);
        let mut holder = Process::start(&mut command);
        holder.wait_line("the small disk", |line| (line == "mounted").then_some(()));
        let root = PathBuf::from(format!("/proc/{}/root", holder.pid()));
        let data = root.join(data.strip_prefix("/").unwrap());
        Some(Self { holder, data })
    }

    fn start(&self, subject: &Subject) -> (Process, String) {
        subject::settle(Process::start(&mut self.command(subject))).serving("a start")
    }

    fn command(&self, subject: &Subject) -> Command {
        let enter = self.enter(subject.home());
        subject.command(&enter.iter().map(String::as_str).collect::<Vec<_>>(), &SMALL)
    }

    /// A command prefix that runs a program in `home` inside this disk's mount namespace.
    pub(crate) fn enter(&self, home: &Path) -> Vec<String> {
        let pid = self.holder.pid().to_string();
        let home = home.to_str().unwrap();
        let words = ["nsenter", "-t", &pid, "-m", "sh", "-c", "cd $0 && exec \"$@\"", home];
        words.map(str::to_owned).into()
    }

    /// Allocates all free space as fast as possible, and returns the ballast file.
    pub(crate) fn fill_at_once(&self) -> PathBuf {
        let path = self.data.join("ballast");
        let file = File::create(&path).unwrap();
        let mut size = 0;
        for step in [32 << 20, 1 << 20, 4096] {
            while fallocate(&file, FallocateFlags::empty(), size, step).is_ok() {
                size += step;
            }
        }
        path
    }

    /// Starts a daemon, waits until it logs `words`, runs `then`, and waits until it serves.
    fn start_when(&self, subject: &Subject, words: &str, then: impl Fn()) -> (Process, String) {
        let mut process = Process::start(&mut self.command(subject));
        process.wait_line(words, |line| line.contains(words).then_some(()));
        then();
        subject::settle(process).serving("a start with space again")
    }

    /// Fills the disk until no more than `left` bytes are free.
    fn leave_free(&self, left: u64) -> PathBuf {
        let path = self.data.join("ballast");
        let mut file = File::options().create(true).append(true).open(&path).unwrap();
        let chunk = vec![1; STEP];
        while self.free() > left && file.write_all(&chunk).is_ok() {}
        path
    }

    pub(crate) fn free(&self) -> u64 {
        let disk = statvfs(&self.data).unwrap();
        disk.f_bavail * disk.f_frsize
    }
}

async fn read_all(session: &mut Session, serializable: bool) -> usize {
    let request = RangeRequest {
        key: "key/".into(),
        range_end: "key0".into(),
        serializable,
        ..RangeRequest::default()
    };
    within("a range", session.kv.range(request)).await.unwrap().into_inner().kvs.len()
}

/// Writes until refused for lack of space; returns how many keys it wrote.
async fn write_until_full(url: String) -> usize {
    let mut session = Session::connect(&url).await;
    let value = "v".repeat(5000);
    for number in 0.. {
        let request = put_request(&format!("key/{number:08}"), &value);
        if let Err(refusal) = within("a put", session.kv.put(request)).await {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            assert_eq!(refusal.message(), "etcdserver: mvcc: database space exceeded");
            return number;
        }
    }
    0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_keys_have_filled_is_emptied_by_deleting_and_compacting() {
    let subject = Subject::new(&[]);
    let Some(disk) = SmallDisk::of_size(subject.home(), "48m") else { return };
    let (_process, url) = disk.start(&subject);
    let mut session = Session::connect(&url).await;
    let value = || std::iter::repeat_with(fastrand::alphanumeric).take(100_000).collect::<String>();
    for number in 0.. {
        let request = put_request(&format!("key/{number}"), &value());
        if let Err(refusal) = within("a put", session.kv.put(request)).await {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            break;
        }
    }
    let before = disk.free();
    let all =
        DeleteRangeRequest { key: "key/".into(), range_end: "key0".into(), ..Default::default() };
    let deleted = within("a delete", session.kv.delete_range(all)).await.unwrap().into_inner();
    let compaction =
        CompactionRequest { revision: deleted.header.unwrap().revision, physical: true };
    within("a compaction", session.kv.compact(compaction)).await.unwrap();
    eventually("the space of the keys", || (disk.free() > before + (8 << 20)).then_some(()));
    let at = url.trim_start_matches("http://");
    let has_room =
        || http::request(at, "GET", "/metrics").body.contains("\netcd_rs_disk_space_low 0");
    eventually("the end of the refusals", || has_room().then_some(()));
    within("a put", session.kv.put(put_request("key/after", "v"))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_stops_writes_and_nothing_else_until_space_returns() {
    let subject = Subject::new(&[]);
    let Some(disk) = SmallDisk::mount(subject.home()) else { return };
    let (mut process, url) = disk.start(&subject);
    let mut session = Session::connect(&url).await;
    within("a put", session.kv.put(put_request("key/before", "v"))).await.unwrap();
    let mut writer = JoinSet::new();
    writer.spawn(write_until_full(url.clone()));
    // Leave some space at first; on a completely full disk, writes that are already accepted would
    // block.
    disk.leave_free(NEARLY_FULL);
    let held = 1 + within("the writer", writer.join_next()).await.unwrap().unwrap();
    let ballast = disk.leave_free(0);

    assert_eq!(read_all(&mut session, false).await, held);
    assert_eq!(read_all(&mut session, true).await, held);
    let address = url.strip_prefix("http://").unwrap().to_owned();
    let health = http::request(&address, "GET", "/health");
    assert!(health.body.contains("ALARM NOSPACE"), "{}", health.body);
    eventually("the metric of a full disk", || {
        let metrics = http::request(&address, "GET", "/metrics").body;
        metrics.contains("\netcd_rs_disk_space_low 1\n").then_some(())
    });
    assert!(!process.has_ended());

    fs::remove_file(&ballast).unwrap();
    eventually("a good health", || {
        (http::request(&address, "GET", "/health").status == 200).then_some(())
    });
    within("a put", session.kv.put(put_request("key/after", "v"))).await.unwrap();
    assert_eq!(read_all(&mut session, false).await, held + 1);
}

/// The Go etcd does, with the WAL that it has allocated ahead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiet_member_goes_on_writing_when_another_program_fills_the_disk() {
    for left in [NEARLY_FULL, 0] {
        let subject = Subject::new(&[]);
        let Some(disk) = SmallDisk::mount(subject.home()) else { return };
        let (mut process, url) = disk.start(&subject);
        let get = |path| http::request(url.trim_start_matches("http://"), "GET", path);
        let ballast = disk.leave_free(left);
        let is_low = || get("/metrics").body.contains("\netcd_rs_disk_space_low 1");
        eventually("the alert's metric", || is_low().then_some(()));
        let mut session = Session::connect(&url).await;
        for number in 0..100 {
            let request = put_request(&format!("key/quiet/{number}"), "v");
            within("a put", session.kv.put(request)).await.unwrap();
        }
        assert_eq!(get("/health").status, 200);
        let held = 100 + within("the writer", write_until_full(url.clone())).await;
        assert!(get("/health").body.contains("ALARM NOSPACE"));

        process.kill();
        fs::remove_file(ballast).unwrap();
        let (_process, url) = disk.start(&subject);
        assert_eq!(read_all(&mut Session::connect(&url).await, false).await, held);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_needs_no_free_space_whether_it_is_forced_or_not() {
    for (is_orderly, is_forced) in [(true, "true"), (false, "true"), (false, "false")] {
        let subject = Subject::new(&[]);
        let Some(disk) = SmallDisk::mount(subject.home()) else { return };
        let mut command = disk.command(&subject);
        command.env_remove("STORAGE_SCALE");
        let (process, url) = subject::settle(Process::start(&mut command)).serving("a start");
        let mut session = Session::connect(&url).await;
        within("a put", session.kv.put(put_request("key/before", "v"))).await.unwrap();
        drop(session);
        stop(process, is_orderly);

        let ballast = disk.fill_at_once();
        let mut process = Process::start(command.env("ETCD_FORCE_NEW_CLUSTER", is_forced));
        let address = process.wait_line("a start on a full disk", |line| {
            assert!(!line.contains("is waiting for space"), "{line}");
            client_address(line)
        });
        let mut session = Session::connect(&format!("http://{address}")).await;
        assert_eq!(read_all(&mut session, false).await, 1);

        fs::remove_file(ballast).unwrap();
        let waits = async { while session.kv.put(put_request("key/after", "v")).await.is_err() {} };
        within("a put with room again", waits).await;
        process.kill();
        let (_process, url) = disk.start(&subject);
        assert_eq!(read_all(&mut Session::connect(&url).await, false).await, 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_store_takes_writes_with_less_space_than_a_segment_of_the_go_etcd() {
    let subject = Subject::new(&[]);
    let Some(disk) = SmallDisk::of_size(subject.home(), "600m") else { return };
    disk.leave_free(50 << 20);
    let (_process, url) = disk.start(&subject);
    let mut session = Session::connect(&url).await;
    within("a put", session.kv.put(put_request("key/0", "v"))).await.unwrap();
}

/// Running out of inodes must be handled like running out of bytes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_without_room_for_another_file_is_a_full_one() {
    let subject = Subject::new(&[]);
    let Some(disk) = SmallDisk::mount(subject.home()) else { return };
    let (mut process, url) = disk.start(&subject);
    let mut session = Session::connect(&url).await;
    within("a put", session.kv.put(put_request("key/before", "v"))).await.unwrap();
    let ballast = disk.data.join("ballast");
    fs::create_dir(&ballast).unwrap();
    let made =
        (0..FILES).take_while(|number| File::create(ballast.join(number.to_string())).is_ok());
    assert!(made.count() > 1000);

    let held = 1 + within("the writer", write_until_full(url.clone())).await;
    assert_eq!(read_all(&mut session, false).await, held);
    assert!(!process.has_ended() && disk.free() > NEARLY_FULL);

    // After a kill the member waits for free inodes before it starts.
    process.kill();
    let (process, url) = disk.start_when(&subject, "startup is waiting for space", || {
        fs::remove_dir_all(&ballast).unwrap();
    });
    let mut session = Session::connect(&url).await;
    within("a put", session.kv.put(put_request("key/after", "v"))).await.unwrap();
    assert_eq!(read_all(&mut session, false).await, held + 1);
    drop(process);
}

/// An exhausted user quota must be handled like a full disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_that_is_used_up_is_a_full_disk() {
    let subject = Subject::on_disk();
    if major(stat(subject.home()).unwrap().st_dev) == 0 {
        skip(&format!("{} is on no device", subject.home().display()));
        return;
    }
    subject.set_rules("quota / left 900");
    let (mut process, url) = subject.start_on_shim(&SMALL).serving("a start");
    let mut session = Session::connect(&url).await;
    within("a put", session.kv.put(put_request("key/before", "v"))).await.unwrap();

    subject.set_rules("quota / left 20");
    let held = 1 + within("the writer", write_until_full(url.clone())).await;
    assert_eq!(read_all(&mut session, false).await, held);
    assert!(!process.has_ended());

    subject.set_rules("quota / left 900");
    let waits = async { while session.kv.put(put_request("key/after", "v")).await.is_err() {} };
    within("a put with room again", waits).await;
    assert_eq!(read_all(&mut session, false).await, held + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_that_cannot_be_read_is_logged_once() {
    let subject = Subject::on_disk();
    if major(stat(subject.home()).unwrap().st_dev) == 0 {
        skip(&format!("{} is on no device", subject.home().display()));
        return;
    }
    // 1 is EPERM, as a seccomp filter would return.
    subject.set_rules("quota / 1");
    let (mut process, url) = subject.start_on_shim(&SMALL).serving("a start");
    let is_report = |line: &str| line.contains("cannot read disk quotas") && line.contains("EPERM");
    process.wait_line("the report", |line| is_report(line).then_some(()));
    let mut session = Session::connect(&url).await;
    within("a put", session.kv.put(put_request("key", "v"))).await.unwrap();
    assert_eq!(process.output().iter().filter(|line| is_report(line)).count(), 1);
}

/// Some file systems reveal a limit only by failing an allocation. Startup must then wait instead
/// of crash-looping.
#[test]
fn a_start_waits_for_what_the_disk_refuses() {
    let subject = Subject::new(&[]);
    // Linux shows an `O_TMPFILE` file as `/#inode`; 122 is EDQUOT.
    subject.set_rules("truncate /# 122");
    let refused = subject.home().join("rules.log");
    let (process, _) = std::thread::scope(|scope| {
        scope.spawn(|| {
            eventually("a refusal", || refused.exists().then_some(()));
            subject.clear_rules();
        });
        subject.start_on_shim(&SMALL).serving("a start with space again")
    });
    let waited = process.output().join("\n");
    assert!(waited.contains("startup is waiting for space"), "{waited}");
    assert!(waited.contains(r#""by-quota":true"#), "{waited}");
}
