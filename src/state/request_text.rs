//! Request types under etcd's names, and requests as text.
//!
//! Formats requests for log lines in etcd's layout. Values appear only as sizes, and requests that
//! may hold secrets only as their type.

use std::fmt::{Display, Write};

use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::request_op::Request as OpRequest;
use etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use etcd_proto::internal::request::Op;

pub const KINDS: usize = 25;

/// The request type's index below [`KINDS`], and etcd's name for it.
pub const fn kind(op: &Op) -> (usize, &'static str) {
    match op {
        Op::Put(_) => (0, "Put"),
        Op::DeleteRange(_) => (1, "DeleteRange"),
        Op::Txn(_) => (2, "Txn"),
        Op::Compaction(_) => (3, "Compaction"),
        Op::LeaseGrant(_) => (4, "LeaseGrant"),
        Op::LeaseRevoke(_) => (5, "LeaseRevoke"),
        Op::LeaseCheckpoint(_) => (6, "LeaseCheckpoint"),
        Op::Alarm(_) => (7, "Alarm"),
        Op::MemberAttributes(_) => (8, "ClusterMemberAttrSet"),
        Op::ClusterVersion(_) => (9, "ClusterVersionSet"),
        Op::AuthEnable(_) => (10, "AuthEnable"),
        Op::AuthDisable(_) => (11, "AuthDisable"),
        Op::Authenticate(_) => (12, "Authenticate"),
        Op::UserAdd(_) => (13, "AuthUserAdd"),
        Op::UserDelete(_) => (14, "AuthUserDelete"),
        Op::UserChangePassword(_) => (15, "AuthUserChangePassword"),
        Op::UserGrantRole(_) => (16, "AuthUserGrantRole"),
        Op::UserRevokeRole(_) => (17, "AuthUserRevokeRole"),
        Op::RoleAdd(_) => (18, "AuthRoleAdd"),
        Op::RoleDelete(_) => (19, "AuthRoleDelete"),
        Op::RoleGrantPermission(_) => (20, "AuthRoleGrantPermission"),
        Op::RoleRevokePermission(_) => (21, "AuthRoleRevokePermission"),
        Op::TrimV2(_) => (22, "TrimV2"),
        Op::LimitSet(_) => (23, "LimitSet"),
        Op::LimitDelete(_) => (24, "LimitDelete"),
    }
}

/// Length at which the text of a request is truncated; a transaction may hold a thousand keys.
const MAX_LENGTH: usize = 2048;

#[derive(Debug, Default)]
pub struct RequestText(String);

