//! Recognises a copy of a store that was unpacked over a newer state of it.
//!
//! The copy replaces the files that it has, and those with later numbers stay. fjall deletes such
//! tables and manifests, but segments and journals would be read as if they continued the copy.
//! A break in either could be damage too. So it counts only if another file has gone back as well, or
//! the times of the files show that a segment was replaced.

use std::path::{Path, absolute};

use super::StorageError;
use super::layout::{Layout, is_within};
use crate::applied_mark::AppliedMark;
use crate::fjall_workarounds::{journal, verify};
use crate::generations::valid_state;
use crate::wal;
use etcd_base::types::shell::shell_path;

/// Changes nothing. A file that cannot be read is left for the opening of the store to report.
pub(super) fn check(layout: &Layout) -> Result<(), StorageError> {
    let put_back = valid_state(&layout.states()).ok().filter(|state| verify::is_put_back(state));
    let applied = AppliedMark::in_member(&layout.member).index();
    let segments = wal::after_break(&layout.wal, |indexes| {
        put_back.is_some() || applied.is_some_and(|index| indexes.contains(&index))
    });
    let mut files = segments.unwrap_or_default();
    if let Some(state) = put_back {
        files.extend(journal::after_break(&state).unwrap_or_default());
    }
    if files.is_empty() {
        return Ok(());
    }
    Err(StorageError::LeftOver { files, command: move_away(layout) })
}

/// The shell command that moves the store to an unused name. It deletes nothing, because the files
/// that are left over hold the only copy of the newer writes.
fn move_away(layout: &Layout) -> String {
    let word = |path: &Path| shell_path(&absolute(path).unwrap_or_else(|_| path.to_path_buf()));
    let mut names = (1..u32::MAX).map(|number| layout.root.join(format!("mixed-{number}")));
    let target = word(&names.find(|path| !path.exists()).unwrap_or_default());
    let command = format!("mv {} {target}", word(&layout.member));
    if is_within(&layout.wal, &layout.member) {
        return command;
    }
    format!("{command} && mv {}/*.wal {target}", word(&layout.wal))
}
