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
    /// Whether a user other than root has made a link on the way, to whatever that user likes.
    pub(crate) may_be_planted: bool,
}

impl Route {
    pub(crate) fn to(path: &Path) -> Self {
        let mut rest = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let mut route = Self { target: PathBuf::new(), passed: Vec::new(), may_be_planted: false };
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
                route.may_be_planted |=
                    !route.target.symlink_metadata().is_ok_and(|it| it.uid() == 0);
                route.target.pop();
                next = target.join(next);
            }
            rest = next;
        }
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
