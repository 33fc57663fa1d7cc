//! Encryption at rest in the production profile: each member has its own key, and changes it while
//! the others serve.

use etcd::client::Client;

use crate::support::cluster::requests::{local, prefix};
use crate::support::cluster::{Cluster, Plan};
use crate::support::hardened::{files_with, key_file};
use crate::support::session::put_request;

const FLAGS: [&str; 2] = ["--snapshot-count=10", "--experimental-snapshot-catchup-entries=2"];
const MARKER: &str = "mK5eT8wQz3Lx6PbN";
/// The beginning of a password hash, which the production profile has for its users.
const HASH: &str = "$2b$04$";

/// A cluster, the number of each member's key, and how many keys it has acknowledged.
struct Encrypted {
    cluster: Cluster,
    keys: [Option<u8>; 3],
    written: usize,
}

impl Encrypted {
    /// Launches a member under `key`, with the one before as its old key.
    fn launch(&mut self, member: usize, key: Option<u8>) {
        let home = self.cluster.members[member].home();
        let path = |key: Option<u8>| key.map(|key| key_file(home, key)).unwrap_or_default();
        let old = std::mem::replace(&mut self.keys[member], key).filter(|old| Some(*old) != key);
        let current = format!("--encryption-key={}", path(key));
        let old = format!("--encryption-old-keys={}", path(old));
        self.cluster.launch_with(member, &[&current, &old]);
    }

    async fn write(&mut self, count: usize) {
        let mut client = self.cluster.retrying_client(self.cluster.leader().await);
        for _ in 0..count {
            let request = put_request(&format!("{MARKER}/{}", self.written), MARKER);
            let call = |client: Client| {
                let request = request.clone();
                async move { client.kv().put(request).await }
            };
            client.call(call).await.unwrap();
            self.written += 1;
        }
    }

    /// Kills a member and searches its files, writes without it, and starts it under `key`.
    async fn restart(&mut self, member: usize, key: Option<u8>, missed: usize) {
        self.cluster.kill(member);
        let readable = files_with(&[MARKER, HASH], &self.cluster.members[member].data());
        assert_eq!(readable.is_empty(), self.keys[member].is_some(), "{readable:#?}");
        self.write(missed).await;
        self.launch(member, key);
        self.cluster.wait_ready(member).await;
        let metric = self.cluster.metric(member, "etcd_rs_encryption_at_rest");
        assert_eq!(metric, Some(f64::from(u8::from(key.is_some()))));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn members_with_different_keys_send_snapshots_and_change_keys_one_by_one() {
    let cluster = Cluster::found(Plan::production().flags(&FLAGS));
    let mut all = Encrypted { cluster, keys: [None; 3], written: 0 };
    for (member, key) in [(0, 1), (1, 2), (2, 3)] {
        all.launch(member, Some(key));
    }
    for member in 0..3 {
        all.cluster.wait_ready(member).await;
    }
    all.cluster.enable_auth().await;

    let away = all.cluster.follower().await;
    let id = all.cluster.id(away).await;
    let has_sent = |cluster: &Cluster| {
        let sent = |member| cluster.counted(member, "etcd_network_snapshot_send_success", id);
        (0..3).any(|member| sent(member) > 0.0)
    };
    for attempt in 0.. {
        all.restart(away, all.keys[away], 30).await;
        all.cluster.same_everywhere().await;
        if has_sent(&all.cluster) {
            break;
        }
        assert!(attempt < 5, "no snapshot was sent");
    }

    for (member, key) in [(0, Some(4)), (1, Some(5)), (2, None), (2, Some(6)), (2, Some(6))] {
        all.restart(member, key, 2).await;
    }
    all.cluster.same_everywhere().await;
    for member in 0..3 {
        let held = local(&all.cluster.client(member), prefix(MARKER)).await.kvs;
        assert_eq!(held.len(), all.written);
        assert!(held.iter().all(|kv| kv.value == MARKER));
    }
}
