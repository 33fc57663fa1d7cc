//! Chooses between the two format headers of a data directory.
//!
//! `member/format` moves with the member and takes precedence. The outer `format` is a copy for
//! earlier releases, which read only that one. Headers written by those releases have no store ID,
//! which distinguishes them from copies.

use std::path::Path;

use tracing::warn;

use super::layout::Layout;
use super::{StorageError, holds_files, log_owner};
use crate::format::{self, Header, Phase};
use crate::go_etcd_data;

/// Reads the member's header without changing anything; `None` if no first start was completed.
/// Fails on a member without a header, and on a Go etcd's data.
pub(crate) fn find(layout: &Layout) -> Result<Option<Header>, StorageError> {
    super::reversion::refuse_pending(layout)?;
    let inner = format::read(&layout.header())?;
    let outer = match format::read(&layout.outer_header()) {
        Err(StorageError::Damaged { .. }) if inner.is_some() => None,
        outer => outer?,
    };
    let has_begun = inner.is_some() || outer.as_ref().is_some_and(|it| it.phase == Phase::Starting);
    let earlier = outer.filter(|outer| outer.store.is_none() && outer.identity().is_some());
    match (inner, earlier) {
        (Some(inner), earlier) if inner.identity().is_some() => Ok(Some(choose(inner, earlier))),
        (None, Some(earlier)) if holds_files(&layout.member)? => {
            if !layout.states().exists() {
                go_etcd_data::refuse(&layout.root, &layout.wal)?;
            }
            Ok(Some(earlier))
        }
        _ => {
            // A Go etcd may have used the directory since our first start failed.
            go_etcd_data::refuse(&layout.root, &layout.wal)?;
            if !has_begun && holds_files(&layout.member)? {
                return Err(headless(layout));
            }
            Ok(None)
        }
    }
}

/// Prefers an earlier release's top-level `format` until `member/format` is confirmed. That release
/// may have restarted the member under another identity, or the identity in `member/format` may
/// come from a stale top-level file after `member/` was moved.
fn choose(inner: Header, earlier: Option<Header>) -> Header {
    // A `member/format` file without the store's random ID was written by an earlier release and
    // copied into `member/` by an operator.
    let confirmed = inner.confirmed || inner.store.is_none();
    match earlier {
        Some(earlier) if !confirmed => Header { phase: earlier.phase, ..inner },
        _ => Header { confirmed, ..inner },
    }
}

pub(super) fn headless(layout: &Layout) -> StorageError {
    StorageError::Headless { dir: layout.member.clone(), header: layout.header() }
}

/// Writes `member/format`, the WAL's `STORE` file and the top-level `format`, each only if it
/// differs. Each step is atomic, and [`find`] returns the same result after any of them.
pub(super) fn write(layout: &Layout, header: &Header) -> Result<(), StorageError> {
    if !holds(&layout.header(), header) {
        format::write(&layout.header(), header)?;
    }
    log_owner::write(layout, header)?;
    let outer = layout.outer_header();
    let copy = Header { confirmed: false, ..header.clone() };
    if holds(&outer, &copy) {
        return Ok(());
    }
    let previous = format::read(&outer).ok().flatten();
    let previous = previous.as_ref().and_then(Header::identity);
    if let Some(previous) = previous.filter(|previous| Some(*previous) != header.identity()) {
        warn!(
            "data-dir" = %layout.root.display(),
            previous = %String::from_utf8_lossy(previous),
            "the member that previously used this data directory was removed or replaced"
        );
    }
    format::write(&outer, &copy)
}

fn holds(path: &Path, header: &Header) -> bool {
    matches!(format::read(path), Ok(Some(found)) if found == *header)
}
