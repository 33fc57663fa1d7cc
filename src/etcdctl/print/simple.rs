//! The `simple` output format: one item per line.

use crate::print::{Health, KvResponse, Output};
use etcd_proto::mvccpb::KeyValue;

pub(crate) fn render(output: Output, response: &KvResponse<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    // `--print-value-only` applies to `get` alone.
    let whole = Output { value_only: false, ..output };
    match response {
        KvResponse::Get(response) => response.kvs.iter().for_each(|kv| pair(&mut out, output, kv)),
        KvResponse::Put(response) => {
            line(&mut out, b"OK");
            response.prev_kv.iter().for_each(|kv| pair(&mut out, whole, kv));
        }
        KvResponse::Del(response) => {
            line(&mut out, response.deleted.to_string().as_bytes());
            response.prev_kvs.iter().for_each(|kv| pair(&mut out, whole, kv));
        }
        KvResponse::Txn(response) => {
            line(&mut out, if response.succeeded { b"SUCCESS" } else { b"FAILURE" });
            for inner in KvResponse::inner(response) {
                out.push(b'\n');
                out.extend(render(whole, &inner));
            }
        }
        KvResponse::Watch(response) => {
            for event in &response.events {
                line(&mut out, event.r#type().as_str_name().as_bytes());
                event.prev_kv.iter().for_each(|kv| pair(&mut out, whole, kv));
                event.kv.iter().for_each(|kv| pair(&mut out, whole, kv));
            }
        }
    }
    out
}

fn pair(out: &mut Vec<u8>, output: Output, kv: &KeyValue) {
    for part in [(!output.value_only).then_some(&kv.key), Some(&kv.value)].into_iter().flatten() {
        if output.hex {
            let text: String = part.iter().map(|byte| format!("\\x{byte:02x}")).collect();
            line(out, text.as_bytes());
        } else {
            line(out, part);
        }
    }
}

fn line(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(text);
    out.push(b'\n');
}

/// Prints healthy endpoints only; the command reports the others on standard error.
pub(crate) fn health(all: &[Health]) -> String {
    all.iter()
        .filter(|one| one.healthy)
        .map(|one| {
            let endpoint = &one.endpoint;
            let took = &one.took;
            format!("{endpoint} is healthy: successfully committed proposal: took = {took}\n")
        })
        .collect()
}
