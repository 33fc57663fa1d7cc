//! Key permissions: every way to read and write, against every form of grant.

use etcd::proto::authpb::permission::Type;
use etcd::proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use etcd::proto::etcdserverpb::request_op::Request as Inner;
use etcd::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

use super::calls::{Call, Tokens, play};
use crate::compat::side_by_side;
use crate::support::cluster::requests::op;
use crate::support::reference;
use crate::support::session::{Session, put_request};

side_by_side!(keys_are_for_those_who_were_granted_them, keys, reference::patched);
side_by_side!(permissions_are_checked_in_both_txn_branches, transactions, reference::patched);
side_by_side!(leases_take_the_keys_on_them_along, leases, reference::patched);

/// A user for each kind of grant, with overlapping and touching intervals in two roles.
async fn prepare(session: &mut Session, tokens: &mut Tokens) {
    let nobody = [
        Call::UserAdd("root", "pw"),
        Call::Grant("root", "root"),
        Call::RoleAdd("reads"),
        Call::Allow("reads", Type::Read, "a", "c"),
        Call::Allow("reads", Type::Read, "c", "e"),
        Call::Allow("reads", Type::Read, "k", ""),
        Call::RoleAdd("reads-more"),
        Call::Allow("reads-more", Type::Read, "d", "f"),
        Call::RoleAdd("writes"),
        Call::Allow("writes", Type::Write, "a", "c"),
        Call::Allow("writes", Type::Write, "k", ""),
        Call::RoleAdd("both"),
        Call::Allow("both", Type::Readwrite, "a", "f"),
        Call::RoleAdd("tail"),
        Call::Allow("tail", Type::Readwrite, "c", "\0"),
        Call::UserAdd("reader", "pw"),
        Call::Grant("reader", "reads"),
        Call::Grant("reader", "reads-more"),
        Call::UserAdd("writer", "pw"),
        Call::Grant("writer", "writes"),
        Call::UserAdd("both", "pw"),
        Call::Grant("both", "both"),
        Call::UserAdd("tail", "pw"),
        Call::Grant("tail", "tail"),
        Call::UserAdd("none", "pw"),
        Call::Put(put_request("a", "1")),
        Call::Put(put_request("b", "2")),
        Call::Put(put_request("k", "3")),
        Call::Put(put_request("z", "4")),
        Call::Enable,
        Call::Login("root", "pw"),
        Call::Login("reader", "pw"),
        Call::Login("writer", "pw"),
        Call::Login("both", "pw"),
        Call::Login("tail", "pw"),
        Call::Login("none", "pw"),
    ];
    let steps: Vec<_> = nobody.into_iter().map(|call| ("nobody", call)).collect();
    play(session, tokens, &steps).await;
}

const USERS: [&str; 8] = ["nobody", "no.1", "none", "reader", "writer", "both", "tail", "root"];

fn delete(key: &'static str, end: &'static str, prev_kv: bool) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv }
}

async fn keys(session: &mut Session) {
    let mut tokens = Tokens::default();
    prepare(session, &mut tokens).await;
    let mut calls = Vec::new();
    for (key, end) in [
        ("a", ""),
        ("a", "b"),
        ("a", "e"),
        ("a", "f"),
        ("b", "d"),
        ("a", "f\0"),
        ("k", ""),
        ("k", "k\0"),
        ("k", "l"),
        ("c", "\0"),
        ("d", "\0"),
        ("\0", "\0"),
        ("g", ""),
        ("z", ""),
    ] {
        calls.extend([Call::Get(key, end), Call::GetLocal(key, end)]);
        // Skip open-ended watches, which etcd before 3.5.33 checks as a single key; see
        // `advisories.rs`.
        if end != "\0" {
            calls.push(Call::Watch(key, end));
        }
        calls.push(Call::Delete(delete(key, end, false)));
        calls.push(Call::Delete(delete(key, end, true)));
    }
    calls.extend([
        Call::Put(put_request("a", "5")),
        Call::Put(put_request("k", "5")),
        Call::Put(put_request("z", "5")),
        Call::Put(PutRequest { prev_kv: true, ..put_request("a", "6") }),
        Call::Put(PutRequest { ignore_value: true, ..put_request("a", "") }),
        Call::Put(put_request("", "6")),
        Call::Get("", ""),
        Call::Delete(delete("", "", false)),
        Call::Compact(2),
    ]);
    for who in USERS {
        let steps: Vec<_> = calls.iter().map(|call| (who, call.clone())).collect();
        play(session, &mut tokens, &steps).await;
    }
}

