//! Collects the steps of a cure into one shell command.

use std::path::{Path, PathBuf};

use etcd_base::files::parent;
use etcd_base::types::shell::shell_path;

#[derive(Default)]
pub(super) struct Cure {
    commands: Vec<String>,
    /// Lines for the section `[Service]` of a drop-in.
    lines: Vec<String>,
    /// Settings for `etcd config set`, which is last because it reports what is still denied.
    settings: Vec<String>,
    /// The directories that the lines make writable.
    opened: Vec<PathBuf>,
    costs: Vec<String>,
    instructions: Vec<String>,
}

impl Cure {
    pub(super) fn run(&mut self, command: String) {
        add(&mut self.commands, command);
    }

    pub(super) fn line(&mut self, line: impl Into<String>) {
        add(&mut self.lines, line.into());
    }

    /// With the minus sign, the unit still starts after the path has been removed.
    pub(super) fn path_line(&mut self, key: &str, path: &Path) {
        let path = path.to_string_lossy().replace('%', "%%");
        self.line(match path.contains([' ', '\'', '"']) {
            true => format!("{key}=\"-{}\"", path.replace('"', "\\\"")),
            false => format!("{key}=-{path}"),
        });
    }

    pub(super) fn stop(&mut self, unit: &str) {
        let stop = format!("systemctl stop {unit}");
        if !self.commands.contains(&stop) {
            self.commands.insert(0, stop);
        }
    }

    /// Lets the unit write below `dir` by the directive `key`.
    pub(super) fn open(&mut self, key: &str, dir: &Path) {
        if !self.opened.iter().any(|opened| dir.starts_with(opened)) {
            self.path_line(key, dir);
            self.cost(format!("the sandbox lets the service write below {}", dir.display()));
            self.opened.push(dir.to_owned());
        }
    }

    pub(super) fn set(&mut self, assignment: String) {
        add(&mut self.settings, assignment);
    }

    /// A clause about what the cure gives up.
    pub(super) fn cost(&mut self, clause: impl Into<String>) {
        add(&mut self.costs, clause.into());
    }

    /// A sentence about what no command can do.
    pub(super) fn instruct(&mut self, sentence: impl Into<String>) {
        add(&mut self.instructions, sentence.into());
    }

    /// The command, and the sentences that follow it. The command has no backslash or double quote
    /// of its own, so that it can be copied from a line of JSON.
    pub(super) fn finish(self, drop_in: &Path) -> (Option<String>, Vec<String>) {
        let Self { mut commands, lines, settings, costs, instructions, .. } = self;
        if !lines.is_empty() {
            let echo = |line: &String| format!("; echo '{}'", line.replace('\'', r"'\''"));
            let echoes: String = lines.iter().map(echo).collect();
            commands.push(format!("mkdir -p {}", shell_path(parent(drop_in))));
            commands.push(format!("(echo '[Service]'{echoes}) >>{}", shell_path(drop_in)));
        }
        // A drop-in that names another user may not be loaded yet.
        if !lines.is_empty() || commands.iter().any(|it| it.starts_with("chown")) {
            commands.push("systemctl daemon-reload".to_owned());
        }
        if !settings.is_empty() {
            commands.push(format!("etcd config set {}", settings.join(" ")));
        }
        let cost = match costs.as_slice() {
            [] => "The sandbox stays as it is.".to_owned(),
            costs => format!("After that, {}.", costs.join("; ")),
        };
        let command = (!commands.is_empty()).then(|| commands.join(" && "));
        let remarks = command.iter().map(|_| cost.clone()).chain(instructions).collect();
        (command, remarks)
    }
}

fn add(list: &mut Vec<String>, item: String) {
    if !list.contains(&item) {
        list.push(item);
    }
}
