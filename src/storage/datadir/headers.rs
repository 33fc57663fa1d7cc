//! Which of the two headers says who the member is.
//!
//! `member/format` travels with the member, and wins. `format` beside `member/` is a copy for earlier releases,
//! which know no other. They write no store ID, which tells their headers from copies.

use std::path::Path;

use tracing::warn;

use super::layout::Layout;
use super::{StorageError, holds_files, log_owner};
use crate::storage::format::{self, Header, Phase};
use crate::storage::go_etcd_data;

/// The header of the member in a directory; `None` if no first start was completed there. Changes nothing.
///
/// # Errors
/// The directory holds a member without a header, or one of the Go etcd; or a header cannot be read.
pub(in crate::storage) fn find(layout: &Layout) -> Result<Option<Header>, StorageError> {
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
            // A first start that failed long ago may have a neighbour by now.
            go_etcd_data::refuse(&layout.root, &layout.wal)?;
            if !has_begun && holds_files(&layout.member)? {
                return Err(headless(layout));
            }
            Ok(None)
        }
    }
}

/// Until a member has served, its identity may be wrong: an earlier release may have begun it again as another
/// member, or it was taken from the stale header of a directory into which `member/` was moved.
fn choose(inner: Header, earlier: Option<Header>) -> Header {
    // Without a store ID it is a header of an earlier release, which an operator has put there.
    let confirmed = inner.confirmed || inner.store.is_none();
    match earlier {
        Some(earlier) if !confirmed => Header { phase: earlier.phase, ..inner },
        _ => Header { confirmed, ..inner },
    }
}

pub(super) fn headless(layout: &Layout) -> StorageError {
    StorageError::Headless { dir: layout.member.clone(), header: layout.header() }
}

/// Writes the header, the log's owner and the outer copy, where they differ. Each step is atomic, and [`find`] has the
/// same result after each.
pub(super) fn write(layout: &Layout, header: &Header) -> Result<(), StorageError> {
    if !holds(&layout.header(), header) {
        format::write(&layout.header(), header)?;
    }
    log_owner::write(layout, header)?;
    let (outer, copy) = (layout.outer_header(), Header { confirmed: false, ..header.clone() });
    if holds(&outer, &copy) {
        return Ok(());
    }
    let previous = format::read(&outer).ok().flatten();
    let previous = previous.as_ref().and_then(Header::identity);
    if let Some(previous) = previous.filter(|previous| Some(*previous) != header.identity()) {
        warn!(
            "data-dir" = %layout.root.display(),
            previous = %String::from_utf8_lossy(previous),
            "the member that the data directory held before was removed or replaced"
        );
    }
    format::write(&outer, &copy)
}

fn holds(path: &Path, header: &Header) -> bool {
    matches!(format::read(path), Ok(Some(found)) if found == *header)
}
