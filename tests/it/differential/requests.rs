//! Random requests over a small key space, with every option and its edge cases.

use bytes::Bytes;
use etcd::proto::etcdserverpb::compare::TargetUnion;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use etcd::types::range::{UNBOUNDED, prefix_end};
use fastrand::Rng;

use super::revisions::{COMPACTED, NEWEST};
use crate::support::random::RngExt;

/// Few enough keys that requests collide, with prefixes, neighbours and non-UTF-8 bytes. More than
/// twelve, the size up to which Go's sort is stable.
const KEYS: [&[u8]; 24] = [
    b"a",
    b"a/",
    b"a/1",
    b"a/10",
    b"a/2",
    b"aa",
    b"b",
    b"b\0",
    b"b\0\0",
    b"b\xff",
    b"b/1",
    b"c",
    b"c/x/1",
    b"c/x/2",
    b"c/y",
    b"d",
    b"e",
    b"f",
    b"z",
    b"\0",
    b"\0\0",
    b"\xff",
    b"\xff\xff",
    "\u{e9}\u{20ac}".as_bytes(),
];
/// Leases that live as long as the test, as ids; granted and revoked at random.
pub(super) const LEASES: [i64; 6] = [1, 2, 3, -3, 7_000_000_000, i64::MAX];
/// etcd's default limit on operations per transaction.
const MAX_OPS: usize = 128;
/// How deep generated transactions nest.
const DEPTH: u32 = 3;

/// A random key; occasionally the empty key, which is rejected.
pub(super) fn key(random: &mut Rng) -> Bytes {
    match random.u64(..1_000) {
        0..3 => Bytes::new(),
        3..30 => Bytes::from_static(b"missing"),
        30..36 => Bytes::from(vec![b'k'; 600]),
        _ => Bytes::from_static(random.pick(&KEYS)),
    }
}

/// A key and a range end: single keys, prefixes, intervals forward and backward, open ends.
pub(super) fn interval(random: &mut Rng) -> (Bytes, Bytes) {
    let start = key(random);
    match random.u64(..1_000) {
        0..400 => (start, Bytes::new()),
        400..600 => {
            let end = prefix_end(&start).unwrap_or(Bytes::from_static(UNBOUNDED));
            (start, end)
        }
        600..780 => {
            let end = key(random);
            if start <= end { (start, end) } else { (end, start) }
        }
        780..860 => (start, Bytes::from_static(b"\0")),
        860..940 => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
        940..965 => (start.clone(), start),
        965..994 => {
            let end = key(random);
            if start > end { (start, end) } else { (end, start) }
        }
        _ => (Bytes::new(), start),
    }
}

/// A random value: usually a small number, so that comparisons and sorts have ties; sometimes
/// empty, binary or large.
pub(super) fn value(random: &mut Rng) -> Bytes {
    match random.u64(..1_000) {
        0..80 => Bytes::new(),
        80..700 => Bytes::from(random.u64(..12).to_string()),
        700..900 => {
            let fill = b'a' + random.u8(..26);
            Bytes::from(vec![fill; random.usize(..400)])
        }
        900..970 => Bytes::from(random.u64(..).to_be_bytes().to_vec()),
        970..997 => Bytes::from(vec![b'v'; 10_000 + random.usize(..9)]),
        997..999 => Bytes::from(vec![b'w'; 300_000]),
        // A value close to the request size limit.
        _ => Bytes::from(vec![b'x'; 1_572_700 + random.usize(..300)]),
    }
}

/// A revision to read at: mostly the newest, often a recent one, sometimes one that is not there.
fn read_revision(random: &mut Rng) -> i64 {
    match random.u64(..1_000) {
        0..600 => 0,
        600..880 => NEWEST - random.i64(0..40),
        880..940 => COMPACTED + random.i64(0..4) - 1,
        940..965 => NEWEST + 1 + random.i64(0..3),
        965..985 => random.i64(0..6),
        985..992 => -1 - random.i64(0..2),
        _ => random.pick(&[i64::MIN, i64::MAX, 1 << 40]),
    }
}

fn bound(random: &mut Rng) -> i64 {
    match random.u64(..100) {
        0..80 => NEWEST - random.i64(0..60),
        80..90 => random.i64(0..8),
        90..96 => NEWEST + random.i64(0..3),
        _ => random.pick(&[-1, i64::MIN, i64::MAX]),
    }
}

