//! Puts a new key at each attempt, so that a put which is lost or applied twice shows.

use std::collections::BTreeSet;

use etcd::client::Client;

use super::cluster::requests::{prefix, range};
use super::session;

pub(crate) const PREFIX: &str = "write-";

#[derive(Default)]
pub(crate) struct Writer {
    attempts: usize,
    acknowledged: BTreeSet<String>,
}

impl Writer {
    /// One attempt, without a timeout. Returns the key, and the ID of the member that acknowledged it.
    pub(crate) async fn try_put(&mut self, client: &Client) -> Option<(String, u64)> {
        self.attempts += 1;
        let key = format!("{PREFIX}{}", self.attempts);
        let response = client.kv().put(session::put_request(&key, "v")).await.ok()?.into_inner();
        self.acknowledged.insert(key.clone());
        Some((key, response.header.unwrap().member_id))
    }

    /// The acknowledged keys that are not among `keys`.
    pub(crate) fn lost(&self, keys: &BTreeSet<String>) -> Vec<String> {
        self.acknowledged.difference(keys).cloned().collect()
    }
}

pub(crate) async fn assert_no_put_was_repeated(client: &Client) {
    let all = range(client, prefix(PREFIX)).await.kvs;
    assert!(!all.is_empty() && all.iter().all(|kv| kv.version == 1), "{all:?}");
}
