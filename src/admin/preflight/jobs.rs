//! Finds the jobs of cron and systemd that use `member/snap`. That directory is empty after the
//! conversion, so a backup job that copies it succeeds and saves nothing.
//!
//! The search is textual, and runs nothing. It reports places and never lines, which may hold secrets.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::report::Report;
use etcd_base::files;
use etcd_config::{Launch, Service};

/// The files, and the directories of files, that cron reads or runs.
const CRON: [&str; 9] = [
    "/etc/crontab",
    "/etc/anacrontab",
    "/etc/cron.d",
    "/etc/cron.hourly",
    "/etc/cron.daily",
    "/etc/cron.weekly",
    "/etc/cron.monthly",
    "/var/spool/cron",
    "/var/spool/cron/crontabs",
];
/// Where root's job finds a script that it names without a directory.
const USUAL_DIRS: [&str; 4] = ["/root", "/usr/local/bin", "/usr/local/sbin", "/usr/bin"];
const SNAP: &str = "member/snap";
/// How many scripts may lie between a job and the line that copies.
const MAX_DEPTH: usize = 3;
const MAX_SCRIPT_BYTES: u64 = 256 << 10;

/// `unit_path` is systemd's `SYSTEMD_UNIT_PATH`.
pub(super) fn check(unit_path: Option<&str>, report: &mut Report) {
    let mut search = Search::default();
    CRON.iter().for_each(|path| search.cron(path.as_ref()));
    Service::all(unit_path).iter().for_each(|service| search.unit(service));
    for place in search.found {
        report.differs(format!(
            "{place} uses {SNAP}, which will be empty, so a copy of it is no backup even if the job \
             succeeds: use `etcdctl snapshot save FILE` instead"
        ));
    }
    if search.was_denied {
        report.unchecked(format!(
            "whether a job that this user may not read copies {SNAP}: run this command as root"
        ));
    }
}

#[derive(Default)]
struct Search {
    /// Each as `PATH:LINE`.
    found: BTreeSet<String>,
    visited: BTreeSet<PathBuf>,
    was_denied: bool,
}

impl Search {
    fn cron(&mut self, path: &Path) {
        if !path.is_dir() {
            return self.file(path, 0);
        }
        let entries = self.unless_denied(fs::read_dir(path));
        entries.into_iter().flatten().flatten().for_each(|entry| self.file(&entry.path(), 0));
    }

    fn unit(&mut self, service: &Service) {
        let Ok(unit) = service.settings_for(&Launch::default()) else { return };
        let mut directory = PathBuf::from(unit.directives.value("WorkingDirectory").unwrap_or("/"));
        for (_, key, value, place) in unit.directives.all() {
            if key.starts_with("Exec") || key == "Environment" {
                // A prefix of the command says how systemd runs it.
                let line = value.trim_start_matches(['-', '@', '+', '!', ':']);
                self.line(line, place, &mut directory, 0);
            }
        }
    }

    fn file(&mut self, path: &Path, depth: usize) {
        // The files in /proc have no size, and reading one may block.
        let is_small =
            |it: fs::Metadata| it.is_file() && (1..=MAX_SCRIPT_BYTES).contains(&it.len());
        if !path.metadata().is_ok_and(is_small) || !self.visited.insert(path.to_owned()) {
            return;
        }
        let bytes = self.unless_denied(files::read(path));
        let Some(bytes) = bytes.filter(|bytes| !bytes.contains(&0)) else { return };
        let mut directory = files::parent(path).to_owned();
        for (number, line) in (1..).zip(String::from_utf8_lossy(&bytes).lines()) {
            self.line(line, &format!("{}:{number}", path.display()), &mut directory, depth);
        }
    }

    /// `directory` follows the `cd` commands.
    fn line(&mut self, line: &str, place: &str, directory: &mut PathBuf, depth: usize) {
        let words = line.split([' ', '\t', '"', '\'', '`', ';', '&', '|', '(', ')', '=']);
        let words = words.filter(|word| !word.is_empty()).take_while(|it| !it.starts_with('#'));
        let mut previous = "";
        for word in words {
            // A start script that tests whether the directory exists keeps working.
            let is_test = ["-d", "-e"].contains(&previous) && Path::new(word).ends_with(SNAP);
            if names_snap(word) && !is_test {
                self.found.insert(place.to_owned());
            }
            if previous == "cd" {
                directory.push(word);
            } else if let Some(script) = script(word, directory).filter(|_| depth < MAX_DEPTH) {
                self.file(&script, depth + 1);
            }
            previous = word;
        }
    }

    fn unless_denied<T>(&mut self, result: io::Result<T>) -> Option<T> {
        self.was_denied |=
            result.as_ref().is_err_and(|it| it.kind() == ErrorKind::PermissionDenied);
        result.ok()
    }
}

fn names_snap(word: &str) -> bool {
    word.split_once(SNAP).is_some_and(|(_, rest)| !rest.starts_with(char::is_alphanumeric))
}

/// The script that a word names, if it names one. A log file may quote a command, and is none.
fn script(word: &str, directory: &Path) -> Option<PathBuf> {
    let has_ending = [".sh", ".bash", ".py"].iter().any(|ending| word.ends_with(ending));
    if !has_ending && !word.contains('/') {
        return None;
    }
    // A variable in front most often stands for the home, or for the directory of the calling script.
    let below_variable = word.strip_prefix(['~', '$']).and_then(|rest| rest.split_once('/'));
    let name = below_variable.map_or(word, |(_, name)| name);
    let is_script = |path: &PathBuf| {
        let is_executable = |file: &fs::Metadata| file.permissions().mode() & 0o111 != 0;
        path.metadata().is_ok_and(|file| file.is_file() && (has_ending || is_executable(&file)))
    };
    let directories = std::iter::once(directory).chain(USUAL_DIRS.map(Path::new));
    directories.map(|dir| dir.join(name)).find(is_script)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_found_in_its_table_or_in_a_script_that_it_names() {
        let home = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let text = text.replace("HOME", home.path().to_str().unwrap());
            fs::write(home.path().join(name), text).unwrap();
        };
        fs::create_dir(home.path().join("cron.d")).unwrap();
        write("copy.sh", "#!/bin/sh\nFILE=\"$DATA/member/snap/db\"\ncp $FILE /backup\n");
        write("outer.sh", "sh $HERE/copy.sh\nsh HOME/outer.sh\n");
        write("job.log", "cp -r member/snap\n");
        for (job, expected) in [
            ("cp -r /opt/etcd/data/member/snap /backup", Some("cron.d/job:1")),
            ("cd /opt/etcd/data && tar cf /backup/a.tar member/snap/", Some("cron.d/job:1")),
            ("[ -e data/member/snap/db ] && backup", Some("cron.d/job:1")),
            ("bash HOME/copy.sh >/dev/null", Some("copy.sh:2")),
            ("cd HOME && ./outer.sh", Some("copy.sh:2")),
            ("etcdctl snapshot save /backup/member/snapshot.db >> HOME/job.log", None),
            ("[ -d /opt/etcd/data/member/snap ] || bootstrap", None),
            ("true # cp -r member/snap /backup", None),
        ] {
            write("cron.d/job", &format!("0 3 * * * root {job}\n"));
            let mut search = Search::default();
            search.cron(&home.path().join("cron.d"));
            let found = search.found.iter().map(PathBuf::from);
            let expected = expected.map(|place| home.path().join(place));
            assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{job}");
        }
    }
}
