//! The programs that are compared, and how each is started.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::feature::Feature;
use crate::profile::Perf;
use crate::{Error, floor, slow_disk};

/// A server program to measure.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    /// Its name in the report.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// A subcommand that goes before the flags.
    pub(crate) word: Option<&'static str>,
    pub(crate) perf: Option<Perf>,
    pub(crate) has_slow_disk: bool,
    pub(crate) feature: Option<Feature>,
}

impl Program {
    pub(crate) const OURS: &str = "ours";

    fn new(name: &str, path: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            path,
            word: None,
            perf: None,
            has_slow_disk: false,
            feature: None,
        }
    }

    /// The `etcd` in `dir`, named after its version.
    pub(crate) fn rival(dir: &Path) -> Result<Self, Error> {
        let path = dir.join("etcd");
        let version = version(&path)?;
        let name = match own_version(&version) {
            Some(own) => format!("ours {own}"),
            None => version.lines().next().unwrap_or_default().replace(" Version:", ""),
        };
        Ok(Self::new(&name, path))
    }

    /// The `etcd` in `dir`, or else the one that was built with this benchmark.
    pub(crate) fn ours(dir: Option<&Path>, perf: Option<Perf>) -> Self {
        let path = dir.map_or_else(|| env!("CARGO_BIN_EXE_etcd").into(), |dir| dir.join("etcd"));
        Self { perf, ..Self::new(Self::OURS, path) }
    }

    /// Our release, without the version of etcd that it stands in for.
    pub(crate) fn release(&self) -> Result<String, Error> {
        let version = version(&self.path)?;
        Ok(own_version(&version).ok_or_else(|| format!("{:?} is not ours", self.path))?.to_owned())
    }

    pub(crate) fn floor() -> Result<Self, Error> {
        let word = Some(floor::SUBCOMMAND);
        Ok(Self { word, ..Self::new("the floor", std::env::current_exe()?) })
    }

    pub(crate) fn command(&self) -> Command {
        if self.has_slow_disk { slow_disk::command(&self.path) } else { Command::new(&self.path) }
    }

    /// The `etcdctl` next to this server program.
    pub(crate) fn tool(&self) -> PathBuf {
        self.path.with_file_name("etcdctl")
    }
}

fn version(program: &Path) -> Result<String, Error> {
    Ok(String::from_utf8(Command::new(program).arg("--version").env_clear().output()?.stdout)?)
}

fn own_version(version: &str) -> Option<&str> {
    version.lines().find_map(|line| line.strip_prefix("Implementation: etcd in Rust "))
}
