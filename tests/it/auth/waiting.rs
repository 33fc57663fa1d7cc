//! Locks of users whose permissions change while they wait.

use etcd::proto::authpb::permission::Type;
use etcd::proto::etcdserverpb::RangeRequest;
use etcd::proto::etcdserverpb::kv_client::KvClient;
use etcd::proto::v3lockpb::lock_client::LockClient;
use etcd::proto::v3lockpb::{LockRequest, LockResponse};
use tokio::task::JoinSet;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Response, Status};

use super::calls::{Call, Tokens, play};
use crate::support::server::{Kind, Server};
use crate::support::session::Session;
use crate::support::wait::{comes_true, within};

type LockResult = Result<Response<LockResponse>, Status>;

/// Makes alice wait for the lock that root holds.
async fn wait(session: &Session, tokens: &Tokens) -> JoinSet<LockResult> {
    let mut client =
        LockClient::new(InterceptedService::new(session.channel(), tokens.of("alice")));
    let mut waiting = JoinSet::new();
    waiting.spawn(async move { client.lock(LockRequest { name: "al".into(), lease: 5 }).await });
    wait_for_key(session, tokens, "al/5", true).await;
    waiting
}

/// Waits until the key exists, or does not, as read by root.
async fn wait_for_key(session: &Session, tokens: &Tokens, key: &'static str, there: bool) {
    let kv = KvClient::new(InterceptedService::new(session.channel(), tokens.of("root")));
    comes_true(&format!("{key} is there: {there}"), async || {
        let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
        let response = kv.clone().range(request).await.unwrap().into_inner();
        (response.kvs.is_empty() != there).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_are_checked_again_when_a_lock_is_granted() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    let mut tokens = Tokens::default();
    let steps = [
        Call::UserAdd("root", "pw"),
        Call::Grant("root", "root"),
        Call::RoleAdd("a"),
        Call::Allow("a", Type::Readwrite, "a", "b"),
        Call::UserAdd("alice", "pw"),
        Call::Grant("alice", "a"),
        Call::LeaseGrant(5),
        Call::LeaseGrant(6),
        Call::Enable,
        Call::Login("alice", "pw"),
        Call::Login("root", "pw"),
    ];
    play(&mut session, &mut tokens, &steps.map(|call| ("nobody", call))).await;
    let hold = ("root", Call::Lock("al", 6));
    let release = ("root", Call::Unlock("al/6"));

    // An abandoned Lock call leaves no key behind.
    play(&mut session, &mut tokens, std::slice::from_ref(&hold)).await;
    drop(wait(&session, &tokens).await);
    wait_for_key(&session, &tokens, "al/5", false).await;

    // An unrelated change to roles must not affect alice's pending Lock call.
    let mut waiting = wait(&session, &tokens).await;
    play(&mut session, &mut tokens, &[("root", Call::RoleAdd("other")), release]).await;
    let held = within("the lock", waiting.join_next()).await.unwrap().unwrap();
    assert_eq!(held.unwrap().into_inner().key, "al/5");
    play(&mut session, &mut tokens, &[("root", Call::Unlock("al/5")), hold]).await;

    let mut waiting = wait(&session, &tokens).await;
    // The refusal does not wait for the lock to be released.
    play(&mut session, &mut tokens, &[("root", Call::Revoke("alice", "a"))]).await;
    let status = within("a refusal", waiting.join_next()).await.unwrap().unwrap().unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unknown, "etcdserver: permission denied"));
    wait_for_key(&session, &tokens, "al/5", false).await;
}
