//! Certificates of other CAs that the Go etcd accepts. `cert::users` has certificates together with users.

mod algorithms;
mod wildcards;
