//! Fuzz targets for the input of `etcdctl`: command lines, transactions and settings files.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::ETCDCTL;
use super::commands::kv::{interactive_words, txn};
use super::session::settings;
use etcd_base::types::fuzz::Seed;
use etcd_base::types::version::Level;

/// Parses NUL-separated words as the command line of every command.
pub fn words(bytes: &[u8]) {
    let words: Vec<OsString> = bytes
        .split(|byte| *byte == 0)
        .map(|word| std::ffi::OsStr::from_bytes(word).to_owned())
        .collect();
    for command in ETCDCTL.commands {
        if let Ok(parsed) = etcd_base::args::parse(&words, &command.all_flags()) {
            assert!(parsed.arguments.len() <= words.len());
        }
    }
}

pub fn typed(bytes: &[u8]) {
    let _ = (txn::read(&mut &*bytes, Level::V3_5, false), interactive_words::words(bytes));
}

pub fn settings(bytes: &[u8]) {
    settings::parse_file(Path::new("/etc/etcdctl.yml"), &String::from_utf8_lossy(bytes));
}

pub fn seeds() -> Vec<Seed> {
    let seed = |target, name, text: &str| Seed::new(target, name, text.as_bytes().to_vec());
    vec![
        seed("ctl_words", "put", "put\0--lease=1f\0--prev-kv\0-w\0json\0key\0--\0-value"),
        seed("ctl_words", "get", "get\0--prefix\0--limit\x007\0--sort-by=KEY\0key"),
        seed("ctl_typed", "txn", "mod(\"k\") > \"0\"\n\nput k \"v\\x00\"\n\nget 'k' --prefix\n\n"),
        seed("ctl_settings", "usual", "endpoints: [http://a:1, b]\ncacert: ca.crt\nhex: true\n"),
    ]
}
