//! `awaits-recovery` beside the member file: this machine has the CAs of a lost cluster, and not yet
//! its data. The file names the history of a store that was bootstrapped here too early, if any.

use etcd_base::files;
use etcd_config::{Config, awaited_recovery_file};
use etcd_lifecycle::AwaitedRecovery;
use etcd_lifecycle::history::HistoryId;

pub(super) fn read(config: &Config) -> Option<AwaitedRecovery> {
    let path = awaited_recovery_file(config.member.member_file.as_ref()?);
    let premature =
        files::read_to_string(&path).ok().and_then(|text| HistoryId::parse(text.trim()));
    path.exists().then_some(AwaitedRecovery { path, premature })
}
