//! Reads the user and group disk quotas of this process with `quotactl(2)`. `statvfs` does not
//! reflect them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

use etcd_base::types::clock::unix_time;
use nix::errno::Errno;
use nix::sys::quota::{Dqblk, QuotaType, quotactl_get};
use rustix::fs::{major, minor, stat};
use rustix::process::{getegid, geteuid};

/// The unit of `quotactl`'s block limits, in bytes.
const BLOCK: u64 = 1024;
/// A soft limit counts as enforced this long before its grace period ends.
const AHEAD: Duration = Duration::from_secs(3600);

/// Free and total bytes and inodes of a file system or quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Available {
    pub(super) bytes: Capacity,
    pub(super) files: Capacity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Capacity {
    pub(super) free: u64,
    pub(super) total: u64,
}

/// The disk quotas of one block device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Quotas {
    device: PathBuf,
    /// Whether the mount options mention quotas. Quotas can also be enabled without such an option.
    are_expected: bool,
}

impl Quotas {
    /// Finds the block device of the file system that holds `folder`; `None` if it has none, as
    /// with tmpfs.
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

    /// What the user quota and the group quota leave to this process. Omits quotas that are
    /// disabled or unreadable.
    pub(super) fn left(&self) -> impl Iterator<Item = Available> {
        let user = (QuotaType::USRQUOTA, geteuid().as_raw());
        let group = (QuotaType::GRPQUOTA, getegid().as_raw());
        [user, group].into_iter().filter_map(|(kind, id)| {
            let quota = quotactl_get(kind, &self.device, id.cast_signed());
            let quota = quota.inspect_err(|error| self.report(*error)).ok()?;
            Some(left(&quota, unix_time().as_secs()))
        })
    }

    /// Logs a `quotactl` error once per process, unless it only means that there is no quota.
    fn report(&self, error: Errno) {
        const MESSAGE: &str =
            "cannot read disk quotas; there will be no warning before one is exceeded";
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
            let hint = "to read disk quotas, etcd needs access to the disk's device file and permission \
                 to use the quotactl system call";
            if self.are_expected {
                tracing::warn!(device, %error, hint, "{MESSAGE}");
            } else {
                tracing::info!(device, %error, hint, "{MESSAGE}");
            }
        });
    }
}

/// Finds the device with number `major:minor` in the text of `/proc/self/mountinfo`.
fn mounted(mounts: &str, number: &str) -> Option<Quotas> {
    let mut lines = mounts.lines().filter(|line| line.split(' ').nth(2) == Some(number));
    let (_, source) = lines.next()?.split_once(" - ")?;
    let mut fields = source.split(' ').skip(1);
    let device = fields.next().filter(|device| device.starts_with('/'))?.into();
    let mut options = fields.next().unwrap_or_default().split(',');
    let are_expected = options.any(|option| option.contains("quota") && option != "noquota");
    Some(Quotas { device, are_expected })
}

fn left(quota: &Dqblk, now: u64) -> Available {
    let bytes = Limits {
        hard: quota.blocks_hard_limit().map(|blocks| blocks.saturating_mul(BLOCK)),
        soft: quota.blocks_soft_limit().map(|blocks| blocks.saturating_mul(BLOCK)),
        soft_holds_at: quota.block_time_limit(),
    };
    let files = Limits {
        hard: quota.inodes_hard_limit(),
        soft: quota.inodes_soft_limit(),
        soft_holds_at: quota.inode_time_limit(),
    };
    Available {
        bytes: bytes.capacity(quota.occupied_space().unwrap_or_default(), now),
        files: files.capacity(quota.allocated_inodes().unwrap_or_default(), now),
    }
}

/// The limits of one quota; zero means no limit.
struct Limits {
    hard: Option<u64>,
    soft: Option<u64>,
    /// Unix time at which the soft limit's grace period ends.
    soft_holds_at: Option<u64>,
}

impl Limits {
    fn capacity(&self, used: u64, now: u64) -> Capacity {
        let is_set = |limit: &u64| *limit > 0;
        let holds = self.soft_holds_at.filter(is_set).is_some_and(|at| at <= now + AHEAD.as_secs());
        let soft = self.soft.filter(is_set).filter(|soft| used > *soft && holds);
        match soft.or(self.hard.filter(is_set)) {
            Some(limit) => Capacity { free: limit.saturating_sub(used), total: limit },
            None => Capacity { free: u64::MAX, total: u64::MAX },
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
        let part = |free, total| Capacity { free, total };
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
            assert_eq!(limits.capacity(used, NOW), left);
        }
    }
}
