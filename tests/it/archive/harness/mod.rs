//! An archive and the commands that work on it.

mod agent;
pub(super) mod load;
pub(super) mod minio;
mod records;
pub(super) mod relay;
pub(super) mod s3;
pub(super) mod state;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::client::Client;
use serde_json::Value;
use tempfile::TempDir;

pub(super) use agent::Agent;

use crate::durability::full::SmallDisk;
use crate::durability::power::walk;
use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{printed, succeeds};
use crate::support::files::copy_dir;
use crate::support::server::{Kind, Server, alone_flags};
use crate::support::shim;
use crate::support::wait::eventually;
use state::{History, State, connect};

pub(super) struct Archive {
    /// The working directory of the commands.
    home: TempDir,
    /// The value of `--archive`.
    pub(super) location: String,
    /// The directory that holds the objects, also those of a bucket.
    pub(super) root: PathBuf,
    /// All variables that the commands get.
    pub(super) environment: Vec<(String, String)>,
    /// The words before `etcdctl` in each command.
    wrapper: Vec<String>,
    pub(super) etcdctl: PathBuf,
}

/// A server on a restored directory.
pub(super) struct Restored {
    pub(super) server: Server,
    pub(super) client: Client,
    /// What the restore has printed.
    pub(super) printed: String,
}

impl Archive {
    /// An archive in a directory that does not exist yet.
    pub(super) fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let root = home.path().join("archive");
        let location = root.to_str().unwrap().to_owned();
        let scratch = home.path().to_str().unwrap().to_owned();
        let environment = vec![("TZ".into(), "UTC0".into()), ("TMPDIR".into(), scratch)];
        let etcdctl = Kind::Ours.program("etcdctl");
        Self { home, location, root, environment, wrapper: Vec::new(), etcdctl }
    }

    /// An archive in a directory whose disk follows [`Self::set_rules`].
    pub(super) fn on_faulty_disk() -> Self {
        let mut archive = Self::new();
        archive.set("LD_PRELOAD", shim::library().to_str().unwrap());
        archive.set("SHIM_ROOT", &archive.location.clone());
        archive.set("SHIM_RULES", archive.file("rules").to_str().unwrap());
        archive
    }

    /// An archive on a small disk of its own; `None` if none can be mounted here.
    pub(super) fn on_small_disk() -> Option<(Self, SmallDisk)> {
        let mut archive = Self::new();
        let disk = SmallDisk::mount(archive.home())?;
        archive.location = archive.file("data/archive").to_str().unwrap().to_owned();
        archive.root = disk.data.join("archive");
        archive.wrapper = disk.enter(archive.home());
        archive.set("PATH", &std::env::var("PATH").unwrap());
        Some((archive, disk))
    }

    /// Replaces the faults of the disk; `shim.c` describes the rules.
    pub(super) fn set_rules(&self, rules: &str) {
        fs::write(self.file("rules.new"), rules).unwrap();
        fs::rename(self.file("rules.new"), self.file("rules")).unwrap();
    }

    /// A copy of a directory archive that no agent is writing.
    pub(super) fn copy(&self) -> Self {
        let copy = Self::new();
        copy_dir(&self.root, &copy.root);
        copy
    }

    /// Sets a variable for all later commands.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    pub(super) fn home(&self) -> &Path {
        self.home.path()
    }

    /// A path in the working directory of the commands.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// `etcdctl archive WORDS`. It inherits no variable, so no credentials and no proxy.
    pub(super) fn command(&self, words: &[&str]) -> Command {
        let mut start = self.wrapper.iter().map(Path::new).chain([self.etcdctl.as_path()]);
        let mut command = Command::new(start.next().unwrap());
        command
            .args(start)
            .env_clear()
            .envs(self.environment.iter().cloned())
            .current_dir(self.home());
        command.env("ETCDCTL_ARCHIVE", &self.location).arg("archive").args(words);
        command
    }

    /// Runs a command that must succeed, and returns both of its outputs.
    pub(super) fn succeeds(&self, words: &[&str]) -> String {
        succeeds(&mut self.command(words))
    }

    /// Runs a command that must fail, and returns both of its outputs.
    pub(super) fn fails(&self, words: &[&str]) -> String {
        fails(&mut self.command(words))
    }

    /// Makes an identity file, and returns its public key.
    pub(super) fn keygen(&self, name: &str) -> String {
        let printed = self.succeeds(&["keygen", name]);
        printed.split_whitespace().find(|word| word.starts_with("age1")).unwrap().to_owned()
    }

    pub(super) fn list(&self) -> Value {
        let ended = self.command(&["list", "-w", "json"]).output().unwrap();
        serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| panic!("{}", printed(&ended)))
    }

    /// The first and last revision of each restorable span, oldest timeline first.
    pub(super) fn spans(&self) -> Vec<(i64, i64)> {
        let list = self.list();
        let timelines = list["timelines"].as_array().unwrap().iter();
        let spans = timelines.flat_map(|timeline| timeline["spans"].as_array().unwrap());
        let revision = |end: &Value| end["revision"].as_i64().unwrap();
        spans.map(|span| (revision(&span["from"]), revision(&span["to"]))).collect()
    }

    /// The names of the timelines, oldest first.
    pub(super) fn timelines(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.root).unwrap().map(|entry| entry.unwrap());
        let folders = entries.filter(|entry| entry.path().is_dir());
        let mut names: Vec<_> =
            folders.map(|entry| entry.file_name().into_string().unwrap()).collect();
        names.retain(|name| !["heartbeats", "requests", "keys"].contains(&name.as_str()));
        names.sort();
        names
    }

    /// The complete objects with `part` in their path, in the order of their names.
    pub(super) fn objects(&self, part: &str) -> Vec<PathBuf> {
        let mut objects: Vec<PathBuf> =
            walk(&self.root).into_iter().map(|(path, _)| path).collect();
        objects.retain(|path| {
            path.extension().is_some_and(|extension| extension == "zst" || extension == "age")
                && path.to_str().unwrap().contains(part)
        });
        objects.sort();
        objects
    }

    /// The complete objects that hold many segments.
    pub(super) fn merged(&self) -> Vec<PathBuf> {
        let paths = walk(&self.root).into_iter().map(|(path, _)| path);
        let is_merged = |name: &str| name.starts_with("merged-") && !name.contains('#');
        paths.filter(|path| is_merged(file_name(path))).collect()
    }

    pub(super) fn wait_snapshots(&self, count: usize) {
        eventually("snapshots", || (self.objects("/snapshots/").len() >= count).then_some(()));
    }

    /// The change object that holds a revision.
    pub(super) fn segment_of(&self, revision: i64) -> PathBuf {
        let holds = |path: &PathBuf| {
            let field = |at| file_name(path).split('-').nth(at).unwrap().parse::<i64>().unwrap();
            field(1) < revision && revision <= field(2)
        };
        self.objects("/changes/").into_iter().find(holds).unwrap()
    }

    /// Restores a single member, and starts it.
    pub(super) async fn restore(&self, flags: &[&str]) -> Restored {
        let home = tempfile::tempdir().unwrap();
        let printed = succeeds(&mut self.restore_into(home.path(), flags));
        let server = Server::start_on(&Kind::Ours, home, &[]);
        Restored { client: connect(&server.url()).await, server, printed }
    }

    pub(super) async fn restored_state(&self, flags: &[&str]) -> State {
        let restored = self.restore(flags).await;
        State::of(&restored.client).await
    }

    /// Asserts that a restore to the revision of `expected` gives that history.
    pub(super) async fn assert_restores(&self, expected: &History, flags: &[&str]) {
        let revision = format!("--to-revision={}", expected.revision);
        let restored = self.restore(&[&[&*revision], flags].concat()).await;
        assert_eq!(History::of(&restored.client).await, *expected, "{}", restored.printed);
    }

    /// Runs a restore that must fail and leave nothing behind, and returns what it has printed.
    pub(super) fn refuses_restore(&self, flags: &[&str]) -> String {
        let home = tempfile::tempdir().unwrap();
        let printed = fails(&mut self.restore_into(home.path(), flags));
        assert_eq!(walk(home.path()).len(), 1, "{:?} after {printed}", walk(home.path()));
        printed
    }

    fn restore_into(&self, home: &Path, flags: &[&str]) -> Command {
        let mut command = self.command(&["restore"]);
        command.arg("--data-dir").arg(home.join("data")).args(alone_flags());
        command.args(flags);
        command
    }
}

