//! v2 node paths, and the v3 keys that store them.

use std::fmt;

use bytes::Bytes;

/// The prefix of the v3 keys that store v2 nodes.
const PREFIX: &str = "/_etcd/v2";

/// The components of a node's path; empty for the root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Path(Vec<String>);

impl Path {
    /// Normalizes like Go's `path.Clean`: drops empty components and `.`, and resolves `..`.
    pub(super) fn parse(text: &str) -> Self {
        let mut names = Vec::new();
        for name in text.split('/') {
            match name {
                "" | "." => {}
                ".." => drop(names.pop()),
                name => names.push(name.to_owned()),
            }
        }
        Self(names)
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
    pub(super) fn above(&self) -> impl DoubleEndedIterator<Item = Self> + '_ {
        (1..self.0.len()).map(|names| Self(self.0.iter().take(names).cloned().collect()))
    }

    pub(super) fn child(&self, name: String) -> Self {
        let names = self.0.iter().cloned().chain([name]);
        Self(names.collect())
    }

    pub(super) fn depth(&self) -> usize {
        self.0.len()
    }

    /// The components of the path relative to `top`; `None` if it is not below `top`.
    pub(super) fn from(&self, top: &Self) -> Option<&[String]> {
        self.0.strip_prefix(top.0.as_slice())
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
        self.0.iter().fold(PREFIX.to_owned(), |text, name| text + "/" + name)
    }
}

impl fmt::Display for Path {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_root() {
            return out.write_str("/");
        }
        self.0.iter().try_for_each(|name| write!(out, "/{name}"))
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
        assert_eq!(path.from(&Path::parse("a")), Some(["b c".to_owned()].as_slice()));
        assert_eq!(Path::parse("..").to_string(), "/");
        assert_eq!(Path::of_key(b"/_etcd/v20"), None);
    }
}
