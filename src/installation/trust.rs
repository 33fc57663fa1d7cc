//! Whether root may act on the settings of another user's process. Any user can start a process that
//! is named etcd, with flags that name files which that user cannot reach.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::Installation;
use etcd_base::files::Account;

const READ: u32 = 0o4;
const WRITE: u32 = 0o2;
const SEARCH: u32 = 0o1;

/// The user and the groups of a process.
pub(crate) struct ProcessIds {
    pub(crate) user: u32,
    pub(crate) groups: Vec<u32>,
}

impl ProcessIds {
    /// Whether the settings name only files that this user could use without the caller.
    pub(crate) fn can_use(&self, server: &Installation) -> bool {
        if [0, Account::current().uid].contains(&self.user) {
            return true;
        }
        let can = |right, path: &Path| self.has(right, &server.absolute(path));
        if server.launch.file().is_some_and(|file| !can(READ, file.as_ref())) {
            return false;
        }
        let config = server.launch.load_unchecked();
        let member = &config.member;
        let mut written =
            member.wal_dir.iter().chain(&member.member_file).chain([&member.data_dir]);
        let sides = [&config.client_tls, &config.peer_tls].into_iter();
        let mut keys = sides.flat_map(|tls| [&tls.key_file, &tls.client_key_file]).flatten();
        written.all(|path| can(WRITE, path)) && keys.all(|path| can(READ, path))
    }

    /// For a missing file, its nearest directory counts.
    fn has(&self, right: u32, path: &Path) -> bool {
        let Some(real) = path.ancestors().find_map(|it| it.canonicalize().ok()) else {
            return false;
        };
        self.is_granted(right, &real)
            && real.ancestors().skip(1).all(|it| self.is_granted(SEARCH, it))
    }

    fn is_granted(&self, right: u32, path: &Path) -> bool {
        path.metadata().is_ok_and(|found| {
            let shift = if self.groups.contains(&found.gid()) { 3 } else { 0 };
            found.uid() == self.user || (found.mode() >> shift) & right != 0
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use etcd_config::Launch;

    #[test]
    fn a_process_that_names_files_beyond_its_users_reach_is_not_trusted() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let key = dir.path().join("key");
        fs::write(&key, "").unwrap();
        let launch = Launch::new(&["--data-dir=.".into(), "--peer-key-file=key".into()], []);
        let server = Installation::by_hand(Launch { directory: dir.path().into(), ..launch });
        let other = ProcessIds { user: Account::current().uid + 1, groups: Vec::new() };
        for (of_dir, of_key, is_trusted) in
            [(0o777, 0o644, true), (0o777, 0o640, false), (0o755, 0o644, false)]
        {
            fs::set_permissions(&dir, Permissions::from_mode(of_dir)).unwrap();
            fs::set_permissions(&key, Permissions::from_mode(of_key)).unwrap();
            assert_eq!(other.can_use(&server), is_trusted, "{of_dir:o} {of_key:o}");
        }
    }
}
