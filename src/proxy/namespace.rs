//! `--namespace`: clients see only the keys below a prefix, without the prefix. This also applies
//! to the names of locks and elections.

use bytes::Bytes;
use prost::Message;
use tonic::Status;

use etcd_api::errors;
use etcd_base::types::method::{KeysIn, Method};
use etcd_base::types::range::{UNBOUNDED, prefix_end};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::response_op::Response;
use etcd_proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseTimeToLiveResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use etcd_proto::load::{ListRequest, ListResponse, PrefixUsage, UsageRequest, UsageResponse};
use etcd_proto::mvccpb::{Event, KeyValue};
use etcd_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};
use etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};

/// A key prefix. An empty one disables all rewriting.
#[derive(Clone, Debug, Default)]
pub(super) struct Namespace(Bytes);

impl Namespace {
    pub(super) fn new(prefix: Bytes) -> Self {
        Self(prefix)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the prefix to the keys of an encoded request.
    pub(super) fn prefix_request(&self, method: Method, message: Bytes) -> Result<Bytes, Status> {
        if self.is_empty() {
            return Ok(message);
        }
        let inner = |leader: &mut Option<LeaderKey>| {
            if let Some(leader) = leader {
                self.add_prefix(&mut leader.name);
                self.add_prefix(&mut leader.key);
            }
        };
        match method {
            Method::Range | Method::RangeStream => {
                rewrite(message, |request: &mut RangeRequest| {
                    self.span(&mut request.key, &mut request.range_end);
                })
            }
            Method::Put => rewrite(message, |request: &mut PutRequest| self.put(request)),
            Method::DeleteRange => rewrite(message, |request: &mut DeleteRangeRequest| {
                self.span(&mut request.key, &mut request.range_end);
            }),
            Method::Txn => rewrite(message, |request: &mut TxnRequest| self.txn(request)),
            Method::Lock => {
                rewrite(message, |request: &mut LockRequest| self.add_prefix(&mut request.name))
            }
            Method::Unlock => {
                rewrite(message, |request: &mut UnlockRequest| self.add_prefix(&mut request.key))
            }
            Method::Campaign => {
                rewrite(message, |request: &mut CampaignRequest| self.add_prefix(&mut request.name))
            }
            Method::Leader | Method::Observe => {
                rewrite(message, |request: &mut LeaderRequest| self.add_prefix(&mut request.name))
            }
            Method::Proclaim => {
                rewrite(message, |request: &mut ProclaimRequest| inner(&mut request.leader))
            }
            Method::Resign => {
                rewrite(message, |request: &mut ResignRequest| inner(&mut request.leader))
            }
            Method::Usage => {
                rewrite(message, |request: &mut UsageRequest| self.add_prefix(&mut request.prefix))
            }
            Method::List => rewrite(message, |request: &mut ListRequest| {
                self.add_prefix(&mut request.prefix);
                if !request.after.is_empty() {
                    self.add_prefix(&mut request.after);
                }
            }),
            _ if method.keys_in() == KeysIn::Cluster => Err(Status::permission_denied(format!(
                "{} concerns the whole cluster, and this proxy serves only one key prefix \
                 (--namespace): send the request directly to a member",
                method.name()
            ))),
            _ => Ok(message),
        }
    }

    /// Whether responses of this method contain keys that must be rewritten.
    pub(super) fn rewrites_responses(&self, method: Method) -> bool {
        matches!(method.keys_in(), KeysIn::Response | KeysIn::Both) && !self.is_empty()
    }

    /// Removes the prefix from the keys of an encoded response.
    pub(super) fn strip_response(&self, method: Method, message: Bytes) -> Result<Bytes, Status> {
        match method {
            _ if self.is_empty() => Ok(message),
            Method::Range => {
                rewrite(message, |received: &mut RangeResponse| self.records(&mut received.kvs))
            }
            Method::RangeStream => rewrite(message, |received: &mut RangeStreamResponse| {
                if let Some(received) = &mut received.range_response {
                    self.records(&mut received.kvs);
                }
            }),
            Method::Put => {
                rewrite(message, |received: &mut PutResponse| self.records(&mut received.prev_kv))
            }
            Method::DeleteRange => rewrite(message, |received: &mut DeleteRangeResponse| {
                self.records(&mut received.prev_kvs);
            }),
            Method::Txn => {
                rewrite(message, |received: &mut TxnResponse| self.txn_response(received))
            }
            Method::LeaseTimeToLive => {
                rewrite(message, |received: &mut LeaseTimeToLiveResponse| {
                    // A lease may also hold keys outside the namespace; those are hidden.
                    received.keys.retain(|key| key.starts_with(&self.0));
                    received.keys.iter_mut().for_each(|key| self.strip_prefix(key));
                })
            }
            Method::Lock => {
                rewrite(message, |received: &mut LockResponse| self.strip_prefix(&mut received.key))
            }
            Method::Campaign => rewrite(message, |received: &mut CampaignResponse| {
                if let Some(leader) = &mut received.leader {
                    self.strip_prefix(&mut leader.name);
                    self.strip_prefix(&mut leader.key);
                }
            }),
            Method::Leader | Method::Observe => {
                rewrite(message, |received: &mut LeaderResponse| self.records(&mut received.kv))
            }
            Method::Usage => rewrite(message, |received: &mut UsageResponse| {
                received.root.iter_mut().for_each(|root| self.usage(root));
                for key in received.largest.iter_mut().chain(&mut received.most_revisions) {
                    self.strip_prefix(&mut key.key);
                }
            }),
            Method::List => rewrite(message, |received: &mut ListResponse| {
                received.entries.iter_mut().for_each(|entry| self.strip_prefix(&mut entry.name));
            }),
            _ => Ok(message),
        }
    }

    /// Adds the prefix to a key range.
    pub(super) fn span(&self, key: &mut Bytes, range_end: &mut Bytes) {
        if key.is_empty() && range_end.is_empty() {
            // Leave an empty key empty, so that the cluster rejects the request.
            return;
        }
        self.add_prefix(key);
        if range_end == UNBOUNDED {
            *range_end = prefix_end(&self.0).unwrap_or_else(|| Bytes::from_static(UNBOUNDED));
        } else if !range_end.is_empty() {
            self.add_prefix(range_end);
        }
    }

    /// Removes the prefix from the keys of watch events.
    pub(super) fn events(&self, events: &mut [Event]) {
        for event in events.iter_mut().filter(|_| !self.is_empty()) {
            self.records(&mut event.kv);
            self.records(&mut event.prev_kv);
        }
    }

    fn put(&self, request: &mut PutRequest) {
        if !request.key.is_empty() {
            self.add_prefix(&mut request.key);
        }
    }

    fn txn(&self, txn: &mut TxnRequest) {
        for compared in &mut txn.compare {
            self.span(&mut compared.key, &mut compared.range_end);
        }
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut operation.request {
                Some(Request::RequestRange(request)) => {
                    self.span(&mut request.key, &mut request.range_end);
                }
                Some(Request::RequestPut(request)) => self.put(request),
                Some(Request::RequestDeleteRange(request)) => {
                    self.span(&mut request.key, &mut request.range_end);
                }
                Some(Request::RequestTxn(inner)) => self.txn(inner),
                None => {}
            }
        }
    }

