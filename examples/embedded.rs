//! A member inside another program, and a client that talks to it. `docs/reference/embedding.md` quotes this file, and
//! `tests/it/library` runs it.
//!
//!     cargo run --example embedded
//!
//! Programs may rely on what is used here: `config::load`, `server::Embedded`, `client` and `proto`.

use std::error::Error;
use std::ffi::OsString;

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{PutRequest, RangeRequest};
use etcd::server::Embedded;

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("embedded-{}", std::process::id()));
    std::fs::create_dir(&dir)?;

    // Unix sockets need no free port; `http://127.0.0.1:2379` works as well.
    let client_url = format!("unix://{}/client", dir.display());
    let peer_url = format!("unix://{}/peer", dir.display());
    let flags = [
        format!("--data-dir={}/data", dir.display()),
        format!("--listen-client-urls={client_url}"),
        format!("--advertise-client-urls={client_url}"),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--initial-cluster=default={peer_url}"),
    ];
    let loaded = etcd::config::load(&flags.map(OsString::from), []).map_err(|exit| exit.stderr)?;
    let node = Embedded::start(&loaded).await?;

    let endpoints = vec![client_url];
    let client = Client::connect(&Options { endpoints, ..Options::default() }).await?;
    let put = PutRequest { key: "foo".into(), value: "bar".into(), ..PutRequest::default() };
    client.kv().put(put).await?;
    let range = RangeRequest { key: "foo".into(), ..RangeRequest::default() };
    for kv in client.kv().range(range).await?.into_inner().kvs {
        println!("{} = {}", kv.key.escape_ascii(), kv.value.escape_ascii());
    }

    node.stop().await;
    std::fs::remove_dir_all(dir)?;
    Ok(())
}
