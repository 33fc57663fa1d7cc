//! RangeStream: a range returned in chunks, all read at one revision.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::{ReadError, StateError};
use crate::mvcc::read::{self, ByteBudget, View};
use crate::mvcc::record::{Fetch, Records, decode};
use crate::shared::Shared;
use etcd_base::types::opaque::Opaque;
use etcd_base::types::range::{KeyRange, next_key};
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use etcd_proto::mvccpb::KeyValue;

/// Keys in a RangeStream's first chunk. Later chunks adapt their key count to the target size.
const FIRST_KEYS: usize = 10;

/// Yields the chunks of a range in key order. The caller must reject sort orders and filters.
///
/// No snapshot is held between chunks, so a compaction past the stream's revision ends it with an
/// error.
pub struct RangeStream {
    shared: Opaque<Shared>,
    request: RangeRequest,
    /// The revision at which the keys are read. The response header reports `header` instead.
    rev: i64,
    header: i64,
    count: i64,
    /// The part of the key range that is still to be read.
    rest: Option<KeyRange>,
    left: usize,
    keys: usize,
    wanted_bytes: usize,
}

impl RangeStream {
    pub(crate) fn new(
        shared: Opaque<Shared>,
        request: RangeRequest,
        wanted_bytes: usize,
    ) -> Result<Self, ReadError> {
        let state = shared.published.load_full();
        let rev = state.view().resolve(request.revision)?;
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let count = read::count(state.view(), &range, rev);
        let left = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        Ok(Self {
            shared,
            request,
            rev,
            header: state.revision,
            count,
            rest: Some(range),
            left: left.unwrap_or(usize::MAX),
            keys: FIRST_KEYS,
            wanted_bytes: wanted_bytes.max(1),
        })
    }

    /// Reads the next chunk; `None` after the last. Only the last chunk has the header, `count` and
    /// `more`.
    pub fn next_chunk(&mut self) -> Result<Option<RangeResponse>, ReadError> {
        let Some(range) = self.rest.take() else { return Ok(None) };
        let mut chunk = RangeResponse::default();
        let mut resume = None;
        if !self.request.count_only {
            (chunk.kvs, resume) = self.fetch(&range)?;
        }
        self.left = self.left.saturating_sub(chunk.kvs.len());
        if let Some(key) = resume.clone().filter(|_| self.left > 0) {
            self.rest = Some(from_key(range, key));
            self.adapt(&chunk.kvs);
        } else {
            chunk.header = read::header(self.header);
            chunk.count = self.count;
            chunk.more = resume.is_some();
        }
        Ok(Some(chunk))
    }

    /// Reads one chunk of keys from the start of `range`; also returns the first key left out.
    fn fetch(&self, range: &KeyRange) -> Result<(Vec<KeyValue>, Option<Bytes>), ReadError> {
        loop {
            let state = self.shared.published.load_full();
            let (found, resume) = self.find(state.view(), range)?;
            match self.load(&state.records, &found) {
                Err(ReadError::State(StateError::MissingRecord(_)))
                    if self.shared.published.load().has_deleted_since(&state) => {}
                kvs => {
                    let kvs = kvs?;
                    // Loading values stops at the chunk's target size, so some keys found in the
                    // index may be left for the next chunk.
                    let cut = kvs.last().filter(|_| kvs.len() < found.len());
                    let resume = cut.map(|last| next_key(&last.key)).or(resume);
                    return Ok((kvs, resume));
                }
            }
        }
    }

    fn find(
        &self,
        view: View<'_>,
        range: &KeyRange,
    ) -> Result<(Vec<Revision>, Option<Bytes>), ReadError> {
        view.resolve(self.rev)?;
        let max = self.keys.min(self.left);
        let mut found = Vec::new();
        let mut resume = None;
        view.root.for_each_at(range, self.rev, |key, at| {
            if found.len() == max {
                resume = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            found.push(at);
            ControlFlow::Continue(())
        });
        Ok((found, resume))
    }

    /// Reads the first of the records, until they reach the target size.
    fn load(&self, records: &Records, found: &[Revision]) -> Result<Vec<KeyValue>, ReadError> {
        let max_bytes =
            if found.len() > 1 { self.wanted_bytes.saturating_mul(2) } else { usize::MAX };
        let budget = ByteBudget::new(max_bytes);
        let keys_only = self.request.keys_only;
        let fetched = records.fetch_each(found, &|at, record| {
            let kv = decode(at, record)?;
            budget.take_kv(if keys_only { read::without_value(&kv) } else { kv }).map(Some)
        });
        if let Err(ReadError::TooLarge(_)) = fetched {
            return self.load(records, found.split_at(found.len() / 2).0);
        }
        let mut kvs = fetched?;
        let mut bytes = 0;
        kvs.retain(|kv| {
            let fits = bytes < self.wanted_bytes;
            bytes += kv.key.len() + kv.value.len();
            fits
        });
        Ok(kvs)
    }

    fn adapt(&mut self, kvs: &[KeyValue]) {
        let bytes: usize = kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        // After a chunk that was cut, more keys would be read in vain.
        self.keys = kvs.len().max(1) * if bytes < self.wanted_bytes / 2 { 2 } else { 1 };
    }
}

/// The part of a range at or above `key`.
fn from_key(range: KeyRange, key: Bytes) -> KeyRange {
    match range {
        KeyRange::Between(_, end) => KeyRange::Between(key, end),
        KeyRange::From(_) => KeyRange::From(key),
        single @ KeyRange::Single(_) => single,
    }
}
