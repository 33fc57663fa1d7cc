//! Sizes the caches and the buffers of the storage from the memory limit.
//!
//! Beyond a reserve, the limit is cut into 64 parts. A share is a number of parts, up to a ceiling
//! above which more memory is of no use to it. Clients have whatever is not in use.

/// A lower limit gets the shares of this one, because a part must hold a Raft entry of 1 MiB.
pub(super) const MIN_LIMIT: u64 = 128 << 20;
/// For the program, a small key index, and the buffers of a few chunks of 1 MiB with which the WAL,
/// replication and snapshots work at any limit.
const RESERVE: u64 = 64 << 20;
const PARTS: u64 = 64;
/// The active memtable, and the sealed ones with which writes stall.
const MEMTABLES: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Member,
    /// A member in a process whose other memory is not its own.
    Embedded,
    Proxy,
}

/// The bytes that each cache and buffer may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    pub(super) role: Role,
    /// The pool for clients where the memory of the process is not measured.
    pub fixed_pool: usize,
    /// Events that wait for their watch streams. Further ones are read from the history later.
    pub queued_events: usize,
    /// The fragments that watch streams fill from large revisions.
    pub watch_fragments: usize,
    /// Writes that wait for their outcome.
    pub proposals: usize,
    /// Records that reads have loaded beyond their reservations. They come from the margin of the limit.
    pub unreserved_records: usize,
    pub value_cache: usize,
    /// One memtable.
    pub memtable: u64,
    /// Staged changes above which the writer commits them itself. The ceiling is enough for the
    /// writes that arrive while fjall holds its locks for 100 ms.
    pub staged: u64,
    /// Large records that may be staged beyond other changes, to fill a table.
    pub gathered: u64,
    /// Further changes that may be staged while the runs of a large deletion delay the commit.
    pub staged_behind_runs: u64,
    pub recent_events: usize,
    /// The newest Raft entries. The ceiling is twice what can wait between append and apply.
    pub log_tail: usize,
    /// Lines for the audit log. The ceiling is a second at the highest rate of requests.
    pub audit_queue: usize,
    pub proxy_cache: usize,
    /// The responses that the proxy keeps for all shared watches.
    pub proxy_events: usize,
}

impl Shares {
    /// The shares of a member.
    pub fn of(limit: u64) -> Self {
        Self::of_role(limit, Role::Member)
    }

    pub(super) fn of_role(limit: u64, role: Role) -> Self {
        let part = ((limit.max(MIN_LIMIT) - RESERVE) / PARTS) as usize;
        let share = |parts: usize, ceiling_mib: usize| (parts * part).min(ceiling_mib << 20);
        Self {
            role,
            fixed_pool: (limit.max(MIN_LIMIT) / 2) as usize,
            queued_events: share(1, 256),
            watch_fragments: share(2, 512),
            proposals: share(2, 256),
            unreserved_records: share(8, 512),
            value_cache: 8 * part,
            memtable: share(1, 32) as u64,
            staged: share(1, 16) as u64,
            gathered: share(2, 32) as u64,
            staged_behind_runs: share(2, 64) as u64,
            recent_events: share(1, 16),
            log_tail: share(1, 16),
            audit_queue: share(1, 16),
            proxy_cache: share(4, 64),
            proxy_events: share(8, 256),
        }
    }

    /// What each use can take at once, under the names of the log and the metric.
    pub(super) fn list(&self) -> Vec<(&'static str, u64)> {
        match self.role {
            // Changes and audit lines count twice: one batch is written while the next one fills.
            Role::Member | Role::Embedded => vec![
                ("value_cache", self.value_cache as u64),
                ("memtables", MEMTABLES * self.memtable),
                ("write_behind", 2 * (self.staged + self.gathered) + self.staged_behind_runs),
                ("recent_events", self.recent_events as u64),
                ("raft_log", self.log_tail as u64),
                ("audit_log", 2 * self.audit_queue as u64),
            ],
            Role::Proxy => vec![
                ("response_cache", self.proxy_cache as u64),
                ("recent_events", self.proxy_events as u64),
            ],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_shares_and_the_reserve_fit_in_the_limit() {
        for limit in (1..600).map(|step| step * MIN_LIMIT).chain([u64::MAX]) {
            for role in [Role::Member, Role::Proxy] {
                let list = Shares::of_role(limit, role).list();
                let sum: u64 = list.iter().map(|(_, bytes)| bytes).sum();
                assert!(sum + RESERVE <= limit, "{limit}: {list:?}");
            }
        }
    }

    #[test]
    fn a_tiny_limit_gets_the_smallest_shares() {
        assert_eq!(Shares::of(0), Shares::of(MIN_LIMIT));
        assert_eq!(Shares::of(0).log_tail, 1 << 20);
    }

    #[test]
    fn a_large_machine_reaches_every_ceiling() {
        let large = Shares::of((16 << 30) + RESERVE);
        let mut unlimited = Shares::of(u64::MAX);
        unlimited.value_cache = 2 << 30;
        unlimited.fixed_pool = large.fixed_pool;
        assert_eq!(large, unlimited);
        assert_eq!((large.memtable, large.proposals), (32 << 20, 256 << 20));
    }

    #[test]
    fn two_gibibytes_cache_200_000_values_of_a_kibibyte() {
        assert!(Shares::of(2 << 30).value_cache >= 200_000 * (1024 + 256));
    }
}
