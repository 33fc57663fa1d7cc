//! Which keys are older than others.

use std::ops::ControlFlow;

use super::Reader;
use crate::types::range::KeyRange;

impl Reader {
    /// Shows the keys of a range in the newest state, each with its create and mod revisions. Returns the
    /// revision of that state. The index alone is read.
    pub fn created(&self, range: &KeyRange, mut visit: impl FnMut(&[u8], i64, i64)) -> i64 {
        let state = self.shared.published.load_full();
        match range {
            KeyRange::Single(key) => {
                if let Some(meta) = state.root.get(key) {
                    visit(key, meta.create, meta.modified.main);
                }
            }
            range => state.root.for_each(range, |key, meta| {
                visit(key, meta.create, meta.modified.main);
                ControlFlow::Continue(())
            }),
        }
        state.revision
    }
}
