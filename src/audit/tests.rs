//! Tests of the format, the chain, the policy and the queue, without a server.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;

use super::chain::{Chain, Link, MAX_LINE_BYTES};
use super::policy::Policy;
use super::queue::{Priority, Queue};
use super::writer::Writer;
use super::*;
use etcd_base::memory::shares;
use etcd_base::types::certificate::CertificateInfo;
use etcd_net::transport::Identity;

fn request(kind: Kind, user: &str, keys: &[(Access, &[u8], &[u8])]) -> Entry {
    let mut entry = Entry::new(kind, "grpc", "Txn", None);
    entry.user = Some(user.into());
    for (access, key, end) in keys {
        entry.key(*access, Bytes::copy_from_slice(key), Bytes::copy_from_slice(end));
    }
    entry
}

fn put(key: &[u8]) -> Entry {
    request(Kind::Write, "alice", &[(Access::Put, key, b"")])
}

fn lines(entries: &[Entry]) -> Vec<String> {
    let mut chain = Chain::new(Link::ORIGIN, "m1");
    let mut out = Vec::new();
    for entry in entries {
        chain.append(Duration::new(86_400, 42_000), &entry.render(OK), &mut out);
    }
    String::from_utf8(out).unwrap().split_inclusive('\n').map(str::to_owned).collect()
}

fn verify(text: &str, anchor: Option<&str>) -> Result<Report, String> {
    let mut verifier = Verifier::new(anchor.into_iter().map(str::to_owned).collect());
    verifier.read("log", &mut text.as_bytes())?;
    verifier.finish()
}

fn files_of(log: &Path) -> Vec<PathBuf> {
    [siblings(log).unwrap().rotated, vec![log.to_path_buf()]].concat()
}

fn verify_files(log: &Path) -> Result<Report, String> {
    let mut verifier = Verifier::new(Vec::new());
    for file in files_of(log) {
        verifier.read("log", &mut open_log(&file).unwrap())?;
    }
    verifier.finish()
}

/// Starts a writer on `log`, queues what `fill` gives it, and stops it.
fn run(log: &Path, rotation: &str, fill: impl FnOnce(&Queue)) -> Registry {
    let registry = Registry::new();
    let queue = Arc::new(Queue::new(&registry));
    let (output, tail) = file::open(log, rotation).unwrap();
    let mut writer =
        Writer::new(output, tail, "m1", AuditMode::Drop, Arc::clone(&queue), &registry);
    writer.begin(Entry::of_log(entry::START));
    fill(&queue);
    queue.close();
    writer.run();
    registry
}

fn push(queue: &Queue, count: usize, key: &[u8]) {
    let text = put(key).render(OK);
    (0..count).for_each(|_| queue.push(&text, Priority::Droppable, None));
}

#[test]
fn a_line_has_the_documented_form() {
    let line = lines(&[put(b"a")]).remove(0);
    let hashed = format!(
        "{{\"seq\":1,\"time\":\"1970-01-02T00:00:00.000042Z\",\"member\":\"m1\",\"kind\":\"write\",\
         \"api\":\"grpc\",\"method\":\"Txn\",\"user\":\"alice\",\
         \"keys\":[{{\"op\":\"put\",\"key\":\"a\"}}],\"result\":\"OK\",\"prev\":\"{}\"",
        "0".repeat(64)
    );
    let hash = hex(&etcd_base::types::hash::sha256(hashed.as_bytes()));
    assert_eq!(line, format!("{hashed},\"hash\":\"{hash}\"}}\n"));
}

