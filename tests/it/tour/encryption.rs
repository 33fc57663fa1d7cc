//! With a master key, nothing on the disk can be read without it.

use std::fs;
use std::path::Path;

use crate::support::home::Home;
use crate::support::process::Process;

const SECRET: &str = "s3cr3t-value";

/// Whether [`SECRET`] is readable in any file at or below `path`.
fn exposes_secret(path: &Path) -> bool {
    const EMPTY: [u8; 4096] = [0; 4096];
    if path.is_dir() {
        return fs::read_dir(path).unwrap().any(|entry| exposes_secret(&entry.unwrap().path()));
    }
    // Preallocated files are large and nearly empty.
    let bytes = fs::read(path).unwrap();
    let written: Vec<&[u8]> = bytes.chunks(EMPTY.len()).filter(|page| **page != EMPTY).collect();
    String::from_utf8_lossy(&written.concat()).contains(SECRET)
}

#[test]
fn a_value_is_readable_on_the_disk_only_without_encryption() {
    for (flags, is_readable) in [("", true), ("--encryption-key=master.key", false)] {
        let home = Home::new();
        home.ok("etcdutl encryption keygen master.key");
        let member = home.start(flags);
        member.etcdctl(&format!("put password {SECRET}"));
        member.stop();
        assert_eq!(exposes_secret(&home.path("data")), is_readable, "{flags}");
    }
}

#[test]
fn an_encrypted_store_opens_only_with_its_key() {
    let home = Home::new();
    home.ok("etcdutl encryption keygen right.key");
    home.ok("etcdutl encryption keygen wrong.key");
    home.start("--encryption-key=right.key").etcdctl("put colour blue");

    let mut refused = Process::start(&mut home.daemon_with("--encryption-key=wrong.key"));
    assert_eq!(refused.wait_end().code(), Some(1));
    assert!(refused.has_logged("master key"));
    assert_eq!(home.start("--encryption-key=right.key").etcdctl("get colour"), "colour\nblue\n");
}
