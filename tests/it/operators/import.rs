//! Moving in from the Go etcd loses nothing.
