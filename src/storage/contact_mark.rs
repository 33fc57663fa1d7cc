//! `member/contact`: when this store last held every acknowledged write, as Unix time. Entries have
//! no time, and a start changes that of the files. It is only shown, so failures are ignored.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::datadir::MEMBER;
use etcd_base::files;

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join("contact")
}

pub fn read(data_dir: &Path) -> Option<i64> {
    files::read_to_string(path(data_dir)).ok()?.trim().parse().ok()
}

/// Overwrites the file in place, so that a power cut leaves an earlier time.
pub fn write(data_dir: &Path, time: u64) {
    let file =
        File::options().write(true).create(true).truncate(false).mode(0o600).open(path(data_dir));
    let _ = file.and_then(|mut file| file.write_all(format!("{time:20}\n").as_bytes()));
}
