//! Syslog, the journal and standard output, with which each start begins a new chain.

use std::fs;
use std::io::Read;
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

use serde_json::json;

use super::{anchor, keys, matching, post, put_json, stop, verdict, verify};
use crate::support::cluster::address;
use crate::support::http;
use crate::support::server::{ALONE, Kind, Server};
use crate::support::wait::{LIMIT, eventually};

/// Runs a server for one put. Returns its process ID and its three datagrams.
fn datagrams(output: &str) -> (u32, [Vec<u8>; 3]) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("socket");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    let output = format!("--audit-log-output={output}:{}", path.display());
    let mut server = Server::start_with(&Kind::Ours, "http", &[&output]);
    assert_eq!(put_json(&server, "a\nb").status, 200);
    stop(&mut server);
    let receive = |()| {
        let mut buffer = [0; 2048];
        let length = socket.recv(&mut buffer).unwrap();
        buffer[..length].to_vec()
    };
    (server.process.pid(), [(); 3].map(receive))
}

/// Splits a datagram of syslog into its header and its line.
fn split(datagram: &[u8]) -> (&str, &str) {
    let text = std::str::from_utf8(datagram).unwrap();
    text.split_at(text.find('{').unwrap())
}

fn shape(text: &str) -> String {
    text.replace(|letter: char| letter.is_ascii_digit(), "0")
}

#[test]
fn syslog_gets_a_full_header() {
    let (pid, [start, ..]) = datagrams("syslog");
    let header = split(&start).0.strip_prefix("<86>").unwrap();
    assert!(header[..3].chars().all(char::is_alphabetic), "{header}");
    assert_eq!(shape(&header[5..16]), "0 00:00:00 ");
    assert_eq!(header[16..], format!("etcd-audit[{pid}]: "));

    let (pid, [start, ..]) = datagrams("syslog-rfc5424");
    let (time, rest) = split(&start).0.strip_prefix("<86>1 ").unwrap().split_once(' ').unwrap();
    assert_eq!(shape(time), "0000-00-00T00:00:00.000000Z");
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    assert_eq!(rest, format!("{} etcd-audit {pid} - - ", host.trim()));
}

#[test]
fn the_untouched_file_of_a_syslog_daemon_verifies() {
    let dir = tempfile::tempdir().unwrap();
    let (_, sent) = datagrams("syslog");
    let log = dir.path().join("auth.log");
    let sudo = "sudo: etcd-audit: {";
    // The default, traditional and RFC 5424 formats of rsyslog 8.
    for (time, own, other) in [
        ("2027-01-05T10:15:02.113200+00:00 db1", "etcd-audit[12]: ", sudo),
        ("Jan  5 10:15:02 db1", "etcd-audit[12]: ", sudo),
        ("<86>1 2027-01-05T10:15:02.113200+00:00 db1", "etcd-audit 12 - -  ", "sudo - - -  {"),
    ] {
        let lines = sent.iter().map(|it| format!("{time} {other}\n{time} {own}{}\n", split(it).1));
        let text: String = lines.collect();
        fs::write(&log, &text).unwrap();
        let (code, said) = verdict(&log, &[]);
        assert!(code == 0 && said.contains("3 lines, seq 1 to 3"), "{said}");
        assert!(said.contains("lines of other programs, not checked: 3"), "{said}");
        for bad in [text.replace("Stop", "Stoq"), format!("{}\n", &text[..text.len() - 99])] {
            fs::write(&log, bad).unwrap();
            let (code, said) = verdict(&log, &[]);
            assert!(code == 1 && said.contains("line 6 of") && said.contains("changed"), "{said}");
        }
    }
    // A file of the audit log itself has no other program's lines.
    let start = split(&sent[0]).1;
    let stranger = "Jan  5 10:15:02 db1 sudo: x";
    for text in [format!("{start}\n{stranger}\n"), format!("{stranger}\n{start}\n")] {
        fs::write(&log, text).unwrap();
        assert!(verdict(&log, &[]).1.contains("was changed"));
    }
}

