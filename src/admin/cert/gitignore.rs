//! Keeps the private keys of a directory out of Git, in case the directory lies in a repository.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::OFlags;

use etcd_base::files::{Resolved, parent};
use etcd_pki::certs::{Layout, New, Owner, write_all};

/// A file with this line is left alone, so the operator can change the patterns.
const HEADING: &str = "# Private keys and tokens of etcd";
/// Not `*`, because the directory may be the top of a project.
const PATTERNS: &str = "\
*.key
*.key.*
*.pem
*.pem.*
*.token
*.token.*
/ca/
/ca.*/
/join.secret
";

/// Covers a certificate directory, and that of its CAs.
pub(crate) fn cover_pki(layout: &Layout) {
    cover(layout.dir());
    if let Some(separated) = layout.separated() {
        cover(separated.of_issuer().dir());
    }
}

/// Adds the patterns to the directory's `.gitignore`. A failure is no error, because a command that
/// cannot write there leaves no new key either.
pub(crate) fn cover(dir: &Path) {
    let path = dir.join(".gitignore");
    let rules = format!("{HEADING}\n{PATTERNS}");
    if path.symlink_metadata().is_ok() {
        let _unwritten = append(&path, &rules);
    } else if let Ok(owner) = Owner::of(dir) {
        let _unwritten = write_all(&[New::public(&path, &rules, owner)]);
    }
}

fn append(path: &Path, rules: &str) -> io::Result<()> {
    let dir = Resolved::new(parent(path))?;
    // Root runs this in directories of other users, who could have planted a link.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let mut file =
        File::options().read(true).append(true).custom_flags(flags).open(dir.entry(path))?;
    let found = file.metadata()?;
    if !found.is_file() || found.uid() != dir.path().metadata()?.uid() {
        return Ok(());
    }
    let mut present = Vec::new();
    file.read_to_end(&mut present)?;
    if String::from_utf8_lossy(&present).contains(HEADING) {
        return Ok(());
    }
    file.write_all(format!("\n{rules}").as_bytes())
}
