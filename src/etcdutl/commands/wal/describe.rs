//! Describes WAL entries for `wal dump`.
//!
//! Only the fields named here are printed, so a secret in a request, or in a field that is added
//! later, never is. All strings are escaped to printable ASCII.

use std::io;

use serde_json::{Value, json};

use etcd_consensus::Configuration;
use etcd_proto::etcdserverpb::compare::TargetUnion;
use etcd_proto::etcdserverpb::request_op::Request as TxnOp;
use etcd_proto::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};
use etcd_proto::internal::Request;
use etcd_proto::internal::request::Op;
use etcd_proto::load::Subject;
use etcd_proto::load::subject::Kind;
use etcd_state::{Entry, Payload, kind};

/// One JSON object for each request of an entry, or one for an entry without requests.
pub(super) fn entry(entry: &Entry, with_values: bool) -> io::Result<Vec<Value>> {
    Ok(match &entry.payload {
        Payload::Batch(batch) if !batch.requests.is_empty() => {
            batch.requests.iter().map(|one| request(one, with_values)).collect()
        }
        Payload::Blank | Payload::Batch(_) => vec![json!({ "type": "Blank" })],
        Payload::Membership { record, .. } => {
            let members = Configuration::read(record.clone())?.members;
            let members = members.iter().map(|member| {
                let urls: Vec<_> = member.peer_urls.iter().map(escape).collect();
                json!({ "id": member.id.to_string(), "name": escape(&member.name),
                    "peer_urls": urls, "learner": member.is_learner })
            });
            vec![json!({ "type": "Membership", "members": members.collect::<Vec<_>>() })]
        }
    })
}

/// Formats a WAL entry's JSON object from [`entry`] as `name=value` pairs, its type first.
pub(super) fn to_text(object: &Value) -> String {
    fn value(field: &Value) -> String {
        match field {
            Value::String(text) => format!("\"{text}\""),
            Value::Array(all) => {
                format!("[{}]", all.iter().map(value).collect::<Vec<_>>().join(" "))
            }
            Value::Object(_) => format!("{{{}}}", to_text(field)),
            other => other.to_string(),
        }
    }
    let kind = object["type"].as_str().map(|kind| format!("type={kind}"));
    let fields = object.as_object().into_iter().flatten().filter(|(name, _)| *name != "type");
    let fields = fields.map(|(name, field)| format!("{name}={}", value(field)));
    kind.into_iter().chain(fields).collect::<Vec<_>>().join(" ")
}

fn request(request: &Request, with_values: bool) -> Value {
    let Some(op) = &request.op else { return json!({ "type": "Unknown" }) };
    let mut object = fields(op, with_values);
    object["type"] = kind(op).1.into();
    if !request.user.is_empty() {
        object["user"] = escape(&request.user);
    }
    object
}

fn fields(op: &Op, with_values: bool) -> Value {
    match op {
        Op::Put(it) => put(it, with_values),
        Op::DeleteRange(it) => keys(&it.key, &it.range_end),
        Op::Txn(it) => txn(it, with_values),
        Op::Compaction(it) => json!({ "revision": it.revision }),
        Op::TrimV2(it) => json!({ "revision": it.revision }),
        Op::LeaseGrant(it) => json!({ "lease": lease(it.id), "ttl": it.ttl }),
        Op::LeaseRevoke(it) => json!({ "lease": lease(it.id) }),
        Op::LeaseCheckpoint(it) => json!({ "leases": it.checkpoints.len() }),
        Op::Alarm(it) => json!({ "action": it.action().as_str_name(),
            "alarm": it.alarm().as_str_name(), "member": format!("{:x}", it.member_id) }),
        Op::MemberAttributes(it) => {
            let urls: Vec<_> = it.client_urls.iter().map(escape).collect();
            json!({ "member": format!("{:x}", it.member_id), "name": escape(&it.name),
                "client_urls": urls })
        }
        Op::ClusterVersion(it) => json!({ "version": escape(&it.version) }),
        Op::LimitSet(it) => json!({ "subject": it.subject.as_ref().map(subject),
            "requests_per_second": it.requests_per_second, "bytes_per_second": it.bytes_per_second,
            "quota_bytes": it.quota_bytes, "log_only": it.log_only }),
        Op::LimitDelete(it) => json!({ "subject": subject(it) }),
        Op::AuthEnable(_) | Op::AuthDisable(_) => json!({}),
        Op::Authenticate(it) => json!({ "name": escape(&it.name) }),
        Op::UserAdd(it) => json!({ "name": escape(&it.name) }),
        Op::UserDelete(it) => json!({ "name": escape(&it.name) }),
        Op::UserChangePassword(it) => json!({ "name": escape(&it.name) }),
        Op::UserGrantRole(it) => json!({ "name": escape(&it.user), "role": escape(&it.role) }),
        Op::UserRevokeRole(it) => json!({ "name": escape(&it.name), "role": escape(&it.role) }),
        Op::RoleAdd(it) => json!({ "role": escape(&it.name) }),
        Op::RoleDelete(it) => json!({ "role": escape(&it.role) }),
        Op::RoleGrantPermission(it) => {
            let permission = it.perm.clone().unwrap_or_default();
            let mut object = keys(&permission.key, &permission.range_end);
            object["permission"] = permission.perm_type().as_str_name().into();
            object["role"] = escape(&it.name);
            object
        }
        Op::RoleRevokePermission(it) => {
            let mut object = keys(&it.key, &it.range_end);
            object["role"] = escape(&it.role);
            object
        }
    }
}

