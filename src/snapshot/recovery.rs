//! Builds the store of `etcd recover`: a restore for one member, whose history replaces the former ones.

use std::sync::atomic::AtomicBool;

use crate::contents::Contents;
use crate::error::SnapshotError;
use crate::fill::{fill, metadata, open};
use etcd_base::types::ids::MemberId;
use etcd_consensus::{Founding, RestorePoint};
use etcd_lifecycle::RecoveryPlan;
use etcd_lifecycle::history::HistoryId;
use etcd_state::StateMetadata;
use etcd_storage::new_data_dir::NewDataDir;

/// Fills `new` with `contents`, whose revision is raised by `bump`. Returns the new revision.
pub fn build(
    contents: &Contents,
    plan: &RecoveryPlan,
    Founding { identity, members }: Founding,
    history: HistoryId,
    bump: i64,
    new: NewDataDir,
) -> Result<i64, SnapshotError> {
    let point = RestorePoint::after(plan.highest.index, members);
    let metadata = StateMetadata {
        bump,
        removed: plan.removed.iter().map(|member| MemberId(member.id)).collect(),
        // They are about the former members. One whose cause remains is raised again.
        alarms: Vec::new(),
        ..metadata(contents, &point)?
    };
    let built = fill(&open(&new)?, contents, &metadata, &AtomicBool::new(false))?;
    point.begin_log(&new, plan.highest.term, identity.member)?;
    new.set_history(&plan.record(identity, history, built.revision))?;
    new.finish(identity.to_text().as_bytes())?;
    Ok(built.revision)
}
