//! Users, roles and tokens: comparisons with real etcd, and tests of behaviour that only ours has.

mod access;
mod advisories;
mod calls;
mod certificate;
mod cluster;
mod jwt;
pub(crate) mod lifetimes;
mod permissions;
mod rules;
mod stricter;
mod waiting;
mod watches;
