//! The keys of encryption at rest, and the tools that take them. `durability::encrypted` has the
//! files of a running member.

mod backups;
mod fixture;
mod keys;
mod kms;
mod secrets;
mod snapshots;
mod tools;
