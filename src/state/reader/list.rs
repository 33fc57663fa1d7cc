//! One level below a prefix. The walk seeks past each sub-prefix, so its time does not grow with
//! the keys in them.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::Reader;
use crate::error::ReadError;
use crate::mvcc::read::header;
use crate::usage::Separator;
use etcd_base::types::range::{KeyRange, next_key, prefix_end};
use etcd_proto::load::{ListEntry, ListRequest, ListResponse};

/// Max entries in a response, and their number if the request names no limit.
const MAX_ENTRIES: usize = 10_000;
/// A response ends once its names have this many bytes.
const MAX_BYTES: usize = 1 << 20;

impl Reader {
    /// Lists the keys and sub-prefixes one level below the request's prefix. It sees only the keys in
    /// `permitted`, whose ranges ascend and do not overlap. At an old revision it also passes over
    /// the keys that did not exist then.
    pub fn list(
        &self,
        request: &ListRequest,
        permitted: &[KeyRange],
    ) -> Result<ListResponse, ReadError> {
        let state = self.shared.published.load_full();
        let revision = state.view().resolve(request.revision)?;
        let mut page = Page::new(request);
        let end = prefix_end(&request.prefix);
        for permitted in permitted {
            while let Some(from) = &page.from {
                let range = permitted.clip(from, end.as_ref());
                let mut flow = ControlFlow::Continue(());
                let mut visit = |key: &[u8]| {
                    flow = page.add(key);
                    flow
                };
                if revision == state.revision {
                    state.root.for_each(&range, |key, _| visit(key));
                } else {
                    state.root.for_each_at(&range, revision, |key, _| visit(key));
                }
                if flow.is_continue() {
                    break;
                }
            }
        }
        Ok(ListResponse { header: header(state.revision), ..page.response })
    }
}

struct Page {
    separator: Separator,
    prefix_len: usize,
    limit: usize,
    bytes: usize,
    /// Where the walk starts or last sought to; `None` once no key can add to the response.
    from: Option<Bytes>,
    response: ListResponse,
}

impl Page {
    fn new(request: &ListRequest) -> Self {
        let ListRequest { prefix, after, .. } = request;
        let separator = Separator::new(&request.separator);
        let level = separator.level_end(after, prefix.len()).filter(|_| after.starts_with(prefix));
        let from = match level {
            Some(end) => prefix_end(&after[..end]),
            None if after < prefix => Some(prefix.clone()),
            // This also passes over the empty key, which only marks a restore's revision bump.
            None => Some(next_key(after)),
        };
        let limit = match request.limit {
            0 => MAX_ENTRIES,
            limit => MAX_ENTRIES.min(limit as usize),
        };
        let response = ListResponse::default();
        Self { separator, prefix_len: prefix.len(), limit, bytes: 0, from, response }
    }

    /// Adds the entry of a key. Breaks if the walk must continue at `from`.
    fn add(&mut self, key: &[u8]) -> ControlFlow<()> {
        if self.response.entries.len() >= self.limit || self.bytes >= MAX_BYTES {
            self.response.more = true;
            self.from = None;
            return ControlFlow::Break(());
        }
        let level = self.separator.level_end(key, self.prefix_len);
        let name = &key[..level.unwrap_or(key.len())];
        let is_prefix = level.is_some();
        self.bytes += name.len();
        self.response.entries.push(ListEntry { name: Bytes::copy_from_slice(name), is_prefix });
        if is_prefix {
            self.from = prefix_end(name);
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}
