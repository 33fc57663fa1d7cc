//! Whether the store fits the member's memory limit. The trial conversion builds the key index with the
//! buffers of that limit, so this process needs what the member will.

use super::report::Report;
use etcd_base::memory::{self, Limit, Role, Source};
use etcd_base::types::byte_size::byte_size;

/// Sizes this process like the member. It must come before the trial.
pub(super) fn adopt(limit: Limit) {
    memory::configure(Some(limit.bytes), Role::Member);
}

pub(super) fn check(limit: Limit, is_rehearsed: bool, report: &mut Report) {
    match memory::peak_usage().filter(|_| is_rehearsed) {
        Some(peak) => judge(peak, limit, report),
        None => report.unchecked("whether the store fits the memory limit"),
    }
}

fn judge(peak: u64, limit: Limit, report: &mut Report) {
    let used = byte_size(peak);
    let size = byte_size(limit.bytes);
    let whole = match limit.source {
        Source::Setting => format!("the {size} of --memory-limit"),
        Source::Cgroup => format!("the {size} of the member's cgroup"),
        Source::Machine => format!("the machine's {size}"),
    };
    let ample = byte_size((4 * peak).max(256 << 20));
    let advised = format!("{}, so that the member has {ample} or more", limit.how_to_raise());
    if peak > limit.bytes {
        return report.refused(format!(
            "the store does not fit the memory limit, because the trial conversion has used {used}, \
             which is more than {whole}: {advised}"
        ));
    }
    report.fact("Memory", format!("the store fits: the trial has used {used} of {whole}"));
    if peak > limit.bytes / 2 {
        report.differs(format!(
            "the store takes more than half of the memory limit, which leaves little for clients: \
             {advised}"
        ));
    }
}