#[test]
fn keys_of_any_bytes_stay_data() {
    use base64::Engine;
    let forged = format!("\"}}]}}\n{}", lines(&[put(b"x")])[0]);
    let texts = [forged.as_str(), "\u{1b}[2J\r\0\u{7f}\\", "\u{2028}é\u{202e}🔑"];
    let singles: Vec<[u8; 1]> = (0..=255).map(|byte| [byte]).collect();
    for key in texts.map(str::as_bytes).into_iter().chain(singles.iter().map(|key| &key[..])) {
        let [line] = &lines(&[put(key)])[..] else { panic!("{key:?} made several lines") };
        assert!(line.trim_end().bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{line}");
        let named = &serde_json::from_str::<Value>(line).unwrap()["keys"][0];
        let decode = |text: &str| base64::engine::general_purpose::STANDARD.decode(text).unwrap();
        let text = named["key"].as_str().map(|text| text.as_bytes().to_vec());
        assert_eq!(text.or(named["key_base64"].as_str().map(decode)).unwrap(), key);
    }
}

#[test]
fn lines_are_bounded_and_no_key_is_left_out() {
    let long = "\u{1}".repeat(10_000);
    let certificate = CertificateInfo {
        subject: long.clone(),
        common_name: long.clone(),
        serial: vec![1; 999],
        ..Default::default()
    };
    let caller =
        Identity { certificate: Some(certificate.into()), ..Identity::anonymous("@".into(), true) };
    let mut entry = Entry::new(Kind::Write, "grpc", "Txn", Some(caller));
    entry.user = Some(long.as_str().into());
    ["error", "target_user", "role"].iter().for_each(|name| entry.text(name, &long));
    (0..20).for_each(|_| entry.key(Access::Get, long.clone().into(), long.clone().into()));
    entry.key(Access::Put, format!("a{}", "é".repeat(600)).into(), Bytes::new());
    let mut keys = Vec::new();
    for (index, line) in lines(&[entry]).iter().enumerate() {
        assert!(line.len() <= MAX_LINE_BYTES);
        let line: Value = serde_json::from_str(line).unwrap();
        assert_eq!(line["part"], index + 1);
        keys.extend(line["keys"].as_array().unwrap().clone());
    }
    assert_eq!(keys.len(), 21);
    assert_eq!(keys[20]["key"], format!("a{}", "é".repeat(511)));
    assert_eq!(keys[20]["key_bytes"], 1201);
}

#[test]
fn every_changed_byte_and_every_removed_line_is_named() {
    let good = lines(&[put(b"a"), put(b"b"), put(b"c"), put(b"d")]);
    assert_eq!(verify(&good.concat(), None).unwrap().lines, 4);
    for line in 0..4 {
        for at in 0..good[line].len() - 1 {
            let mut bad = good.clone();
            bad[line].replace_range(at..=at, "#");
            let error = verify(&bad.concat(), None).unwrap_err();
            assert!(error.starts_with(&format!("line {} of log was changed", line + 1)), "{error}");
        }
    }
    let of =
        |order: &[usize]| verify(&order.iter().map(|at| &*good[*at]).collect::<String>(), None);
    assert_eq!(of(&[0, 2, 3]).unwrap_err(), "the line with seq 2 was removed before line 2 of log");
    assert!(of(&[0, 3]).unwrap_err().starts_with("the lines with seq 2 to 3 were removed"));
    assert!(of(&[0, 1, 1]).unwrap_err().contains("repeated or moved"));
    assert!(of(&[0, 1, 0]).unwrap_err().contains("repeated or moved"));
    assert_eq!(of(&[2, 3]).unwrap().first_seq, 3);
    let other = lines(&[put(b"a"), put(b"x")]);
    let error = verify(&(other.concat() + &good[2]), None).unwrap_err();
    assert!(error.contains("seq 2 or 3 was replaced"), "{error}");
    assert!(verify("", None).is_err());
    assert!(verify(&("x".repeat(3 * MAX_LINE_BYTES) + "\n" + &good[0]), None).is_err());
}

#[test]
fn only_an_anchor_shows_a_cut_end_or_a_rewritten_chain() {
    let good = lines(&[put(b"a"), put(b"b")]);
    let anchor = verify(&good.concat(), None).unwrap().last_hash;
    assert!(verify(&good.concat(), Some(&anchor)).is_ok());
    for bad in [good[0].clone(), lines(&[put(b"x"), put(b"b")]).concat()] {
        assert!(verify(&bad, None).is_ok());
        assert!(verify(&bad, Some(&anchor)).unwrap_err().contains(&anchor));
    }
    let real = lines(&[Entry::of_log(entry::START), put(b"a")]).concat();
    let anchor = verify(&real, None).unwrap().last_hash;
    let prepended = good.concat() + &real;
    assert_eq!(verify(&prepended, None).unwrap().new_chains, 1);
    assert!(verify(&prepended, Some(&anchor)).unwrap_err().contains("proves nothing"));
}

#[test]
fn the_chain_goes_on_after_a_crash_at_any_byte() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let whole = lines(&[put(b"a"), put(b"b")]).concat();
    let first = whole.find('\n').unwrap() + 1;
    for end in [0, 1, first - 1, first, first + 1, first + 100, whole.len() - 2, whole.len() - 1] {
        fs::write(&log, &whole[..end]).unwrap();
        run(&log, "{}", |queue| push(queue, 1, b"c"));
        let report = verify_files(&log).unwrap();
        let intact = u64::from(end >= first - 1) + u64::from(end == whole.len() - 1);
        let is_torn = ![0, first - 1, first, whole.len() - 1].contains(&end);
        assert_eq!((report.last_seq, report.new_chains), (intact + 3, 0), "{end}");
        assert_eq!((report.torn_writes, report.crashes), (is_torn.into(), intact.min(1)), "{end}");
        assert!(fs::read_to_string(&log).unwrap().starts_with(&whole[..end]));
    }
    // A power cut can leave zeros, and more of them than the first search reads.
    File::options().append(true).open(&log).unwrap().write_all(&vec![0; 1 << 20]).unwrap();
    run(&log, "{}", |_| {});
    let report = verify_files(&log).unwrap();
    assert_eq!((report.last_seq, report.torn_writes), (7, 1));
}

