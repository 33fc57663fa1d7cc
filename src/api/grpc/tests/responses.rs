//! Tests responses between being built and being read by their client.

use std::task::Poll;

use bytes::BytesMut;
use http::HeaderMap;
use prost::Message;

use super::*;
use crate::grpc::framing::frame;
use crate::grpc::identity::CallCredentials;
use etcd_net::transport::{Account, Purpose};
use etcd_proto::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGrantRoleRequest,
};
use etcd_proto::internal::Authenticate;
use etcd_proto::internal::request::Op;
use etcd_state::{Demand, Response};

/// Calls a KV method as if on a connection whose memory use is charged to `account`.
async fn call(
    member: &Member,
    method: &str,
    message: &impl Message,
    account: Account,
) -> http::Response<Body> {
    let mut body = BytesMut::new();
    frame::write(message, &mut body).unwrap();
    let request = Request::post(format!("/etcdserverpb.KV/{method}")).extension(account);
    member
        .grpc
        .call(local(request.body(Full::new(body.freeze())).unwrap()), Deadline::after(None))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_waits_for_memory_and_holds_it_until_its_response_is_dropped() {
    let member = Member::start().await;
    member.put("k", &"v".repeat(1 << 20)).await;
    let account = Account::with_room(64 << 20);
    let request = range("k", "l");
    for method in ["Range", "RangeStream"] {
        let all = account.reserve(Purpose::SmallResponse, usize::MAX).await;
        let mut begun = Box::pin(async {
            let mut body = call(&member, method, &request, account.clone()).await.into_body();
            assert!(body.frame().await.unwrap().unwrap().is_data());
            body
        });
        let waits = std::future::poll_fn(|context| {
            assert!(begun.as_mut().poll(context).is_pending(), "{method} did not wait");
            let is_waiting = account.waiting(Purpose::SmallResponse) > 0;
            context.waker().wake_by_ref();
            if is_waiting { Poll::Ready(()) } else { Poll::Pending }
        });
        timeout(LONG, waits).await.unwrap();
        drop(all);
        let unread = begun.await;
        assert_eq!(account.reserved(Purpose::SmallResponse) >> 10, 1024);
        drop(unread);
        assert_eq!(account.reserved(Purpose::SmallResponse), 0);
    }
    member.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_without_memory_for_its_response_is_reported_as_applied() {
    let member = Member::start().await;
    member.put("k", &"v".repeat(15 << 10)).await;
    let account = Account::with_room(8 << 10);
    let put = PutRequest { key: "k".into(), prev_kv: true, ..Default::default() };
    let response = call(&member, "Put", &put, account).await;
    let lost = Status::from_header_map(response.headers()).unwrap();
    assert_eq!(lost.code(), Code::ResourceExhausted);
    let applied = "etcdserver: the request was applied at revision 3; its response is lost: ";
    assert!(lost.message().starts_with(applied), "{lost}");
    let found = member.kv().range(range("k", "")).await.unwrap().into_inner();
    assert_eq!((found.kvs[0].version, found.kvs[0].value.len()), (2, 0));
    member.running.stop().await;
}

/// Enables authentication with the user root alone.
async fn enable_auth(member: &Member) {
    let root = AuthUserAddRequest { name: "root".into(), ..Default::default() };
    for op in [
        Op::UserAdd(root),
        Op::UserGrantRole(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }),
        Op::AuthEnable(AuthEnableRequest {}),
    ] {
        member.running.node.proposer().propose(op).await.unwrap().result.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_anonymous_read_fails_if_auth_is_enabled_meanwhile() {
    let member = Member::start().await;
    let shared = &member.grpc.shared;
    let demand = Demand::Read { key: b"k", range_end: b"" };
    let admitted = CallCredentials::default().admit(shared, demand).await.unwrap();
    admitted.recheck(&shared.backend).unwrap();
    enable_auth(&member).await;
    let refused = code_and_message(admitted.recheck(&shared.backend));
    assert_eq!(refused, code_and_message(member.kv().range(range("k", "")).await));
    assert_eq!(refused.1, "etcdserver: user name is empty");
    member.running.stop().await;
}

async fn poll_until<T>(mut probe: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(poll_until) = probe() {
            return poll_until;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_holds_from_its_entry_on_and_at_no_revision_after_its_end() {
    let member = Member::start().await;
    enable_auth(&member).await;
    let backend = &member.grpc.shared.backend;
    for _ in 0..50 {
        // Keep presenting the simple auth token that the next Raft entry is about to issue.
        let token = format!("letters.{}", backend.reader.applied_index() + 1);
        let mut headers = HeaderMap::new();
        headers.insert("token", token.parse().unwrap());
        let credentials = CallCredentials::of(&headers, None);
        let issue = Authenticate { name: "root".into(), token: "letters".into() };
        let issue = backend.proposer.propose(Op::Authenticate(issue));
        let (issued, known) = tokio::join!(issue, poll_until(|| credentials.at_once(backend)));
        let Response::Authenticate(issued) = issued.unwrap().result.unwrap() else { panic!() };
        assert_eq!(issued.0, token, "no other entry comes between");
        let revision = known.unwrap().revision();
        assert_eq!(revision, Some(backend.reader.auth().revision()));

        let end = AuthUserChangePasswordRequest { name: "root".into(), ..Default::default() };
        let end = backend.proposer.propose(Op::UserChangePassword(end));
        let refusal = poll_until(|| match credentials.at_once(backend)? {
            Ok(caller) => {
                assert_eq!(caller.revision(), revision, "it ended with the next one");
                None
            }
            Err(status) => Some(status),
        });
        let (ended, refusal) = tokio::join!(end, refusal);
        ended.unwrap().result.unwrap();
        assert_eq!(refusal.message(), "etcdserver: invalid auth token");
    }
    member.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limited_range_at_an_old_revision_has_the_full_count() {
    let member = Member::start().await;
    for number in 0..9 {
        member.put(&format!("k{number}"), "v").await;
    }
    let revision = member.put("k9", "v").await;
    let gone = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    assert_eq!(member.kv().delete_range(gone).await.unwrap().into_inner().deleted, 10);
    for (limit, length) in [(4, 4), (100, 10), (0, 10)] {
        let page = RangeRequest { revision, limit, ..range("k", "l") };
        let page = member.kv().range(page).await.unwrap().into_inner();
        assert_eq!((page.kvs.len(), page.count, page.more), (length, 10, length < 10));
    }
    let count = RangeRequest { revision, count_only: true, ..range("k", "l") };
    assert_eq!(member.kv().range(count).await.unwrap().into_inner().count, 10);
    member.running.stop().await;
}
