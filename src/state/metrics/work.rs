//! Operation counters as etcd keeps them: by MVCC operations, of which one request may need
//! several, and by MVCC transactions, of which a request that compares and then writes needs two.

use etcd_base::telemetry::metrics::{IntCounter, Registry};

/// Operation counts of one MVCC transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OpCounts {
    /// Number of range reads, including those for comparisons and previous values.
    pub(crate) ranges: u64,
    pub(crate) puts: u64,
    /// Delete operations, regardless of how many keys each removed.
    pub(crate) deletes: u64,
}

/// Operation counts that have not been added to the metrics yet.
#[derive(Debug, Default)]
pub(crate) struct OpTotals {
    ranges: u64,
    deletes: u64,
    txns: u64,
}

impl OpTotals {
    /// Adds one MVCC transaction. It counts as a `txn` only if it has several operations.
    pub(crate) fn add(&mut self, work: OpCounts) {
        self.ranges += work.ranges;
        self.deletes += work.deletes;
        self.txns += u64::from(work.ranges + work.puts + work.deletes > 1);
    }
}

/// The range counter, under both its current and its deprecated metric name.
#[derive(Clone, Debug)]
pub struct Ranges([IntCounter; 2]);

impl Ranges {
    /// Registers the range counter under both names. Registering again returns the same counters.
    pub fn new(registry: &Registry) -> Self {
        let help = "Range reads on this member, including reads that are part of other requests.";
        let names = ["etcd_mvcc_range_total", "etcd_debugging_mvcc_range_total"];
        Self(names.map(|name| registry.counter(name, help)))
    }

    pub fn add(&self, ranges: u64) {
        self.0.iter().for_each(|counter| counter.inc_by(ranges));
    }
}

/// Counters of ranges, deletions and transactions. Puts are counted from events, with their bytes.
pub(super) struct OperationCounters {
    ranges: Ranges,
    deletes: IntCounter,
    txns: IntCounter,
}

impl OperationCounters {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            ranges: Ranges::new(registry),
            deletes: registry.counter(
                "etcd_mvcc_delete_total",
                "Deletions carried out by this member, each of one key or of a range.",
            ),
            txns: registry.counter(
                "etcd_mvcc_txn_total",
                "Transactions of several operations carried out by this member.",
            ),
        }
    }

    pub(super) fn count(&self, op_totals: &OpTotals) {
        if op_totals.ranges > 0 {
            self.ranges.add(op_totals.ranges);
        }
        if op_totals.deletes > 0 {
            self.deletes.inc_by(op_totals.deletes);
        }
        if op_totals.txns > 0 {
            self.txns.inc_by(op_totals.txns);
        }
    }
}