fn subject(subject: &Subject) -> Value {
    match &subject.kind {
        Some(Kind::User(name)) => json!({ "user": escape(name) }),
        Some(Kind::Certificate(name)) => json!({ "certificate": escape(name) }),
        Some(Kind::Prefix(prefix)) => json!({ "prefix": escape(prefix) }),
        None => json!({}),
    }
}

fn put(put: &PutRequest, with_values: bool) -> Value {
    let mut object = keys(&put.key, &[]);
    add_value(&mut object, &put.value, with_values);
    if put.lease != 0 {
        object["lease"] = lease(put.lease);
    }
    for (name, is_set) in [("ignore_value", put.ignore_value), ("ignore_lease", put.ignore_lease)] {
        if is_set {
            object[name] = true.into();
        }
    }
    object
}

fn txn(txn: &TxnRequest, with_values: bool) -> Value {
    let ops =
        |ops: &[RequestOp]| -> Value { ops.iter().map(|it| txn_op(it, with_values)).collect() };
    let compares: Value = txn.compare.iter().map(|it| compare(it, with_values)).collect();
    json!({ "compare": compares, "success": ops(&txn.success), "failure": ops(&txn.failure) })
}

fn txn_op(op: &RequestOp, with_values: bool) -> Value {
    let (kind, mut object) = match &op.request {
        Some(TxnOp::RequestRange(it)) => ("Range", keys(&it.key, &it.range_end)),
        Some(TxnOp::RequestPut(it)) => ("Put", put(it, with_values)),
        Some(TxnOp::RequestDeleteRange(it)) => ("DeleteRange", keys(&it.key, &it.range_end)),
        Some(TxnOp::RequestTxn(it)) => ("Txn", txn(it, with_values)),
        None => ("Unknown", json!({})),
    };
    object["type"] = kind.into();
    object
}

fn compare(compare: &Compare, with_values: bool) -> Value {
    let mut object = keys(&compare.key, &compare.range_end);
    object["result"] = compare.result().as_str_name().into();
    object["target"] = compare.target().as_str_name().into();
    match &compare.target_union {
        Some(TargetUnion::Version(it)) => object["version"] = (*it).into(),
        Some(TargetUnion::CreateRevision(it)) => object["create_revision"] = (*it).into(),
        Some(TargetUnion::ModRevision(it)) => object["mod_revision"] = (*it).into(),
        Some(TargetUnion::Lease(id)) => object["lease"] = lease(*id),
        Some(TargetUnion::Value(value)) => add_value(&mut object, value, with_values),
        None => {}
    }
    object
}

fn keys(key: &[u8], range_end: &[u8]) -> Value {
    let mut object = json!({ "key": escape(key) });
    if !range_end.is_empty() {
        object["range_end"] = escape(range_end);
    }
    object
}

fn add_value(object: &mut Value, value: &[u8], with_values: bool) {
    object["value_size"] = value.len().into();
    if with_values {
        object["value"] = escape(value);
    }
}

fn lease(id: i64) -> Value {
    format!("{id:016x}").into()
}

fn escape(bytes: impl AsRef<[u8]>) -> Value {
    bytes.as_ref().escape_ascii().to_string().into()
}
