//! A shared value whose contents the compiler's proofs of `Send` and `Sync` do not enter.
//!
//! The compiler proves these traits anew for each future that holds a handle, and walks all types
//! behind the handle each time. A trait object ends that walk, for one indirect call at each access.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// Like `Arc<T>`. Clones share the value.
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    pub fn new(value: T) -> Self {
        Self::from(Arc::new(value))
    }

    pub fn is_last(this: &Self) -> bool {
        Arc::strong_count(&this.0) == 1
    }
}

impl<T: Send + Sync + 'static> From<Arc<T>> for Opaque<T> {
    fn from(shared: Arc<T>) -> Self {
        Self(shared)
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
