//! Configurations that etcd accepts are accepted here, and mistakes in them are reported.

mod bitnami;
mod changes;
mod charts;
mod command_lines;
mod files;
mod old_releases;
mod saved_files;
mod secrets;
mod service;

use crate::support::command::CommandOutput;
use crate::support::home::Home;

/// The working directory of `etcd`, which is also its `SYSTEMD_UNIT_PATH`.
struct Host(Home);

impl CommandOutput {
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
        Self(Home::new())
    }

    /// Writes a file and returns its absolute path.
    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        self.0.write(name, content).display().to_string()
    }

    fn etcd(&self, arguments: &[&str], variables: &[(&str, &str)]) -> CommandOutput {
        let mut command = self.0.program("etcd");
        command.env("SYSTEMD_UNIT_PATH", self.0.dir());
        CommandOutput::run(command.envs(variables.iter().copied()).args(arguments))
    }

    /// `etcd config show` of a file with this content.
    fn show(&self, content: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> CommandOutput {
        self.write("etcd.yml", content);
        self.etcd(&["config", "show", "--config-file=etcd.yml"], variables)
    }

    /// Runs `etcd config check` on the file that [`Self::show`] wrote last.
    fn check(&self, variables: &[(&str, &str)]) -> CommandOutput {
        self.etcd(&["config", "check", "etcd.yml"], variables)
    }
}
