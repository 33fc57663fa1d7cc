//! The sealed backup keys of the members, with which their master keys open the archive. They are
//! small and never deleted.

use super::ArchiveError;
use super::names::SEALED_KEYS;
use super::store::Store;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_snapshot::backup_key::SealedKey;
use etcd_snapshot::blocking;
use etcd_snapshot::encryption::Identities;

/// Stores those of `keys` that the archive lacks.
pub(super) async fn save(store: &Store, keys: &[String]) -> Result<(), ArchiveError> {
    let stored = store.objects(SEALED_KEYS).await?;
    for sealed in keys {
        let object = (hex(&sha256(sealed.as_bytes())), sealed.len() as u64);
        if !stored.contains(&object) {
            store.put(&format!("{SEALED_KEYS}/{}", object.0), sealed.clone().into()).await?;
        }
    }
    Ok(())
}

/// The `given` keys, and those that their master keys open in the archive.
pub(super) async fn unseal(store: &Store, given: &Identities) -> Result<Identities, ArchiveError> {
    store.check().await?;
    let mut keys = Vec::new();
    for (name, _) in store.objects(SEALED_KEYS).await? {
        let object = store.get(&format!("{SEALED_KEYS}/{name}")).await?.unwrap_or_default();
        // Another key may open the same objects, so a damaged one is no error yet.
        keys.extend(str::from_utf8(&object).ok().and_then(SealedKey::parse));
    }
    let mut identities = given.clone();
    Ok(blocking(move || {
        for sealed in &keys {
            identities.unseal(sealed);
        }
        identities
    })
    .await)
}