/// A range with random options. Invalid sort options are left out, because they crash etcd 3.5.
pub(super) fn range(random: &mut Rng) -> RangeRequest {
    let (key, range_end) = interval(random);
    let limits = [1, 1, 2, 3, 5, 12, 13, 100, -1, i64::MIN, i64::MAX];
    let mut request = RangeRequest {
        key,
        range_end,
        revision: read_revision(random),
        limit: if random.chance(350) { random.pick(&limits) } else { 0 },
        serializable: random.chance(400),
        keys_only: random.chance(120),
        count_only: random.chance(100),
        ..RangeRequest::default()
    };
    if random.chance(400) {
        request.sort_order = random.pick(&[0, 1, 2]);
        request.sort_target = random.pick(&[0, 1, 2, 3, 4]);
    }
    for field in [
        &mut request.min_mod_revision,
        &mut request.max_mod_revision,
        &mut request.min_create_revision,
        &mut request.max_create_revision,
    ] {
        if random.chance(60) {
            *field = bound(random);
        }
    }
    request
}

/// A lease ID for a put: usually one that may exist, sometimes one that never does.
fn lease(random: &mut Rng) -> i64 {
    if random.chance(60) { 404 } else { random.pick(&LEASES) }
}

/// A put with any of its options, contradictions among them.
pub(super) fn random_put(random: &mut Rng) -> PutRequest {
    let ignore_value = random.chance(70);
    let ignore_lease = random.chance(70);
    PutRequest {
        key: key(random),
        value: if ignore_value && random.chance(900) { Bytes::new() } else { value(random) },
        lease: if random.chance(if ignore_lease { 80 } else { 150 }) { lease(random) } else { 0 },
        prev_kv: random.chance(250),
        ignore_value,
        ignore_lease,
    }
}

/// A random deletion, usually of a single key so that the store does not stay empty.
pub(super) fn delete(random: &mut Rng) -> DeleteRangeRequest {
    let (key, mut range_end) = interval(random);
    if random.chance(600) {
        range_end = Bytes::new();
    }
    DeleteRangeRequest { key, range_end, prev_kv: random.chance(500) }
}

fn compare(random: &mut Rng) -> Compare {
    let (key, mut range_end) = interval(random);
    if random.chance(500) {
        range_end = Bytes::new();
    }
    let target = random.weighted(&[(20, 0), (20, 1), (20, 2), (20, 3), (10, 4), (2, 9)]);
    let mut operand = target;
    if random.chance(40) {
        operand = random.pick(&[0, 1, 2, 3, 4, 9]);
    }
    let target_union = match operand {
        0 => Some(TargetUnion::Version(random.i64(0..5) - 1)),
        1 => Some(TargetUnion::CreateRevision(bound(random))),
        2 => Some(TargetUnion::ModRevision(bound(random))),
        3 => {
            let mut operand = value(random);
            operand.truncate(400);
            Some(TargetUnion::Value(operand))
        }
        4 => Some(TargetUnion::Lease(random.pick(&[0, 1, 2, -3, 404]))),
        _ => None,
    };
    let result = random.weighted(&[(20, 0), (20, 1), (20, 2), (20, 3), (1, 9)]);
    Compare { result, target, key, range_end, target_union }
}

/// A transaction with comparisons, branches and nested transactions.
pub(super) fn txn(random: &mut Rng) -> TxnRequest {
    let mut txn = nested(random, DEPTH);
    if random.chance(8) {
        let many = MAX_OPS + random.usize(..2);
        let range = RangeRequest { key: key(random), ..RangeRequest::default() };
        let op = RequestOp { request: Some(Request::RequestRange(range)) };
        txn.success = vec![op; many];
    }
    super::excluded::spare_the_reference(&mut txn);
    txn
}

fn nested(random: &mut Rng, depth: u32) -> TxnRequest {
    let max = if depth == DEPTH { 5 } else { 3 };
    let compare = (0..random.u64(..3)).map(|_| compare(random)).collect();
    let mut branch = || (0..random.u64(..max)).map(|_| op(random, depth)).collect();
    TxnRequest { compare, success: branch(), failure: branch() }
}

fn op(random: &mut Rng, depth: u32) -> RequestOp {
    let request = match random.u64(..1_000) {
        0..330 => Request::RequestRange(range(random)),
        330..700 => Request::RequestPut(random_put(random)),
        700..870 => Request::RequestDeleteRange(delete(random)),
        870..995 if depth > 1 => Request::RequestTxn(nested(random, depth - 1)),
        995.. => return RequestOp { request: None },
        _ => Request::RequestPut(random_put(random)),
    };
    RequestOp { request: Some(request) }
}
