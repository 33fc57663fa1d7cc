//! A role with its stored form. The rolling hash covers that form after every grant, so it is edited
//! along with the role instead of being encoded again.

use std::ops::Range;

use prost::Message;

use etcd_proto::authpb::{Permission, Role};

#[derive(Clone, Debug)]
pub(super) struct StoredRole {
    role: Role,
    encoded: Vec<u8>,
    /// The bytes that each permission takes. They are the end of `encoded`.
    lengths: Vec<usize>,
    /// Whether the permissions ascend by key, which an imported file need not ensure.
    is_sorted: bool,
}

/// Replaces some adjacent permissions.
pub(super) struct Edit {
    replaced: Range<usize>,
    new: Vec<Permission>,
}

/// The bytes of one permission within a role.
fn encode(permission: &Permission) -> Vec<u8> {
    Role { key_permission: vec![permission.clone()], ..Role::default() }.encode_to_vec()
}

fn length(permission: &Permission) -> usize {
    encode(permission).len()
}

impl StoredRole {
    pub(super) fn new(role: Role) -> Self {
        Self {
            encoded: role.encode_to_vec(),
            lengths: role.key_permission.iter().map(length).collect(),
            is_sorted: role.key_permission.is_sorted_by_key(|one| &one.key),
            role,
        }
    }

    pub(super) fn role(&self) -> &Role {
        &self.role
    }

    pub(super) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// The positions at which a permission may begin with `key`.
    fn candidates(&self, key: &[u8]) -> Range<usize> {
        let all = &self.role.key_permission;
        if !self.is_sorted {
            return 0..all.len();
        }
        all.partition_point(|one| *one.key < *key)..all.partition_point(|one| *one.key <= *key)
    }

    /// Replaces the permission for the same keys, or adds one.
    pub(super) fn grant(&self, granted: &Permission) -> Edit {
        let all = &self.role.key_permission;
        let is_same =
            |at: &usize| all[*at].key == granted.key && all[*at].range_end == granted.range_end;
        let end = all.partition_point(|one| one.key <= granted.key);
        let replaced =
            self.candidates(&granted.key).find(is_same).map_or(end..end, |at| at..at + 1);
        Edit { replaced, new: vec![granted.clone()] }
    }

    /// `None` if the role has no permission for exactly these keys.
    pub(super) fn revoke(&self, key: &[u8], range_end: &[u8]) -> Option<Edit> {
        let replaced = self.candidates(key);
        let mut new = self.role.key_permission[replaced.clone()].to_vec();
        new.retain(|one| one.key != key || one.range_end != range_end);
        (new.len() < replaced.len()).then_some(Edit { replaced, new })
    }

    /// The length of the stored form after `edit`.
    pub(super) fn length_after(&self, edit: &Edit) -> usize {
        let removed: usize = self.lengths[edit.replaced.clone()].iter().sum();
        self.encoded.len() - removed + edit.new.iter().map(length).sum::<usize>()
    }

    pub(super) fn apply(&mut self, Edit { replaced, new }: Edit) {
        let end = self.encoded.len() - self.lengths[replaced.end..].iter().sum::<usize>();
        let start = end - self.lengths[replaced.clone()].iter().sum::<usize>();
        let parts: Vec<Vec<u8>> = new.iter().map(encode).collect();
        self.encoded.splice(start..end, parts.concat());
        self.lengths.splice(replaced.clone(), parts.iter().map(Vec::len));
        self.role.key_permission.splice(replaced, new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permission(random: &mut fastrand::Rng) -> Permission {
        let key = vec![random.u8(..4); 1 + 130 * random.usize(..2)].into();
        Permission {
            perm_type: random.i32(0..3),
            key,
            range_end: vec![9; random.usize(..3)].into(),
        }
    }

    /// The model is what earlier releases do. Their hashes must stay equal to ours.
    #[test]
    fn every_edit_gives_the_bytes_of_the_whole_role() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let imported = (0..seed % 6).map(|_| permission(&mut random)).collect();
            let mut model = Role { name: "r".into(), key_permission: imported };
            let mut stored = StoredRole::new(model.clone());
            for _ in 0..60 {
                let next = permission(&mut random);
                let is_same =
                    |one: &Permission| one.key == next.key && one.range_end == next.range_end;
                let all = &mut model.key_permission;
                let found = all.iter().position(is_same);
                let edit = if random.bool() {
                    match found {
                        Some(at) => all[at].perm_type = next.perm_type,
                        None => {
                            all.insert(all.partition_point(|one| one.key <= next.key), next.clone())
                        }
                    }
                    stored.grant(&next)
                } else {
                    all.retain(|one| !is_same(one));
                    let edit = stored.revoke(&next.key, &next.range_end);
                    assert_eq!(edit.is_some(), found.is_some(), "seed {seed}");
                    let Some(edit) = edit else { continue };
                    edit
                };
                assert_eq!(stored.length_after(&edit), model.encoded_len(), "seed {seed}");
                stored.apply(edit);
                assert_eq!(stored.role(), &model, "seed {seed}");
                assert_eq!(stored.encoded(), model.encode_to_vec(), "seed {seed}");
            }
        }
    }
}
