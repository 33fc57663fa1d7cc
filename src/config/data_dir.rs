//! Some settings depend on what a data directory holds. Only `storage` can read one, so whoever loads
//! a configuration passes in the function that does.

use std::io;
use std::path::Path;

use etcd_lifecycle::Contents;

/// `etcd_storage::datadir::contents`.
pub(crate) type Inspect = fn(&Path) -> io::Result<Contents>;

/// For callers that discard the errors, which are all that depends on the result.
pub(crate) const UNINSPECTED: Inspect = |_| Ok(Contents::EMPTY);

/// False only if the directory is known to hold no data.
pub(crate) fn may_hold_data(inspect: Inspect, root: &Path) -> bool {
    !inspect(root).is_ok_and(|contents| !contents.holds_data())
}
