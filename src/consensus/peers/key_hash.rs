//! When two members' hashes over all keys (`HashKV`) can be compared.

use std::time::Duration;

use etcd_proto::peer::KvHashAnswer;
use etcd_state::Hash;

/// Enough to read the largest store that etcd recommends.
pub const HASH_KV_TIMEOUT: Duration = Duration::from_secs(120);

/// The peer's hash, or the reason why it does not cover the same records as `ours`.
pub fn comparable_keys(ours: &Hash, response: &KvHashAnswer) -> Result<u32, String> {
    if response.unknown {
        let revision = ours.revision;
        return Err(format!("the peer has not reached revision {revision}, or has compacted it"));
    }
    if response.compacted != ours.compacted {
        let theirs = response.compacted;
        let ours = ours.compacted;
        return Err(format!(
            "the peer is compacted at revision {theirs}, but this member is compacted at revision \
             {ours}"
        ));
    }
    if response.v2_trimmed != ours.v2_trimmed {
        let theirs = response.v2_trimmed;
        let ours = ours.v2_trimmed;
        return Err(format!(
            "the peer's v2 history begins at revision {theirs}, but this member's v2 history \
             begins at revision {ours}"
        ));
    }
    Ok(response.hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_of_different_records_are_not_compared() {
        let ours = Hash { hash: 5, compacted: 2, v2_trimmed: 0, revision: 7, current: 8 };
        let response = KvHashAnswer { unknown: false, hash: 6, compacted: 2, v2_trimmed: 0 };
        assert_eq!(comparable_keys(&ours, &response), Ok(6));
        assert!(comparable_keys(&ours, &KvHashAnswer { compacted: -1, ..response }).is_err());
        assert!(comparable_keys(&ours, &KvHashAnswer { v2_trimmed: 4, ..response }).is_err());
        assert!(comparable_keys(&ours, &KvHashAnswer { unknown: true, ..response }).is_err());
    }
}
