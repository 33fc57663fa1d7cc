//! Addresses that are reserved before a member listens, since peer URLs determine a cluster's IDs.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Mutex;

static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// A loopback host that no other test program uses. Connections go out from 127.0.0.1, so none of
/// them can take a port of this host either.
pub(crate) fn host() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 64 | (high & 0x3f), middle, low)
}

/// A listener on an ephemeral port of [`host`] that is handed out only once in this process.
pub(super) fn listener() -> TcpListener {
    loop {
        let listener = TcpListener::bind((host(), 0)).unwrap();
        if GIVEN.lock().unwrap().insert(listener.local_addr().unwrap().port()) {
            return listener;
        }
    }
}

/// Reserves an address for a process that starts, and may restart, later.
pub(crate) fn reserve() -> SocketAddr {
    listener().local_addr().unwrap()
}
