//! A peer connection that counts its bytes and marks the peer as active while it is open.

use super::metrics::{Connected, Traffic};
use etcd_net::transport::{Connection, Observed, Observer};

pub(super) type Counted = Observed<Connection, Counter>;

pub(super) struct Counter {
    traffic: Traffic,
    _connected: Connected,
}

pub(super) fn counted(connection: Connection, traffic: Traffic, connected: Connected) -> Counted {
    Observed::new(connection, Counter { traffic, _connected: connected })
}

impl Observer for Counter {
    fn on_read(&mut self, bytes: usize) {
        self.traffic.received(bytes);
    }

    fn on_write(&mut self, bytes: usize) {
        self.traffic.sent(bytes);
    }
}
