//! Configurations that etcd accepts are accepted here, and mistakes in them are reported.

mod charts;
mod command_lines;
mod files;
mod old_releases;
mod service;

use std::process::Command;

use tempfile::TempDir;

use crate::support::server::Kind;

/// The working directory of `etcd`, which is also its `SYSTEMD_UNIT_PATH`.
struct Host(TempDir);

/// The exit code and output of a program.
#[derive(Debug)]
struct Ended {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Ended {
    fn of(command: &mut Command) -> Self {
        let output = command.output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            code: output.status.code(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    /// Value and origin of a setting in the table of `etcd config show`.
    fn row(&self, name: &str) -> String {
        let row = self.stdout.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
        let row = row.unwrap_or_else(|| panic!("{name} is not shown: {self:?}"));
        row.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn value(&self, name: &str) -> String {
        self.row(name).split(' ').next().unwrap().to_owned()
    }

    #[track_caller]
    fn assert(&self, code: i32, parts: &[&str]) {
        let has_all = parts.iter().all(|part| self.stderr.contains(part));
        assert!(
            self.code == Some(code) && has_all,
            "not {code} with {parts:?}: {:?} {}",
            self.code,
            self.stderr
        );
    }
}

impl Host {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Writes a file and returns its absolute path.
    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.0.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    }

    fn etcd(&self, arguments: &[&str], variables: &[(&str, &str)]) -> Ended {
        let mut command = Command::new(Kind::Ours.program("etcd"));
        command.current_dir(self.0.path()).env_clear().env("SYSTEMD_UNIT_PATH", self.0.path());
        Ended::of(command.envs(variables.iter().copied()).args(arguments))
    }

    /// `etcd config show` of a file with this content.
    fn show(&self, content: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> Ended {
        self.write("etcd.yml", content);
        self.etcd(&["config", "show", "--config-file=etcd.yml"], variables)
    }

    /// Runs `etcd config check` on the file that [`Self::show`] wrote last.
    fn check(&self, variables: &[(&str, &str)]) -> Ended {
        self.etcd(&["config", "check", "etcd.yml"], variables)
    }
}
