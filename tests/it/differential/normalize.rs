//! Normalizes responses for comparison: removes what depends on time or chance and shortens large
//! values.

use std::fmt::Debug;

use bytes::Bytes;
use etcd::proto::etcdserverpb::response_op::Response as Op;
use etcd::proto::etcdserverpb::{
    CompactionResponse, DefragmentResponse, DeleteRangeResponse, HashKvResponse,
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveResponse, PutResponse, RangeResponse, ResponseHeader, TxnResponse,
    WatchResponse,
};
use etcd::proto::mvccpb::{Event, KeyValue};
use tonic::Status;

/// Values longer than this are shown by length and checksum.
const SHOWN: usize = 64;

/// A response that can be normalized for comparison.
pub(super) trait Normalize: Debug {
    fn header(&mut self) -> Option<&mut ResponseHeader>;
    /// Replaces large values with their length and checksum.
    fn shorten(&mut self) {}
}

macro_rules! impl_normalize {
    ($($response:ty),*) => {
        $(impl Normalize for $response {
            fn header(&mut self) -> Option<&mut ResponseHeader> {
                self.header.as_mut()
            }
        })*
    };
}
impl_normalize!(
    CompactionResponse,
    DefragmentResponse,
    HashKvResponse,
    LeaseGrantResponse,
    LeaseKeepAliveResponse,
    LeaseLeasesResponse,
    LeaseRevokeResponse,
    LeaseTimeToLiveResponse,
    WatchResponse
);

macro_rules! impl_normalize_with_values {
    ($($response:ty: $values:ident),*) => {
        $(impl Normalize for $response {
            fn header(&mut self) -> Option<&mut ResponseHeader> {
                self.header.as_mut()
            }

            fn shorten(&mut self) {
                self.$values.iter_mut().for_each(shorten);
            }
        })*
    };
}
impl_normalize_with_values!(PutResponse: prev_kv, RangeResponse: kvs, DeleteRangeResponse: prev_kvs);

impl Normalize for TxnResponse {
    fn header(&mut self) -> Option<&mut ResponseHeader> {
        self.header.as_mut()
    }

    fn shorten(&mut self) {
        for op in &mut self.responses {
            match &mut op.response {
                Some(Op::ResponseRange(response)) => response.shorten(),
                Some(Op::ResponsePut(response)) => response.shorten(),
                Some(Op::ResponseDeleteRange(response)) => response.shorten(),
                Some(Op::ResponseTxn(response)) => response.shorten(),
                None => {}
            }
        }
    }
}

fn shorten(kv: &mut KeyValue) {
    if kv.value.len() > SHOWN {
        let check = crc32c::crc32c(&kv.value);
        kv.value = Bytes::from(format!("<{} bytes, checksum {check:08x}>", kv.value.len()));
    }
}

/// Formats a response. The Raft term is reduced to whether it is set, because servers may need
/// different numbers of elections.
pub(super) fn text(response: &mut impl Normalize) -> String {
    if let Some(header) = response.header() {
        header.raft_term = header.raft_term.min(1);
    }
    response.shorten();
    format!("{response:?}")
}

/// Formats a gRPC error.
pub(super) fn refusal(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

pub(super) fn event(event: &Event) -> String {
    let mut event = event.clone();
    event.kv.iter_mut().chain(&mut event.prev_kv).for_each(shorten);
    format!("{event:?}")
}
