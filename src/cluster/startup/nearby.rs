//! The data of members that lies near a data directory, and that a new store there would hide.

use std::path::{Path, PathBuf};

use etcd_config::DISCOVERY_SERVICE_NAME;
use etcd_lifecycle::Contents;
use etcd_lifecycle::origin::Origin;
use etcd_storage::datadir::inspect;
use etcd_storage::go_etcd_data;

/// A directory that holds the data of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberData {
    /// The data directory.
    pub dir: PathBuf,
    /// Whether the Go etcd wrote the data, which may have been converted since.
    pub is_from_go_etcd: bool,
}

impl MemberData {
    /// `None` for a proxy, and for a store that has never served. A store that cannot be read counts.
    pub fn at(dir: &Path) -> Option<Self> {
        if !dir.join("member").is_dir() {
            return None;
        }
        let is_from_go_etcd = match inspect(dir, None) {
            Ok(Contents::Proxy) => return None,
            Ok(contents) if !contents.holds_data() => return None,
            Ok(Contents::Member(store)) => matches!(store.origin, Some(Origin::Converted { .. })),
            Ok(contents) => matches!(contents, Contents::GoEtcd | Contents::Converting),
            Err(_) => go_etcd_data::is_store(dir),
        };
        Some(Self { dir: dir.to_owned(), is_from_go_etcd })
    }

    /// Those in `root`, its parent, its siblings and its children. The discovery service is no member.
    pub fn near(root: &Path) -> impl Iterator<Item = Self> {
        let of_discovery = format!("{DISCOVERY_SERVICE_NAME}.etcd");
        let near = go_etcd_data::near(root).into_iter();
        near.filter(move |dir| !dir.ends_with(&of_discovery)).filter_map(|dir| Self::at(&dir))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_data_of_members_is_found() {
        let home = tempfile::tempdir().unwrap();
        for file in [
            "backups/etcd.db",
            "default/member/snap/db",
            "discovery.etcd/member/snap/db",
            "proxy/member/snap/db",
            "proxy/proxy/cluster",
            "unreadable/member/format",
        ] {
            let file = home.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "x").unwrap();
        }
        fs::create_dir_all(home.path().join("unused/member")).unwrap();
        let data =
            |name, is_from_go_etcd| MemberData { dir: home.path().join(name), is_from_go_etcd };
        let found: Vec<_> = MemberData::near(&home.path().join("default.etcd")).collect();
        assert_eq!(found, [data("default", true), data("unreadable", false)]);
    }
}
