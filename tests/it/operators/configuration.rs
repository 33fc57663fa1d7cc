//! Configuration that etcd starts with.
