//! Tests what enters a policy, and how the reports of several members combine.

use std::fs;

use serde_json::json;

use super::*;
use crate::Service;

fn of_flags(flags: &str) -> Policy {
    let flags: Vec<_> = flags.split_whitespace().map(Into::into).collect();
    Policy::of_config(&crate::tests::load(&flags, []).unwrap().config)
}

#[test]
fn a_policy_has_no_path_and_survives_json() {
    let policy = of_flags(
        "--encryption-key=/own/key --audit-log-output=/own/log --audit-log-policy-file=/own/rules \
         --auto-compaction-retention=2 --quota-backend-bytes=-5",
    );
    assert!(!policy.to_json().contains("own"), "{policy:?}");
    assert_eq!(policy.get(Item::Retention), Some("2h0m0s"));
    assert_eq!(policy.get(Item::Quota), Some("-1"));
    assert_eq!(Policy::from_json(&policy.to_json()), Some(policy));
}

#[test]
fn no_setting_takes_a_path_a_private_key_or_a_second_line() {
    let items = Item::STORE.into_iter().chain(Item::AUDIT).chain(Item::BACKUPS);
    for name in items.map(Item::name).chain(["data-dir"]) {
        for text in ["/etc/passwd", "syslog:/a", "AGE-SECRET-KEY-1A", "age1a\nA=b", "1\nA=b", ""] {
            let json = json!({ name: text, "of-a-later-release": [1] }).to_string();
            assert_eq!(Policy::from_json(&json), Some(Policy::default()), "{json}");
        }
    }
}

#[test]
fn during_a_rolling_change_the_protection_of_any_member_counts() {
    let plain = of_flags("--quota-backend-bytes=1000");
    let strict = of_flags("--encryption-key=k --audit-log-output=syslog --audit-log-mode=refuse");
    assert_eq!(strict.clone().merge(plain.clone()), strict);
    let mut expected = strict.clone();
    expected.set(Item::Quota, "1000");
    assert_eq!(plain.merge(strict), expected);
}

#[test]
fn metrics_show_a_members_settings_and_that_the_go_etcd_has_no_protections() {
    let page = "etcd_rs_audit_lines_total 0\n\
                etcd_rs_encryption_at_rest{master_key_id=\"1f\"} 1\n\
                etcd_rs_setting_info{setting=\"compact-near-quota\",value=\"true\"} 1\n\
                etcd_server_quota_backend_bytes 8.589934592e+09\n";
    let expected = json!({"encryption-key": "set", "compact-near-quota": "true",
        "quota-backend-bytes": "8589934592"});
    assert_eq!(json!(Policy::of_metrics(page)), expected);
    let expected = json!({"audit-log-output": "unset", "encryption-key": "unset",
        "quota-backend-bytes": "1000"});
    assert_eq!(json!(Policy::of_metrics("etcd_server_quota_backend_bytes 1000\n")), expected);
    assert_eq!(Policy::of_metrics("process_open_fds 9\n").is_encrypted(), None);
}

#[test]
fn the_note_of_the_last_backup_stands_in_for_files_that_cannot_be_read() {
    let dir = tempfile::tempdir().unwrap();
    let [file, note] = ["backup.conf", "note"].map(|name| dir.path().join(name));
    let text = format!("[Service]\nEnvironmentFile={}\n", file.display());
    fs::write(dir.path().join(Policy::BACKUP_UNIT), text).unwrap();
    let unit = Service::find_unit(Policy::BACKUP_UNIT, dir.path().to_str()).unwrap();
    let read = || json!(Policy::of_backup_unit(&unit, &note));
    assert_eq!(read(), json!({}));
    fs::write(&note, r#"{"BACKUP_KEEP":"3"}"#).unwrap();
    assert_eq!(read(), json!({"BACKUP_KEEP": "3"}));
    fs::write(&file, "ETCDCTL_ENCRYPT_TO=age1b,age1a\nETCDCTL_USER=root:secret\n").unwrap();
    assert_eq!(read(), json!({"BACKUP_ENCRYPT_TO": "age1a,age1b"}));
}
