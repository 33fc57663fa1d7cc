//! Reads the v2 store that the Go etcd keeps among its v3 keys under `--experimental-enable-v2v3`.
//! A node is the key `PREFIX/DEPTH/k/PATH`, and that of a directory ends in a slash.

use super::v2::{V2Content, V2Node};
use super::v2_writes::{below, to_text};
use crate::MigrationError;
use etcd_state::Reader;

pub(crate) fn read(reader: &Reader, prefix: &str) -> Result<V2Content, MigrationError> {
    // An index of that store is a revision less one.
    let mut content =
        V2Content { index: reader.revision() - 1, is_used: true, ..V2Content::default() };
    let prefix = format!("{prefix}/");
    for kv in reader.range(&below(prefix.as_bytes()))?.kvs {
        let key = to_text(&kv.key);
        let parts = key.strip_prefix(&prefix).and_then(|rest| rest.split_once("/k/"));
        let Some((_, path)) = parts.filter(|(depth, _)| depth.parse::<u16>().is_ok()) else {
            continue;
        };
        content.auth.enabled |= path == "/2/enabled" && kv.value == "true";
        let Some(path) = path.strip_prefix("/1/").filter(|path| !path.is_empty()) else { continue };
        let directory = V2Node {
            value: None,
            created: kv.create_revision - 1,
            modified: kv.mod_revision - 1,
            expires: 0,
        };
        for (end, _) in path.match_indices('/') {
            content.nodes.entry(format!("/{}", &path[..end])).or_insert_with(|| directory.clone());
        }
        if !path.ends_with('/') {
            content.nodes.insert(format!("/{path}"), V2Node { value: Some(kv.value), ..directory });
        }
    }
    Ok(content)
}