#[test]
fn the_journal_verifies_with_anchors_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("journal");
    let mut text = Vec::new();
    let [first, second] = [(); 2].map(|()| {
        for datagram in datagrams("systemd/journal").1 {
            assert!(datagram.ends_with(b"SYSLOG_IDENTIFIER=etcd-audit\n"));
            let message = datagram.strip_prefix(b"MESSAGE\n").unwrap();
            let (size, rest) = message.split_first_chunk().unwrap();
            text.extend_from_slice(&rest[..=u64::from_le_bytes(*size) as usize]);
        }
        fs::write(&log, &text).unwrap();
        anchor(&verify(&log))
    });
    assert_eq!(matching(&log, &json!({"keys": keys("put", "a\nb")})).len(), 2);
    for one in [&first, &second] {
        let (code, said) = verdict(&log, &[one]);
        assert!(code == 0 && said.contains("each of 2 chains is intact"), "{said}");
        assert!(
            said.contains(
                "not verified by --anchor (a rewrite of these lines would go undetected): 3"
            ),
            "{said}"
        );
    }
    let (code, said) = verdict(&log, &[&first, &second]);
    assert!(
        code == 0
            && said.contains("lines verified by --anchor: 6")
            && !said.contains("not verified")
    );
    let text = String::from_utf8(text).unwrap();
    fs::write(&log, text.split_inclusive('\n').skip(3).collect::<String>()).unwrap();
    assert_eq!(verdict(&log, &[&first, &second]).0, 1);
}

#[test]
fn standard_output_has_only_lines_that_rsyslog_would_not_cut() {
    let mut server = Server::start_with(&Kind::Ours, "http", &["--audit-log-output=stdout"]);
    let get = json!({"request_range": {"key": "YWFh".repeat(300)}});
    assert_eq!(post(&server, "/v3/kv/txn", &json!({"success": vec![&get; 128]})).status, 200);
    stop(&mut server);
    server.process.wait_line("the last line", |line| line.contains("\"Stop\"").then_some(()));
    let log = server.home().join("printed");
    let printed = server.process.printed();
    assert!(printed.iter().all(|line| line.len() < 8000));
    fs::write(&log, printed.join("\n") + "\n").unwrap();
    assert_eq!(verify(&log)["lines"], printed.len());
}

/// Kills the child when it is dropped.
struct Killed(std::process::Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn standard_output_that_nobody_reads_counts_as_failing() {
    let home = tempfile::tempdir().unwrap();
    let at = address::reserve().to_string();
    let mut command = Kind::Ours.daemon(home.path(), "http", ALONE);
    command.args(["--audit-log-output=stdout", &format!("--listen-client-urls=http://{at}")]);
    let mut refused = Killed(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    eventually("the refusal", || refused.0.try_wait().unwrap());
    let said = std::io::read_to_string(refused.0.stderr.take().unwrap()).unwrap();
    assert!(said.contains("standard output is /dev/null"), "{said}");

    let mut server = Killed(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut pipe = server.0.stdout.take().unwrap();
    pipe.read_exact(&mut [0]).unwrap();
    eventually("the port", || std::net::TcpStream::connect(&at).ok());
    let is_failing =
        || http::request(&at, "GET", "/metrics").body.contains("\netcd_rs_audit_output_failing 1");
    let request = json!({"key": "YWFh".repeat(300), "range_end": "YmJi".repeat(300)}).to_string();
    eventually("the metric", || {
        (0..5).for_each(|_| drop(http::post(&at, "/v3/kv/range", &[], &request)));
        is_failing().then_some(())
    });
    let reading = std::thread::spawn(move || std::io::copy(&mut pipe, &mut std::io::sink()));
    eventually("the recovery", || (!is_failing()).then_some(()));
    drop(server);
    reading.join().unwrap().unwrap();
}
