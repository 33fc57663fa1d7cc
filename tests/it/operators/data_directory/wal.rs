//! `etcdutl wal dump` and `etcdutl wal verify`.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use tokio::task::block_in_place;

use super::{Host, WAL, checksums};
use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;

/// Runs `etcdutl wal …`; returns its exit code, standard output and standard error.
fn wal(host: &Host, words: &str) -> (i32, String, String) {
    let ended = host.etcdutl(&format!("wal {words}"));
    let [stdout, stderr] = [ended.stdout, ended.stderr].map(|it| String::from_utf8(it).unwrap());
    (ended.status.code().unwrap(), stdout, stderr)
}

#[track_caller]
fn output(host: &Host, words: &str) -> String {
    let (code, stdout, stderr) = wal(host, words);
    assert_eq!(code, 0, "{words}: {stderr}");
    stdout
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The segment that holds `text`, its contents, and the offset of `text` in them.
fn find(host: &Host, text: &str) -> (PathBuf, Vec<u8>, usize) {
    let paths = fs::read_dir(host.path("data/member/wal")).unwrap().map(|it| it.unwrap().path());
    let mut found = paths.filter_map(|path| {
        let bytes = fs::read(&path).unwrap();
        let at = bytes.windows(text.len()).take(1 << 16).position(|it| it == text.as_bytes())?;
        Some((path, bytes, at))
    });
    found.next().unwrap()
}

#[test]
fn a_dump_shows_requests_by_raft_index_with_escaped_keys_and_values_only_on_request() {
    let host = Host::new();
    let member = host.start(&[WAL]);
    // The key is the bytes ff 00 0a 22, the value "private".
    let put = r#"{"key":"/wAKIg==","value":"cHJpdmF0ZQ=="}"#;
    let compare = r#"{"key":"YQ==","target":"VALUE","value":"cHJpdmF0ZQ=="}"#;
    let txn = format!(r#"{{"compare":[{compare}],"failure":[{{"request_put":{put}}}]}}"#);
    for (path, body) in [("/v3/kv/put", put), ("/v3/kv/txn", &txn)] {
        assert_eq!(http::post(&member.address, path, &[], body).status, 200);
    }
    member.etcdctl("del a z");
    let status = json_lines(&member.etcdctl("endpoint status -w json"));
    let status = &status[0][0]["Status"];
    let raft_index =
        status["raftIndex"].as_u64().unwrap() - status["header"]["revision"].as_u64().unwrap();
    member.stop();
    let before = checksums(host.0.dir());
    let dump = |flags: &str| output(&host, &format!("dump --data-dir=data {WAL} {flags}"));

    let lines = json_lines(&dump("-w json"));
    let of = |kind: &str| lines.iter().find(|line| line["type"] == kind).unwrap();
    assert_eq!(lines[0], *of("Membership"));
    assert_eq!(
        (&lines[0]["index"], &lines[0]["members"][0]["name"]),
        (&json!(1), &json!("default"))
    );
    assert!(lines.iter().any(|line| line["index"] == raft_index), "{lines:?}");
    assert_eq!(
        (&of("Put")["key"], &of("Put")["value_size"]),
        (&json!(r#"\xff\x00\n\""#), &json!(7))
    );
    assert_eq!(of("Txn")["failure"][0]["key"], of("Put")["key"]);
    assert_eq!(of("DeleteRange")["range_end"], "z");
    assert!(!dump("-w json").contains("private") && !dump("-w simple").contains("private"));
    assert_eq!(dump("--values").matches(r#"value="private""#).count(), 3);

    let index = &of("Put")["index"];
    let term = &of("Put")["term"];
    let line = format!(r#"index={index} term={term} type=Put key="\xff\x00\n\"" value_size=7"#);
    assert_eq!(dump(&format!("--start-index={index} --end-index={index}")), line + "\n");
    assert_eq!(dump("--start-index=1000000"), "");

    let summary = json_lines(&output(&host, &format!("verify --data-dir=data {WAL} -w json")));
    assert_eq!(summary[0]["last_index"], lines.last().unwrap()["index"]);
    assert_eq!((&summary[0]["first_index"], &summary[0]["torn_tail"]), (&json!(1), &Value::Null));
    assert_eq!(checksums(host.0.dir()), before);
}

#[test]
fn a_dump_never_shows_passwords_hashes_or_tokens() {
    let host = Host::new();
    let member = host.start(&["--bcrypt-cost=4"]);
    for line in ["user add root:hunter2", "user grant-role root root", "auth enable"] {
        member.etcdctl(line);
    }
    let login = r#"{"name":"root","password":"hunter2"}"#;
    let login = http::post(&member.address, "/v3/auth/authenticate", &[], login).body;
    let token = json_lines(&login)[0]["token"].as_str().unwrap().to_owned();
    member.etcdctl("put k v --user=root:hunter2");
    member.stop();
    for format in ["simple", "json"] {
        let dump = output(&host, &format!("dump --data-dir=data --values -w {format}"));
        assert!(
            ["AuthUserAdd", "Authenticate", "root"].iter().all(|it| dump.contains(it)),
            "{dump}"
        );
        // A bcrypt hash begins with `$2`, in base64 with `JDJ`.
        for secret in ["hunter2", "$2", "JDJ", token.split('.').next().unwrap()] {
            assert!(!dump.contains(secret), "{secret} in {dump}");
        }
    }
}

#[test]
fn verify_accepts_a_killed_member_and_a_torn_tail_and_erases_nothing() {
    let host = Host::new();
    let member = host.start(&[]);
    member.etcdctl("put k last-value");
    drop(member);
    assert!(output(&host, "verify --data-dir=data").contains("the WAL is intact: entries 1 to "));

    // Only a later sector of the last write has reached the disk.
    let (path, mut bytes, at) = find(&host, "last-value");
    bytes[(at + 8192).next_multiple_of(512)..][..512].fill(7);
    fs::write(&path, bytes).unwrap();
    fs::write(host.path("data/member/wal/new.tmp"), "left over").unwrap();
    let before = checksums(host.0.dir());
    let verdict = output(&host, "verify --data-dir=data");
    let name = path.file_name().unwrap().to_str().unwrap();
    assert!(verdict.starts_with("torn tail of ") && verdict.contains(name), "{verdict}");
    assert!(output(&host, "dump --data-dir=data --values").contains("last-value"));
    assert_eq!(checksums(host.0.dir()), before);
    assert_eq!(host.serves(&[]), "last-value");
}

#[test]
fn damage_is_named_by_file_offset_and_index_and_the_entries_before_it_are_dumped() {
    let host = Host::new();
    let member = host.start(&[]);
    for key in ["first", "second", "third"] {
        member.etcdctl(&format!("put {key} v"));
    }
    member.stop();
    let lines = json_lines(&output(&host, "dump --data-dir=data -w json"));
    let second = lines.iter().find(|line| line["key"] == "second").unwrap();
    let (path, mut bytes, at) = find(&host, "second");
    bytes[at] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let frame = bytes[..at].windows(4).rposition(|it| it == 0xE7CD_106F_u32.to_le_bytes()).unwrap();
    let before = checksums(host.0.dir());

    let name = path.file_name().unwrap().to_str().unwrap();
    let location = format!("{name} is damaged at byte {frame}");
    let readable = format!("readable up to index {};", second["index"].as_u64().unwrap() - 1);
    for command in ["verify", "dump"] {
        let (code, stdout, stderr) = wal(&host, &format!("{command} --data-dir=data"));
        assert_eq!(code, 1, "{stderr}");
        for words in [&location, &readable, "replace this member", "--skip-wal"] {
            assert!(stderr.contains(words), "no {words} in {stderr}");
        }
        assert_eq!(stdout.contains("key=\"first\""), command == "dump", "{stdout}");
        assert!(!stdout.contains("third"), "{stdout}");
    }
    assert_eq!(checksums(host.0.dir()), before);
    host.refuses(&[], &location);

    bytes.truncate(100);
    fs::write(&path, bytes).unwrap();
    host.fails("wal verify --data-dir=data", "shorter than its first block");
}

#[test]
fn a_running_member_a_missing_wal_and_bad_flags_are_refused() {
    let host = Host::new();
    let member = host.start(&[WAL]);
    host.fails(&format!("wal dump --data-dir=data {WAL} --timeout=10ms"), "is locked by another");
    member.stop();
    host.fails("wal verify --data-dir=data", "specify the WAL directory with --wal-dir");
    host.fails("wal verify --data-dir=nowhere", "is not a data directory of this etcd");
    host.fails("wal dump --data-dir=data --start-index=5 --end-index=4", "is above --end-index 4");
    host.fails("wal dump --data-dir=data -w table", "simple or json");
    assert!(!host.path("nowhere").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_wal_of_a_cluster_member_shows_the_members_and_the_user_of_a_write() {
    let mut cluster = Cluster::start(Plan::production()).await;
    put(&cluster.client(0), "k", "v").await;
    cluster.kill(0);
    let host = Host::new();
    let data = cluster.members[0].data();
    let run = |words| block_in_place(|| output(&host, &format!("{words}={}", data.display())));
    assert!(run("verify --data-dir").contains("the WAL is intact"));
    let lines = json_lines(&run("dump -w json --data-dir"));
    assert!(lines.iter().any(|line| line["members"].as_array().is_some_and(|it| it.len() == 3)));
    assert!(lines.iter().any(|line| line["key"] == "k" && line["user"] == "root"), "{lines:?}");
}
