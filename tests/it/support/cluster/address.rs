//! Addresses that are reserved before a member listens, since peer URLs determine a cluster's IDs.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Mutex;

use tokio::net::TcpSocket;

static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// A loopback host that no other test program uses. Connections go out from 127.0.0.1, so none of
/// them can take a port of this host either.
pub(crate) fn host() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 64 | (high & 0x3f), middle, low)
}

/// One of 127 further hosts, for tests in which a member changes its address and keeps the ports
/// that it got from [`reserve`].
pub(crate) fn further_host(number: u8) -> Ipv4Addr {
    assert!(number < 127, "there are no more hosts");
    let [_, _, middle, low] = host().octets();
    Ipv4Addr::new(127, 128 + number, middle, low)
}

/// A listener on a reserved address.
pub(crate) fn listener() -> TcpListener {
    TcpListener::bind(reserve()).unwrap()
}

/// Reserves an address for a process that starts, and may restart, later. Each port of [`host`] is
/// handed out only once in this process.
pub(crate) fn reserve() -> SocketAddr {
    loop {
        // It must not listen: a child that another test is starting holds a copy of the socket
        // until its `exec`, and a listener would keep the port from its owner for so long.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind((host(), 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        if GIVEN.lock().unwrap().insert(address.port()) {
            return address;
        }
    }
}
