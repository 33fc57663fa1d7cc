//! What the directives of a unit do to paths and privileges (systemd.exec(5)).

use std::path::{Path, PathBuf};

use crate::route::resolve;
use etcd_config::Directives;

const HOMES: [&str; 3] = ["/home", "/root", "/run/user"];
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];
const WRITABLE: &[&str] = &["ReadWritePaths", "ReadWriteDirectories"];
const READ_ONLY: &[&str] = &["ReadOnlyPaths", "ReadOnlyDirectories"];
const INACCESSIBLE: &[&str] = &["InaccessiblePaths", "InaccessibleDirectories"];
/// The directories that systemd creates for a unit, and where.
const PROVIDED: [(&str, &str); 4] = [
    ("RuntimeDirectory", "/run"),
    ("StateDirectory", "/var/lib"),
    ("CacheDirectory", "/var/cache"),
    ("LogsDirectory", "/var/log"),
];

/// Its methods take paths without links.
pub(crate) struct Sandbox<'a>(pub(crate) &'a Directives);

/// The bind mount that holds a path.
pub(crate) struct Bind {
    /// What is mounted, and where the path is below that.
    pub(super) source: PathBuf,
    pub(super) path: PathBuf,
    destination: PathBuf,
    is_writable: bool,
}

/// Why a unit does not see a path.
pub(super) enum Hidden {
    /// The directory is named by `InaccessiblePaths=`.
    Inaccessible(PathBuf),
    /// With the value of `ProtectHome=`.
    Home(String),
    Temporary,
}

impl<'a> Sandbox<'a> {
    /// `None` for a unit whose files or user cannot be examined from outside.
    pub(super) fn of(directives: &'a Directives) -> Option<Self> {
        let unknown = ["RootDirectory", "RootImage", "TemporaryFileSystem", "DynamicUser"];
        (!unknown.iter().any(|key| directives.is_on(key))).then_some(Self(directives))
    }

    pub(super) fn provides(&self, path: &Path) -> bool {
        PROVIDED.iter().any(|(key, base)| {
            self.0.items(&[key]).iter().any(|name| path.starts_with(Path::new(base).join(name)))
        })
    }

    pub(crate) fn bind(&self, path: &Path) -> Option<Bind> {
        let of_kind = |(key, is_writable)| {
            self.0.items(&[key]).into_iter().filter_map(move |item| {
                // Each is SOURCE[:DESTINATION[:OPTIONS]].
                let mut parts =
                    item.trim_start_matches('-').split(':').map(|it| resolve(it.as_ref()));
                let source = parts.next()?;
                let destination = parts.next().unwrap_or_else(|| source.clone());
                let inside = source.join(path.strip_prefix(&destination).ok()?);
                let path = inside.components().collect();
                Some(Bind { source, path, destination, is_writable })
            })
        };
        let all = [("BindPaths", true), ("BindReadOnlyPaths", false)].into_iter().flat_map(of_kind);
        all.max_by_key(|bind| bind.destination.as_os_str().len())
    }

    pub(crate) fn is_in_private_tmp(&self, path: &Path) -> bool {
        self.0.is_on("PrivateTmp") && is_below(path, &TEMPORARY) && self.bind(path).is_none()
    }

    pub(super) fn hides(&self, path: &Path) -> Option<Hidden> {
        if let Some(dir) = self.nearest(INACCESSIBLE, path) {
            return Some(Hidden::Inaccessible(dir));
        }
        let home = self.home_protection(path).filter(|value| match *value {
            "read-only" => false,
            "tmpfs" => self.bind(path).is_none(),
            _ => true,
        });
        let temporary = || self.is_in_private_tmp(path).then_some(Hidden::Temporary);
        home.map(|value| Hidden::Home(value.to_owned())).or_else(temporary)
    }

    /// The directive that makes `path` read-only. The deepest mount decides.
    pub(super) fn read_only_by(&self, path: &Path) -> Option<String> {
        let writable = self.nearest(WRITABLE, path);
        let read_only = self.nearest(READ_ONLY, path);
        let named = |key: &str, dir: PathBuf| (Some(format!("{key}={}", dir.display())), dir);
        let mounts = [
            self.protected(path),
            read_only.map(|dir| named("ReadOnlyPaths", dir)),
            self.bind(path).map(|bind| match bind.is_writable {
                true => (None, bind.destination),
                false => named("BindReadOnlyPaths", bind.destination),
            }),
            writable.map(|dir| (None, dir)),
        ];
        mounts.into_iter().flatten().max_by_key(|(_, dir)| dir.as_os_str().len())?.0
    }

    /// The paths without which systemd cannot set the sandbox up, each with its directive.
    pub(super) fn required_paths(&self) -> Vec<(&'static str, PathBuf)> {
        let lists: [&[&str]; 5] =
            [WRITABLE, READ_ONLY, INACCESSIBLE, &["BindPaths"], &["BindReadOnlyPaths"]];
        let items = lists.into_iter().flat_map(|keys| {
            self.0.items(keys).into_iter().filter_map(move |item| {
                let path =
                    item.split(':').next().filter(|it| it.starts_with('/') && !it.contains('%'))?;
                Some((*keys.first()?, resolve(path.as_ref())))
            })
        });
        items.filter(|(_, path)| !self.provides(path)).collect()
    }

    /// Whether a process of the unit has a capability.
    pub(super) fn has(&self, capability: &str, is_root: bool) -> bool {
        self.0.permits("CapabilityBoundingSet", &[capability]).unwrap_or(true)
            && (is_root || self.0.permits("AmbientCapabilities", &[capability]).unwrap_or(false))
    }

    fn protected(&self, path: &Path) -> Option<(Option<String>, PathBuf)> {
        let (key, value, dirs): (_, _, &[&str]) = if is_below(path, &HOMES) {
            ("ProtectHome", self.home_protection(path)?, &HOMES)
        } else {
            let value = self.0.value("ProtectSystem").filter(|_| self.0.is_on("ProtectSystem"))?;
            let dirs: &[&str] = match value {
                "strict" if path.starts_with("/dev") => &[],
                "strict" => &["/"],
                "full" => &["/usr", "/boot", "/etc"],
                _ => &["/usr", "/boot"],
            };
            ("ProtectSystem", value, dirs)
        };
        let dir = dirs.iter().map(|dir| resolve(dir.as_ref())).find(|dir| path.starts_with(dir))?;
        Some((Some(format!("{key}={value}")), dir))
    }

    fn home_protection(&self, path: &Path) -> Option<&str> {
        self.0
            .value("ProtectHome")
            .filter(|_| self.0.is_on("ProtectHome") && is_below(path, &HOMES))
    }

    /// The deepest item of a list of paths that holds `path`.
    fn nearest(&self, keys: &[&str], path: &Path) -> Option<PathBuf> {
        let items = self.0.items(keys);
        let dirs = items.iter().map(|item| resolve(item.trim_start_matches(['-', '+']).as_ref()));
        dirs.filter(|dir| path.starts_with(dir)).max_by_key(|dir| dir.as_os_str().len())
    }
}

/// Whether `dir` is shared by all users, or is root's home. No cure exposes it.
pub(super) fn is_top(dir: &Path) -> bool {
    HOMES.iter().chain(&TEMPORARY).any(|top| resolve(top.as_ref()) == dir)
}

pub(super) fn is_whole_home(dir: &Path) -> bool {
    is_top(dir) || dir.parent() == Some(&resolve("/home".as_ref()))
}

fn is_below(path: &Path, dirs: &[&str]) -> bool {
    dirs.iter().any(|dir| path.starts_with(resolve(dir.as_ref())))
}