fn get(key: &'static str, end: &'static str) -> RequestOp {
    op(Inner::RequestRange(RangeRequest {
        key: key.into(),
        range_end: end.into(),
        ..RangeRequest::default()
    }))
}

fn compare(key: &'static str, end: &'static str) -> Compare {
    Compare {
        result: CompareResult::Greater as i32,
        target: CompareTarget::Create as i32,
        key: key.into(),
        range_end: end.into(),
        ..Compare::default()
    }
}

fn puts(key: &str) -> RequestOp {
    op(Inner::RequestPut(put_request(key, "t")))
}

fn deletes(key: &'static str, end: &'static str, prev_kv: bool) -> RequestOp {
    op(Inner::RequestDeleteRange(delete(key, end, prev_kv)))
}

fn txn(compare: Vec<Compare>, success: Vec<RequestOp>, failure: Vec<RequestOp>) -> Call {
    Call::Txn(TxnRequest { compare, success, failure })
}

async fn transactions(session: &mut Session) {
    let mut tokens = Tokens::default();
    prepare(session, &mut tokens).await;
    let mut calls = vec![txn(vec![], vec![], vec![])];
    for (key, end) in [("a", ""), ("a", "f"), ("k", ""), ("z", ""), ("c", "\0")] {
        calls.extend([
            txn(vec![compare(key, end)], vec![], vec![]),
            txn(vec![], vec![get(key, end)], vec![]),
            txn(vec![], vec![], vec![get(key, end)]),
            txn(vec![], vec![get("a", ""), get(key, end)], vec![get("k", "")]),
            txn(vec![], vec![deletes(key, end, false)], vec![]),
            txn(vec![], vec![], vec![deletes(key, end, false)]),
            txn(vec![], vec![deletes(key, end, true)], vec![]),
        ]);
        if end.is_empty() {
            calls.extend([
                txn(vec![], vec![puts(key)], vec![]),
                txn(vec![], vec![], vec![puts(key)]),
                txn(vec![compare("a", "")], vec![puts(key)], vec![get(key, "")]),
            ]);
        }
    }
    for who in USERS {
        let steps: Vec<_> = calls.iter().map(|call| (who, call.clone())).collect();
        play(session, &mut tokens, &steps).await;
    }
}

async fn leases(session: &mut Session) {
    let mut tokens = Tokens::default();
    prepare(session, &mut tokens).await;
    let put_on_lease = |key: &str, lease| Call::Put(PutRequest { lease, ..put_request(key, "l") });
    let steps = vec![
        ("nobody", Call::LeaseGrant(1)),
        ("no.1", Call::LeaseGrant(1)),
        ("none", Call::LeaseGrant(2)),
        ("root", put_on_lease("z", 1)),
        ("root", put_on_lease("a", 1)),
        ("root", put_on_lease("a1", 2)),
        ("both", put_on_lease("b", 1)),
        ("both", put_on_lease("b", 2)),
        ("writer", put_on_lease("b", 2)),
        ("both", put_on_lease("b", 77)),
        ("none", put_on_lease("b", 77)),
        ("both", Call::TimeToLive(1, true)),
        ("both", Call::TimeToLive(2, true)),
        ("writer", Call::TimeToLive(2, true)),
        ("none", Call::TimeToLive(2, true)),
        ("none", Call::TimeToLive(2, false)),
        ("none", Call::TimeToLive(77, true)),
        ("nobody", Call::TimeToLive(2, false)),
        ("no.1", Call::TimeToLive(2, true)),
        ("root", Call::TimeToLive(1, true)),
        ("nobody", Call::LeaseRevoke(2)),
        ("none", Call::LeaseRevoke(2)),
        ("reader", Call::LeaseRevoke(2)),
        ("no.1", Call::LeaseRevoke(2)),
        ("both", Call::LeaseRevoke(1)),
        ("both", Call::LeaseRevoke(2)),
        ("both", Call::LeaseRevoke(2)),
        ("root", Call::LeaseRevoke(1)),
        ("nobody", Call::LeaseGrant(3)),
        ("nobody", Call::LeaseRevoke(3)),
        ("nobody", Call::LeaseRevoke(77)),
        ("root", Call::Get("\0", "\0")),
    ];
    play(session, &mut tokens, &steps).await;
}