impl RequestText {
    /// Formats several operations that were applied together.
    pub fn all<'a>(ops: impl IntoIterator<Item = &'a Op>) -> String {
        let mut out = Self::default();
        ops.into_iter().for_each(|op| out.op(op));
        out.finish()
    }

    pub fn of_range(request: &RangeRequest) -> String {
        let mut out = Self::default();
        out.range(request);
        out.finish()
    }

    pub fn of_txn(request: &TxnRequest) -> String {
        let mut out = Self::default();
        out.txn(request);
        out.finish()
    }

    fn finish(mut self) -> String {
        if self.0.len() > MAX_LENGTH {
            // Truncating cannot split a character, because the text is ASCII.
            self.0.truncate(MAX_LENGTH);
            self.0.push_str("...");
        }
        self.0
    }

    fn op(&mut self, op: &Op) {
        match op {
            Op::Put(put) => self.within("put", |out| out.put(put)),
            Op::DeleteRange(delete) => self.within("delete_range", |out| out.delete(delete)),
            Op::Txn(txn) => self.within("txn", |out| out.txn(txn)),
            Op::Compaction(compaction) => self.within("compaction", |out| {
                out.number("revision", compaction.revision);
                out.flag("physical", compaction.physical);
            }),
            Op::LeaseGrant(grant) => self.within("lease_grant", |out| {
                out.field("ttl", format_args!("{}-second", grant.ttl));
                out.field("id", format_args!("{:016x}", grant.id));
            }),
            Op::LeaseRevoke(revoke) => self.within("lease_revoke", |out| {
                out.field("id", format_args!("{:016x}", revoke.id));
            }),
            other => {
                let (_, name) = kind(other);
                self.within(name, |_| {});
            }
        }
    }

    fn range(&mut self, request: &RangeRequest) {
        self.keys(&request.key, &request.range_end);
        self.number("limit", request.limit);
        self.number("revision", request.revision);
        if request.sort_order != 0 {
            let order = SortOrder::try_from(request.sort_order);
            self.field("sort_order", order.map_or("?", |order| order.as_str_name()));
        }
        if request.sort_target != 0 {
            let target = SortTarget::try_from(request.sort_target);
            self.field("sort_target", target.map_or("?", |target| target.as_str_name()));
        }
        self.flag("serializable", request.serializable);
        self.flag("keys_only", request.keys_only);
        self.flag("count_only", request.count_only);
        self.number("min_mod_revision", request.min_mod_revision);
        self.number("max_mod_revision", request.max_mod_revision);
        self.number("min_create_revision", request.min_create_revision);
        self.number("max_create_revision", request.max_create_revision);
    }

    fn put(&mut self, request: &PutRequest) {
        self.keys(&request.key, &[]);
        self.size(&request.value);
        self.number("lease", request.lease);
        self.flag("prev_kv", request.prev_kv);
        self.flag("ignore_value", request.ignore_value);
        self.flag("ignore_lease", request.ignore_lease);
    }

    fn delete(&mut self, request: &DeleteRangeRequest) {
        self.keys(&request.key, &request.range_end);
        self.flag("prev_kv", request.prev_kv);
    }

    fn txn(&mut self, request: &TxnRequest) {
        self.within("compare", |out| {
            request.compare.iter().for_each(|compare| out.compare(compare));
        });
        self.within("success", |out| out.branch(&request.success));
        self.within("failure", |out| out.branch(&request.failure));
    }

    fn branch(&mut self, operations: &[RequestOp]) {
        for operation in operations.iter().filter_map(|operation| operation.request.as_ref()) {
            match operation {
                OpRequest::RequestRange(range) => {
                    self.within("request_range", |out| out.range(range));
                }
                OpRequest::RequestPut(put) => self.within("request_put", |out| out.put(put)),
                OpRequest::RequestDeleteRange(delete) => {
                    self.within("request_delete_range", |out| out.delete(delete));
                }
                OpRequest::RequestTxn(txn) => self.within("request_txn", |out| out.txn(txn)),
            }
        }
    }

    fn compare(&mut self, compare: &Compare) {
        if compare.result != 0 {
            let result = CompareResult::try_from(compare.result);
            self.field("result", result.map_or("?", |result| result.as_str_name()));
        }
        if compare.target != 0 {
            let target = CompareTarget::try_from(compare.target);
            self.field("target", target.map_or("?", |target| target.as_str_name()));
        }
        self.keys(&compare.key, &compare.range_end);
        match &compare.target_union {
            Some(TargetUnion::Version(number)) => self.field("version", number),
            Some(TargetUnion::CreateRevision(number)) => self.field("create_revision", number),
            Some(TargetUnion::ModRevision(number)) => self.field("mod_revision", number),
            Some(TargetUnion::Lease(number)) => self.field("lease", number),
            Some(TargetUnion::Value(value)) => self.size(value),
            None => {}
        }
    }

    fn keys(&mut self, key: &[u8], range_end: &[u8]) {
        for (name, bytes) in [("key", key), ("range_end", range_end)] {
            if !bytes.is_empty() {
                // Escape only the start of a long key: the log text is cut at `MAX_LENGTH` anyway.
                let start = bytes.get(..MAX_LENGTH).unwrap_or(bytes);
                self.field(name, format_args!("\"{}\"", start.escape_ascii()));
            }
        }
    }

    fn size(&mut self, value: &[u8]) {
        self.field("value_size", value.len());
    }

    fn number(&mut self, name: &str, number: i64) {
        if number != 0 {
            self.field(name, number);
        }
    }

    fn flag(&mut self, name: &str, on: bool) {
        if on {
            self.field(name, on);
        }
    }

    fn within(&mut self, name: &str, fill: impl FnOnce(&mut Self)) {
        if self.0.len() > MAX_LENGTH {
            return;
        }
        self.0.push_str(name);
        self.0.push_str(":<");
        fill(self);
        self.0.push_str("> ");
    }

    fn field(&mut self, name: &str, value: impl Display) {
        if self.0.len() <= MAX_LENGTH {
            // Writing to a `String` cannot fail.
            let _ = write!(self.0, "{name}:{value} ");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::etcdserverpb::{AuthUserAddRequest, AuthUserChangePasswordRequest};

    fn put(key: &str, value: &'static str) -> PutRequest {
        PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() }
    }

    #[test]
    fn request_text_shows_keys_but_no_values() {
        let one = RequestText::all([&Op::Put(PutRequest { lease: 7, ..put("a\0\"b", "secret") })]);
        assert_eq!(one, "put:<key:\"a\\x00\\\"b\" value_size:6 lease:7 > ");
        let compare = Compare {
            target: CompareTarget::Value as i32,
            key: "k".into(),
            target_union: Some(TargetUnion::Value("secret".into())),
            ..Compare::default()
        };
        let success = vec![RequestOp { request: Some(OpRequest::RequestPut(put("k", "secret"))) }];
        let txn = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
        let text = RequestText::of_txn(&txn);
        let expected = "compare:<target:VALUE key:\"k\" value_size:6 > \
                        success:<request_put:<key:\"k\" value_size:6 > > failure:<> ";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_long_one_is_cut_and_a_secret_one_only_named() {
        let many: Vec<Op> = (0..1000).map(|number| Op::Put(put(&number.to_string(), ""))).collect();
        let text = RequestText::all(&many);
        assert!(text.len() < MAX_LENGTH + 8 && text.ends_with("..."), "{text}");
        let range = RangeRequest { key: vec![b'k'; 1 << 20].into(), ..RangeRequest::default() };
        assert!(RequestText::of_range(&range).len() < MAX_LENGTH + 8);
        let ops = [
            Op::UserAdd(AuthUserAddRequest::default()),
            Op::UserChangePassword(AuthUserChangePasswordRequest::default()),
        ];
        assert_eq!(RequestText::all(&ops), "AuthUserAdd:<> AuthUserChangePassword:<> ");
    }
}
