//! Continuous backup with `etcdctl archive`: the agent, restores, and faults of every part.

mod agents;
mod commands;
mod damage;
mod directory;
mod encryption;
mod go_etcd;
mod harness;
mod health;
mod limits;
mod master_keys;
mod merging;
mod moments;
mod production;
mod released;
mod reports;
mod restore;
mod retention;
mod room;
mod s3;
mod settings;
mod timelines;
mod undo;
mod versioning;
