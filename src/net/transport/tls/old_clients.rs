//! Remembers the clients that a listener admits only because of a transition.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use etcd_base::types::clock::unix_time;
use etcd_base::types::transition::OldClient;

/// Further clients share one entry, so that the list fits into a response and is never silent.
const MAX_CLIENTS: usize = 4096;
const FURTHER: (&str, &str) = ("further addresses", "in one of the old ways");

type Key = (String, String);

#[derive(Default)]
struct Usage {
    open: usize,
    last_seen: u64,
}

/// Clones share the list.
#[derive(Clone, Default)]
pub struct OldClients(Arc<Mutex<BTreeMap<Key, Usage>>>);

/// Counts a client as connected until it is dropped.
pub(crate) struct OldClientGuard(OldClients, Key);

impl OldClients {
    pub(crate) fn enter(&self, address: &str, way: &str) -> OldClientGuard {
        let mut known = self.0.lock();
        let mut key = (address.to_owned(), way.to_owned());
        if known.len() >= MAX_CLIENTS && !known.contains_key(&key) {
            key = (FURTHER.0.to_owned(), FURTHER.1.to_owned());
        }
        known.entry(key.clone()).or_default().open += 1;
        OldClientGuard(self.clone(), key)
    }

    /// Adds those that an earlier process has seen.
    pub fn remember(&self, clients: Vec<OldClient>) {
        let mut known = self.0.lock();
        for OldClient { address, way, last_seen, .. } in clients {
            known.entry((address, way)).or_insert(Usage { open: 0, last_seen });
        }
    }

    pub fn all(&self) -> Vec<OldClient> {
        let now = unix_time().as_secs();
        let listed = |((address, way), usage): (&Key, &Usage)| OldClient {
            address: address.clone(),
            way: way.clone(),
            last_seen: if usage.open > 0 { now } else { usage.last_seen },
            is_connected: usage.open > 0,
        };
        self.0.lock().iter().map(listed).collect()
    }
}

impl Drop for OldClientGuard {
    fn drop(&mut self) {
        if let Some(usage) = self.0.0.lock().get_mut(&self.1) {
            usage.open -= 1;
            usage.last_seen = unix_time().as_secs();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_outlasts_its_connection_and_a_full_list_still_shows_a_new_one() {
        let clients = OldClients::default();
        for number in 0..MAX_CLIENTS {
            drop(clients.enter(&number.to_string(), "in plaintext"));
        }
        let _open = ["late", "later"].map(|address| clients.enter(address, "in plaintext"));
        let all = clients.all();
        let connected =
            Vec::from_iter(all.iter().filter(|it| it.is_connected).map(|it| &it.address));
        assert_eq!((all.len(), connected), (MAX_CLIENTS + 1, vec![&FURTHER.0.to_owned()]));
        assert!(all.iter().all(|it| it.last_seen > 0));
    }
}
