//! Workarounds for fjall. Several parse its private file formats or call its hidden API, so the
//! compiler does not notice when they stop fitting. Each can go once fjall no longer behaves as
//! the second column says. `journal` also needs checksums of batch numbers, and `journal_repair` a
//! record of each truncation that lasts until the truncation is verified as harmless.
//!
//! | module | what fjall does | what the workaround relies on |
//! |---|---|---|
//! | `journal` | refuses a torn batch, and takes damage for the end | journal encoding, `N.jnl`, `version`, rotation at 64 MB |
//! | `journal_repair` | trusts a journal after a failed fsync | foreign files in its directory are ignored |
//! | `table_archive` | names no file whose section list is damaged | the `sfa` trailer, the manifest's `tables` section, a table's `meta` section |
//! | `verify` | does not verify manifests, names no damaged file | `keyspaces/N/{current,vN,tables}`, error variants |
//! | `foreign` | fails on unexpected names, or deletes the files | the names of its files, and which others it ignores |
//! | `stored_options` | ignores new options for an existing keyspace | the keys and values of options in `keyspaces/0` |
//! | `block_cache` | caches the blocks of all keyspaces or of none | the number of `quick_cache`'s shards, and what a shard refuses |
//! | `write_stall` | can stall a commit for ever | its limits of 4 sealed memtables and 30 runs |
//! | `pending_writes` | syncs under the locks that commits need | the public API only |
//! | `memtable_release` | frees memtables under those locks | `active_memtable` returns an `Arc` |
//! | `writeback` | syncs and deletes large files at once | files grow sequentially; tables are in `tables` |
//!
//! # Upgrading fjall
//!
//! 1. Diff the sources of `fjall`, `lsm-tree`, `sfa` and `quick_cache` against the last column.
//!    `Cargo.toml` pins all four; this crate names the last two only for that.
//! 2. Check the order of journal sync and flush that `engine/writing.rs` describes, the recovery
//!    from a full disk in `engine/reopen.rs`, the writes to a memtable in `engine/journal_bypass/mod.rs`,
//!    the sequence numbers that `engine/checksums/mod.rs` compares, that a database without threads
//!    flushes nothing (`engine/obsolete_journals.rs`),
//!    and the names of tables and journals that `etcdctl/v2/live_copy.rs` and `engine/database.rs` use.
//! 3. Check the log messages that `telemetry/engine_errors.rs` and `telemetry/logging/bridge.rs` match.
//! 4. Run `cargo test -p etcd-storage`, `cargo test --test it durability::` (which opens the stores
//!    of released versions), `.ci/run faults`, and the long crash and decay runs of
//!    `docs/internals/testing.md`.
//! 5. If fjall's format has changed, earlier releases cannot read the new files: raise
//!    `format::VERSION`, and update `docs/internals/format.md`.
//! 6. Remove each workaround that the new version makes unnecessary.

pub(super) mod block_cache;
pub(super) mod foreign;
pub(super) mod journal;
pub(super) mod journal_repair;
pub(super) mod memtable_release;
pub(super) mod pending_writes;
pub(super) mod stored_options;
pub(super) mod table_archive;
pub(super) mod verify;
pub(super) mod write_stall;
pub(super) mod writeback;
