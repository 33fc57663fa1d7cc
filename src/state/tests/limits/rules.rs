//! Who may set limits, which are valid, whom quotas spare, and how limits are stored.

use crate::auth::{Auth, Caller};
use crate::limits::{LimitError, MAX_LIMITS};
use crate::tests::auth::{store_with_auth, user};
use crate::tests::support::{Store, prefix_subject, put, quota};
use crate::tests::transfer::receive;
use crate::{ApplyError, Response};
use etcd_proto::etcdserverpb::{AlarmType, AuthUserGrantRoleRequest};
use etcd_proto::internal::request::Op;
use etcd_proto::load::subject::Kind;
use etcd_proto::load::{Limit, Subject};
use etcd_storage::engine::Space;

fn rate(kind: Kind) -> Limit {
    let subject = Some(Subject { kind: Some(kind) });
    Limit { subject, requests_per_second: 5, ..Limit::default() }
}

fn set(store: &mut Store, limit: Limit) -> Result<Response, ApplyError> {
    store.run(Op::LimitSet(limit)).result
}

fn listed(store: &Store) -> Vec<Limit> {
    store.reader.limits().iter().cloned().collect()
}

#[test]
fn invalid_limits_are_refused_and_change_nothing() {
    let mut store = Store::new();
    let hash = store.reader.applied_hash().hash;
    let named = |name: &str| rate(Kind::User(name.into()));
    for (limit, error) in [
        (Limit { subject: None, ..named("a") }, LimitError::EmptySubject),
        (named(""), LimitError::EmptySubject),
        (quota("", 1), LimitError::EmptySubject),
        (quota(&"p".repeat(1025), 1), LimitError::TooLong),
        (Limit { bytes_per_second: 1, ..quota("p", 1) }, LimitError::RateOnPrefix),
        (Limit { quota_bytes: 1, ..named("a") }, LimitError::QuotaOnClient),
        (Limit { log_only: true, ..quota("p", 0) }, LimitError::AllZero),
        (named("root"), LimitError::Root),
    ] {
        assert_eq!(set(&mut store, limit), Err(error.into()));
    }
    assert_eq!((listed(&store), store.reader.applied_hash().hash), (Vec::new(), hash));
}

#[test]
fn at_the_max_number_limits_are_replaced_but_not_added() {
    let mut store = Store::new();
    store.batch((0..MAX_LIMITS).map(|n| Op::LimitSet(quota(&n.to_string(), 9))).collect());
    assert_eq!(set(&mut store, quota("more", 9)), Err(LimitError::TooMany.into()));
    assert_eq!(set(&mut store, quota("7", 10)), Ok(Response::Done));
    for deleted in [true, false] {
        let outcome = store.run(Op::LimitDelete(prefix_subject("7")));
        assert_eq!(outcome.result, Ok(Response::LimitDelete { deleted }));
    }
    assert_eq!(set(&mut store, quota("more", 9)), Ok(Response::Done));
    assert_eq!(listed(&store).len(), MAX_LIMITS);
}

#[test]
fn only_root_changes_limits_and_only_the_user_root_passes_a_quota() {
    let mut store = store_with_auth();
    let root = user(&store, "root");
    let alice = user(&store, "alice");
    let limit = Op::LimitSet(quota("a", 4));
    let lift = Op::LimitDelete(prefix_subject("a"));
    assert_eq!(store.run_as(&alice, limit.clone()), Err(ApplyError::PermissionDenied));
    assert_eq!(store.run_as(&root, limit), Ok(Response::Done));
    assert_eq!(store.run_as(&alice, lift), Err(ApplyError::PermissionDenied));

    let write = |value: &str| Op::Put(put("a", value));
    assert!(store.run_as(&alice, write("123")).is_ok());
    for caller in [&alice, &Caller::Member] {
        assert_eq!(store.run_as(caller, write("1234")), Err(ApplyError::PrefixQuota));
    }
    assert!(store.run_as(&root, write("123456789")).is_ok());
    assert!(store.run_as(&alice, write("12345678")).is_ok(), "above the quota, but smaller");

    let grant = AuthUserGrantRoleRequest { user: "alice".into(), role: "root".into() };
    store.run_as(&root, Op::UserGrantRole(grant)).unwrap();
    let alice = user(&store, "alice");
    assert_eq!(store.run_as(&alice, write("123456789")), Err(ApplyError::PrefixQuota));
    assert!(!store.reader.alarms().any(AlarmType::Nospace));
}

#[test]
fn limits_are_hashed_stored_and_sent_but_leave_the_hash_of_keys() {
    let mut store = Store::member();
    let mut other = Store::member();
    store.put("k", "v");
    let keys = store.reader.hash_kv(0).unwrap();
    let applied = store.reader.applied_hash().hash;
    set(&mut store, quota("n", 9)).unwrap();
    assert!(!store.reader.has_rates());
    let all = [rate(Kind::User("n".into())), rate(Kind::Certificate("n".into())), quota("n", 9)];
    store.batch(all.iter().cloned().map(Op::LimitSet).collect());
    assert_eq!(store.reader.hash_kv(0).unwrap(), keys);
    assert_ne!(store.reader.applied_hash().hash, applied);

    let received = receive(&other, &store);
    other.machine.install_snapshot(received).unwrap();
    assert_eq!(other.reader.applied_hash(), store.reader.applied_hash());
    let mut store = store.reopen();
    for one in [&store, &other] {
        assert!(one.reader.has_rates());
        assert_eq!(listed(one), all);
    }

    let stored = |store: &Store| -> Vec<_> {
        let all = std::ops::Bound::Unbounded;
        store.machine.engine.scan(Space::Auth, all, all).map(Result::unwrap).collect()
    };
    assert_eq!(stored(&store).len(), all.len());
    for (key, value) in stored(&store) {
        assert!(!Auth::default().restore(&key, &value), "earlier releases must refuse {key:?}");
    }
    store.batch(all.into_iter().map(|limit| Op::LimitDelete(limit.subject.unwrap())).collect());
    assert!(!store.reader.has_rates() && stored(&store).is_empty());
}
