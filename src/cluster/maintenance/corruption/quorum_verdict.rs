//! Decides by quorum which members are corrupt when hashes differ.

use std::collections::BTreeMap;

use etcd_base::types::ids::MemberId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemberHash {
    pub(super) member: MemberId,
    pub(super) hash: u64,
}

impl std::fmt::Display for MemberHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} holds {:016x}", self.member, self.hash)
    }
}

/// The verdict on hashes that were taken at the same index or revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// All hashes that could be compared are equal.
    Same,
    /// A quorum of the cluster has equal hashes, and these members (sorted) differ.
    Diverged(Vec<MemberId>),
    /// Hashes differ, and none has a quorum.
    Unclear,
}

/// Judges as etcd does: a hash shared by a quorum of all `members` is correct, even if some members
/// did not respond. Without such a quorum no member can be blamed.
pub(super) fn judge(held: &[MemberHash], members: usize) -> Verdict {
    let mut holders: BTreeMap<u64, usize> = BTreeMap::new();
    for one in held {
        *holders.entry(one.hash).or_default() += 1;
    }
    if holders.len() <= 1 {
        return Verdict::Same;
    }
    let quorum = members / 2 + 1;
    let Some((right, _)) = holders.iter().find(|(_, count)| **count >= quorum) else {
        return Verdict::Unclear;
    };
    let apart = held.iter().filter(|one| one.hash != *right);
    let mut apart: Vec<MemberId> = apart.map(|one| one.member).collect();
    apart.sort_unstable();
    Verdict::Diverged(apart)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Assigns the hashes, in order, to members with the IDs 1, 2, 3 and so on.
    fn held(hashes: &[u64]) -> Vec<MemberHash> {
        let member = |(position, hash): (usize, &u64)| MemberHash {
            member: MemberId(position as u64 + 1),
            hash: *hash,
        };
        hashes.iter().enumerate().map(member).collect()
    }

    #[test]
    fn members_that_differ_from_a_quorum_are_named() {
        let apart = |ids: &[u64]| Verdict::Diverged(ids.iter().copied().map(MemberId).collect());
        for (hashes, members, expected) in [
            (&[7][..], 3, Verdict::Same),
            (&[7, 7], 3, Verdict::Same),
            (&[7, 7, 8], 3, apart(&[3])),
            // The member that runs the check may itself be the one that differs.
            (&[8, 7, 7], 3, apart(&[1])),
            (&[7, 8, 9, 7, 7], 5, apart(&[2, 3])),
            (&[7, 8], 3, Verdict::Unclear),
            (&[7, 8], 2, Verdict::Unclear),
            (&[7, 8, 9], 3, Verdict::Unclear),
            (&[7, 7, 8, 8], 4, Verdict::Unclear),
            // Two equal hashes among three responses are no quorum of five members.
            (&[7, 7, 8], 5, Verdict::Unclear),
        ] {
            assert_eq!(judge(&held(hashes), members), expected, "{hashes:?} of {members}");
        }
    }
}
