//! A table of the hosts in one domain that takes precedence over DNS, as `/etc/hosts` does. A pod
//! fills it from the source of its cluster's DNS records, which no cache delays.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// How long a caller from an unknown address waits for the table to list it. Kubernetes publishes
/// a pod's address only after its containers have started.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// Like the resolver, the table belongs to the process.
static TABLE: LazyLock<watch::Sender<Option<Table>>> = LazyLock::new(|| watch::Sender::new(None));
static WANTED: Notify = Notify::const_new();

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub domain: String,
    /// The addresses of each host in the domain, by the first label of its name.
    pub hosts: BTreeMap<String, Vec<IpAddr>>,
}

impl Table {
    fn get(&self, host: &str) -> Option<Vec<IpAddr>> {
        let (label, _) = host.split_once('.').filter(|(_, domain)| *domain == self.domain)?;
        Some(self.hosts.get(label).cloned().unwrap_or_default())
    }

    fn names_of(&self, address: IpAddr) -> Vec<String> {
        let hosts = self.hosts.iter().filter(|(_, addresses)| addresses.contains(&address));
        hosts.map(|(label, _)| format!("{label}.{}", self.domain)).collect()
    }
}

/// Replaces the table; `None` leaves all names to DNS.
pub fn set(table: Option<Table>) {
    TABLE.send_if_modified(|old| std::mem::replace(old, table) != *old);
}

/// Waits until there is reason to think that the table is out of date.
pub async fn wanted() {
    WANTED.notified().await;
}

/// The addresses of a host; `None` if that is for DNS to say.
pub(super) fn get(host: &str) -> Option<Vec<IpAddr>> {
    let addresses = TABLE.borrow().as_ref()?.get(host)?;
    // A peer is dialled after its connection has ended, so it may have moved.
    WANTED.notify_one();
    Some(addresses)
}

/// Waits until a host has other addresses than `known`.
pub(super) async fn moved(host: &str, known: &[IpAddr]) {
    let differs = |table: &Option<Table>| {
        table.as_ref().and_then(|table| table.get(host)).as_deref() != Some(known)
    };
    // The sender is never dropped.
    let _ = TABLE.subscribe().wait_for(differs).await.map(drop);
}

/// The names of an address, after a short wait if the table has none yet.
pub(super) async fn names_of(address: IpAddr) -> Vec<String> {
    let names = || TABLE.borrow().as_ref().map(|table| table.names_of(address));
    let listed = async {
        while names().is_some_and(|names| names.is_empty()) {
            WANTED.notify_one();
            let _ = timeout(LISTING_TIMEOUT / 20, TABLE.subscribe().changed()).await;
        }
    };
    let _ = timeout(LISTING_TIMEOUT, listed).await;
    names().unwrap_or_default()
}
