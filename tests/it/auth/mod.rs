//! Users, roles and tokens: the same questions to real etcd and to ours, and what only ours can be asked.

mod access;
mod ask;
mod certificate;
mod cluster;
mod jwt;
pub(crate) mod lasting;
mod rights;
mod rules;
mod stricter;
mod waiting;
