//! The benchmark's keys and values, and loading a store with them.

use bytes::Bytes;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use fastrand::Rng;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::{RANGE, TXN};
use crate::client::wire::Wire;

pub(crate) const VALUE_BYTES: usize = 256;
/// Puts in one transaction while filling; etcd takes 128 at most.
pub(crate) const BATCH: u64 = 100;
/// Transactions in flight while filling.
const FILLERS: u64 = 16;
/// How often a transaction is sent before filling gives up.
const ATTEMPTS: usize = 3;

/// The prefix of all benchmark keys.
pub(crate) const PREFIX: &str = "/registry/bench/";
/// The first key after those with [`PREFIX`].
pub(crate) const END: &str = "/registry/bench0";

/// Zero-padded, so that keys sort in the order of their numbers.
pub(crate) fn key(number: u64) -> Bytes {
    format!("{PREFIX}{number:016}").into()
}

pub(crate) fn put(number: u64, rng: &mut Rng) -> PutRequest {
    put_of(VALUE_BYTES, number, rng)
}

/// A put of a random, and so incompressible, value.
pub(crate) fn put_of(bytes: usize, number: u64, rng: &mut Rng) -> PutRequest {
    let mut value = vec![0; bytes];
    rng.fill(&mut value);
    PutRequest { key: key(number), value: value.into(), ..PutRequest::default() }
}

pub(crate) fn txn(puts: impl Iterator<Item = PutRequest>) -> TxnRequest {
    let success = puts.map(|put| RequestOp { request: Some(Request::RequestPut(put)) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// A linearizable get.
pub(crate) fn get(number: u64) -> RangeRequest {
    RangeRequest { key: key(number), ..RangeRequest::default() }
}

pub(crate) fn between(from: u64, to: u64) -> RangeRequest {
    RangeRequest { key: key(from), range_end: key(to), ..RangeRequest::default() }
}

/// How many of the keys `0..keys` exist at `revision`; 0 is the newest.
pub(crate) async fn count(wire: &Wire, keys: u64, revision: i64) -> Result<u64, Error> {
    let request = RangeRequest { count_only: true, revision, ..between(0, keys) };
    Ok(wire.call(RANGE, &request).await?.count.try_into()?)
}

/// The store's newest revision.
pub(crate) async fn revision(wire: &Wire) -> Result<i64, Error> {
    Ok(wire.call(RANGE, &get(0)).await?.header.unwrap_or_default().revision)
}

/// Fails unless the member itself has the value of `put`. A learner can be checked too.
pub(crate) async fn check(wire: &Wire, put: &PutRequest) -> Result<(), Error> {
    let get = RangeRequest { key: put.key.clone(), serializable: true, ..RangeRequest::default() };
    match wire.call(RANGE, &get).await?.kvs.first() {
        Some(found) if found.value == put.value => Ok(()),
        _ => Err(format!("{:?} does not have the value that was put", put.key).into()),
    }
}

/// Writes keys `0..keys` once each, and returns the highest revision.
pub(crate) async fn fill(wires: &[Wire], keys: u64) -> Result<i64, Error> {
    fill_with(wires, keys, put).await
}

/// Sends what `put` makes of the numbers `0..keys`. A transaction that fails is an error, but is
/// repeated first, so that one timeout does not cost a store that took minutes to load.
pub(crate) async fn fill_with<P>(wires: &[Wire], keys: u64, put: P) -> Result<i64, Error>
where
    P: Fn(u64, &mut Rng) -> PutRequest + Clone + Send + 'static,
{
    let mut tasks = JoinSet::new();
    for filler in 0..FILLERS {
        let wire = wires.get(filler as usize % wires.len()).ok_or("no connection")?;
        tasks.spawn(fill_part(wire.clone(), filler, keys, put.clone()));
    }
    tasks.join_all().await.into_iter().try_fold(0, |newest: i64, part| Ok(newest.max(part?)))
}

async fn fill_part<P>(wire: Wire, filler: u64, keys: u64, put: P) -> Result<i64, Error>
where
    P: Fn(u64, &mut Rng) -> PutRequest,
{
    let mut rng = Rng::with_seed(filler);
    let mut newest = 0;
    let mut failure = None;
    for batch in (filler..keys.div_ceil(BATCH)).step_by(FILLERS as usize) {
        let numbers = batch * BATCH..((batch + 1) * BATCH).min(keys);
        let request = txn(numbers.map(|number| put(number, &mut rng)));
        for attempt in 1..=ATTEMPTS {
            match wire.call(TXN, &request).await {
                Ok(response) => {
                    newest = response.header.map_or(newest, |header| header.revision);
                    break;
                }
                Err(error) if attempt == ATTEMPTS => return Err(error),
                Err(error) => failure = Some(error),
            }
        }
    }
    failure.map_or(Ok(newest), Err)
}