#[test]
fn the_chain_crosses_rotations_also_if_the_new_file_was_lost() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    run(&log, r#"{"maxsize": 1}"#, |queue| push(queue, 3000, &[b'k'; 1000]));
    let files = files_of(&log);
    assert!(files.len() > 3 && files.iter().all(|file| file.metadata().unwrap().len() <= 1 << 20));
    fs::rename(&log, dir.path().join("audit-9999-01-01T00-00-00.000.log")).unwrap();
    run(&log, "{}", |_| {});
    let report = verify_files(&log).unwrap();
    assert_eq!((report.lines, report.new_chains, report.crashes), (3004, 0, 0));
    fs::remove_file(&files[1]).unwrap();
    assert!(verify_files(&log).unwrap_err().contains("were removed"));
}

#[test]
fn a_full_queue_drops_lines_and_the_chain_says_how_many() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let count = shares().audit_queue / 1000;
    let metrics = run(&log, "{}", |queue| {
        push(queue, count, &[b'k'; 1000]);
        assert!(!queue.is_available());
        queue.push(&put(b"kept").render(OK), Priority::Kept, None);
    });
    let Report { lines, dropped_lines, .. } = verify_files(&log).unwrap();
    assert!(dropped_lines > 0);
    assert_eq!(lines + dropped_lines, count as u64 + 4);
    assert!(metrics.render().contains(&format!("audit_dropped_lines_total {dropped_lines}\n")));
    assert!(metrics.render().contains(&format!("audit_lines_total {lines}\n")));
}

#[test]
fn a_file_has_one_writer_and_is_followed_when_it_is_moved_or_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let moved = dir.path().join("moved");
    let (mut output, _) = file::open(&log, "{}").unwrap();
    assert!(file::open(&log, "{}").err().unwrap().to_string().contains("another process"));
    assert!(file::open(dir.path(), "{}").is_err());
    output.write(b"one\n", &mut 0).unwrap();
    fs::rename(&log, &moved).unwrap();
    output.reopen();
    // As after a write that failed within the second line.
    output.write(b"one\ntwo\n", &mut 6).unwrap();
    assert_eq!([&moved, &log].map(|it| fs::read_to_string(it).unwrap()), ["one\n", "two\n"]);
    fs::remove_file(&log).unwrap();
    output.write(b"three\n", &mut 0).unwrap();
    assert_eq!(fs::read_to_string(&log).unwrap(), "three\n");
}

