//! Users and roles in the state machine: storage, snapshots, hashing, and permission checks during
//! apply.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::support::{Store, delete, entry, op_put, op_txn, put, then};
use super::transfer::receive;
use crate::auth::Caller;
use crate::logins::FirstAuthRevision;
use crate::membership::auth_revision_attributes;
use crate::{ApplyError, Demand, Entry, Payload, Response};
use etcd_base::types::ids::LeaseId;
use etcd_proto::authpb::permission::Type;
use etcd_proto::authpb::{Permission, UserAddOptions};
use etcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGrantRoleRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
};
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{Authenticate, MemberAttributes, ProposalBatch, Request};
use etcd_storage::engine::Space;

fn add_user(name: &str) -> Op {
    let hashed_password = STANDARD.encode(format!("hash of {name}"));
    Op::UserAdd(AuthUserAddRequest { name: name.into(), hashed_password, ..Default::default() })
}

fn grant_role(user: &str, role: &str) -> Op {
    Op::UserGrantRole(AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
}

fn allow(role: &str, kind: Type, key: &'static str, end: &'static str) -> Op {
    let perm = Permission { perm_type: kind as i32, key: key.into(), range_end: end.into() };
    Op::RoleGrantPermission(AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) })
}

fn authenticate(name: &str) -> Op {
    Op::Authenticate(Authenticate { name: name.into(), token: "letters".into() })
}

/// Requests that create root, and alice with read and write permission on the prefix `a`.
fn users() -> Vec<Op> {
    vec![
        add_user("root"),
        grant_role("root", "root"),
        Op::RoleAdd(AuthRoleAddRequest { name: "a".into() }),
        allow("a", Type::Readwrite, "a", "b"),
        add_user("alice"),
        grant_role("alice", "a"),
    ]
}

fn enable() -> Op {
    Op::AuthEnable(AuthEnableRequest {})
}

/// A store with authentication enabled.
pub(super) fn store_with_auth() -> Store {
    let mut store = Store::new();
    for op in users().into_iter().chain([enable()]) {
        assert_eq!(store.run(op).result, Ok(Response::Done));
    }
    store
}

impl Store {
    pub(super) fn run_as(&mut self, caller: &Caller, op: Op) -> Result<Response, ApplyError> {
        self.index += 1;
        let mut request = Request { op: Some(op), ..Request::default() };
        caller.sign(&mut request);
        let batch = ProposalBatch { origin: 1, id: self.index, requests: vec![request] };
        let Entry { log_id, index, .. } = entry(self.index, vec![]);
        let entry = Entry { log_id, index, payload: Payload::Batch(batch.into()) };
        self.machine.apply(vec![entry]).unwrap().pop().unwrap().unwrap().pop().unwrap().result
    }
}

pub(super) fn user(store: &Store, name: &str) -> Caller {
    Caller::User { name: name.into(), revision: store.reader.auth().revision() }
}

/// A text dump of all users and roles, for comparing two stores.
fn dump(store: &Store) -> String {
    let auth = store.reader.auth();
    let users: Vec<_> = auth.users().map(|name| auth.user(name).unwrap().clone()).collect();
    let hashes: Vec<_> = users.iter().map(|user| user.password.clone()).collect();
    let roles: Vec<_> = auth.roles().map(|name| auth.role(name).unwrap().clone()).collect();
    let enabled = auth.is_enabled();
    let revision = auth.revision();
    format!("{enabled} {revision} {users:?} {hashes:?} {roles:?} {:?}", store.reader.applied_hash())
}

#[test]
fn users_survive_restarts_and_come_with_the_whole_state() {
    let mut store = Store::member();
    for op in users() {
        store.run(op).result.unwrap();
    }
    let mut others = vec![dump(&store)];
    store.run(enable()).result.unwrap();
    others.push(dump(&store));
    assert_ne!(others[0], others[1]);
    let seen = dump(&store);
    let store = store.reopen();
    assert_eq!(dump(&store), seen);
    let store = store.restart();
    assert_eq!(dump(&store), seen);
    let mut other = Store::member();
    other.options.tokens.issue("root", "old.1".into());
    let received = receive(&other, &store);
    other.machine.install_snapshot(received).unwrap();
    assert_eq!(dump(&other), seen);
    assert_eq!(other.options.tokens.user_of("old.1"), None, "it may be nobody's any more");
}

