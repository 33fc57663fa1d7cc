//! `member/location`: the directory in which this store last ran, as the inode number and the path of
//! `member/`. A copy of the store brings the file along, and has another inode or another path.
//! Device numbers are left out, because they can change at a reboot.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::datadir::MEMBER;
use etcd_base::files;

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join("location")
}

fn present(data_dir: &Path) -> io::Result<Vec<u8>> {
    let member = data_dir.join(MEMBER).canonicalize()?;
    let inode = format!("{} ", member.metadata()?.ino());
    Ok([inode.as_bytes(), member.as_os_str().as_bytes(), b"\n"].concat())
}

/// Whether the store is known to have last run elsewhere. That is not known if an earlier release
/// ran it last, or if a power cut has torn the file.
pub fn is_relocated(data_dir: &Path) -> bool {
    let recorded = files::read(path(data_dir)).ok().filter(|bytes| bytes.ends_with(b"\n"));
    recorded.zip(present(data_dir).ok()).is_some_and(|(recorded, present)| recorded != present)
}

/// Records in the store of `data_dir` that it has last run in `ran_in`.
pub fn write(data_dir: &Path, ran_in: &Path) -> io::Result<()> {
    let path = path(data_dir);
    let location = present(ran_in)?;
    if files::read(&path).is_ok_and(|recorded| recorded == location) {
        return Ok(());
    }
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(&location)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_store_is_relocated_at_another_path_or_inode_until_it_has_run_there() {
        let home = tempfile::tempdir().unwrap();
        let [original, moved, link] = ["original", "moved", "link"].map(|it| home.path().join(it));
        fs::create_dir_all(original.join(MEMBER)).unwrap();
        assert!(!is_relocated(&original), "a store of an earlier release");
        write(&original, &original).unwrap();
        std::os::unix::fs::symlink(&original, &link).unwrap();
        assert!(!is_relocated(&original) && !is_relocated(&link));

        fs::rename(&original, &moved).unwrap();
        assert!(is_relocated(&moved), "the same inode at another path");
        fs::create_dir_all(original.join(MEMBER)).unwrap();
        fs::copy(path(&moved), path(&original)).unwrap();
        assert!(is_relocated(&original), "another inode at the same path");
        write(&original, &original).unwrap();
        assert!(!is_relocated(&original));

        fs::write(path(&moved), b"12").unwrap();
        assert!(!is_relocated(&moved), "a torn file");
    }
}
