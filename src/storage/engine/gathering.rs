//! Decides how long staged changes wait for more.
//!
//! The WAL has them, so waiting costs only memory and a longer replay after a crash. It pays if their
//! records can then [skip the journal](super::journal_bypass), or if they are too few for a commit.

use std::time::Duration;

use super::{Engine, Space};
use crate::fjall_workarounds::pending_writes::Staged;
use etcd_base::failpoint::scaled;
use etcd_base::memory::shares;

/// Bytes of other changes with which a commit waits no longer, because staging copies their map
/// whenever a view holds it.
const MAX_OTHER_BYTES: u64 = 4 << 20;
/// Records that arrive quickly make tables of this size, because the WAL's sync waits behind each.
const QUICK_TABLE_BYTES: u64 = 8 << 20;
const QUICK_FILL: Duration = Duration::from_secs(1);
/// Slower ones make a table like a memtable's, if they fill it within this time.
const SLOW_FILL: Duration = Duration::from_secs(90);
/// Clients write in bursts, so a table keeps filling across shorter pauses.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// After a compaction, fjall rewrites a small store once it has four new tables. With smaller tables
/// that would happen after nearly every compaction.
const MIN_TABLE_BYTES: u64 = 10 << 20;
/// For fewer bytes, waking the threads of a commit costs more than the commit.
const FEW_BYTES: u64 = 128 << 10;
const FEW_WAIT: Duration = Duration::from_millis(500);

impl Staged {
    /// Whether [`Engine::gathers`] must be called at once, after the changes have grown from `before`.
    pub fn has_crossed_limit(self, before: Self) -> bool {
        let limits = |staged: Self| (staged.is_urgent(), staged.large >= scaled(QUICK_TABLE_BYTES));
        limits(self) > limits(before)
    }

    /// Whether these changes must be committed without any further wait.
    fn is_urgent(self) -> bool {
        // A start reads the settings before it replays the WAL.
        self.has_settings
            || self.large >= scaled(shares().gathered)
            || self.other >= scaled(MAX_OTHER_BYTES)
    }

    /// The rule of [`Engine::gathers`], given the size of a slow `table`.
    fn waits(self, waited: Duration, pause: Duration, table: u64) -> bool {
        if self.is_urgent() || pause >= MAX_PAUSE {
            return false;
        }
        let keeps_pace =
            |size: u64, time: Duration| waited < time.mul_f64(self.large as f64 / size as f64);
        if keeps_pace(scaled(QUICK_TABLE_BYTES), QUICK_FILL) {
            return self.large < scaled(QUICK_TABLE_BYTES);
        }
        let is_mostly_large = self.other * table < self.large * scaled(MAX_OTHER_BYTES);
        if is_mostly_large && keeps_pace(table, SLOW_FILL) {
            return self.large < table;
        }
        pause.is_zero() && self.bytes() < scaled(FEW_BYTES) && waited < FEW_WAIT
    }
}

impl Engine {
    pub fn staged(&self) -> Staged {
        self.inner.pending.staged()
    }

    /// Whether the commit of what was staged during `waited` should be put off. Never on a disk that
    /// is short of space: writes are accepted regardless of what is staged, and a small disk's margin
    /// is less than that. Nor behind a run, which only a commit writes.
    ///
    /// `pause` is the time since a check last found new changes, so zero if this one has.
    pub fn gathers(&self, waited: Duration, pause: Duration) -> bool {
        self.staged().waits(waited, pause, self.memtable_bytes().max(scaled(MIN_TABLE_BYTES)))
            && self.inner.runs.unwritten().pairs() == 0
            && self.inner.options.space.takes(scaled(shares().gathered))
    }

    /// The size at which the memtable of records is sealed.
    fn memtable_bytes(&self) -> u64 {
        let stored = self.database().map_or(0, |open| open.space(Space::Records).disk_space());
        Space::Records.flush_bytes(stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is committed, and when, if so many bytes are staged in each tenth of a second.
    fn commit_of(large: u64, other: u64, table: u64) -> (Staged, Duration) {
        let after = |tenths| {
            let staged =
                Staged { large: large * tenths, other: other * tenths, has_settings: false };
            (staged, Duration::from_millis(100 * tenths))
        };
        (1..10_000)
            .map(after)
            .find(|(staged, waited)| !staged.waits(*waited, Duration::ZERO, table))
            .unwrap()
    }

    #[test]
    fn a_steady_load_is_committed_soon_or_as_a_whole_table() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let [large, other] = [(); 2].map(|()| rng.u64(..1 << 24) >> rng.u32(..25));
            let table = rng.u64(MIN_TABLE_BYTES..=shares().gathered);
            let (staged, waited) = commit_of(large, other, table);
            let case = format!("{large} and {other} for {table}: {staged:?} after {waited:?}");
            assert!(waited <= SLOW_FILL, "{case}");
            assert!(waited <= QUICK_FILL || staged.large >= table, "{case}");
            assert!(staged.large < shares().gathered + large.max(1), "{case}");
            assert!(staged.other < MAX_OTHER_BYTES + other.max(1), "{case}");
        }
    }

    #[test]
    fn a_hundred_puts_a_second_make_tables_unless_they_are_small() {
        assert!(commit_of(22_000, 1_000, MIN_TABLE_BYTES).0.large >= MIN_TABLE_BYTES);
        assert_eq!(commit_of(0, 4_000, MIN_TABLE_BYTES).1, FEW_WAIT);
    }

    #[test]
    fn a_table_keeps_filling_between_bursts_until_they_end() {
        let pause = Duration::from_millis(950);
        for bursts in 1..=40 {
            let staged = Staged { large: 220_000 * bursts, other: 1_000, has_settings: false };
            let last_burst = Duration::from_secs(bursts - 1);
            assert!(staged.waits(last_burst + pause, pause, MIN_TABLE_BYTES), "{bursts}");
            assert!(!staged.waits(last_burst + MAX_PAUSE, MAX_PAUSE, MIN_TABLE_BYTES), "{bursts}");
        }
    }

    #[test]
    fn a_single_put_is_committed_at_the_first_pause() {
        let pause = Duration::from_millis(50);
        for large in [0, 2_200] {
            let staged = Staged { large, other: 400, has_settings: false };
            assert!(!staged.waits(pause, pause, MIN_TABLE_BYTES), "{large}");
        }
    }
}