    fn txn_response(&self, received: &mut TxnResponse) {
        for operation in &mut received.responses {
            match &mut operation.response {
                Some(Response::ResponseRange(received)) => self.records(&mut received.kvs),
                Some(Response::ResponsePut(received)) => self.records(&mut received.prev_kv),
                Some(Response::ResponseDeleteRange(received)) => {
                    self.records(&mut received.prev_kvs)
                }
                Some(Response::ResponseTxn(inner)) => self.txn_response(inner),
                None => {}
            }
        }
    }

    fn usage(&self, usage: &mut PrefixUsage) {
        self.strip_prefix(&mut usage.prefix);
        usage.children.iter_mut().for_each(|child| self.usage(child));
    }

    fn records<'a>(&self, records: impl IntoIterator<Item = &'a mut KeyValue>) {
        records.into_iter().for_each(|record| self.strip_prefix(&mut record.key));
    }

    fn add_prefix(&self, name: &mut Bytes) {
        if !self.is_empty() {
            *name = [&*self.0, &**name].concat().into();
        }
    }

    fn strip_prefix(&self, key: &mut Bytes) {
        if key.starts_with(&self.0) {
            *key = key.slice(self.0.len()..);
        }
    }
}

fn rewrite<M: Message + Default>(
    message: Bytes,
    change: impl FnOnce(&mut M),
) -> Result<Bytes, Status> {
    let mut message = M::decode(message).map_err(|error| errors::undecodable(&error))?;
    change(&mut message);
    Ok(message.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::method::Kind;

    /// An undecodable message passes only if its method has no keys for the namespace to rewrite.
    /// Watch streams are rewritten in the `watch` module.
    #[test]
    fn every_message_that_names_keys_is_rewritten() {
        let namespace = Namespace::new("p/".into());
        for &method in Method::ALL.iter().filter(|method| method.kind() != Kind::BidiStream) {
            let in_request =
                matches!(method.keys_in(), KeysIn::Request | KeysIn::Both | KeysIn::Cluster);
            assert_eq!(
                namespace.prefix_request(method, "?".into()).is_err(),
                in_request,
                "{method:?}"
            );
            let in_response = namespace.rewrites_responses(method);
            assert_eq!(
                namespace.strip_response(method, "?".into()).is_err(),
                in_response,
                "{method:?}"
            );
        }
    }

    #[test]
    fn every_key_of_a_client_lies_below_the_prefix() {
        for (key, end, inside, inside_end) in [
            ("a", "", "p/a", ""),
            ("a", "c", "p/a", "p/c"),
            ("a", "\0", "p/a", "p0"),
            ("\0", "\0", "p/\0", "p0"),
            ("", "b", "p/", "p/b"),
            ("", "", "", ""),
        ] {
            let mut key = Bytes::from(key);
            let mut range_end = Bytes::from(end);
            Namespace::new("p/".into()).span(&mut key, &mut range_end);
            assert_eq!((&*key, &*range_end), (inside.as_bytes(), inside_end.as_bytes()));
        }
    }
}
