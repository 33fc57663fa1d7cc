//! The tools' peak memory must not grow with the size of the data.

use std::fs;
use std::path::Path;

use etcd::client::Options;
use etcd::proto::etcdserverpb::TxnRequest;
use tokio::task::block_in_place;

use crate::support::cluster::requests::put_op;
use crate::support::command::err;
use crate::support::process::memory;
use crate::support::sample::run;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::{preload, reference};

/// Number of keys in the smaller store.
const KEYS: usize = 3_000;
/// The larger store has this many times the keys of the smaller one.
const TIMES: usize = 10;
const TOGETHER: usize = 500;
/// Extra peak memory allowed for the larger store: twice the observed effect of buffers and
/// allocator, and less than its 8 MB of extra values.
const MARGIN: usize = 5 << 20;

/// Runs a tool, and returns its peak resident memory.
fn peak(library: &Path, home: &Path, program: &str, words: &str) -> usize {
    let output = home.join("peak");
    let mut command = Kind::Ours.command(program);
    command.env("LD_PRELOAD", library).env("PEAK", &output);
    let ended = command.current_dir(home).args(words.split(' ')).output().unwrap();
    assert!(ended.status.success(), "{words}: {}", err(&ended));
    memory(&fs::read_to_string(output).unwrap(), "VmHWM")
}

async fn write_small_values(server: &Server, keys: usize) {
    let mut session = Session::connect(&server.url()).await;
    let value = "v".repeat(300);
    for first in (0..keys).step_by(TOGETHER) {
        let puts =
            (first..first + TOGETHER).map(|number| put_op(&format!("key/{number:08}"), &value));
        let request = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
        session.kv.txn(request).await.unwrap();
    }
}

/// Saves a server's snapshot as `s.db` in its working directory, and returns the peak memory of
/// `etcdctl`.
fn save(library: &Path, server: &Server) -> usize {
    let words = format!("snapshot save s.db --endpoints={}", server.address());
    peak(library, server.home(), "etcdctl", &words)
}

/// The peak memory of each `etcdutl` command on this server's snapshot.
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
        write_small_values(&server, keys).await;
        found.push(block_in_place(|| peaks(&library, &server)));
    }
    for ((tool, small), (_, large)) in found[0].iter().zip(&found[1]) {
        assert!(
            *large < small + MARGIN,
            "{tool}: {small} bytes, and {large} for {TIMES} times as much"
        );
    }
}

/// When the disk is slower than the server, a download buffers up to its HTTP/2 window, in partly
/// filled buffers. The amount varies, so the store is several times larger than that bound.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_takes_no_more_memory_than_its_window() {
    const MAX_BYTES: usize = 4 * Options::STREAM_WINDOW as usize;
    let library = preload::build("download-peak", "support/peak.c");
    let server = block_in_place(|| Server::start(&Kind::Ours));
    let empty = block_in_place(|| save(&library, &server));
    let mut session = Session::connect(&server.url()).await;
    let value = "v".repeat(1 << 20);
    for number in 0..3 * MAX_BYTES / value.len() {
        session.kv.put(put_request(&format!("key/{number}"), &value)).await.unwrap();
    }
    let full = block_in_place(|| save(&library, &server));
    assert!(full < empty + MAX_BYTES, "{empty} bytes without keys, and {full} with them");
}
