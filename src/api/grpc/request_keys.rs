//! Finds the keys of an encoded request without decoding it.

use super::framing::decoded_size::{COMPARE, DEEPEST, FAILURE, Fields, NESTED, SUCCESS};
use etcd_base::types::method::Method;

/// Further keys of a transaction are left out.
const MAX_KEYS: usize = 1024;
/// The field number of `Compare.key`. In all other messages the key is the first field.
const COMPARED_KEY: u32 = 3;

/// Where a request has its keys.
#[derive(Clone, Copy)]
pub(super) enum KeyLayout {
    FirstField,
    /// In the first field of its first field.
    Nested,
    Txn,
}

impl KeyLayout {
    pub(super) fn of(method: Method) -> Option<Self> {
        use Method as M;
        match method {
            M::Range | M::RangeStream | M::Put | M::DeleteRange | M::Usage | M::List => {
                Some(Self::FirstField)
            }
            M::Lock | M::Unlock | M::Campaign | M::Leader | M::Observe => Some(Self::FirstField),
            M::Watch | M::Proclaim | M::Resign => Some(Self::Nested),
            M::Txn => Some(Self::Txn),
            _ => None,
        }
    }

    /// A range is represented by its start, and a lock or an election by its name.
    pub(super) fn keys(self, message: &[u8]) -> Vec<&[u8]> {
        let mut keys = Vec::new();
        match self {
            Self::FirstField => keys.extend(field(message, 1)),
            Self::Nested => keys.extend(field(message, 1).and_then(|inner| field(inner, 1))),
            Self::Txn => txn(message, 0, &mut keys),
        }
        keys
    }
}

/// As in decoding, the last occurrence of a field counts.
fn field(message: &[u8], number: u32) -> Option<&[u8]> {
    Fields(message).filter(|(field, _)| *field == number).last().map(|(_, content)| content)
}

fn txn<'a>(message: &'a [u8], depth: usize, keys: &mut Vec<&'a [u8]>) {
    for (list, entry) in Fields(message) {
        match (list, Fields(entry).last()) {
            _ if keys.len() >= MAX_KEYS || depth > DEEPEST => return,
            (COMPARE, _) => keys.extend(field(entry, COMPARED_KEY)),
            (SUCCESS | FAILURE, Some((NESTED, inner))) => txn(inner, depth + 1, keys),
            (SUCCESS | FAILURE, Some((_, operation))) => keys.extend(field(operation, 1)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use etcd_proto::etcdserverpb::request_op::Request;
    use etcd_proto::etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    };

    fn op(request: Request) -> RequestOp {
        RequestOp { request: Some(request) }
    }

    #[test]
    fn the_keys_of_every_part_of_a_transaction_are_found() {
        let put = PutRequest { key: "put".into(), value: "v".into(), ..Default::default() };
        let get = RangeRequest { key: "get".into(), range_end: "z".into(), ..Default::default() };
        let delete = DeleteRangeRequest { key: "delete".into(), ..Default::default() };
        let failure = vec![op(Request::RequestDeleteRange(delete))];
        let inner = TxnRequest { failure, ..Default::default() };
        let request = TxnRequest {
            compare: vec![Compare { key: "compare".into(), ..Default::default() }],
            success: vec![op(Request::RequestPut(put)), op(Request::RequestTxn(inner))],
            failure: vec![op(Request::RequestRange(get)), RequestOp::default()],
        };
        let message = request.encode_to_vec();
        let all = ["compare", "put", "delete", "get"].map(str::as_bytes);
        assert_eq!(KeyLayout::Txn.keys(&message), all);
        for length in 0..message.len() {
            assert!(all.starts_with(&KeyLayout::Txn.keys(&message[..length])), "{length}");
        }
    }

    #[test]
    fn the_keys_of_one_request_are_bounded() {
        let compare = vec![Compare { key: "k".into(), ..Default::default() }; 2 * MAX_KEYS];
        let message = TxnRequest { compare, ..Default::default() }.encode_to_vec();
        assert_eq!(KeyLayout::Txn.keys(&message).len(), MAX_KEYS);
    }
}