#[test]
fn the_hash_over_everything_sees_each_change_and_not_how_they_were_batched() {
    let mut ops = users();
    ops.extend([
        enable(),
        Op::UserChangePassword(AuthUserChangePasswordRequest {
            name: "alice".into(),
            hashed_password: STANDARD.encode("other"),
            ..Default::default()
        }),
    ]);
    let root = |op| Request { op: Some(op), internal: true, ..Request::default() };
    let entries: Vec<Entry> = ops
        .into_iter()
        .zip(1..)
        .map(|(op, index)| {
            let batch = ProposalBatch { origin: 1, id: index, requests: vec![root(op)] };
            Entry { payload: Payload::Batch(batch.into()), ..entry(index, vec![]) }
        })
        .collect();
    let mut single = Store::new();
    let mut whole = Store::new();
    let mut hashes = vec![single.reader.applied_hash().hash];
    for one in &entries {
        single.machine.apply(vec![one.clone()]).unwrap();
        hashes.push(single.reader.applied_hash().hash);
    }
    assert!(hashes.windows(2).all(|pair| pair[0] != pair[1]), "{hashes:?}");
    whole.machine.apply(entries).unwrap();
    assert_eq!(dump(&whole), dump(&single));
    // As in etcd, users and roles are not part of `HashKV`.
    let empty = Store::new().reader.hash_kv(0).unwrap().hash;
    assert_eq!(single.reader.hash_kv(0).unwrap().hash, empty);
}

#[test]
fn a_damaged_user_is_refused_at_the_start() {
    for (key, value) in [("u/x", "\u{1}"), ("u/other", ""), ("revision", "1"), ("odd", "")] {
        let refused = Store::new().changed(|engine| {
            let mut batch = engine.batch();
            batch.put(Space::Auth, key.as_bytes(), value.as_bytes());
            batch.commit().unwrap();
        });
        let text = refused.unwrap_err().to_string();
        assert!(text.contains("a user or a role"), "{key}: {text}");
    }
}

#[test]
fn permissions_are_checked_at_apply() {
    let mut store = store_with_auth();
    let alice = user(&store, "alice");
    let put_a = || Op::Put(put("a1", "v"));
    let put_b = || Op::Put(put("b1", "v"));
    assert!(store.run_as(&alice, put_a()).is_ok());
    assert_eq!(store.run_as(&alice, put_b()), Err(ApplyError::PermissionDenied));
    assert_eq!(store.run_as(&Caller::Nobody, put_a()), Err(ApplyError::UserEmpty));
    let unknown = user(&store, "nobody");
    assert_eq!(store.run_as(&unknown, put_a()), Err(ApplyError::PermissionDenied));
    assert!(store.run_as(&Caller::Member, put_b()).is_ok());
    assert!(store.run_as(&user(&store, "root"), put_b()).is_ok());
    // A request authenticated before a change to users and applied after it is rejected.
    let root = user(&store, "root");
    store.run_as(&root, add_user("bob")).unwrap();
    assert_eq!(store.run_as(&alice, put_a()), Err(ApplyError::AuthOldRevision));
    assert_eq!(store.run_as(&root, put_a()), Err(ApplyError::AuthOldRevision));
    // A rejected request changes nothing.
    let before = (store.reader.revision(), dump(&store));
    let alice = user(&store, "alice");
    for op in [
        put_b(),
        Op::DeleteRange(delete("a", "c")),
        Op::Txn(then(vec![op_put(put("a1", "x")), op_txn(then(vec![op_put(put("b1", "x"))]))])),
        add_user("eve"),
        Op::AuthDisable(AuthDisableRequest {}),
        Op::RoleDelete(AuthRoleDeleteRequest { role: "a".into() }),
        allow("a", Type::Readwrite, "b", "\0"),
        grant_role("alice", "root"),
    ] {
        assert_eq!(store.run_as(&alice, op), Err(ApplyError::PermissionDenied));
    }
    let (revision, seen) = before;
    assert_eq!(store.reader.revision(), revision);
    let without_hash = |text: &str| text.split(" AppliedHash").next().unwrap().to_owned();
    assert_eq!(without_hash(&dump(&store)), without_hash(&seen));
}

