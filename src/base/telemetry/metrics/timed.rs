//! Latency histograms by request kind and success.

use std::array;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use prometheus::{Histogram, HistogramVec};

/// Caches the series of a labelled histogram, so that requests skip the label lookup. As in etcd, a
/// series appears on first use. Clones share the cache.
#[derive(Clone, Debug)]
pub struct Timed<const KINDS: usize> {
    all: HistogramVec,
    found: Arc<[[OnceLock<Histogram>; 2]; KINDS]>,
}

impl<const KINDS: usize> Timed<KINDS> {
    /// Wraps the histogram `all`, whose last label must be `success`.
    pub fn new(all: HistogramVec) -> Self {
        Self { all, found: Arc::new(array::from_fn(|_| Default::default())) }
    }

    /// Records a duration. `kind` is an index below `KINDS`, and `labels` are that kind's label
    /// values.
    pub fn observe(&self, kind: usize, labels: &[&str], success: bool, took: Duration) {
        let Some(found) = self.found.get(kind).and_then(|both| both.get(usize::from(success)))
        else {
            return;
        };
        let find = || {
            let success = if success { "true" } else { "false" };
            self.all.with_label_values(&[labels, &[success]].concat())
        };
        found.get_or_init(find).observe(took.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::Registry;

    #[test]
    fn a_kind_shows_once_it_was_seen() {
        let registry = Registry::new();
        let all = registry.histogram_vec("x_seconds", "X.", vec![1.0], &["type", "success"]);
        let timed = Timed::<2>::new(all);
        timed.observe(1, &["Put"], false, Duration::from_secs(3));
        timed.observe(1, &["Put"], false, Duration::from_secs(4));
        let text = registry.render();
        assert!(text.contains("x_seconds_sum{success=\"false\",type=\"Put\"} 7\n"), "{text}");
        assert_eq!(text.matches("x_seconds_count").count(), 1, "{text}");
    }
}
