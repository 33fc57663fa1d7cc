//! The `fields` output format: one `"Name" : value` per line.

use crate::print::{Health, KvResponse, Output, header_of};
use etcd_base::types::go_formats::{hex_id, quote};
use etcd_base::types::version::Level;
use etcd_command::format::field;
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_proto::mvccpb::KeyValue;

pub(crate) fn render(output: Output, response: &KvResponse<'_>) -> String {
    let mut out = String::new();
    match response {
        KvResponse::Get(response) => {
            header(&mut out, output, response.header.as_ref());
            response.kvs.iter().for_each(|kv| pair(&mut out, output, "", kv));
            field(&mut out, "More", response.more);
            field(&mut out, "Count", response.count);
        }
        KvResponse::Put(response) => {
            header(&mut out, output, response.header.as_ref());
            response.prev_kv.iter().for_each(|kv| pair(&mut out, output, "Prev", kv));
        }
        KvResponse::Del(response) => {
            header(&mut out, output, response.header.as_ref());
            field(&mut out, "Deleted", response.deleted);
            response.prev_kvs.iter().for_each(|kv| pair(&mut out, output, "Prev", kv));
        }
        KvResponse::Txn(response) => {
            header(&mut out, output, response.header.as_ref());
            field(&mut out, "Succeeded", response.succeeded);
            KvResponse::inner(response).for_each(|inner| out.push_str(&render(output, &inner)));
        }
        KvResponse::Watch(response) => {
            header(&mut out, output, response.header.as_ref());
            for event in &response.events {
                field(&mut out, "Type", event.r#type().as_str_name());
                event.prev_kv.iter().for_each(|kv| pair(&mut out, output, "Prev", kv));
                event.kv.iter().for_each(|kv| pair(&mut out, output, "", kv));
            }
        }
    }
    out
}

pub(crate) fn header(out: &mut String, output: Output, header: Option<&ResponseHeader>) {
    let header = header_of(header);
    field(out, "ClusterID", id(output, header.cluster_id));
    field(out, "MemberID", id(output, header.member_id));
    if header.revision > 0 || output.level == Level::V3_5 {
        field(out, "Revision", header.revision);
    }
    field(out, "RaftTerm", header.raft_term);
}

/// Formats a cluster or member ID.
pub(super) fn id(output: Output, id: u64) -> String {
    if output.has_hex_ids() { format!("{id:x}") } else { id.to_string() }
}

pub(super) fn lease_id(output: Output, id: i64) -> String {
    if output.has_hex_ids() { hex_id(id) } else { id.to_string() }
}

fn pair(out: &mut String, output: Output, prefix: &str, kv: &KeyValue) {
    field(out, &format!("{prefix}Key"), quote(&kv.key));
    field(out, &format!("{prefix}CreateRevision"), kv.create_revision);
    field(out, &format!("{prefix}ModRevision"), kv.mod_revision);
    field(out, &format!("{prefix}Version"), kv.version);
    field(out, &format!("{prefix}Value"), quote(&kv.value));
    field(out, &format!("{prefix}Lease"), lease_id(output, kv.lease));
}

pub(crate) fn health(all: &[Health]) -> String {
    let mut out = String::new();
    for one in all {
        field(&mut out, "Endpoint", quote(one.endpoint.as_bytes()));
        field(&mut out, "Health", one.healthy);
        field(&mut out, "Took", &one.took);
        field(&mut out, "Error", &one.error);
        out.push('\n');
    }
    out
}
