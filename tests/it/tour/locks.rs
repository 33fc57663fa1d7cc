//! A lock has one holder at a time, and lasts as long as the holder's lease.

use etcd::proto::etcdserverpb::LeaseRevokeRequest;
use etcd::proto::v3lockpb::LockRequest;

use crate::client_of;
use crate::support::cluster::requests::{grant, prefix, range, rpc};
use crate::support::server::{Kind, Server};
use crate::support::wait::comes_true;

#[tokio::test]
async fn a_waiter_gets_the_lock_when_the_lease_of_the_holder_ends() {
    let server = Server::start(&Kind::Ours);
    let client = client_of(&server.url(), None);
    let lock = async |lease| {
        rpc(client.lock().lock(LockRequest { name: "deploy".into(), lease })).await.unwrap()
    };
    let holder = grant(&client, 600).await;
    let waiter = grant(&client, 600).await;
    lock(holder).await;

    let mut waiting = Box::pin(lock(waiter));
    let is_queued = async || (range(&client, prefix("deploy/")).await.count == 2).then_some(());
    tokio::select! {
        early = &mut waiting => panic!("the lock has two holders: {early:?}"),
        () = comes_true("the waiter to queue", is_queued) => {}
    }

    rpc(client.lease().lease_revoke(LeaseRevokeRequest { id: holder })).await.unwrap();
    assert_eq!(waiting.await.key, format!("deploy/{waiter:x}"));
}