#[test]
fn the_first_matching_rule_decides_for_each_key() {
    use Access::{Get, Put};
    let policy = Policy::parse(
        "rules:
          - {record: false, users: [monitor], kinds: [read]}
          - {record: false, prefixes: [/tmp/]}
          - {record: true, kinds: [read], prefixes: [/secret/]}
          - {record: true, kinds: [admin]}
          - {record: true, users: [bob]}",
    )
    .unwrap();
    let selects =
        |kind, user, keys: &[(Access, &[u8], &[u8])]| policy.selects(&request(kind, user, keys));
    assert!(selects(Kind::Read, "alice", &[(Get, b"/secret/a", b"")]));
    assert!(!selects(Kind::Read, "monitor", &[(Get, b"/secret/a", b"")]));
    assert!(!selects(Kind::Read, "alice", &[(Get, b"/a", b"/secret/")]));
    assert!(selects(Kind::Read, "alice", &[(Get, b"/", b"\0")]), "a range around the prefix");
    assert!(!selects(Kind::Write, "alice", &[(Put, b"/secret/a", b"")]));
    assert!(selects(Kind::Write, "alice", &[(Put, b"/tmp/a", b""), (Get, b"/secret/a", b"")]));
    assert!(!selects(Kind::Read, "bob", &[(Get, b"/tmp/", b"/tmp0")]));
    assert!(
        selects(Kind::Read, "bob", &[(Get, b"/tmp/", b"/u")]),
        "a range that leaves the prefix"
    );
    assert!(selects(Kind::Admin, "alice", &[]) && !selects(Kind::Read, "alice", &[]));
    let mut undecoded = request(Kind::Read, "alice", &[]);
    undecoded.may_touch_any_key();
    assert!(policy.selects(&undecoded));
}

#[test]
fn an_error_in_a_policy_has_its_line() {
    for (text, line, part) in [
        ("", 1, "`rules`"),
        ("rules: []", 1, "`rules`"),
        ("rules:\n- kinds: [read]", 2, "needs `record"),
        ("rules:\n- record: yes please", 2, "true or false"),
        ("rules:\n- record: true\n  kinds: [reed]", 3, "unknown kind"),
        ("rules:\n- record: false\n  users: []", 3, "non-empty"),
        ("rules:\n- record: false\n  user: [a]", 3, "unknown key"),
        ("rules:\n- record: false\n  record: true", 3, "twice"),
        ("rules:\n- record: true\n  prefixes: [/a/*/b]", 3, "is a pattern"),
        ("rules:\n- record: true\n  users: [app-*]", 3, "is a pattern"),
        ("rules:\n- {record: false, users: [a]}", 2, "no rule records"),
        ("rules:\n- record: false\n- record: true", 3, "in line 2 matches"),
        ("rules:\n- {record: no, prefixes: [a]}\n- {record: yes, prefixes: [b, ab]}", 3, "never"),
        ("rules:\n- {record: no, users: [a]}\n- {record: yes, users: [b, a]}", 3, "never"),
    ] {
        let error = Policy::parse(text).err().unwrap();
        assert!(error.line == line && error.text.contains(part), "{text}: {error:?}");
    }
}

#[test]
fn a_rule_without_effect_is_a_warning_if_no_line_is_lost() {
    for (rules, warned) in [
        ("{record: true}, {record: false, users: [a]}", true),
        ("{record: true, kinds: [write]}, {record: false, users: [a]}", true),
        ("{record: true, prefixes: [a]}, {record: true, prefixes: [ab]}", true),
        ("{record: true, prefixes: [ab]}, {record: true, prefixes: [a]}", false),
        ("{record: false, users: [a], kinds: [read]}, {record: true, users: [a]}", false),
        ("{record: true, kinds: [write]}, {record: false}", false),
    ] {
        let policy = Policy::parse(&format!("rules: [{rules}]")).unwrap();
        assert_eq!(policy.warnings.len(), usize::from(warned), "{rules}");
    }
}

#[test]
fn rotated_files_are_ordered_by_their_hashes_if_the_clock_was_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let mut chain = Chain::new(Link::ORIGIN, "m1");
    for (name, second) in [("audit.log.3", 9), ("audit.log.2", 1), ("audit.log.1", 5)] {
        let mut line = Vec::new();
        chain.append(Duration::from_secs(second), &put(b"a").render(OK), &mut line);
        fs::write(dir.path().join(name), line).unwrap();
    }
    run(&log, "{}", |_| {});
    let report = verify_files(&log).unwrap();
    assert_eq!((report.first_seq, report.last_seq, report.new_chains), (1, 5, 0));
}

#[test]
fn a_mistyped_prefix_has_a_warning() {
    for prefixes in
        ["[\u{201c}/a/\u{201d}]", "[/a/,\u{a0}/b/]", "[/a/\u{ff0c}/b/]", "\n  - /a/\n    /b/"]
    {
        let policy = Policy::parse(&format!("rules:\n- record: true\n  prefixes: {prefixes}\n"));
        assert_eq!(policy.unwrap().warnings.len(), 1, "{prefixes}");
    }
}
