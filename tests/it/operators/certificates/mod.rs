//! Certificates from other CAs that the Go etcd accepts. `cert::users` covers certificates together
//! with authentication.

mod algorithms;
mod constraints;
mod formats;
mod wildcards;
