//! What `etcdutl du` shares with `etcdctl du` and `etcdctl ls`.

pub mod flags;
pub mod print;
