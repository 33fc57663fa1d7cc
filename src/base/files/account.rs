//! The user that a server runs as, and the commands that fix the modes and owners of its files.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::process::{getegid, geteuid};

use super::parent;
use super::resolved::MAX_LINKS;
use crate::types::shell::{shell_path, shell_word};

static SERVER: OnceLock<Account> = OnceLock::new();

/// A user and its primary group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Account {
    pub uid: u32,
    pub gid: u32,
}

impl Account {
    pub fn current() -> Self {
        Self { uid: geteuid().as_raw(), gid: getegid().as_raw() }
    }

    /// By a name in `/etc/passwd`, or by number.
    pub fn named(user: &str) -> Option<Self> {
        let listed = accounts().into_iter().find(|(name, _)| name == user);
        listed.map(|(_, account)| account).or_else(|| user.parse().ok().map(Self::of_uid))
    }

    /// A user that `/etc/passwd` lacks gets the group of the same number.
    pub fn of_uid(uid: u32) -> Self {
        let mut listed = accounts().into_iter().map(|(_, account)| account);
        listed.find(|account| account.uid == uid).unwrap_or(Self { uid, gid: uid })
    }

    pub fn owning(file: &Metadata) -> Self {
        Self { uid: file.uid(), gid: file.gid() }
    }

    /// Whom errors about a server's keys give advice for: the current user, unless
    /// [`Self::set_as_server`] has named another.
    pub fn of_server() -> Self {
        SERVER.get().copied().unwrap_or_else(Self::current)
    }

    /// For a command that loads the keys of a server in its place.
    pub fn set_as_server(self) {
        SERVER.get_or_init(|| self);
    }

    /// The command that closes a key or a directory to other users, and leaves it usable for this
    /// one. `None` if a link may have been planted to make root change another file.
    pub fn chmod_command(self, path: &Path) -> Option<String> {
        if is_redirected(path) {
            return None;
        }
        let shown = shell_path(path);
        let mode = if path.is_dir() { 700 } else { 600 };
        let chmod = format!("chmod {mode} {shown}");
        let owner = fs::metadata(path).map_or(self.uid, |found| found.uid());
        Some(if self.uid == 0 || self.uid == owner {
            chmod
        } else if path.is_dir() {
            format!("chown -R {} {shown} && {chmod}", self.for_chown())
        } else if owner == 0 {
            format!("chown {} {shown} && {chmod}", self.for_chown())
        } else {
            // Its owner is another service, which needs the key too.
            format!("chgrp {} {shown} && chmod 640 {shown}", self.gid)
        })
    }

    /// [`Self::chmod_command`] as a clause for a sentence.
    pub fn chmod_instruction(self, path: &Path) -> String {
        match self.chmod_command(path) {
            Some(command) => format!("run `{command}`"),
            None => format!(
                "check where {} leads (a link in that path and its target have different owners), \
                 and specify the file's real path",
                path.display()
            ),
        }
    }

    /// The command that gives `paths` to this user. It names the targets of links, which `chown -R`
    /// would not follow, and leaves out those that may have been planted.
    pub fn chown_command(self, paths: &[PathBuf]) -> Option<String> {
        let target = |path: &PathBuf| {
            let target = fs::canonicalize(path).ok()?;
            let owner = fs::metadata(&target).ok()?.uid();
            let is_same = || fs::canonicalize(path).is_ok_and(|again| again == target);
            (!passes_foreign_link(path, owner, &mut 0) && is_same()).then_some(target)
        };
        let mut targets: Vec<_> = paths.iter().filter_map(target).collect();
        targets.sort();
        targets.dedup_by(|inner, outer| inner.starts_with(outer));
        let words: Vec<_> = targets.iter().map(|path| shell_path(path)).collect();
        (!words.is_empty()).then(|| format!("chown -R {} {}", self.for_chown(), words.join(" ")))
    }

    /// Whether `path` is another user's, and its mode keeps this one from reading or writing it.
    pub fn is_locked_out_of(self, path: &Path) -> bool {
        let Ok(found) = fs::metadata(path) else { return false };
        // This user may be in any group but root's.
        let may_be_in_group = found.gid() == self.gid || found.gid() != 0;
        let granted = found.mode() | if may_be_in_group { found.mode() >> 3 } else { 0 };
        self.uid != 0 && self.uid != found.uid() && granted & 0o6 != 0o6
    }

    /// Like [`Self::is_locked_out_of`], for `path` and all below it.
    pub fn is_locked_out_below(self, path: &Path) -> bool {
        let entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut inner = entries.filter(|it| !it.is_symlink() && !it.ends_with("lost+found"));
        self.is_locked_out_of(path) || inner.any(|it| self.is_locked_out_below(&it))
    }

    pub fn for_chown(self) -> String {
        match accounts().into_iter().find(|(_, account)| account.uid == self.uid) {
            Some((name, _)) => shell_word(&format!("{name}:")),
            None => self.uid.to_string(),
        }
    }
}

fn is_redirected(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|target| passes_foreign_link(path, target.uid(), &mut 0))
}

/// Whether a user other than root and `owner` controls a symbolic or hard link on the way to `path`.
fn passes_foreign_link(path: &Path, owner: u32, followed: &mut usize) -> bool {
    let is_foreign = |file: &Metadata| file.uid() != 0 && file.uid() != owner;
    let path: PathBuf = path.components().collect();
    path.ancestors().any(|name| {
        let Ok(found) = name.symlink_metadata() else { return false };
        if !found.is_symlink() && (found.is_dir() || found.nlink() == 1) {
            return false;
        }
        *followed += 1;
        let dir = parent(name);
        *followed > MAX_LINKS
            || is_foreign(&found)
            || fs::metadata(dir).is_ok_and(|dir| is_foreign(&dir))
            || fs::read_link(name)
                .is_ok_and(|to| passes_foreign_link(&dir.join(to), owner, followed))
    })
}

fn accounts() -> Vec<(String, Account)> {
    let parse = |line: &str| match line.split(':').collect::<Vec<_>>().as_slice() {
        [name, _, uid, gid, ..] => {
            Some(((*name).to_owned(), Account { uid: uid.parse().ok()?, gid: gid.parse().ok()? }))
        }
        _ => None,
    };
    fs::read_to_string("/etc/passwd").unwrap_or_default().lines().filter_map(parse).collect()
}
