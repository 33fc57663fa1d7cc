//! Brings back a namespace of Kubernetes. Its objects lie under many prefixes and were deleted in
//! many revisions, after the namespace had been marked as terminating.

use bytes::Bytes;

use super::{Plan, Undo, UndoError, deletion, diff, earlier, search};
use etcd_archive::history::{Source, Target};
use etcd_base::types::range::KeyRange;
use etcd_proto::mvccpb::KeyValue;

/// `status.phase` of a namespace that is being deleted, in protobuf and in JSON.
const TERMINATING: [&[u8]; 2] = [b"\x0a\x0bTerminating", b"\"phase\":\"Terminating\""];

#[derive(Debug)]
pub(crate) struct Namespace {
    /// The API server's `--etcd-prefix`, with a slash at its end.
    pub(crate) root: Bytes,
    pub(crate) name: String,
}

impl Namespace {
    pub(crate) fn new(prefix: &[u8], name: &str) -> Self {
        let root = [prefix.strip_suffix(b"/").unwrap_or(prefix), b"/"].concat().into();
        Self { root, name: name.to_owned() }
    }

    /// The namespace whose own key this is, if the value shows it as terminating.
    pub(super) fn terminating(key: &[u8], value: &[u8]) -> Option<Self> {
        let (root, name) = str::from_utf8(key).ok()?.rsplit_once("/namespaces/")?;
        (!name.contains('/') && is_terminating(value)).then(|| Self::new(root.as_bytes(), name))
    }

    fn key(&self) -> Bytes {
        [&self.root, b"namespaces/".as_slice(), self.name.as_bytes()].concat().into()
    }

    /// Objects lie at `RESOURCE/NAMESPACE/NAME`, and those of custom resources below their group,
    /// which has a dot. Events are left out: they have leases, and tell of the past.
    fn holds(&self, key: &[u8]) -> bool {
        let Some(path) = key.strip_prefix(&*self.root) else { return false };
        let parts: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
        let own = self.name.as_bytes();
        match parts[..] {
            [b"namespaces", name] => name == own,
            [b"events", ..] => false,
            [resource, namespace, _] => namespace == own && !resource.contains(&b'.'),
            [_, _, namespace, _] => namespace == own,
            _ => false,
        }
    }

    /// Without a target, plans to revert to the last revision before the deletion began.
    pub(crate) async fn plan(
        &self,
        undo: &Undo,
        target: Option<Target>,
        archive: Option<&Source>,
    ) -> Result<Plan, UndoError> {
        let target = match target {
            Some(target) => target,
            None => Target::Revision(self.last_active_revision(undo).await?),
        };
        let earlier = earlier::at(undo, target, archive).await?;
        if earlier.keys.get(&self.key()).is_none_or(|own| is_terminating(&own.value)) {
            let name = self.name.clone();
            let revision = earlier.revision;
            return Err(UndoError::NamespaceNotActive { name, revision });
        }
        let mut plan = diff::plan(undo, earlier).await?;
        plan.changes.retain(|change| self.holds(&change.key));
        plan.left.retain(|(key, _)| self.holds(key));
        Ok(plan)
    }

    async fn last_active_revision(&self, undo: &Undo) -> Result<i64, UndoError> {
        let own =
            Undo { client: undo.client.clone(), range: KeyRange::Single(self.key()), ..*undo };
        let unknown = || UndoError::NamespaceNotInHistory { name: self.name.clone() };
        let read = async |revision| match read_key(&own, revision).await {
            Err(UndoError::Overtaken) => Err(unknown()),
            read => read,
        };
        let mut revision = own.header().await?.revision;
        let mut found = read(revision).await?;
        // A finalizer may hold up the deletion, so that the key still exists.
        if found.as_ref().is_none_or(|pair| !is_terminating(&pair.value)) {
            revision = match search::newest(&own, deletion::history_end(&own).await?).await {
                Ok(deletion) => deletion.revision - 1,
                Err(UndoError::NeverDeleted | UndoError::NoDeletionSince { .. }) => {
                    return Err(unknown());
                }
                Err(error) => return Err(error),
            };
            found = read(revision).await?;
        }
        // A value that the API server has encrypted does not show its phase.
        found.as_ref().filter(|pair| is_terminating(&pair.value)).ok_or_else(unknown)?;
        while let Some(pair) = found.filter(|pair| is_terminating(&pair.value)) {
            revision = pair.mod_revision - 1;
            found = read(revision).await?;
        }
        Ok(revision)
    }
}

async fn read_key(undo: &Undo, revision: i64) -> Result<Option<KeyValue>, UndoError> {
    let mut found = None;
    undo.scan(&undo.range, revision, |pair| found = Some(pair)).await?;
    Ok(found)
}

fn is_terminating(value: &[u8]) -> bool {
    TERMINATING.iter().any(|sign| value.windows(sign.len()).any(|window| window == *sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_holds_its_own_objects_and_no_others() {
        for (key, is_held) in [
            ("/registry/namespaces/shop", true),
            ("/registry/deployments/shop/web", true),
            ("/registry/services/specs/shop/web", true),
            ("/registry/example.com/carts/shop/first", true),
            ("/registry/namespaces/shop2", false),
            ("/registry/deployments/shop2/web", false),
            ("/registry/deployments/default/shop", false),
            ("/registry/clusterroles/shop", false),
            ("/registry/example.com/shop/first", false),
            ("/registry/events/shop/web.1", false),
            ("/registry2/deployments/shop/web", false),
        ] {
            for prefix in ["/registry", "/registry/"] {
                let namespace = Namespace::new(prefix.as_bytes(), "shop");
                assert_eq!(namespace.holds(key.as_bytes()), is_held, "{key}");
            }
        }
    }
}
