//! What quotas leave to the user and the group of this process. A file system tells what is free for all users, and
//! nothing of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::quota::{Dqblk, QuotaType, quotactl_get};
use rustix::fs::{major, minor, stat};
use rustix::process::{getegid, geteuid};

use crate::types::clock::Clock;

/// Limits are told in blocks of so many bytes.
const BLOCK: u64 = 1024;
/// So long before a soft limit holds it counts as one that does.
const AHEAD: Duration = Duration::from_secs(3600);

/// What is granted, and what is left of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Left {
    pub(super) bytes: Part,
    pub(super) files: Part,
}

/// Of bytes or of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) free: u64,
    pub(super) total: u64,
}

/// The quotas on one device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Quotas {
    device: PathBuf,
    /// Whether the options of the mount name quotas. They can be turned on without.
    are_expected: bool,
}

impl Quotas {
    /// Of the file system that a folder is on; none if it is on no device.
    pub(super) fn at(folder: &Path) -> Option<Self> {
        let number = stat(folder).ok()?.st_dev;
        let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
        let number = format!("{}:{}", major(number), minor(number));
        let mut quotas = mounted(&mounts, &number)?;
        // The kernel may call the root device /dev/root, which need not exist.
        let by_number = Path::new("/dev/block").join(number);
        if !quotas.device.exists() && by_number.exists() {
            quotas.device = by_number;
        }
        Some(quotas)
    }

    /// What is left to this process, as its user and as its group. Nothing where no quotas are kept, or where they
    /// cannot be read.
    pub(super) fn left(&self) -> impl Iterator<Item = Left> {
        let user = (QuotaType::USRQUOTA, geteuid().as_raw());
        let group = (QuotaType::GRPQUOTA, getegid().as_raw());
        [user, group].into_iter().filter_map(|(kind, id)| {
            let told = quotactl_get(kind, &self.device, id.cast_signed());
            let told = told.inspect_err(|error| self.report(*error)).ok()?;
            Some(left(&told, Clock.unix().as_secs()))
        })
    }

    /// Logs the first error of the process that means more than that there is no quota.
    fn report(&self, error: Errno) {
        const MESSAGE: &str =
            "cannot read disk quotas; one that is used up will come without warning";
        static REPORTED: Once = Once::new();
        let is_none = match error {
            Errno::ESRCH | Errno::ENOSYS | Errno::ENODEV | Errno::EINVAL | Errno::EOPNOTSUPP => {
                true
            }
            // XFS has no record for an id without limits.
            Errno::ENOENT => self.device.exists(),
            _ => false,
        };
        if is_none {
            return;
        }
        REPORTED.call_once(|| {
            let device = self.device.display().to_string();
            let hint = "the process must see the device, and be allowed the system call quotactl";
            if self.are_expected {
                tracing::warn!(device, %error, hint, "{MESSAGE}");
            } else {
                tracing::info!(device, %error, hint, "{MESSAGE}");
            }
        });
    }
}

/// Those of the device with this number among the mounted ones.
fn mounted(mounts: &str, number: &str) -> Option<Quotas> {
    let mut lines = mounts.lines().filter(|line| line.split(' ').nth(2) == Some(number));
    let (_, source) = lines.next()?.split_once(" - ")?;
    let mut fields = source.split(' ').skip(1);
    let device = fields.next().filter(|device| device.starts_with('/'))?.into();
    let mut options = fields.next().unwrap_or_default().split(',');
    let are_expected = options.any(|option| option.contains("quota") && option != "noquota");
    Some(Quotas { device, are_expected })
}

fn left(told: &Dqblk, now: u64) -> Left {
    let bytes = Limits {
        hard: told.blocks_hard_limit().map(|blocks| blocks.saturating_mul(BLOCK)),
        soft: told.blocks_soft_limit().map(|blocks| blocks.saturating_mul(BLOCK)),
        soft_holds_at: told.block_time_limit(),
    };
    let files = Limits {
        hard: told.inodes_hard_limit(),
        soft: told.inodes_soft_limit(),
        soft_holds_at: told.inode_time_limit(),
    };
    Left {
        bytes: bytes.leave(told.occupied_space().unwrap_or_default(), now),
        files: files.leave(told.allocated_inodes().unwrap_or_default(), now),
    }
}

/// Zero stands for none.
struct Limits {
    hard: Option<u64>,
    soft: Option<u64>,
    /// Who is above the soft limit may grow until then.
    soft_holds_at: Option<u64>,
}

impl Limits {
    fn leave(&self, used: u64, now: u64) -> Part {
        let is_set = |limit: &u64| *limit > 0;
        let holds = self.soft_holds_at.filter(is_set).is_some_and(|at| at <= now + AHEAD.as_secs());
        let soft = self.soft.filter(is_set).filter(|soft| used > *soft && holds);
        match soft.or(self.hard.filter(is_set)) {
            Some(limit) => Part { free: limit.saturating_sub(used), total: limit },
            None => Part { free: u64::MAX, total: u64::MAX },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_device_of_a_folder_is_found_among_the_mounted_ones() {
        let mounts = "22 28 0:21 / /proc rw,relatime - proc proc rw\n\
                      28 1 253:0 / / rw,noatime shared:1 master:2 - ext4 /dev/vda1 rw,usrquota\n\
                      30 28 0:25 / /run rw - tmpfs tmpfs rw\n";
        let quotas = Quotas { device: "/dev/vda1".into(), are_expected: true };
        assert_eq!(mounted(mounts, "253:0"), Some(quotas));
        assert_eq!(mounted(mounts, "0:25"), None);
        assert_eq!(mounted(mounts, "8:1"), None);
    }

    #[test]
    fn a_soft_limit_counts_when_its_time_is_nearly_over() {
        const NOW: u64 = 1_000_000;
        let limits = |hard, soft, at| Limits { hard, soft, soft_holds_at: at };
        let part = |free, total| Part { free, total };
        let none = part(u64::MAX, u64::MAX);
        for (limits, used, left) in [
            (limits(None, None, None), 5, none),
            (limits(Some(0), Some(0), Some(0)), 5, none),
            (limits(Some(100), Some(0), None), 40, part(60, 100)),
            (limits(Some(100), None, None), 140, part(0, 100)),
            (limits(Some(100), Some(50), Some(0)), 40, part(60, 100)),
            (limits(Some(100), Some(50), Some(NOW + 7200)), 60, part(40, 100)),
            (limits(Some(100), Some(50), Some(NOW + 60)), 60, part(0, 50)),
            (limits(Some(0), Some(50), Some(NOW - 60)), 60, part(0, 50)),
        ] {
            assert_eq!(limits.leave(used, NOW), left);
        }
    }
}
