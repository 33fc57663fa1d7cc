//! Space by prefix, from the key index alone.

use std::ops::ControlFlow;

use super::Reader;
use crate::mvcc::read::header;
use crate::usage::Aggregator;
use etcd_base::types::range::{KeyRange, prefix_end};
use etcd_proto::load::{UsageRequest, UsageResponse};

/// Keys between two checks whether the call is cancelled.
const CHECK_INTERVAL: u64 = 4096;

impl Reader {
    /// Sums the keys that have the request's prefix and lie in `permitted`, whose ranges ascend and
    /// do not overlap. Blocks while it visits each of them; `None` if it was cancelled.
    pub fn usage(
        &self,
        request: &UsageRequest,
        permitted: &[KeyRange],
        is_cancelled: impl Fn() -> bool,
    ) -> Option<UsageResponse> {
        let state = self.shared.published.load_full();
        let mut aggregator = Aggregator::new(request);
        let end = prefix_end(&request.prefix);
        let mut visited = 0_u64;
        let mut cancelled = false;
        for range in permitted {
            state.root.for_each_space(&range.clip(&request.prefix, end.as_ref()), |key, space| {
                if visited.is_multiple_of(CHECK_INTERVAL) && is_cancelled() {
                    cancelled = true;
                    return ControlFlow::Break(());
                }
                visited += 1;
                aggregator.add(key, space);
                ControlFlow::Continue(())
            });
            if cancelled {
                return None;
            }
        }
        Some(UsageResponse { header: header(state.revision), ..aggregator.finish() })
    }
}