#[test]
fn rights_follow_users_and_roles() {
    let mut store = store_with_auth();
    let may = |store: &Store, key: &str, end: &str| {
        let caller = user(store, "alice");
        let demand = Demand::Read { key: key.as_bytes(), range_end: end.as_bytes() };
        store.reader.authorize(&caller, demand).is_ok()
    };
    assert!(may(&store, "a", "b") && !may(&store, "a", "c"));
    let root = user(&store, "root");
    store.run_as(&root, allow("a", Type::Read, "b", "c")).unwrap();
    assert!(may(&store, "a", "c"), "a role that is held has more");
    store.run_as(&root, allow("a", Type::Write, "b", "c")).unwrap();
    assert!(!may(&store, "a", "c"), "the grant became another");
    store.run_as(&root, Op::RoleAdd(AuthRoleAddRequest { name: "b".into() })).unwrap();
    store.run_as(&root, allow("b", Type::Read, "b", "\0")).unwrap();
    assert!(!may(&store, "z", ""));
    store.run_as(&root, grant_role("alice", "b")).unwrap();
    assert!(may(&store, "a", "\0"), "two roles together");
    store.run_as(&root, Op::RoleDelete(AuthRoleDeleteRequest { role: "a".into() })).unwrap();
    assert!(!may(&store, "a", "") && may(&store, "b", ""));
    let store = store.reopen();
    assert!(!may(&store, "a", "") && may(&store, "b", ""));
}

#[test]
fn a_grant_of_an_unknown_kind_is_kept_and_allows_nothing() {
    let mut store = store_with_auth();
    let unknown = Permission { perm_type: 3, key: "b".into(), range_end: "c".into() };
    let request = AuthRoleGrantPermissionRequest { name: "a".into(), perm: Some(unknown.clone()) };
    store.run_as(&user(&store, "root"), Op::RoleGrantPermission(request)).unwrap();
    assert!(store.reader.auth().role("a").unwrap().key_permission.contains(&unknown));
    let alice = user(&store, "alice");
    let read = Demand::Read { key: b"b", range_end: b"" };
    assert_eq!(store.reader.authorize(&alice, read), Err(ApplyError::PermissionDenied));
    assert_eq!(store.run_as(&alice, Op::Put(put("b", "v"))), Err(ApplyError::PermissionDenied));
}

#[test]
fn a_lease_needs_write_permission_on_all_its_keys() {
    let mut store = store_with_auth();
    store.grant(5);
    let root = user(&store, "root");
    let put_on_lease = |key: &str| Op::Put(PutRequest { lease: 5, ..put(key, "v") });
    store.run_as(&root, put_on_lease("a1")).unwrap();
    let alice = user(&store, "alice");
    store.run_as(&alice, put_on_lease("a2")).unwrap();
    let may_see = |store: &Store, keys: &[Bytes]| {
        store.reader.authorize(&alice, Demand::LeaseKeys(keys)).is_ok()
    };
    let seen = store.reader.lease_keys(LeaseId(5));
    store.run_as(&root, put_on_lease("b1")).unwrap();
    assert!(may_see(&store, &seen), "what came later is not among them");
    assert!(!may_see(&store, &store.reader.lease_keys(LeaseId(5))));
    assert_eq!(store.run_as(&alice, put_on_lease("a3")), Err(ApplyError::PermissionDenied));
    let nested =
        Op::Txn(then(vec![op_txn(then(vec![op_put(PutRequest { lease: 5, ..put("a3", "v") })]))]));
    assert_eq!(store.run_as(&alice, nested), Err(ApplyError::PermissionDenied));
    let revoke = || Op::LeaseRevoke(LeaseRevokeRequest { id: 5 });
    assert_eq!(store.run_as(&alice, revoke()), Err(ApplyError::PermissionDenied));
    assert_eq!(store.run_as(&Caller::Nobody, revoke()), Err(ApplyError::UserEmpty));
    // A member may revoke any lease, as it does on expiry.
    assert!(store.run_as(&Caller::Member, revoke()).is_ok());
    assert_eq!(
        store.reader.range(&RangeRequest { key: "b1".into(), ..Default::default() }).unwrap().count,
        0
    );
}

