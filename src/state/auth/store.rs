//! The auth store: users, roles and each user's effective permissions.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use prost::Message;

use super::name_map::NameMap;
use super::range_permissions::Intervals;
use super::stored_role::{Edit, StoredRole};
use super::{Caller, ROOT, ReadAccess};
use crate::error::ApplyError;
use crate::persistence::changes::Changes;
use etcd_base::types::range::KeyRange;
use etcd_proto::authpb::permission::Type;
use etcd_proto::authpb::{Permission, Role, User};
use etcd_storage::engine::Space;

/// The auth revision of a store that never had users or roles.
const FIRST_REVISION: u64 = 1;
/// Limit on the total size of users and roles, which live in memory.
const MAX_BYTES: usize = 32 << 20;

/// Maximum length of a user or role name, the same as in etcd's store. The name is part of a
/// storage key, and fjall panics on keys of 64 KiB.
const MAX_NAME_BYTES: usize = 32 << 10;

/// Storage keys of the enabled flag and of the auth revision.
const ENABLED_KEY: &[u8] = b"enabled";
const REVISION_KEY: &[u8] = b"revision";
/// Storage key prefixes of users and roles.
const USER: &str = "u/";
const ROLE: &str = "r/";

/// Users, roles and whether authentication is enabled. Readers get an immutable copy.
#[derive(Clone, Debug)]
pub struct Auth {
    pub(super) enabled: bool,
    revision: u64,
    users: NameMap<Arc<UserEntry>>,
    roles: NameMap<Arc<StoredRole>>,
    /// The users of each role, so that a change to a role does not visit all others.
    holders: NameMap<NameMap<()>>,
    /// Total encoded size of all users and roles.
    bytes: usize,
}

/// A user and its merged permissions, computed on first use and reset when the user or one of its
/// roles changes.
#[derive(Debug)]
struct UserEntry {
    user: User,
    permissions: OnceLock<RangePermissions>,
}

/// The key ranges that a user may read and write, merged over all its roles.
#[derive(Debug)]
pub(crate) struct RangePermissions {
    read: Arc<Intervals>,
    write: Intervals,
}

/// A caller's access to keys: unrestricted, or limited to what its roles grant.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyAccess<'a> {
    All,
    Some(&'a RangePermissions),
}

impl KeyAccess<'_> {
    pub(crate) fn may_read(self, key: &[u8], range_end: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Some(permissions) => permissions.read.cover(key, range_end),
        }
    }

    pub(crate) fn may_write(self, key: &[u8], range_end: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Some(permissions) => permissions.write.cover(key, range_end),
        }
    }
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: FIRST_REVISION,
            users: NameMap::default(),
            roles: NameMap::default(),
            holders: NameMap::default(),
            bytes: 0,
        }
    }
}

