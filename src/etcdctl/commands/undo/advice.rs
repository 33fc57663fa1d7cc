//! The further `undo` commands that this one advises, ready to paste.

use crate::session::advised_flags;
use crate::undo::Namespace;
use crate::undo::older::OlderDeletion;
use etcd_base::args::Values;
use etcd_base::types::shell::shell_word;

pub(super) struct Advice<'a> {
    prefix: &'a [u8],
    /// The flags that the next command must repeat.
    flags: Vec<String>,
}

impl<'a> Advice<'a> {
    pub(super) fn new(prefix: &'a [u8], typed: &Values, resolved: &Values) -> Self {
        let mut flags = advised_flags::repeated(typed, resolved);
        flags.extend(typed.get(&super::YES).then(|| "--yes".to_owned()));
        Self { prefix, flags }
    }

    pub(super) fn for_deletion(&self, deletion: &OlderDeletion) -> String {
        match &deletion.namespace {
            Some(namespace) => self.for_namespace(namespace),
            None => self.command(self.prefix, format!("--deletion={}", deletion.revision)),
        }
    }

    pub(super) fn for_namespace(&self, namespace: &Namespace) -> String {
        let flag = format!("--kubernetes-namespace {}", shell_word(&namespace.name));
        self.command(&namespace.root, flag)
    }

    fn command(&self, prefix: &[u8], flag: String) -> String {
        let flags = [&[flag], self.flags.as_slice()].concat().join(" ");
        match prefix {
            [] => format!("etcdctl undo --all-keys {flags}"),
            [b'-', ..] => format!("etcdctl undo {flags} -- {}", prefix_word(prefix)),
            _ => format!("etcdctl undo {} {flags}", prefix_word(prefix)),
        }
    }
}

/// A prefix need not be UTF-8.
fn prefix_word(prefix: &[u8]) -> String {
    str::from_utf8(prefix).map_or_else(|_| format!("$'{}'", prefix.escape_ascii()), shell_word)
}
