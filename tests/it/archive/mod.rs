//! Continuous backup with `etcdctl archive`: the agent, restores, and faults of every part.

mod agents;
mod damage;
mod directory;
mod encryption;
mod go_etcd;
mod harness;
mod limits;
mod production;
mod reports;
mod restore;
mod retention;
mod s3;
mod timelines;
mod undo;
