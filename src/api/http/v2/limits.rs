//! The limits of a v2 write, checked before its transaction is built. That transaction names every
//! ancestor of the node, so it grows with the square of the path's length.

use super::error::{Code, V2Error};
use super::path::Path;
use super::store::Store;
use etcd_net::transport::Refusal;

pub(super) fn check_path(store: &Store, path: &Path) -> Result<(), V2Error> {
    let levels = path.depth();
    let max_levels = store.backend.settings.max_txn_ops;
    if levels > max_levels {
        let cause = format!("the path has {levels} levels, but --max-txn-ops allows {max_levels}");
        return Err(exceeded(Refusal::TxnOps, cause));
    }
    let bytes = path.key_bytes_with_ancestors();
    let max_bytes = store.backend.settings.max_request_bytes;
    if bytes > max_bytes {
        let cause = format!(
            "the key's path is too long: together with the path of each parent directory, it \
             takes {bytes} bytes, but --max-request-bytes allows {max_bytes}"
        );
        return Err(exceeded(Refusal::RequestSize, cause));
    }
    Ok(())
}

/// Counts a refusal. Its status is 400, since after a 500 clients try every other member.
pub(super) fn exceeded(limit: Refusal, cause: String) -> V2Error {
    limit.report(&cause);
    V2Error::new(Code::InvalidField, cause)
}
