//! Tests of the state machine, each on a real fjall database in a temporary directory.

mod auth;
mod inline_apply;
mod lease;
mod members;
mod preconditions;
mod support;
mod transfer;

mod kv {
    mod cold_reads;
    mod compaction;
    mod deferred_reads;
    mod history;
    mod large_deletion;
    mod model;
    mod put_delete;
    mod range;
    mod txn;
    mod usage;
    mod v2_history;
}

mod limits {
    mod model;
    mod rules;
}

mod hash {
    mod hash_kv;
    mod rolling;
}

mod snapshot {
    mod install;
    mod send;
}

mod persistence {
    mod checkpoints;
    mod incomplete;
    mod live_copy;
    mod reopen;
    mod write_behind;
}
