//! Where a path leads, and through which directories.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// The kernel's limit on the links in one path.
const MAX_LINKS: usize = 40;

pub(crate) struct Route {
    /// The path without links. It need not exist.
    pub(crate) target: PathBuf,
    /// The directories in which a name is looked up.
    pub(crate) passed: Vec<PathBuf>,
    /// The users other than root who can redirect a link on the way.
    redirectors: Vec<u32>,
}

impl Route {
    pub(crate) fn to(path: &Path) -> Self {
        let mut rest = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let mut route =
            Self { target: PathBuf::new(), passed: Vec::new(), redirectors: Vec::new() };
        let mut links = 0;
        loop {
            let mut components = rest.components();
            let Some(component) = components.next() else { return route };
            let mut next = components.as_path().to_owned();
            match component {
                Component::CurDir => {}
                Component::ParentDir => {
                    route.target.pop();
                }
                Component::Normal(name) => {
                    if !route.passed.contains(&route.target) {
                        route.passed.push(route.target.clone());
                    }
                    route.target.push(name);
                }
                root => route.target.push(root),
            }
            if let Some(target) = fs::read_link(&route.target).ok().filter(|_| links < MAX_LINKS) {
                links += 1;
                let link = route.target.symlink_metadata();
                route.target.pop();
                let owners = [link, route.target.metadata()].into_iter().flatten();
                route.redirectors.extend(owners.map(|it| it.uid()).filter(|uid| *uid != 0));
                next = target.join(next);
            }
            rest = next;
        }
    }

    /// Whether a user may have planted a link, to make root give away what is not that user's.
    pub(crate) fn may_be_planted(&self) -> bool {
        let owner = self.target.metadata().ok().map(|found| found.uid());
        self.redirectors.iter().any(|uid| Some(*uid) != owner)
    }
}

pub(crate) fn resolve(path: &Path) -> PathBuf {
    Route::to(path).target
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_to_what_does_not_exist() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        symlink("/missing/data", dir.join("absolute")).unwrap();
        symlink("./new/../absolute/", dir.join("relative")).unwrap();
        symlink("loop", dir.join("loop")).unwrap();
        let route = Route::to(&dir.join("relative/../wal"));
        assert_eq!(route.target, Path::new("/missing/wal"));
        assert!(route.passed.contains(&dir) && route.passed.contains(&"/missing".into()));
        assert_eq!(resolve(&dir.join("loop/a")), dir.join("loop/a"));
    }
}
