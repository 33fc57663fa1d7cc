//! The configuration file that lies beside a certificate directory.

use std::path::PathBuf;

use etcd_pki::certs::{Layout, read};

/// The start of the first line of a configuration file that `etcd cert` has written to.
pub(crate) const MARK: &str = "# Written by `etcd cert ";

pub(crate) fn beside(layout: &Layout) -> PathBuf {
    layout.dir().with_file_name("etcd.conf.yml")
}

/// Whether `etcd init` or `etcd join` has written the usual file for these certificates.
pub(crate) fn is_written_beside(layout: &Layout) -> bool {
    let text = read(&beside(layout)).ok().flatten();
    text.is_some_and(|text| text.starts_with(MARK))
}
