//! The copy of the CAs on a pod's volume, from which an emptied Secret is filled again.
//!
//! To keep the copy in a second Secret, the pods would need permission to create arbitrary Secrets.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::cas::{Outcome, Texts};
use etcd_base::files::{self, Access, Replacement};
use etcd_lifecycle::CopyStamp;
use etcd_storage::encryption::{Cipher, MasterKeys, WrappedKey};

const CONTEXT: &[u8] = b"cas";

/// The bytes are in base64.
#[derive(Serialize, Deserialize)]
struct Stored {
    /// With encryption at rest: the ID of the master key, and the wrapped key of `entries`.
    key: Option<(String, String)>,
    entries: String,
    /// Milliseconds since 1970. A copy without it is as old as its file.
    time: Option<u64>,
    #[serde(default)]
    replicas: u32,
}

/// Its methods block.
#[derive(Clone)]
pub(crate) struct CaCopy {
    pub(crate) path: PathBuf,
    pub(crate) keys: MasterKeys,
}

impl CaCopy {
    /// Empty if there is no copy.
    pub(crate) fn read(&self) -> Outcome<(Texts, CopyStamp)> {
        let stored: Stored = match files::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Default::default()),
            bytes => serde_json::from_slice(&bytes?)?,
        };
        let mut entries = Zeroizing::new(STANDARD.decode(stored.entries)?);
        if let Some((master_id, bytes)) = stored.key {
            let wrapped = WrappedKey { master_id, bytes: STANDARD.decode(bytes)? };
            let key = self.keys.all().find_map(|master| master.unwrap_key(&wrapped).transpose());
            let key = key.ok_or(
                "the copy of the CA keys on this pod's volume cannot be decrypted: the required \
                 master key is in neither --encryption-key nor --encryption-old-keys",
            )??;
            entries = Cipher::new(&key)?.decrypt(CONTEXT, &entries)?.into();
        }
        let texts: BTreeMap<String, String> = serde_json::from_slice(&entries)?;
        let time = match stored.time {
            Some(time) => time,
            None => self
                .path
                .metadata()?
                .modified()?
                .duration_since(UNIX_EPOCH)?
                .as_millis()
                .try_into()?,
        };
        let texts = texts.into_iter().map(|(name, text)| (name, text.into())).collect();
        Ok((texts, CopyStamp { time, replicas: stored.replicas }))
    }

    pub(crate) fn write(&self, cas: &Texts, stamp: CopyStamp) -> Outcome<()> {
        let texts: BTreeMap<_, _> = cas.iter().map(|(name, text)| (name, text.as_str())).collect();
        let mut entries = Zeroizing::new(serde_json::to_vec(&texts)?);
        let mut key = None;
        if let Some(master) = &self.keys.current {
            let (cipher, data_key) = Cipher::generate()?;
            let wrapped = master.wrap(&data_key)?;
            key = Some((wrapped.master_id, STANDARD.encode(wrapped.bytes)));
            entries = cipher.encrypt(CONTEXT, &entries)?.into();
        }
        let entries = STANDARD.encode(&*entries);
        let stored = Stored { key, entries, time: Some(stamp.time), replicas: stamp.replicas };
        let contents = serde_json::to_vec(&stored)?;
        let file = Replacement {
            path: &self.path,
            temporary: self.path.with_extension("cas.tmp"),
            contents: &contents,
            access: Access::Masked(0o600),
        };
        Ok(files::replace(&[file], |_| ()).map_err(|error| error.source)?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_released_copy_is_read_and_is_as_old_as_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let copy = CaCopy { path: dir.path().join("etcd-0.cas"), keys: MasterKeys::default() };
        fs::write(&copy.path, include_bytes!("../../tests/released/kubernetes/etcd-0.cas"))
            .unwrap();
        File::open(&copy.path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(7)).unwrap();
        let names = ["client-ca.crt", "client-ca.key", "peer-ca.crt", "peer-ca.key"];
        let cas =
            Texts::from(names.map(|name| (name.to_owned(), format!("text of {name}\n").into())));
        assert_eq!(copy.read().unwrap(), (cas.clone(), CopyStamp { time: 7000, replicas: 0 }));

        let stamp = CopyStamp { time: 9, replicas: 3 };
        copy.write(&cas, stamp).unwrap();
        assert_eq!(copy.read().unwrap(), (cas, stamp));
    }
}
