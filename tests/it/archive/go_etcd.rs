//! The archive beside programs of others: the Go etcd, its `etcdutl`, `age` and `zstd`.

use std::process::Command;

use super::harness::state::{State, connect};
use super::harness::{Archive, endpoints, single, write};
use super::restore::{as_root, assert_restores_all, change_everything};
use crate::support::cluster::requests::{grant, put_held};
use crate::support::command::succeeds;
use crate::support::reference;
use crate::support::server::{ALONE, Kind, Server};

async fn archives(real: Kind) {
    let server = Server::start_with(&real, "http", &["--bcrypt-cost=4"]);
    let archive = Archive::new();
    let client = connect(&server.url()).await;
    write(&client, "before", 5).await;
    let flags = [format!("--endpoints={}", server.url()), "--user=root:root-password".to_owned()];
    let mut agent = archive.agent(&flags, &[]);
    let states = change_everything(&server.url(), &archive, &mut agent).await;
    agent.stop();
    assert_restores_all(&archive, &states, &[]).await;
    archive.succeeds(&["verify"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn an_archive_of_etcd_3_5_restores_with_its_hashes() {
    archives(Kind::Reference(reference::patched())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn an_archive_of_etcd_3_7_restores_with_its_hashes() {
    archives(Kind::Reference(reference::newest())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd, age and zstd"]
async fn standard_tools_unpack_a_snapshot_that_the_go_etcd_restores() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    write(&client, "value", 10).await;
    put_held(&client, "held", grant(&client, 5000).await).await;
    as_root(&cluster.members[0].client_url(), "user add someone:secret");
    let key = archive.keygen("archive.key");
    archive.agent(&endpoints(&cluster), &["--encrypt-to", &key]).stop();

    let real = Kind::Reference(reference::folder());
    let home = tempfile::tempdir().unwrap();
    let run = |program| {
        let mut command = Command::new(program);
        command.env_clear().current_dir(home.path());
        command
    };
    let identity = archive.file("archive.key");
    let snapshot = archive.objects("/snapshots/").remove(0);
    succeeds(
        run(reference::tool("age")).args(["-d", "-o", "s.db.zst", "-i"]).args([identity, snapshot]),
    );
    succeeds(run(reference::tool("zstd")).args(["-d", "s.db.zst"]));
    succeeds(
        run(real.program("etcdutl")).args(["snapshot", "restore", "s.db", "--data-dir=data"]).args(
            [
                format!("--initial-cluster=default={ALONE}"),
                format!("--initial-advertise-peer-urls={ALONE}"),
            ],
        ),
    );
    let server = Server::start_on(&real, home, &[]);
    assert_eq!(State::of(&connect(&server.url()).await).await, State::of(&client).await);
}
