//! `GET /v2/keys`.

use prost::Message;

use super::Outcome;
use super::error::{Code, V2Error};
use super::event::{Event, Node, Stored};
use super::form::Form;
use super::path::{Path, is_hidden};
use super::store::Store;
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_state::Reader;
use etcd_state::v2::{NUMBERING_KEY, Numbering};

pub(super) fn numbering(reader: &Reader) -> Numbering {
    let request = RangeRequest { key: NUMBERING_KEY.into(), ..RangeRequest::default() };
    let stored = reader.range(&request).ok().and_then(|mut read| read.kvs.pop());
    stored.and_then(|kv| Numbering::decode(kv.value).ok()).unwrap_or_default()
}

impl Store {
    /// The offset between revisions and v2 indexes. It is read on each request, because a joining
    /// member receives it with a snapshot.
    pub(super) fn numbering(&self) -> Numbering {
        numbering(&self.backend.reader)
    }
}

pub(super) async fn get(store: &Store, path: &Path, form: &Form) -> Result<Outcome, V2Error> {
    if form.quorum {
        let limit = store.backend.request_timeout();
        let confirmed = tokio::time::timeout(limit, store.backend.linear.read_index()).await;
        if !matches!(confirmed, Ok(Ok(_))) {
            return Err(V2Error::new(Code::DuringElection, "no quorum confirmed the leader"));
        }
    }
    let lookup = store.lookup(path)?;
    if let Some(missing) = lookup.missing {
        return Err(V2Error::new(Code::KeyNotFound, missing));
    }
    let mut node = match &lookup.node {
        Some(node) => node.to_node(),
        None => Node { dir: true, ..Node::default() },
    };
    if node.dir {
        let (from, to) = path.below();
        node.nodes = tree(path, &store.nodes(from, to, lookup.revision)?, form.recursive);
    }
    let event = Event { action: "get".into(), node: Some(node), prev: None };
    Ok(Outcome { is_new: false, index: lookup.revision, event })
}

/// The visible children of a directory, and with `recursive` their descendants.
fn tree(top: &Path, below: &[Stored], recursive: bool) -> Vec<Node> {
    let own = below.iter().filter(|node| match node.path.from(top) {
        Some([name]) => !is_hidden(name),
        _ => false,
    });
    let mut nodes: Vec<Node> = Vec::new();
    for stored in own {
        let mut node = stored.to_node();
        if recursive && node.dir {
            let theirs: Vec<Stored> = below
                .iter()
                .filter(|other| {
                    other.path.from(&stored.path).is_some_and(|names| !names.is_empty())
                })
                .cloned()
                .collect();
            node.nodes = tree(&stored.path, &theirs, true);
        }
        nodes.push(node);
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::super::event::Record;
    use super::*;

    #[test]
    fn directories_show_their_own_nodes_and_hide_some() {
        let node = |path: &str, dir| Stored {
            path: Path::parse(path),
            record: Record { dir, ..Record::default() },
            modified: 1,
            lease: 0,
            numbering: Numbering::default(),
        };
        let below = [
            node("t/_config", true),
            node("t/_config/size", false),
            node("t/a", true),
            node("t/a-b", false),
            node("t/a/b", false),
        ];
        let top = Path::parse("t");
        let keys = |nodes: &[Node]| -> Vec<String> {
            nodes.iter().filter_map(|node| node.key.clone()).collect()
        };
        let flat = tree(&top, &below, false);
        assert_eq!(keys(&flat), ["/t/a", "/t/a-b"]);
        assert!(flat[0].nodes.is_empty());
        assert_eq!(keys(&tree(&top, &below, true)[0].nodes), ["/t/a/b"]);
    }
}
