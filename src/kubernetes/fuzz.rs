//! The fuzz target for the copy of the CAs on a pod's volume.

use crate::ca_copy::CaCopy;
use etcd_base::types::fuzz::in_temp_dir;
use etcd_storage::encryption::MasterKeys;

pub fn ca_copy(bytes: &[u8]) {
    in_temp_dir(|dir| {
        let copy = CaCopy { path: dir.join("cas"), keys: MasterKeys::default() };
        if std::fs::write(&copy.path, bytes).is_ok() {
            let _ = copy.read();
        }
    });
}