/// A cluster of one member, which keeps its address over restarts.
pub(super) async fn single() -> Cluster {
    Cluster::start(Plan::of(1).flags(&["--bcrypt-cost=4"])).await
}

/// The flags by which `etcdctl` reaches all members, as root in the production profile.
pub(super) fn endpoints(cluster: &Cluster) -> Vec<String> {
    let mut flags = cluster.client_flags();
    flags.push(format!("--endpoints={}", cluster.options().endpoints.join(",")));
    flags
}

pub(super) fn endpoint(server: &Server) -> [String; 1] {
    [format!("--endpoints={}", server.url())]
}

/// Puts `count` values that begin with `label`, and returns the last revision.
pub(super) async fn write(client: &Client, label: &str, count: usize) -> i64 {
    let mut revision = 0;
    for number in 0..count {
        revision = put(client, &format!("key/{}", number % 4), &format!("{label}-{number}")).await;
    }
    revision
}

/// Asserts that a command ends with an error, and not by a panic or a signal.
pub(super) fn fails(command: &mut Command) -> String {
    let ended = command.output().unwrap();
    let printed = printed(&ended);
    assert!(ended.status.code().is_some_and(|code| code != 0), "{command:?}: {printed}");
    assert!(printed.contains("Error: "), "{command:?}: {printed}");
    printed
}

#[track_caller]
pub(super) fn assert_mentions(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in: {text}");
    }
}

pub(super) fn file_name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}
