//! Archives written by released versions must restore whole.
//!
//! Each of [`SAMPLES`] has the archives `plain` and `encrypted` of one member. Two runs of an agent
//! wrote a lease, a limit, a compaction and 90 revisions; the user `bob` came seconds after
//! revision 89.

use std::fs;
use std::path::Path;

use etcd::certs::{CertificateInfo, PublicTrust, RootFit, SavedTrust, Vouched};
use etcd::config::Policy;
use etcd::config::policy::Item;
use etcd::proto::etcdserverpb::StatusRequest;
use etcd_snapshot::encryption::Identities;
use etcd_snapshot::{Attachments, snapshot_file};
use serde_json::json;

use super::harness::state::State;
use super::harness::{Archive, assert_mentions, endpoint};
use crate::support::age_identity::age_identity;
use crate::support::files::unpack;
use crate::support::wait::eventually;

/// Each sample, with the hash that its cluster reported for revision 90.
const SAMPLES: [(&str, u32); 2] = [("e857114/archive.tgz", 4_048_832_735), (FORMAT_2, 744_394_809)];
/// Its first run is merged. In the end the member restarted empty, under a retention of 90 days.
const FORMAT_2: &str = "archive-2/archive.tgz";
/// Both archives, and `snapshot.db`. A client was revoked after the archives' only snapshot.
const ATTACHMENTS: &str = "attachments/archive-and-snapshot.tgz";
/// Copies of two buckets. In `superseded`, an agent of 0.18.0 used up the versions of `active.json`
/// at revision 4.
const NUMBERED: &str = "numbered-heartbeats/archives.tgz";
/// The public key of [`test_identity`].
const RECIPIENT: &str =
    "--encrypt-to=age1nm8s57pg6paaa6eyw7quyasd3qgrzvjn5ygt3l8ap8waunhe4qtqpjw2f4";
const IDENTITY: &str = "--identity=archive.key";

/// An age identity that protects nothing: its key repeats the bits 00001.
fn test_identity() -> String {
    age_identity(&std::array::from_fn(|index| [0x08, 0x42, 0x10, 0x84, 0x21][index % 5]))
}

fn open(sample: &str, name: &str) -> Archive {
    let unpacked =
        unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(sample));
    let archive = Archive::new();
    fs::rename(unpacked.path().join(name), &archive.root).unwrap();
    fs::write(archive.file("archive.key"), test_identity()).unwrap();
    archive
}

