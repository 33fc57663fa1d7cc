//! Refuses the command that started a member before `etcd init` or `etcd join` took it over.
//!
//! Such a command may remain in `rc.local` or a crontab. It would lock the data directory before
//! `etcd.service` does, and reach no other member. The check reads only files that the takeover and
//! the service leave anyway, and `etcd cert transition abort` deletes them.

use std::path::Path;

use super::error::ServerError;
use etcd_base::types::pki_files::{DEFAULT_DIR, PEER_PORT};
use etcd_config::{Config, MemberFile};
use etcd_lifecycle::Store;
use etcd_lifecycle::history::HistoryId;
use etcd_pki::certs::Layout;
use etcd_storage::datadir::{inspect, is_same};

/// The directory beside the PKI directory in which a takeover keeps the member's old settings.
const SAVED_SETTINGS: &str = "before-transition";

/// It only reads, and takes no lock.
pub(super) fn refuse(config: &Config) -> Result<(), ServerError> {
    let pki_dir = Path::new(DEFAULT_DIR);
    if !is_old_command(config, pki_dir) {
        return Ok(());
    }
    Err(ServerError::Failed(format!(
        "etcd.service runs the member in {} now, with the certificates in {DEFAULT_DIR}, which \
         these settings lack, so nothing was changed. Remove this command from whatever starts it, \
         such as rc.local, a crontab or another unit. To start the member with other settings on \
         purpose, stop etcd.service, and set --member-file={}",
        config.member.data_dir.display(),
        Layout::of(pki_dir).member_file().display()
    )))
}

fn is_old_command(Config { member, peer_tls, .. }: &Config, pki_dir: &Path) -> bool {
    let certificate = pki_dir.join(PEER_PORT.certificate);
    let is_taken_over = pki_dir.with_file_name(SAVED_SETTINGS).exists() && certificate.exists();
    if !is_taken_over {
        return false;
    }
    let member_file = Layout::of(pki_dir).member_file();
    let has_certificate = peer_tls.cert_file.as_ref().is_some_and(|it| is_same(it, &certificate));
    // etcd.service has this setting, whichever certificates the operator gives it.
    let has_member_file = member.member_file.as_ref().is_some_and(|it| is_same(it, &member_file));
    if has_certificate || has_member_file {
        return false;
    }
    let Ok(Some(recorded)) = MemberFile::read(&member_file) else { return false };
    is_same(&recorded.data_dir, &member.data_dir)
        && inspect(&member.data_dir, member.wal_dir.as_deref())
            .is_ok_and(|contents| contents.store().is_some_and(|it| is_recorded(it, &recorded)))
}

/// A store that was restored, or that the Go etcd has had since, may have the same IDs.
fn is_recorded(store: &Store, recorded: &MemberFile) -> bool {
    let has_same_history = HistoryId::parse(&recorded.history)
        .is_none_or(|history| store.lineage.history.id() == Some(history));
    (store.identity.member.0, store.identity.cluster.0) == (recorded.member, recorded.cluster)
        && has_same_history
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use etcd_base::types::identity::Identity;
    use etcd_base::types::ids::{ClusterId, MemberId};
    use etcd_lifecycle::HistoryRecord;
    use etcd_lifecycle::history::History;
    use etcd_storage::datadir::DataDir;
    use etcd_storage::history_file::HistoryFile;

    const IDENTITY: Identity = Identity { member: MemberId(1), cluster: ClusterId(2) };

    fn set_history(data_dir: &Path, history: History) {
        HistoryFile::of(data_dir).write(&HistoryRecord::new(IDENTITY, history)).unwrap();
    }

    /// Writes the files of a machine that has been taken over, and returns its old settings.
    fn take_over(home: &Path) -> Config {
        let data_dir = home.join("data");
        let identity = IDENTITY.to_text();
        DataDir::open(&data_dir, None).unwrap().mark_started(identity.as_bytes()).unwrap();
        set_history(&data_dir, History::Named(HistoryId(3)));
        for dir in ["pki", SAVED_SETTINGS] {
            fs::create_dir(home.join(dir)).unwrap();
        }
        let recorded = serde_json::json!({"data-dir": data_dir, "member": "1", "cluster": "2",
            "history": "3", "name": "db1", "members": []});
        fs::write(home.join("pki/member.json"), recorded.to_string()).unwrap();
        fs::write(home.join("pki/peer.crt"), "").unwrap();
        let mut config = Config::default();
        config.member.data_dir = data_dir;
        config
    }

    #[test]
    fn only_the_store_of_the_service_refuses_and_only_while_it_is_taken_over() {
        type Change = fn(&Path, &mut Config);
        let cases: [(&str, Change, bool); 10] = [
            ("plaintext", |_, _| {}, true),
            ("old certificates", |home, it| it.peer_tls.cert_file = Some(home.join("old")), true),
            (
                "new certificates",
                |home, it| it.peer_tls.cert_file = Some(home.join("pki/peer.crt")),
                false,
            ),
            (
                "on purpose",
                |home, it| it.member.member_file = Some(home.join("pki/member.json")),
                false,
            ),
            ("no takeover", |home, _| fs::remove_dir(home.join(SAVED_SETTINGS)).unwrap(), false),
            ("an abort", |home, _| fs::remove_file(home.join("pki/peer.crt")).unwrap(), false),
            (
                "the store elsewhere",
                |home, it| {
                    it.member.data_dir = home.join("copy");
                    fs::rename(home.join("data"), &it.member.data_dir).unwrap();
                },
                false,
            ),
            ("no store", |home, _| fs::remove_dir_all(home.join("data")).unwrap(), false),
            ("a restore", |home, _| set_history(&home.join("data"), History::Unnamed), false),
            (
                "another history",
                |home, _| set_history(&home.join("data"), History::Named(HistoryId(4))),
                false,
            ),
        ];
        for (name, change, is_refused) in cases {
            let home = tempfile::tempdir().unwrap();
            let mut config = take_over(home.path());
            change(home.path(), &mut config);
            assert_eq!(is_old_command(&config, &home.path().join("pki")), is_refused, "{name}");
        }
    }
}