impl Auth {
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// The auth revision, which every change to users or roles increments.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(|entry| &entry.user)
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(|stored| stored.role())
    }

    /// The names of all users, ascending.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.users.names()
    }

    /// The names of all roles, ascending.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.names()
    }

    pub(crate) fn has_role(&self, caller: &Caller, role: &str) -> bool {
        let user = caller.name().and_then(|name| self.user(name));
        user.is_some_and(|user| holds(user, role))
    }

    /// Checks that the caller is a member or has the root role.
    pub(crate) fn check_root(&self, caller: &Caller) -> Result<(), ApplyError> {
        let name = match caller {
            Caller::Member | Caller::Administrator(_) => return Ok(()),
            Caller::User { name, .. } if !name.is_empty() => name,
            Caller::User { .. } | Caller::Nobody => return Err(ApplyError::UserEmpty),
        };
        let user = self.user(name).ok_or(ApplyError::UserNotFound)?;
        if holds(user, ROOT) { Ok(()) } else { Err(ApplyError::PermissionDenied) }
    }

    /// Resolves a caller's access to keys. Fails if it has not logged in, or did so before the last
    /// change to users or roles.
    pub(crate) fn key_access(&self, caller: &Caller) -> Result<KeyAccess<'_>, ApplyError> {
        let (name, revision) = match caller {
            Caller::Member | Caller::Administrator(_) => return Ok(KeyAccess::All),
            Caller::Nobody => return Err(ApplyError::UserEmpty),
            Caller::User { name, revision } => (name, *revision),
        };
        if revision < self.revision {
            return Err(ApplyError::AuthOldRevision);
        }
        let entry = self.users.get(name.as_ref()).ok_or(ApplyError::PermissionDenied)?;
        if holds(&entry.user, ROOT) {
            return Ok(KeyAccess::All);
        }
        Ok(KeyAccess::Some(entry.permissions.get_or_init(|| self.permissions(&entry.user))))
    }

    /// The keys that a caller may read, as ascending and disjoint ranges.
    pub fn readable(&self, caller: &Caller) -> Result<Vec<KeyRange>, ApplyError> {
        let access = if self.enabled { self.key_access(caller)? } else { KeyAccess::All };
        Ok(match access {
            KeyAccess::All => vec![KeyRange::From(Bytes::new())],
            KeyAccess::Some(permissions) => permissions.read.ranges(),
        })
    }

    /// What `user` may read now, whenever it has logged in. `None` is a caller without a user.
    pub fn read_access(&self, user: Option<&Arc<str>>) -> ReadAccess {
        if !self.enabled {
            return ReadAccess::default();
        }
        let named = |name| Caller::User { name: Arc::clone(name), revision: self.revision };
        match self.key_access(&user.map_or(Caller::Nobody, named)) {
            Ok(KeyAccess::All) => ReadAccess::default(),
            Ok(KeyAccess::Some(keys)) => ReadAccess::limited_to(Arc::clone(&keys.read)),
            Err(_) => ReadAccess::nothing(),
        }
    }

    fn permissions(&self, user: &User) -> RangePermissions {
        let granted = |wanted: [Type; 2]| {
            // Compare raw numbers: prost maps an unknown permission type to the first variant,
            // which would grant read access.
            let wanted = wanted.map(i32::from);
            let roles = user.roles.iter().filter_map(|name| self.role(name));
            let all = roles.flat_map(|role| &role.key_permission);
            let some = all.filter(|one: &&Permission| wanted.contains(&one.perm_type));
            Intervals::union(some.map(|one| (&one.key, &one.range_end)))
        };
        RangePermissions {
            read: Arc::new(granted([Type::Read, Type::Readwrite])),
            write: granted([Type::Write, Type::Readwrite]),
        }
    }

    /// Inserts or replaces a user and stages it for storage. Fails if a size limit is exceeded.
    pub(super) fn put_user(&mut self, user: User, changes: &mut Changes) -> Result<(), ApplyError> {
        let name = name(&user.name);
        let key = format!("{USER}{name}");
        let value = user.encode_to_vec();
        if name.len() > MAX_NAME_BYTES {
            return Err(ApplyError::NameTooLong);
        }
        let before = self.users.get(&name).map(|entry| key.len() + entry.user.encoded_len());
        self.reserve_bytes(before, key.len() + value.len())?;
        changes.put(Space::Auth, key.as_bytes(), &value);
        self.insert_user(&name, user);
        Ok(())
    }

    /// Adds or replaces a user, without cached permissions.
    fn insert_user(&mut self, name: &str, user: User) {
        let before = self.users.get(name).cloned();
        let name = Arc::<str>::from(name);
        let held = before.as_ref().map_or(&[][..], |entry| &entry.user.roles);
        for role in held.iter().filter(|role| !holds(&user, role)) {
            self.remove_holder(role, &name);
        }
        for role in user.roles.iter().filter(|role| held.binary_search(role).is_err()) {
            let mut holders = self.holders.remove(role).unwrap_or_default();
            holders.insert(&name, ());
            self.holders.insert(&role.as_str().into(), holders);
        }
        self.users.insert(&name, Arc::new(UserEntry { user, permissions: OnceLock::new() }));
    }

    fn remove_holder(&mut self, role: &str, user: &str) {
        let Some(mut holders) = self.holders.remove(role) else { return };
        holders.remove(user);
        if !holders.is_empty() {
            self.holders.insert(&role.into(), holders);
        }
    }

    /// Copies of the users that have a role, ascending by name.
    fn users_with(&self, role: &str) -> Vec<User> {
        let names = self.holders.get(role).into_iter().flat_map(NameMap::names);
        names.filter_map(|name| self.user(name)).filter(|user| holds(user, role)).cloned().collect()
    }

    /// Removes a user and stages the deletion. Returns whether the user existed.
    pub(super) fn remove_user(&mut self, name: &str, changes: &mut Changes) -> bool {
        let Some(entry) = self.users.remove(name) else { return false };
        entry.user.roles.iter().for_each(|role| self.remove_holder(role, name));
        let key = format!("{USER}{name}");
        self.bytes = self.bytes.saturating_sub(key.len() + entry.user.encoded_len());
        changes.delete(Space::Auth, key.as_bytes());
        true
    }

    /// Inserts or replaces a role and stages it for storage. Fails if a size limit is exceeded.
    pub(super) fn put_role(&mut self, role: Role, changes: &mut Changes) -> Result<(), ApplyError> {
        let name = name(&role.name);
        let key = format!("{ROLE}{name}");
        let role = StoredRole::new(role);
        let value = role.encoded();
        if name.len() > MAX_NAME_BYTES {
            return Err(ApplyError::NameTooLong);
        }
        let before = self.roles.get(&name).map(|role| key.len() + role.encoded().len());
        self.reserve_bytes(before, key.len() + value.len())?;
        changes.put(Space::Auth, key.as_bytes(), value);
        self.roles.insert(&name.as_str().into(), Arc::new(role));
        self.reset_permissions(&name);
        Ok(())
    }

    /// Changes the permissions of a role and stages it for storage. A failure changes nothing.
    pub(super) fn edit_role(
        &mut self,
        name: &str,
        changes: &mut Changes,
        plan: impl FnOnce(&StoredRole) -> Result<Edit, ApplyError>,
    ) -> Result<(), ApplyError> {
        let role = self.roles.get(name).ok_or(ApplyError::RoleNotFound)?;
        let edit = plan(role)?;
        let before = role.encoded().len();
        let after = role.length_after(&edit);
        self.reserve_bytes(Some(before), after)?;
        let role = Arc::make_mut(self.roles.get_mut(name).ok_or(ApplyError::RoleNotFound)?);
        role.apply(edit);
        changes.put(Space::Auth, format!("{ROLE}{name}").as_bytes(), role.encoded());
        self.reset_permissions(name);
        Ok(())
    }

    /// Removes a role, revokes it from all users and stages the changes. Returns whether the role
    /// existed.
    pub(super) fn remove_role(&mut self, name: &str, changes: &mut Changes) -> bool {
        let Some(role) = self.roles.remove(name) else { return false };
        let key = format!("{ROLE}{name}");
        self.bytes = self.bytes.saturating_sub(key.len() + role.encoded().len());
        changes.delete(Space::Auth, key.as_bytes());
        for mut user in self.users_with(name) {
            user.roles.retain(|role| role != name);
            // Revoking a role only shrinks the user, so the auth store's size limit holds.
            let _ = self.put_user(user, changes);
        }
        true
    }

    /// Drops the cached permissions of every user with this role.
    fn reset_permissions(&mut self, role: &str) {
        for user in self.users_with(role) {
            self.insert_user(&name(&user.name), user);
        }
    }

    /// Sets the enabled flag and stages it for storage.
    pub(super) fn set_enabled(&mut self, enabled: bool, changes: &mut Changes) {
        self.enabled = enabled;
        changes.put(Space::Auth, ENABLED_KEY, &[u8::from(enabled)]);
    }

    /// Increments the auth revision and stages it for storage.
    pub(super) fn bump_revision(&mut self, changes: &mut Changes) {
        self.revision += 1;
        changes.put(Space::Auth, REVISION_KEY, &self.revision.to_be_bytes());
    }

    /// Replaces the auth revision. That stays out of the hashes, because stored hashes omit it.
    pub(crate) fn set_revision(&mut self, revision: u64, changes: &mut Changes) {
        self.revision = revision;
        changes.unhashed_batch().put(Space::Auth, REVISION_KEY, &revision.to_be_bytes());
    }

    /// Fills an empty auth store with imported users and roles and stages them. Fails if a size
    /// limit is exceeded.
    pub(crate) fn import(
        &mut self,
        users: &[User],
        roles: &[Role],
        enabled: bool,
        revision: u64,
        changes: &mut Changes,
    ) -> Result<(), ApplyError> {
        roles.iter().try_for_each(|role| self.put_role(role.clone(), changes))?;
        users.iter().try_for_each(|user| self.put_user(user.clone(), changes))?;
        self.set_enabled(enabled, changes);
        self.revision = revision.max(FIRST_REVISION);
        changes.put(Space::Auth, REVISION_KEY, &self.revision.to_be_bytes());
        Ok(())
    }

    fn reserve_bytes(&mut self, before: Option<usize>, now: usize) -> Result<(), ApplyError> {
        let bytes = self.bytes.saturating_sub(before.unwrap_or(0)).saturating_add(now);
        if bytes > MAX_BYTES && now > before.unwrap_or(0) {
            return Err(ApplyError::TooManyUsers);
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Loads one stored auth record. Returns `false` if it is malformed.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        match key {
            ENABLED_KEY => {
                self.enabled = value == [1];
                return value.len() == 1;
            }
            REVISION_KEY => {
                let Ok(revision) = <[u8; 8]>::try_from(value) else { return false };
                self.revision = u64::from_be_bytes(revision);
                return true;
            }
            _ => {}
        }
        let Ok(key) = std::str::from_utf8(key) else { return false };
        self.bytes = self.bytes.saturating_add(key.len() + value.len());
        if let Some(name) = key.strip_prefix(USER) {
            let Ok(user) = User::decode(value) else { return false };
            let known = user.name == name.as_bytes();
            self.insert_user(name, user);
            known
        } else if let Some(name) = key.strip_prefix(ROLE) {
            let Ok(role) = Role::decode(value) else { return false };
            let known = role.name == name.as_bytes();
            self.roles.insert(&name.into(), Arc::new(StoredRole::new(role)));
            known
        } else {
            false
        }
    }
}

/// Whether a user has a role; roles are sorted.
fn holds(user: &User, role: &str) -> bool {
    user.roles.binary_search_by(|one| one.as_str().cmp(role)).is_ok()
}

/// Converts a name from etcd's records, which store bytes, to the string form of requests.
fn name(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
