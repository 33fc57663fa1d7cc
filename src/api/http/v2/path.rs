//! v2 node paths, and the v3 keys that store them.

use std::fmt;

use bytes::Bytes;

/// The prefix of the v3 keys that store v2 nodes.
const PREFIX: &str = "/_etcd/v2";

/// A node's path, with a slash before each component; empty for the root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Path(String);

impl Path {
    /// Normalizes like Go's `path.Clean`: drops empty components and `.`, and resolves `..`.
    pub(super) fn parse(text: &str) -> Self {
        let mut names = Vec::new();
        for name in text.split('/') {
            match name {
                "" | "." => {}
                ".." => drop(names.pop()),
                name => names.push(name),
            }
        }
        Self(names.into_iter().flat_map(|name| ["/", name]).collect())
    }

    /// The path stored under a v3 key; `None` for a key outside the v2 prefix.
    pub(super) fn of_key(key: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(key).ok()?.strip_prefix(PREFIX)?;
        text.starts_with('/').then(|| Self::parse(text))
    }

    pub(super) fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// The ancestors of the path, topmost first, without the root.
    pub(super) fn above(&self) -> impl Iterator<Item = Self> + '_ {
        self.ancestor_lengths().map(|length| Self(self.0.split_at(length).0.to_owned()))
    }

    fn ancestor_lengths(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.match_indices('/').skip(1).map(|(position, _)| position)
    }

    pub(super) fn key_bytes_with_ancestors(&self) -> usize {
        self.ancestor_lengths().chain([self.0.len()]).map(|length| PREFIX.len() + length).sum()
    }

    pub(super) fn child(&self, name: &str) -> Self {
        Self(format!("{}/{name}", self.0))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn depth(&self) -> usize {
        self.0.matches('/').count()
    }

    /// The components of the path relative to `top`; `None` if it is not below `top`.
    pub(super) fn from(&self, top: &Self) -> Option<Vec<&str>> {
        let mut names = self.0.strip_prefix(top.as_str())?.split('/');
        names.next()?.is_empty().then(|| names.collect())
    }

    pub(super) fn key(&self) -> Bytes {
        Bytes::from(self.text())
    }

    /// The v3 key range that stores all descendants of this v2 path.
    pub(super) fn below(&self) -> (Bytes, Bytes) {
        let text = self.text();
        (Bytes::from(format!("{text}/")), Bytes::from(format!("{text}0")))
    }

    fn text(&self) -> String {
        [PREFIX, self.as_str()].concat()
    }
}

impl fmt::Display for Path {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if self.is_root() { "/" } else { self.as_str() })
    }
}

/// Whether directory listings omit a node of this name.
pub(super) fn is_hidden(name: &str) -> bool {
    name.starts_with('_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_and_found_again_by_their_keys() {
        let path = Path::parse("//a/./x/../b c/");
        assert_eq!(path.to_string(), "/a/b c");
        assert_eq!(Path::of_key(&path.key()), Some(path.clone()));
        assert_eq!(path.above().map(|path| path.to_string()).collect::<Vec<_>>(), ["/a"]);
        assert_eq!(path.from(&Path::parse("a")), Some(vec!["b c"]));
        assert_eq!(path.from(&path), Some(Vec::new()));
        assert_eq!(path.from(&Path::parse("a/b")), None);
        assert_eq!(path.key_bytes_with_ancestors(), "/_etcd/v2/a/_etcd/v2/a/b c".len());
        assert_eq!(Path::parse("..").to_string(), "/");
        assert_eq!(Path::of_key(b"/_etcd/v20"), None);
    }
}
