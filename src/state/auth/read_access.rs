//! What one caller may read, in a form that a long-lived watcher can keep and compare.

use std::sync::Arc;

use super::range_permissions::Intervals;

/// The keys that a caller could read at one moment. The default is every key.
#[derive(Clone, Debug, Default)]
pub struct ReadAccess {
    limit: Option<Arc<Intervals>>,
}

impl ReadAccess {
    pub fn nothing() -> Self {
        Self::limited_to(Arc::default())
    }

    pub(super) fn limited_to(keys: Arc<Intervals>) -> Self {
        Self { limit: Some(keys) }
    }

    pub fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.limit.as_ref().is_none_or(|keys| keys.cover(key, range_end))
    }

    /// Takes constant time. It is true if neither the user nor its roles have changed since
    /// `earlier`, and false if any key may have been lost.
    pub fn surely_includes(&self, earlier: &Self) -> bool {
        match (&self.limit, &earlier.limit) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(keys), Some(earlier_keys)) => Arc::ptr_eq(keys, earlier_keys),
        }
    }
}
