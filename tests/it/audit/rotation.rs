//! One chain over the files that logrotate leaves, and what `verify` says about those it lacks.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::{LOG, anchor, line, start, start_and_stop, stop, verdict, verify};

/// Moves a file as logrotate does, and compresses it if the new name ends in `.gz`.
pub(super) fn rotate(file: &Path, name: &str) {
    let moved = file.with_file_name(name.trim_end_matches(".gz"));
    fs::rename(file, &moved).unwrap();
    if name.ends_with(".gz") {
        assert!(Command::new("gzip").arg(moved).status().unwrap().success());
    }
}

#[test]
fn one_chain_covers_the_files_of_logrotate_also_if_it_ran_while_the_member_was_stopped() {
    for [oldest, older, old] in [
        ["audit.log.10.gz", "audit.log.9.gz", "audit.log.1"],
        ["audit.log-20270131.gz", "audit.log-20270201.gz", "audit.log-20270202"],
        ["audit.log-31-01-2027", "audit-2027-02-01T00-00-00.000.log", "audit.1.log.gz"],
    ] {
        let mut server = start(&[]);
        let log = server.home().join(LOG);
        line(&log, &json!({"method": "Start"}));
        let yesterday = anchor(&verify(&log));
        rotate(&log, oldest);
        server.process.signal("HUP");
        line(&log, &json!({"method": "Reload"}));
        stop(&mut server);
        rotate(&log, older);
        start_and_stop(&log);
        rotate(&log, old);
        start_and_stop(&log);
        let (code, text) = verdict(&log, &[&yesterday]);
        assert!(code == 0 && text.contains("the chain is intact: 7 lines, seq 1 to 7"), "{text}");

        let paths = [old, oldest, older].map(|name| log.with_file_name(name));
        let (code, text) = verdict(&log, &paths.each_ref().map(|path| path.to_str().unwrap()));
        assert!(code == 0 && text.contains("7 lines, seq 1 to 7"), "in any order: {text}");
        fs::remove_file(&paths[1]).unwrap();
        let (code, text) = verdict(&log, &[&yesterday]);
        assert!(code == 1 && text.contains("is in an older file"), "{text}");
        fs::remove_file(&paths[0]).unwrap();
        let (code, text) = verdict(&log, &[]);
        assert!(code == 1 && text.contains("seq 4 to 5 were removed"), "{text}");
    }
}

#[test]
fn copytruncate_keeps_the_chain_or_shows_the_lines_that_it_lost() {
    let server = start(&[]);
    let log = server.home().join(LOG);
    let reload = |seq: u64| {
        server.process.signal("HUP");
        line(&log, &json!({"seq": seq}));
    };
    line(&log, &json!({"method": "Start"}));
    fs::copy(&log, log.with_file_name("audit.log.2")).unwrap();
    fs::write(&log, "").unwrap();
    reload(2);
    assert_eq!(verify(&log)["lines"], 2);
    fs::copy(&log, log.with_file_name("audit.log.1")).unwrap();
    reload(3);
    fs::write(&log, "").unwrap();
    reload(4);
    let (code, text) = verdict(&log, &[]);
    assert!(code == 1 && text.contains("seq 3 was removed"), "{text}");
}

#[test]
fn verify_says_what_it_has_not_checked() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let beside = |name| dir.path().join(name);
    start_and_stop(&log);
    rotate(&log, "audit.log.1");
    start_and_stop(&log);
    fs::rename(beside("audit.log.1"), beside("audit.log.bak")).unwrap();
    rotate(&log, "audit.log.1");
    for other in ["audit.log", "audit-2.log", "audit-10.0.0.1.log"] {
        fs::write(beside(other), "").unwrap();
    }
    let (code, text) = verdict(&log, &[]);
    assert_eq!(code, 0, "{text}");
    for note in [
        "files read: 2\n",
        "files that contain no audit log lines: 1\n",
        "earlier lines of the audit log that are not in these files: 2\n",
        "lines not verified by --anchor (a rewrite of these lines would go undetected): 2\n",
        "audit.log.bak\n",
    ] {
        assert!(text.contains(note), "{note} in {text}");
    }
    assert!(verdict(&log, &["--anchor="]).1.contains("is not a hash"));

    // The newest file has a compression that neither the server nor the tool can read.
    fs::rename(beside("audit.log.bak"), beside("audit.log.2")).unwrap();
    fs::rename(beside("audit.log.1"), beside("audit.log.1.xz")).unwrap();
    start_and_stop(&log);
    let (code, text) = verdict(&log, &[]);
    assert!(code == 1 && text.contains("audit.log.1.xz\": only gzip"), "{text}");
    fs::rename(beside("audit.log.1.xz"), beside("audit.log.1")).unwrap();
    assert!(verdict(&log, &[]).1.contains("each of 2 chains is intact"));
    let (code, text) = verdict(&log, &[&anchor(&verify(&log))]);
    assert!(code == 1 && text.contains("proves nothing"), "{text}");
}