#[test]
fn each_lease_of_a_transaction_is_judged_however_often_others_are_named() {
    let mut store = store_with_auth();
    let root = user(&store, "root");
    let put_on_lease = |key: &str, lease| PutRequest { lease, ..put(key, "v") };
    for (key, lease) in [("a0", 5), ("b0", 6)] {
        store.grant(lease);
        store.run_as(&root, Op::Put(put_on_lease(key, lease))).unwrap();
    }
    let alice = user(&store, "alice");
    let mut put_on_leases = |leases: [i64; 3]| {
        let puts = ["a1", "a2", "a3"].into_iter().zip(leases);
        let puts = puts.map(|(key, lease)| op_put(put_on_lease(key, lease))).collect();
        store.run_as(&alice, Op::Txn(then(puts)))
    };
    assert!(put_on_leases([5, 5, 5]).is_ok());
    assert_eq!(put_on_leases([5, 5, 6]), Err(ApplyError::PermissionDenied));
    assert_eq!(put_on_leases([6, 5, 5]), Err(ApplyError::PermissionDenied));
}

#[test]
fn tokens_begin_and_end_with_entries() {
    let mut store = store_with_auth();
    let tokens = std::sync::Arc::clone(&store.options.tokens);
    let response = store.run_as(&Caller::Nobody, authenticate("alice")).unwrap();
    let Response::Authenticate(issued) = response else { panic!("{response:?}") };
    assert_eq!(issued.0, format!("letters.{}", store.index));
    assert!(!format!("{issued:?}").contains("letters"));
    assert_eq!(tokens.user_of(&issued.0).as_deref(), Some("alice"));
    assert_eq!(store.run_as(&Caller::Nobody, authenticate("eve")), Err(ApplyError::AuthFailed));
    let root = user(&store, "root");
    let options = Some(UserAddOptions { no_password: true });
    let without = AuthUserAddRequest { name: "cn".into(), options, ..Default::default() };
    store.run_as(&root, Op::UserAdd(without)).unwrap();
    assert_eq!(store.run_as(&Caller::Nobody, authenticate("cn")), Err(ApplyError::AuthFailed));
    let gone = AuthUserDeleteRequest { name: "alice".into() };
    store.run_as(&root, Op::UserDelete(gone)).unwrap();
    assert_eq!(tokens.user_of(&issued.0), None);
    let response = store.run_as(&Caller::Nobody, authenticate("root")).unwrap();
    let Response::Authenticate(issued) = response else { panic!("{response:?}") };
    store.run_as(&root, Op::AuthDisable(AuthDisableRequest {})).unwrap();
    assert_eq!(tokens.user_of(&issued.0), None);
    assert_eq!(
        store.run_as(&Caller::Nobody, authenticate("root")),
        Err(ApplyError::AuthNotEnabled)
    );
}

#[test]
fn users_cannot_take_all_memory() {
    let mut store = Store::new();
    let name = |number: usize| format!("{number:04}{}", "n".repeat(32_000));
    let long = "n".repeat(70_000);
    assert_eq!(store.run(add_user(&long)).result, Err(ApplyError::NameTooLong));
    let role = Op::RoleAdd(AuthRoleAddRequest { name: long });
    assert_eq!(store.run(role).result, Err(ApplyError::NameTooLong));
    let mut added = 0;
    let refused = loop {
        match store.run(add_user(&name(added))).result {
            Ok(_) => added += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(refused, ApplyError::TooManyUsers);
    // A user's name is stored three times: in the key, the record and the fake password hash.
    assert!((300..400).contains(&added), "{added}");
    let gone = AuthUserDeleteRequest { name: name(0) };
    store.run(Op::UserDelete(gone)).result.unwrap();
    assert!(store.run(add_user(&name(0))).result.is_ok(), "room that was given back");
    let mut store = store.reopen();
    assert_eq!(store.run(add_user(&name(9999))).result, Err(ApplyError::TooManyUsers));
}

#[test]
fn a_converted_cluster_takes_one_auth_revision_and_only_before_it_serves() {
    let member = MemberAttributes { member_id: 7, name: "50".into(), ..Default::default() };
    let own = store_with_auth().reader.auth().revision();
    let proposal = |revision| auth_revision_attributes(FirstAuthRevision { revision, time: 1000 });
    for (first, expected) in [(proposal(2), 2), (proposal(90), 90), (member, own)] {
        let recorded =
            (expected != own).then_some(FirstAuthRevision { revision: expected, time: 1000 });
        let mut store = store_with_auth();
        for attributes in [first, proposal(70)] {
            store.run_as(&Caller::Member, Op::MemberAttributes(attributes)).unwrap();
        }
        assert_eq!(store.reader.auth().revision(), expected);
        let store = store.reopen();
        assert_eq!(store.reader.auth().revision(), expected);
        assert_eq!(store.reader.members().first_auth_revision(), recorded);
    }
}
