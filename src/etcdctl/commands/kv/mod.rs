//! The commands that read and write keys.

pub(super) mod compaction;
pub(super) mod del;
pub(super) mod get;
pub(crate) mod interactive_words;
pub(super) mod key_range;
pub(super) mod put;
pub(crate) mod txn;
