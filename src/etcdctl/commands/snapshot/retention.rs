//! Which backups stay, so that they take a bounded share of a disk that a member may use too.

use etcd_base::types::byte_size::byte_size;

/// More than a member needs to accept writes. On a small disk it is a fifth.
const RESERVED_BYTES: u64 = 1 << 30;
const RESERVE_DIVISOR: u64 = 5;

#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    pub(super) free: u64,
    pub(super) total: u64,
}

impl Disk {
    /// A file system without a limit, such as ramfs, reports a total of zero blocks.
    pub(super) fn of_blocks(free: u64, total: u64, block_bytes: u64) -> Self {
        match total.saturating_mul(block_bytes) {
            0 => Self { free: u64::MAX, total: u64::MAX },
            total => Self { free: free.saturating_mul(block_bytes), total },
        }
    }

    /// What stays free beside a backup of `size`. A defragmentation writes that much once more.
    pub(super) fn reserve(self, size: u64) -> u64 {
        RESERVED_BYTES.min(self.total / RESERVE_DIVISOR).saturating_add(size)
    }
}

/// How many of the newest old backups stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Kept {
    /// While the new one is written.
    pub(super) during: usize,
    pub(super) after: usize,
}

/// Makes room for a backup of `size` beside the `old` ones, which are newest first. The newest
/// stays until the new one is whole.
pub(super) fn plan(old: &[u64], size: u64, disk: Disk, percent: u64) -> Result<Kept, String> {
    let share = disk.total / 100 * percent;
    let bytes = |sizes: &[u64]| sizes.iter().fold(0, |sum: u64, size| sum.saturating_add(*size));
    let Some(rest) = share.checked_sub(size) else {
        return Err(format!(
            "the snapshot ({}) would take more than {percent} % of the disk",
            byte_size(size)
        ));
    };
    let needed = disk.reserve(size).saturating_add(size);
    let has_room = |kept: &usize| disk.free.saturating_add(bytes(&old[*kept..])) >= needed;
    let during = (old.len().min(1)..=old.len()).rfind(has_room).ok_or_else(|| {
        let [needed, free] = [needed, disk.free].map(byte_size);
        format!(
            "the backup needs {needed}, including space reserved for the member, and only {free} \
             are free"
        )
    })?;
    let after = (0..=during).rfind(|kept| bytes(&old[..*kept]) <= rest).unwrap_or(0);
    Ok(Kept { during, after })
}

/// Like [`plan`], where an additional backup is newer than the `old` ones. That is then the one that
/// stays until the new one is whole, and it takes none of the share.
pub(super) fn plan_after_additional(
    old: &[u64],
    size: u64,
    disk: Disk,
    percent: u64,
) -> Result<Kept, String> {
    let Kept { during, after } = plan(&[&[0], old].concat(), size, disk, percent)?;
    Ok(Kept { during: during.saturating_sub(1), after: after.saturating_sub(1) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_keep_their_share_and_the_reserve_and_none_is_removed_without_need() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut outcomes = [0; 3];
        for _ in 0..20_000 {
            let old: Vec<u64> = (0..random.usize(..8)).map(|_| random.u64(1..100)).collect();
            let first = |count: usize| old.iter().take(count).sum::<u64>();
            let disk = Disk { total: 1000, free: random.u64(..=1000 - first(8)) };
            let size = random.u64(1..200);
            let percent = random.u64(1..=100);
            let has_room = |kept| disk.free + first(8) - first(kept) >= 200 + 2 * size;
            let has_share = |kept| first(kept) + size <= 10 * percent;
            let case = format!("{old:?} {size} {disk:?} {percent}");
            let Ok(Kept { during, after }) = plan(&old, size, disk, percent) else {
                assert!(!has_room(1) || !has_share(0), "{case}");
                outcomes[0] += 1;
                continue;
            };
            assert!(has_room(during) && has_share(after) && after <= during, "{case}");
            assert!(during == old.len() || (during > 0 && !has_room(during + 1)), "{case}");
            assert!(after == during || !has_share(after + 1), "{case}");
            outcomes[1 + usize::from(during < old.len())] += 1;
        }
        assert!(outcomes.iter().all(|count| *count > 1000), "{outcomes:?}");
    }

    #[test]
    fn the_room_that_an_additional_backup_takes_does_not_stop_the_next_daily_one() {
        let disk = Disk { total: 1000, free: 300 };
        assert!(plan(&[100], 100, disk, 100).is_err());
        assert_eq!(plan_after_additional(&[100], 100, disk, 100), Ok(Kept { during: 0, after: 0 }));
        let disk = Disk { total: 1000, free: 500 };
        let both = Ok(Kept { during: 2, after: 2 });
        assert_eq!(plan_after_additional(&[100, 100], 100, disk, 30), both);
    }

    #[test]
    fn a_file_system_without_a_size_has_room_for_all_backups() {
        let all = Ok(Kept { during: 2, after: 2 });
        for percent in [1, 100] {
            assert_eq!(plan(&[1 << 30; 2], 1 << 30, Disk::of_blocks(0, 0, 4096), percent), all);
        }
        assert!(plan(&[], 1, Disk::of_blocks(0, 1 << 20, 4096), 100).is_err());
    }
}
