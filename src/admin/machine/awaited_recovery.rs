//! Marks a machine that has the CAs of a lost cluster, and does not have its data yet.

use super::Machine;
use etcd_config::awaited_recovery_file;
use etcd_lifecycle::history::HistoryId;
use etcd_lifecycle::origin::Origin;
use etcd_pki::certs::{CertError, New, Owner, write_all};
use etcd_storage::history_file::HistoryFile;

/// Keeps the member from starting empty. With `is_premature`, it does not serve the store that it
/// has bootstrapped either.
pub(crate) fn await_recovery(machine: &Machine, is_premature: bool) -> Result<(), CertError> {
    let history = is_premature.then(|| bootstrapped_history(machine)).flatten();
    let text = history.map(|history| format!("{history}\n")).unwrap_or_default();
    let path = awaited_recovery_file(&machine.layout.member_file());
    write_all(&[New::public(&path, &text, Owner::of(machine.layout.dir())?)])
}

/// The history of this machine's store, if that began empty.
fn bootstrapped_history(machine: &Machine) -> Option<HistoryId> {
    let record = HistoryFile::of(&machine.config().ok()?.member.data_dir).verified().ok()??;
    record.lineage.history.id().filter(|_| record.origin == Some(Origin::Bootstrapped))
}
