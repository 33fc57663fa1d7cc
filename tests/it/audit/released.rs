//! Audit logs that released versions wrote verify whole, and their chains are continued.

use std::path::Path;

use serde_json::json;
use tempfile::TempDir;

use super::{LOG, anchor, start_and_stop, verdict, verify};
use crate::support::files::unpack;

/// A directory of `tests/released`, and the number of lines and the last hash of its log. Each log
/// has compressed and plain rotated files, a stop and a kill.
const LOGS: &[(&str, u64, &str)] = &[
    ("e857114", 168, "939279d5b9e6f9c458b93a1d0657ce87f4bc3755738ca51ce65894f2ea5d2b7c"),
    ("audit-lease-keys", 777, "06c0e6cd172ca777deda440d46098076d95b3495e90f40431ed2535ecafc77f4"),
];

fn unpack_log(release: &str) -> TempDir {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    unpack(&samples.join(release).join("audit.tgz"))
}

#[test]
fn logs_of_released_versions_verify_whole_and_are_continued() {
    for (release, lines, hash) in LOGS {
        let dir = unpack_log(release);
        let log = dir.path().join(LOG);
        let assert_whole = |lines: u64| {
            let report = verify(&log);
            let counts = ["first_seq", "lines", "last_seq", "new_chains", "crashes", "torn_writes"];
            assert_eq!(json!(counts.map(|it| &report[it])), json!([1, lines, lines, 0, 1, 0]));
            report
        };
        let written = assert_whole(*lines);
        assert_eq!(written["last_hash"], *hash);
        start_and_stop(&log);
        assert_whole(lines + 2);
        assert_eq!(verdict(&log, &[&anchor(&written)]).0, 0);
    }
}

#[test]
fn files_of_rsyslog_from_released_versions_verify_whole() {
    for (release, ..) in LOGS {
        let report = verify(&unpack_log(release).path().join("audit/syslog"));
        let counts = ["lines", "new_chains", "foreign_lines"].map(|it| &report[it]);
        assert_eq!(json!(counts), json!([6, 1, 2]), "{release}");
    }
}
