//! JSON streams for clients that decode each chunk by itself, as OpenStack's etcd3gw does.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::http::KeepAlive;
use crate::support::process::Process;
use crate::support::server::Kind;

fn watch(address: &str, path: &str) -> KeepAlive {
    let mut watch = KeepAlive::open(address);
    let request = json!({ "create_request": { "key": STANDARD.encode("k"), "prev_kv": true } });
    assert_eq!(watch.begin(path, &[], &request.to_string()), 200);
    assert_eq!(watch.head(), None);
    assert_eq!(chunk(&mut watch)["created"], true);
    watch
}

fn chunk(watch: &mut KeepAlive) -> Value {
    let text = watch.next_chunk().unwrap();
    let message = serde_json::from_str::<Value>(&text);
    message.unwrap_or_else(|error| panic!("a chunk of {} bytes: {error}", text.len()))["result"]
        .take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_watch_message_is_one_chunk_also_through_the_proxy() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let home = tempfile::tempdir().unwrap();
    let proxied = address::reserve().to_string();
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(home.path()).args([
        "--proxy=on".to_owned(),
        format!("--listen-client-urls=http://{proxied}"),
        format!("--initial-cluster={}", cluster.entries([0])),
    ]);
    let mut proxy = Process::start(&mut command);
    proxy.wait_line("the proxy to serve", |line| line.contains("ready to serve").then_some(()));
    let direct = cluster.members[0].http_address();
    let mut watches = [(&direct, "/v3/watch"), (&direct, "/v3beta/watch"), (&proxied, "/v3/watch")]
        .map(|(address, path)| watch(address, path));
    for size in [10, 70_000, 1_400_000, 1_400_001, 10] {
        let value = "v".repeat(size);
        put(&cluster.client(0), "k", &value).await;
        for watch in &mut watches {
            assert!(chunk(watch)["events"][0]["kv"]["value"] == STANDARD.encode(&value), "{size}");
        }
    }
}
