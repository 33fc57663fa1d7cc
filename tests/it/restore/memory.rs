//! Ten times as much data takes no more memory.

use std::fs;
use std::path::Path;
use std::process::Command;

use etcd::client::Options;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{RequestOp, TxnRequest};
use tokio::task::block_in_place;

use super::{Kind, Server, err, run};
use crate::support::process::memory;
use crate::support::session::{Session, put};
use crate::support::{preload, reference};

/// Keys of the smaller state,
const KEYS: usize = 3_000;
/// and so many times as many has the larger one.
const TIMES: usize = 10;
const TOGETHER: usize = 500;
/// What ten times as much may take beyond the smaller one: twice what buffers and the allocator make of it, and
/// less than the 8 MB of values that the larger one has more.
const MARGIN: usize = 5 << 20;

/// Runs a tool and tells the most memory that it had.
fn peak(library: &Path, home: &Path, program: &str, words: &str) -> usize {
    let told = home.join("peak");
    let mut command = Command::new(Kind::Ours.program(program));
    command.env_clear().env("LD_PRELOAD", library).env("PEAK", &told);
    let ended = command.current_dir(home).args(words.split(' ')).output().unwrap();
    assert!(ended.status.success(), "{words}: {}", err(&ended));
    memory(&fs::read_to_string(told).unwrap(), "VmHWM")
}

async fn fill(server: &Server, keys: usize) {
    let mut session = Session::connect(&server.url()).await;
    let value = "v".repeat(300);
    for first in (0..keys).step_by(TOGETHER) {
        let puts = (first..first + TOGETHER).map(|number| {
            let request = Some(Request::RequestPut(put(&format!("key/{number:08}"), &value)));
            RequestOp { request }
        });
        let request = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
        session.kv.txn(request).await.unwrap();
    }
}

/// Saves the state of a server as `s.db` in its home, and tells the most memory that this took.
fn save(library: &Path, server: &Server) -> usize {
    let words = format!("snapshot save s.db --endpoints={}", server.address());
    peak(library, server.home(), "etcdctl", &words)
}

/// The most memory that each tool has with a snapshot of this server.
fn peaks(library: &Path, server: &Server) -> Vec<(&'static str, usize)> {
    save(library, server);
    let home = server.home();
    let mut peaks = vec![
        ("status", peak(library, home, "etcdutl", "snapshot status s.db")),
        ("restore", peak(library, home, "etcdutl", "snapshot restore s.db --data-dir=restored")),
    ];
    if let Some(folder) = reference::optional() {
        let [from, to] = ["s.db", "old"].map(|name| home.join(name).display().to_string());
        let words = ["snapshot", "restore", &from, "--data-dir", &to];
        let made = run(&Kind::Reference(folder), "etcdutl", &words);
        assert!(made.status.success(), "{}", err(&made));
        peaks.push((
            "import",
            peak(library, home, "etcdutl", "import --from=old --data-dir=imported"),
        ));
    }
    peaks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_times_as_much_takes_no_more_memory() {
    let library = preload::build("peak", "support/peak.c");
    let limit = format!("--max-txn-ops={TOGETHER}");
    let mut found = Vec::new();
    for keys in [KEYS, KEYS * TIMES] {
        let server = block_in_place(|| Server::start_with(&Kind::Ours, "http", &[&limit]));
        fill(&server, keys).await;
        found.push(block_in_place(|| peaks(&library, &server)));
    }
    for ((tool, small), (_, large)) in found[0].iter().zip(&found[1]) {
        assert!(
            *large < small + MARGIN,
            "{tool}: {small} bytes, and {large} for {TIMES} times as much"
        );
    }
}

/// While the disk is slower than the server, a download holds its window, in buffers that are not full. How much of that
/// it does is chance, so the state is several times as large as all of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_takes_no_more_memory_than_its_window() {
    const MOST: usize = 4 * Options::STREAM_WINDOW as usize;
    let library = preload::build("download-peak", "support/peak.c");
    let server = block_in_place(|| Server::start(&Kind::Ours));
    let empty = block_in_place(|| save(&library, &server));
    let mut session = Session::connect(&server.url()).await;
    let value = "v".repeat(1 << 20);
    for number in 0..3 * MOST / value.len() {
        session.kv.put(put(&format!("key/{number}"), &value)).await.unwrap();
    }
    let full = block_in_place(|| save(&library, &server));
    assert!(full < empty + MOST, "{empty} bytes without keys, and {full} with them");
}
