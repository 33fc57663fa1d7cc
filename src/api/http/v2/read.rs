//! `GET /v2/keys`.

use std::collections::HashMap;

use prost::Message;

use super::Outcome;
use super::error::{Code, V2Error};
use super::event::{Event, Node, Stored};
use super::form::Form;
use super::limits::exceeded;
use super::path::{Path, is_hidden};
use super::store::Store;
use crate::backend::Backend;
use etcd_net::transport::Refusal;
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_state::v2::{NUMBERING_KEY, Numbering};

/// A listing is built, serialized and dropped recursively, so its depth takes stack.
const MAX_LISTED_LEVELS: usize = 1000;

/// The visible nodes by the path of their directory.
type Children<'a> = HashMap<&'a str, Vec<&'a Stored>>;

pub(super) fn numbering(backend: &Backend) -> Numbering {
    let request = RangeRequest { key: NUMBERING_KEY.into(), ..RangeRequest::default() };
    let stored = backend.disk.read(|| backend.reader.range(&request));
    let stored = stored.ok().and_then(|mut read| read.kvs.pop());
    stored.and_then(|kv| Numbering::decode(kv.value).ok()).unwrap_or_default()
}

impl Store {
    /// The offset between revisions and v2 indexes. It is read on each request, because a joining
    /// member receives it with a snapshot.
    pub(super) fn numbering(&self) -> Numbering {
        numbering(&self.backend)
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
        node.nodes = tree(path, &store.nodes(from, to, lookup.revision)?, form.recursive)?;
    }
    let event = Event { action: "get".into(), node: Some(node), prev: None };
    Ok(Outcome { is_new: false, index: lookup.revision, event })
}

/// The visible children of a directory, and with `recursive` their descendants.
fn tree(top: &Path, below: &[Stored], recursive: bool) -> Result<Vec<Node>, V2Error> {
    let mut children = Children::new();
    for stored in below {
        if let Some((dir, name)) = stored.path.as_str().rsplit_once('/')
            && !is_hidden(name)
            && (recursive || dir == top.as_str())
        {
            children.entry(dir).or_default().push(stored);
        }
    }
    take_subtree(&mut children, top, MAX_LISTED_LEVELS).ok_or_else(|| {
        let cause = format!(
            "the directory has more than {MAX_LISTED_LEVELS} levels; read it without recursive=true"
        );
        exceeded(Refusal::ResponseSize, cause)
    })
}

/// `None` if there are more than `levels` levels below `dir`.
fn take_subtree(children: &mut Children<'_>, dir: &Path, levels: usize) -> Option<Vec<Node>> {
    let own = children.remove(dir.as_str()).unwrap_or_default();
    let mut nodes = Vec::with_capacity(own.len());
    for stored in own {
        let levels_below = levels.checked_sub(1)?;
        let mut node = stored.to_node();
        if node.dir {
            node.nodes = take_subtree(children, &stored.path, levels_below)?;
        }
        nodes.push(node);
    }
    Some(nodes)
}

#[cfg(test)]
mod tests {
    use super::super::event::Record;
    use super::*;

    fn node(path: &str, dir: bool) -> Stored {
        Stored {
            path: Path::parse(path),
            record: Record { dir, ..Record::default() },
            modified: 1,
            lease: 0,
            numbering: Numbering::default(),
        }
    }

    #[test]
    fn a_listing_may_be_wide_and_has_a_max_depth() {
        let root = Path::default();
        let wide: Vec<_> = (0..100_000).map(|name| node(&name.to_string(), true)).collect();
        assert_eq!(tree(&root, &wide, true).unwrap().len(), wide.len());
        let mut deep: Vec<_> =
            (0..=MAX_LISTED_LEVELS).map(|above| node(&"/a".repeat(above + 1), true)).collect();
        assert_eq!(tree(&root, &deep, true).unwrap_err().code, Code::InvalidField);
        assert_eq!(tree(&root, &deep, false).unwrap().len(), 1);
        deep.pop();
        let json = serde_json::to_string(&tree(&root, &deep, true).unwrap()).unwrap();
        assert_eq!(json.matches('{').count(), MAX_LISTED_LEVELS);
    }

    #[test]
    fn directories_show_their_own_nodes_and_hide_some() {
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
        let flat = tree(&top, &below, false).unwrap();
        assert_eq!(keys(&flat), ["/t/a", "/t/a-b"]);
        assert!(flat[0].nodes.is_empty());
        assert_eq!(keys(&tree(&top, &below, true).unwrap()[0].nodes), ["/t/a/b"]);
    }
}
