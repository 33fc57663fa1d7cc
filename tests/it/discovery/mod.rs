//! Discovery of the initial members, and the v2 API that it uses.

mod forming;
mod keys;
mod members;
pub(crate) mod name_server;
mod proxied;
mod proxy;
mod refusals;
mod stats;
mod template;
mod tutorial;

/// Shell functions for hosts on one network.
const HOSTS_SH: &str = concat!(include_str!("../support/new_host.sh"), include_str!("hosts.sh"));
