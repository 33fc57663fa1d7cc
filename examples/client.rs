//! A client with mutual TLS that writes a key and receives the watch event. `docs/reference/embedding.md`
//! quotes this file, and `tests/it/library` runs it.
//!
//!     cargo run --example client -- PKI_DIR ENDPOINT...
//!
//! `PKI_DIR` is a directory that `etcd init` made.

use std::error::Error;
use std::path::Path;

use etcd::client::{Client, ClientError, Options};
use etcd::config::Tls;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest};
use etcd::proto::mvccpb::Event;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let pki = arguments.next().ok_or("usage: client PKI_DIR ENDPOINT...")?;
    let client = connect(arguments.collect(), Path::new(&pki)).await?;
    for kv in put_and_watch(&client).await?.into_iter().filter_map(|event| event.kv) {
        println!("{} = {}", kv.key.escape_ascii(), kv.value.escape_ascii());
    }
    Ok(())
}

pub(crate) async fn connect(endpoints: Vec<String>, pki: &Path) -> Result<Client, ClientError> {
    let tls = Tls {
        trusted_ca_file: Some(pki.join("ca.crt")),
        cert_file: Some(pki.join("clients/admin.crt")),
        key_file: Some(pki.join("clients/admin.key")),
        ..Tls::default()
    };
    let options = Options { endpoints, tls: Some(tls), persistent: true, ..Options::default() };
    Client::connect(&options).await
}

pub(crate) async fn put_and_watch(client: &Client) -> Result<Vec<Event>, Box<dyn Error>> {
    let create = WatchCreateRequest { key: "foo".into(), ..WatchCreateRequest::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut responses = client.watch().watch(tokio_stream::once(request)).await?.into_inner();
    // The first response confirms the watch: no later write is missed.
    responses.message().await?;

    let put = PutRequest { key: "foo".into(), value: "bar".into(), ..PutRequest::default() };
    client.kv().put(put).await?;
    let response = responses.message().await?.ok_or("the watch has ended")?;
    Ok(response.events)
}
