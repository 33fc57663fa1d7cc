//! The library's stable API: an embedded member, the client and the messages. The tests spell out
//! types, so that a changed path or signature fails to compile.

#[path = "../../../examples/client.rs"]
#[expect(dead_code, reason = "its main reads the command line")]
mod client_example;
#[path = "../../../examples/embedded.rs"]
mod embedded_example;

use std::ffi::OsString;

use etcd::client::{Client, Options};
use etcd::config::{self, Exit, Loaded};
use etcd::proto::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
use etcd::server::{Embedded, ServerError};
use tempfile::TempDir;

use crate::support::server::{Kind, Server};

async fn start(flags: &[OsString]) -> Result<Embedded, ServerError> {
    let loaded: Result<Loaded, Exit> = config::load(flags, []);
    Embedded::start(&loaded.unwrap_or_else(|exit| panic!("{}", exit.stderr))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_member_serves_the_library_client() {
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let client = format!("unix://{}", path("client"));
    let peer = format!("unix://{}", path("peer"));
    let flags = [
        format!("--data-dir={}", path("data")),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
    ];
    let flags = flags.map(OsString::from);
    let node = start(&flags).await.unwrap_or_else(|error| panic!("{error}"));
    let second: Option<ServerError> = start(&flags).await.err();
    assert!(matches!(second, Some(ServerError::Storage(_))), "the directory is in use: {second:?}");

    let options = Options { endpoints: vec![client], ..Options::default() };
    let client: Client = Client::connect(&options).await.unwrap();
    let put = PutRequest { key: "foo".into(), value: "bar".into(), ..PutRequest::default() };
    client.kv().put(put).await.unwrap();
    let range = RangeRequest { key: "foo".into(), ..RangeRequest::default() };
    let response: RangeResponse = client.kv().range(range).await.unwrap().into_inner();
    assert_eq!(response.kvs[0].value, "bar");
    node.stop().await;
}

#[test]
fn loaded_settings_and_errors_keep_their_names() {
    let flags = ["--corrupt-check-time=1h", "--feature-gates=CompactHashCheck=true"];
    let checks = config::load(&flags.map(OsString::from), []).ok().unwrap().config.comparisons;
    let values = (checks.everything.as_secs(), checks.kept, checks.kept_pause.as_secs());
    assert_eq!(values, (3600, true, 60));
    let _compiles = |error: ServerError| matches!(error, ServerError::Differs(_));
}

#[test]
fn the_example_of_an_embedded_member_runs() {
    embedded_example::main().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_of_a_client_watches_over_mutual_tls() {
    let dir = TempDir::new().unwrap();
    let pki = dir.path().join("pki");
    let mut init = Kind::Ours.command("etcd");
    let made = init.args(["cert", "init", "--pki-dir"]).arg(&pki).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let file = |flag: &str, name: &str| format!("--{flag}={}", pki.join(name).display());
    let flags = [
        &file("cert-file", "server.crt"),
        &file("key-file", "server.key"),
        &file("trusted-ca-file", "client-ca.crt"),
        "--client-cert-auth",
    ];
    let server = Server::start_with(&Kind::Ours, "https", &flags);

    let client = client_example::connect(vec![server.url()], &pki).await.unwrap();
    let events = client_example::put_and_watch(&client).await.unwrap();
    assert_eq!(events[0].kv.as_ref().unwrap().value, "bar");
}

#[test]
fn the_manual_quotes_the_examples() {
    let unindented = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let examples = [
        include_str!("../../../examples/embedded.rs"),
        include_str!("../../../examples/client.rs"),
    ];
    let examples = unindented(&examples.concat());
    let blocks: Vec<_> =
        include_str!("../../../docs/reference/embedding.md").split("```rust\n").collect();
    assert!(blocks.len() > 1);
    for block in &blocks[1..] {
        let (code, _) = block.split_once("```").unwrap();
        assert!(examples.contains(&unindented(code)), "in no example:\n{code}");
    }
}
