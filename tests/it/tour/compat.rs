//! etcd's gRPC API: keys, transactions, watches, leases and compaction.

use etcd::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd::proto::etcdserverpb::{
    CompactionRequest, Compare, LeaseRevokeRequest, RangeRequest, TxnRequest, WatchCreateRequest,
};
use etcd::proto::mvccpb::event::EventType;
use tonic::Code;

use crate::client_of;
use crate::support::cluster::requests::{
    delete, get, grant, one, prefix, put, put_held, put_op, range, refusal, rpc, time_to_live, txn,
    value,
};
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening};
use crate::support::wait::comes_true;

#[tokio::test]
async fn a_prefix_lists_its_keys_in_order() {
    let server = Server::start(&Kind::Ours);
    let client = client_of(&server.url(), None);
    for key in ["fruit/pear", "fruit/fig", "fruit/apple", "nut/pecan"] {
        put(&client, key, "v").await;
    }
    assert!(delete(&client, "fruit/fig").await);

    let fruit = range(&client, prefix("fruit/")).await.kvs;
    let keys: Vec<_> = fruit.into_iter().map(|kv| kv.key).collect();
    assert_eq!(keys, ["fruit/apple", "fruit/pear"]);
}

#[tokio::test]
async fn an_old_revision_can_be_read_until_it_is_compacted() {
    let server = Server::start(&Kind::Ours);
    let client = client_of(&server.url(), None);
    let old = put(&client, "colour", "blue").await;
    let new = put(&client, "colour", "green").await;
    let at_old = RangeRequest { revision: old, ..one("colour") };
    assert_eq!(value(&range(&client, at_old.clone()).await).as_deref(), Some("blue"));

    rpc(client.kv().compact(CompactionRequest { revision: new, physical: true })).await.unwrap();
    let (code, message) = refusal(rpc(client.kv().range(at_old)).await);
    assert_eq!(code, Code::OutOfRange);
    assert_eq!(message, "etcdserver: mvcc: required revision has been compacted");
    assert_eq!(get(&client, "colour").await.as_deref(), Some("green"));
}

#[tokio::test]
async fn a_transaction_writes_only_if_its_comparison_holds() {
    let server = Server::start(&Kind::Ours);
    let client = client_of(&server.url(), None);
    let is_absent = Compare {
        key: "owner".into(),
        target: CompareTarget::Version.into(),
        result: CompareResult::Equal.into(),
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    };
    let create = |owner| TxnRequest {
        compare: vec![is_absent.clone()],
        success: vec![put_op("owner", owner)],
        failure: Vec::new(),
    };
    assert!(txn(&client, create("ann")).await.succeeded);
    assert!(!txn(&client, create("bob")).await.succeeded);
    assert_eq!(get(&client, "owner").await.as_deref(), Some("ann"));
}

#[tokio::test]
async fn a_watch_gets_past_changes_and_then_new_ones() {
    let server = Server::start(&Kind::Ours);
    let client = client_of(&server.url(), None);
    let start_revision = put(&client, "colour", "blue").await;

    let mut watch = WatchSession::over(&client);
    let request = WatchCreateRequest { key: "colour".into(), start_revision, ..Default::default() };
    watch.send(opening(request)).await;
    assert!(watch.next().await.created);
    let past = watch.next().await.events.remove(0);
    assert_eq!(past.kv.unwrap().value, "blue");

    delete(&client, "colour").await;
    assert_eq!(watch.next().await.events[0].r#type(), EventType::Delete);
}

#[tokio::test]
async fn revoking_a_lease_deletes_its_keys() {
    let server = Server::start(&Kind::Ours);
    let client = client_of(&server.url(), None);
    let id = grant(&client, 600).await;
    put_held(&client, "session", id).await;
    assert_eq!(time_to_live(&client, id).await.keys, ["session"]);

    rpc(client.lease().lease_revoke(LeaseRevokeRequest { id })).await.unwrap();
    assert_eq!(get(&client, "session").await, None);
}

#[tokio::test]
async fn a_lease_that_is_not_renewed_expires() {
    let server = Server::start(&Kind::Ours);
    let client = client_of(&server.url(), None);
    let id = grant(&client, 2).await;
    let has_expired = async || (time_to_live(&client, id).await.ttl == -1).then_some(());
    comes_true("the lease to expire", has_expired).await;
}
