//! An ordered map from names whose copies share their nodes.
//!
//! Every change to users or roles publishes a new copy of the auth store. In this B-tree a copy
//! takes constant time, and a change copies only the nodes on its path. Nodes are dropped when they
//! are empty and never merged.

use std::sync::Arc;

/// Entries of a node above which it is split.
const MAX_ENTRIES: usize = 32;

type Entries<T> = Vec<(Arc<str>, T)>;

#[derive(Clone, Debug)]
pub(super) struct NameMap<V>(Arc<Node<V>>);

#[derive(Clone, Debug)]
enum Node<V> {
    Leaf(Entries<V>),
    /// Each child holds the names from its own up to the next. The first also holds all lower ones.
    Branch(Entries<NameMap<V>>),
}

impl<V> Default for NameMap<V> {
    fn default() -> Self {
        Self(Arc::new(Node::Leaf(Vec::new())))
    }
}

impl<V: Clone> NameMap<V> {
    pub(super) fn is_empty(&self) -> bool {
        matches!(&*self.0, Node::Leaf(entries) if entries.is_empty())
    }

    pub(super) fn get(&self, name: &str) -> Option<&V> {
        match &*self.0 {
            Node::Leaf(entries) => Some(&entries[search(entries, name).ok()?].1),
            Node::Branch(children) => children[child(children, name)].1.get(name),
        }
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        match Arc::make_mut(&mut self.0) {
            Node::Leaf(entries) => {
                let at = search(entries, name).ok()?;
                Some(&mut entries[at].1)
            }
            Node::Branch(children) => {
                let at = child(children, name);
                children[at].1.get_mut(name)
            }
        }
    }

    /// All names, ascending.
    pub(super) fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        match &*self.0 {
            Node::Leaf(entries) => Box::new(entries.iter().map(|(name, _)| &**name)),
            Node::Branch(children) => Box::new(children.iter().flat_map(|(_, map)| map.names())),
        }
    }

    /// Adds or replaces the value of a name.
    pub(super) fn insert(&mut self, name: &Arc<str>, value: V) {
        if let Some(upper) = self.insert_below(name, value) {
            let lower = (Arc::from(""), std::mem::take(self));
            self.0 = Arc::new(Node::Branch(vec![lower, upper]));
        }
    }

    /// Returns the upper half of this node if it had to be split.
    fn insert_below(&mut self, name: &Arc<str>, value: V) -> Option<(Arc<str>, Self)> {
        match Arc::make_mut(&mut self.0) {
            Node::Leaf(entries) => {
                match search(entries, name) {
                    Ok(at) => entries[at].1 = value,
                    Err(at) => entries.insert(at, (Arc::clone(name), value)),
                }
                Self::split(entries, Node::Leaf)
            }
            Node::Branch(children) => {
                let at = child(children, name);
                let upper = children[at].1.insert_below(name, value)?;
                children.insert(at + 1, upper);
                Self::split(children, Node::Branch)
            }
        }
    }

    fn split<T>(all: &mut Entries<T>, node: fn(Entries<T>) -> Node<V>) -> Option<(Arc<str>, Self)> {
        let upper = (all.len() > MAX_ENTRIES).then(|| all.split_off(MAX_ENTRIES / 2))?;
        all.shrink_to_fit();
        Some((Arc::clone(&upper.first()?.0), Self(Arc::new(node(upper)))))
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<V> {
        match Arc::make_mut(&mut self.0) {
            Node::Leaf(entries) => search(entries, name).ok().map(|at| entries.remove(at).1),
            Node::Branch(children) => {
                let at = child(children, name);
                let removed = children[at].1.remove(name);
                if children[at].1.is_empty() {
                    children.remove(at);
                }
                if let [(_, only)] = children.as_slice() {
                    *self = only.clone();
                }
                removed
            }
        }
    }
}

fn search<T>(entries: &[(Arc<str>, T)], name: &str) -> Result<usize, usize> {
    entries.binary_search_by(|(one, _)| (**one).cmp(name))
}

/// The position of the child that a name belongs to.
fn child<T>(children: &[(Arc<str>, T)], name: &str) -> usize {
    children[1..].partition_point(|(first, _)| **first <= *name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_copy_equals_a_btree_map_while_the_map_grows_and_shrinks() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut map = NameMap::default();
        let mut model = BTreeMap::new();
        let mut copies = Vec::new();
        for step in 0..40_000 {
            let name = random.u32(..2_000).to_string();
            if step % 20_000 < 4_000 {
                map.insert(&name.as_str().into(), step);
                model.insert(name, step);
            } else {
                assert_eq!(map.remove(&name), model.remove(&name));
            }
            if step % 1_000 == 0 {
                copies.push((map.clone(), model.clone()));
            }
        }
        for (map, model) in copies {
            assert_eq!(map.is_empty(), model.is_empty());
            assert!(map.names().eq(model.keys().map(String::as_str)));
            assert!(model.iter().all(|(name, value)| map.get(name) == Some(value)));
        }
    }

    #[test]
    fn a_change_copies_one_leaf_however_large_the_map_is() {
        let mut map = NameMap::default();
        let value = Arc::new(());
        (0..5_000).for_each(|number| map.insert(&number.to_string().into(), Arc::clone(&value)));
        let mut copy = map.clone();
        copy.remove("77");
        assert!(Arc::strong_count(&value) <= 5_000 + MAX_ENTRIES);
        assert!(map.get("77").is_some() && copy.get("77").is_none());
    }
}
