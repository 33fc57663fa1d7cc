//! Traffic by client and by method.

use std::cmp::Reverse;
use std::sync::Arc;

use super::sketch::{Sketch, add, fingerprint, load};
use etcd_base::types::method::Method;
use etcd_net::transport::{ClientIdentity, Identity};
use etcd_proto::load::{ActivityResponse, Client, ClientTraffic, NamedTraffic, Traffic};

/// Longer names of users and certificates are cut. No limit can name them either.
const MAX_CLIENT_NAME_BYTES: usize = 1024;
const V2_VERBS: [&str; 6] = ["GET", "HEAD", "PUT", "POST", "DELETE", "other"];
const OPERATIONS: usize = Method::ALL.len() + V2_VERBS.len();

/// A gRPC method, or an HTTP method of API version 2.
#[derive(Clone, Copy)]
pub struct Operation(usize);

impl Operation {
    pub fn grpc(method: Method) -> Self {
        Self(method as usize)
    }

    pub fn v2(verb: &str) -> Self {
        let known = V2_VERBS.iter().position(|known| *known == verb);
        Self(Method::ALL.len() + known.unwrap_or(V2_VERBS.len() - 1))
    }

    fn name(self) -> String {
        match Method::ALL.get(self.0) {
            // Unlike `Method::name`, this is unique without the service.
            Some(method) => format!("{method:?}"),
            None => format!("v2 {}", V2_VERBS[self.0 - Method::ALL.len()]),
        }
    }
}

/// A borrowed [`ClientIdentity`]: the user, the certificate's name and the address.
#[derive(Clone, Copy)]
pub struct ClientNames<'a>([&'a str; 3]);

impl<'a> ClientNames<'a> {
    pub fn new(user: Option<&'a str>, connection: Option<&'a Identity>) -> Self {
        let certificate = connection.map_or("", Identity::certificate_name);
        Self([user.unwrap_or_default(), certificate, connection.map_or("", Identity::address)])
    }

    pub fn of(client: &'a ClientIdentity) -> Self {
        Self([client.user(), client.certificate(), client.address()])
    }

    pub fn to_message(self) -> Client {
        let [user, certificate, address] = self.0.map(|name| {
            let mut ends = (0..=name.len().min(MAX_CLIENT_NAME_BYTES)).rev();
            ends.find_map(|end| name.get(..end)).unwrap_or_default().to_owned()
        });
        Client { user, certificate, address }
    }
}

pub(super) struct Counts {
    operations: [Traffic; OPERATIONS],
    clients: Sketch<Arc<Client>>,
    /// How many requests named keys.
    pub(super) with_keys: u64,
}

impl Default for Counts {
    fn default() -> Self {
        let operations = [Traffic::default(); OPERATIONS];
        Self { operations, clients: Sketch::default(), with_keys: 0 }
    }
}

impl Counts {
    pub(super) fn add(&mut self, client: ClientNames<'_>, operation: Operation, traffic: Traffic) {
        add(&mut self.operations[operation.0], traffic);
        let fingerprint = fingerprint(&client.0.map(str::as_bytes));
        self.clients.add(fingerprint, traffic, || Arc::new(client.to_message()));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (sum, more) in self.operations.iter_mut().zip(&other.operations) {
            add(sum, *more);
        }
        self.clients.merge(&other.clients);
    }

    /// A response with the total, the clients and the methods.
    pub(super) fn into_response(self, limit: usize) -> ActivityResponse {
        let mut total = Traffic::default();
        let mut used = Vec::new();
        for (index, traffic) in self.operations.into_iter().enumerate() {
            if traffic != Traffic::default() {
                add(&mut total, traffic);
                used.push((Operation(index), traffic));
            }
        }
        used.sort_by_key(|(_, traffic)| Reverse(load(*traffic)));
        let methods = used.into_iter().take(limit).map(|(operation, traffic)| NamedTraffic {
            name: operation.name().into(),
            traffic: Some(traffic),
            truncated: false,
        });
        let clients = self.clients.into_busiest(limit).map(|(client, traffic)| ClientTraffic {
            client: Some(Arc::unwrap_or_clone(client)),
            traffic: Some(traffic),
        });
        ActivityResponse {
            total: Some(total),
            clients: clients.collect(),
            methods: methods.collect(),
            ..ActivityResponse::default()
        }
    }
}
