//! Reads the keys of a large store back. A value follows from its key's number, so
//! that every step can be checked.

use bytes::Bytes;
use etcd::proto::etcdserverpb::{PutRequest, RangeRequest};
use etcd::proto::load::UsageRequest;
use fastrand::Rng;

use crate::Error;
use crate::client::calls::{RANGE, USAGE};
use crate::client::keys;
use crate::client::wire::Wire;
use crate::workloads::aging;

pub(super) const VALUE_BYTES: usize = 2_048;
/// Keys in one page of a list, as Kubernetes requests them.
const PAGE: i64 = 500;
/// Number of values that [`check`] compares, besides the last.
const SAMPLES: u64 = 500;

fn put(number: u64) -> PutRequest {
    aging::put(VALUE_BYTES, number)
}

/// Fails unless the member itself has `count` keys, and the right values in a sample of them.
pub(super) async fn check(wire: &Wire, count: u64) -> Result<(), Error> {
    let request = RangeRequest { count_only: true, serializable: true, ..keys::between(0, count) };
    let found = wire.call(RANGE, &request).await?.count;
    if found as u64 != count {
        return Err(format!("a member has {found} of {count} keys").into());
    }
    let mut rng = Rng::with_seed(count);
    for number in (0..SAMPLES).map(|_| rng.u64(..count)).chain([count - 1]) {
        keys::check(wire, &put(number)).await?;
    }
    Ok(())
}

/// Requests the space of all keys by prefix, and checks that of the store's keys.
pub(super) async fn usage(wire: &Wire, count: u64) -> Result<(), Error> {
    let request = UsageRequest { depth: 4, ..UsageRequest::default() };
    let root = wire.call(USAGE, &request).await?.root;
    let mut largest = std::iter::successors(root.as_ref(), |prefix| prefix.children.first());
    let found = largest.find(|usage| usage.prefix == keys::PREFIX).and_then(|usage| usage.space);
    let bytes = count * (keys::key(0).len() + VALUE_BYTES) as u64;
    match found {
        Some(space) if (space.keys, space.live_bytes) == (count, bytes) => Ok(()),
        _ => Err(format!("{count} keys of {bytes} bytes are reported as {found:?}").into()),
    }
}

/// Reads all keys with their values, page by page, at the revision of the first page. Only the last
/// record of each page is compared, so that the client takes little of the time.
pub(super) async fn list(wire: &Wire, count: u64) -> Result<(), Error> {
    let mut request = RangeRequest { limit: PAGE, ..keys::between(0, count) };
    let mut listed = 0;
    loop {
        let page = wire.call(RANGE, &request).await?;
        if page.count as u64 != count - listed {
            return Err(format!("{} keys counted after {listed} of {count}", page.count).into());
        }
        listed += page.kvs.iter().filter(|kv| kv.value.len() == VALUE_BYTES).count() as u64;
        let expected = put(listed.saturating_sub(1));
        let last =
            page.kvs.last().filter(|kv| kv.key == expected.key && kv.value == expected.value);
        let last = last.ok_or_else(|| format!("a wrong page ends after {listed} keys"))?;
        if !page.more {
            break;
        }
        request.key = Bytes::from([&last.key[..], &[0][..]].concat());
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
    }
    if listed == count { Ok(()) } else { Err(format!("{listed} of {count} keys listed").into()) }
}