async fn assert_whole(archive: &Archive, hash: u32, timeline: &str) {
    assert_eq!(archive.spans()[0], (2, 90));
    assert_mentions(
        &archive.succeeds(&["verify", IDENTITY]),
        &["hashes are equal up to revision 90"],
    );
    let flags = [IDENTITY, "--timeline", timeline];
    let State { history, leases, users, .. } = archive.restored_state(&flags).await;
    assert_eq!((history.revision, history.compacted, history.hash), (90, 20, hash));
    assert_eq!(leases.into_values().collect::<Vec<_>>(), [864_000_000]);
    assert_eq!(users.keys().collect::<Vec<_>>(), ["ann", "bob"]);
    let earlier = archive.restored_state(&[&flags[..], &["--to-revision=89"]].concat()).await;
    assert_eq!(earlier.users.keys().collect::<Vec<_>>(), ["ann"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archives_of_released_versions_restore_whole() {
    for (sample, hash) in SAMPLES {
        for name in ["plain", "encrypted"] {
            let archive = open(sample, name);
            assert_whole(&archive, hash, &archive.timelines()[0]).await;
        }
    }
}

#[test]
fn a_copy_of_a_bucket_has_its_last_numbered_heartbeat() {
    for name in ["placeholder", "superseded"] {
        let archive = open(NUMBERED, name);
        let list = archive.list();
        assert_eq!(list["agent"]["name"], "new");
        assert_eq!(list["agent"]["stopped"], true);
        assert_eq!(list["agent"]["revision"], 10);
        assert_mentions(
            &archive.succeeds(&["verify"]),
            &["revisions 1 to 10; the restored data matches the cluster: the hashes are equal"],
        );
    }
}

#[test]
fn an_archive_of_format_2_has_its_settings_and_the_end_of_its_timeline() {
    let archive = open(FORMAT_2, "encrypted");
    let list = archive.list();
    let settings = json!({
        "encrypted": true, "keep_for_seconds": 90 * 86_400, "keep_snapshots": 2, "cluster": "cdf818194e3a8c32",
    });
    assert_eq!(list["settings"], settings);
    assert_eq!(list["timelines"][0]["ended"]["abandoned"], true);
    assert_eq!(archive.merged().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_upgrades_and_merges_an_encrypted_archive_of_format_1() {
    let (sample, hash) = SAMPLES[0];
    let archive = open(sample, "encrypted");
    let timeline = archive.timelines().remove(0);
    let first = archive.segment_of(3);
    let restored = archive.restore(&[IDENTITY]).await;
    let endpoint = endpoint(&restored.server);
    let format = archive.root.join("format");
    assert_mentions(&archive.launch(&endpoint, &[]).refusal(), &["has no --encrypt-to"]);
    assert_eq!(fs::read_to_string(&format).unwrap(), "etcd archive 1\n");

    // The restored cluster is the archive's, whatever this machine's clock says.
    let status = restored.client.maintenance().status(StatusRequest {}).await;
    let id = status.unwrap().into_inner().header.unwrap().cluster_id;
    archive.succeeds(&["configure", &format!("--cluster-id={id:x}")]);
    let agent = archive.agent(&endpoint, &[RECIPIENT]);
    eventually("a merge", || (!first.exists()).then_some(()));
    agent.stop();
    assert_eq!(fs::read_to_string(&format).unwrap(), "etcd archive 2\n");
    assert_whole(&archive, hash, &timeline).await;
}

#[test]
fn a_released_snapshot_and_its_archives_have_the_trust_and_the_policy() {
    let sample = open(ATTACHMENTS, "snapshot.db");
    let snapshot = snapshot_file::open(&sample.root, &Identities::default(), true).unwrap();
    let attached = snapshot.attachments().unwrap();
    let policy = Policy::from_json(attached.policy.as_deref().unwrap()).unwrap();
    assert_eq!((policy.get(Item::Quota), policy.is_encrypted()), (Some("3000000000"), Some(false)));
    let trust: PublicTrust = serde_json::from_str(attached.trust.as_deref().unwrap()).unwrap();
    assert_eq!(trust.shared_names, ["etcd.example.org"]);
    let root = CertificateInfo::from_pem("the root", &trust.roots).unwrap().remove(0);
    let vouched = Vouched::by(&root, &trust, &SavedTrust::default());
    assert_eq!((vouched.fit, vouched.client_cas.len()), (RootFit::Trusted, 1));
    let serial = 0x4b03_9a07_6ea1_328e_1d0b_4bde_c0dc_6b7e_u128.to_be_bytes();
    assert!(vouched.revoked.unwrap().iter().any(|revoked| revoked.serial == serial));

    for name in ["plain", "encrypted"] {
        let printed = open(ATTACHMENTS, name).succeeds(&["attachments", IDENTITY]);
        assert_eq!(serde_json::from_str::<Attachments>(&printed).unwrap(), attached);
    }
    assert_eq!(open(FORMAT_2, "plain").succeeds(&["attachments"]).trim(), "{}");
}

#[test]
fn damaged_attachments_fail_a_verification_and_leave_the_data_restorable() {
    let archive = open(ATTACHMENTS, "plain");
    fs::write(archive.objects("/attachments/").pop().unwrap(), "damage").unwrap();
    for command in ["attachments", "verify"] {
        assert_mentions(&archive.fails(&[command]), &["/attachments/0000000002-", "is damaged"]);
    }
    let printed = archive.succeeds(&["export", "data.db"]);
    assert_mentions(
        &printed,
        &["lack the CA certificates and cluster settings", "Exported revision 2"],
    );
}
