//! Today's programs take over the machines and pods of earlier releases, with their CAs.
//!
//! `tests/released/README.md` describes the samples. Each has the Unix time of its making in the
//! file `made`, and the programs run with their clock set back to it, so that nothing expires.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use etcd::certs::{CertificateInfo, CertificateRole};
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};

use crate::support::age_identity::age_identity;
use crate::support::clock::{self, ClockOffset};
use crate::support::command::{CommandOutput, stdout_of};
use crate::support::files::unpack;
use crate::support::own_network;
use crate::support::server::Kind;
use crate::support::statefulset::api::{APP_SECRET, AUTH, CA_SECRET, RECORD, ROOT_SECRET};
use crate::support::statefulset::set::{StatefulSet, until};

/// The key with which the samples are sealed.
const PHRASE: &[u8; 32] = b"These test keys protect nothing.";

macro_rules! samples {
    ($($test:ident: $open:ident($version:literal),)*) => {$(
        #[test]
        fn $test() {
            $open($version);
        }
    )*};
}

samples! {
    the_cluster_of_0_1_0_is_taken_over: open_cluster("0.1.0"),
    the_cluster_of_0_15_1_is_taken_over: open_cluster("0.15.1"),
    the_cluster_of_0_20_0_is_taken_over: open_cluster("0.20.0"),
    the_cluster_of_1_0_2_is_taken_over: open_cluster("1.0.2"),
    the_cluster_of_1_3_0_is_taken_over: open_cluster("1.3.0"),
    the_pod_of_0_7_0_is_taken_over: open_pod("0.7.0"),
    the_pod_of_0_18_0_is_taken_over: open_pod("0.18.0"),
    the_pod_of_1_0_2_is_taken_over: open_pod("1.0.2"),
}

fn tests_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests")
}

/// The tarball in a sealed sample.
fn unseal(version: &str, name: &str) -> NamedTempFile {
    let sealed = fs::read(tests_dir().join(format!("released/{version}/{name}.tgz.age"))).unwrap();
    let identity: age::x25519::Identity = age_identity(PHRASE).parse().unwrap();
    let tarball = NamedTempFile::new().unwrap();
    fs::write(&tarball, age::decrypt(&identity, &sealed).unwrap()).unwrap();
    tarball
}

/// Runs `check-cluster.sh` in a network of its own, because the sample fixes the members' ports.
fn open_cluster(version: &str) {
    let tarball = unseal(version, "cluster");
    let mut files =
        vec![("cluster.tgz", tarball.path().to_owned()), ("clock.so", clock::library().to_owned())];
    files.extend(["etcd", "etcdctl", "etcdutl"].map(|name| (name, Kind::Ours.program(name))));
    for script in ["machines.sh", "check-cluster.sh"] {
        files.push((script, tests_dir().join("it/released").join(script)));
    }
    let script = format!("exec bash check-cluster.sh {version}");
    let Some(printed) = own_network::run(&script, &files) else { return };
    assert_eq!(printed.lines().last(), Some("all checks have passed"), "{printed}");
}

/// The volume and the API objects of a StatefulSet with one pod.
struct PodSample(TempDir);

impl PodSample {
    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// The keys of a ConfigMap or a Secret, with their values.
    fn object(&self, name: &str) -> BTreeMap<String, String> {
        let files = fs::read_dir(self.path(name)).unwrap().map(Result::unwrap);
        let keys = files.map(|file| file.file_name().into_string().unwrap());
        keys.map(|key| (key.clone(), self.read(&format!("{name}/{key}")))).collect()
    }

    /// Starts today's pod on the volume, and waits until it is ready.
    async fn start(&self, clock: &ClockOffset) -> StatefulSet {
        let mut set = StatefulSet::declare(1);
        for object in [RECORD, AUTH, CA_SECRET, ROOT_SECRET, APP_SECRET] {
            for (key, value) in self.object(object) {
                set.api.patch(object, &[(key.as_str(), Some(value.as_str()))]);
            }
        }
        fs::rename(self.path("volume"), set.kubelet.volume(0)).unwrap();
        set.kubelet.environment.extend(clock.environment());
        // The pod keeps its stored peer URL, which a sole member never calls.
        let peer_url = self.read("peer-url");
        set.kubelet.flags.push(format!("--initial-advertise-peer-urls={}", peer_url.trim()));
        set.kubelet.flags.push("--statefulset-auth-config-map=etcd-auth".to_owned());
        let host = set.kubelet.create(0, &set.api);
        set.list(0, &[host]);
        until("a ready pod", async || set.probe(0, "/readyz").await.filter(|code| *code == 200))
            .await;
        set
    }

    /// Runs `etcdctl` with the certificate that the earlier release has issued for `app`.
    fn as_app(&self, set: &StatefulSet, words: &[&str]) -> CommandOutput {
        let mut command = set.exec_command(0);
        command.env("ETCDCTL_CERT", self.path(APP_SECRET).join("tls.crt"));
        command.env("ETCDCTL_KEY", self.path(APP_SECRET).join("tls.key"));
        CommandOutput::run(command.args(words))
    }
}

/// The cluster ID, member ID and revision in the JSON of `auth status`.
fn ids_and_revision(status: &str) -> [u64; 3] {
    let status: Value = serde_json::from_str(status).unwrap();
    ["cluster_id", "member_id", "revision"].map(|field| status["header"][field].as_u64().unwrap())
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn open_pod(version: &str) {
    let sample = PodSample(unpack(unseal(version, "pod").path()));
    let clock = ClockOffset::new();
    clock.set_time(sample.read("made").trim().parse().unwrap());
    let set = sample.start(&clock).await;
    let as_root = |words: &str| stdout_of(set.exec_command(0).args(words.split(' ')));

    let status = as_root("auth status -w json");
    assert_eq!(ids_and_revision(&status), ids_and_revision(&sample.read("auth-status.json")));
    assert_eq!(as_root("user list"), "app\nroot\n");
    assert_eq!(as_root("user get app"), "User: app\nRoles: etcd:chart writer\n");
    assert_eq!(as_root("lease list"), sample.read("leases"));
    assert_eq!(set.api.get(RECORD, "history"), Some(sample.object(RECORD)["history"].clone()));

    // The pod has kept the CAs, and so the clients of the earlier release keep their access.
    assert_eq!(set.api.data(CA_SECRET), sample.object(CA_SECRET));
    let trusted = fs::read_to_string(set.kubelet.pki_file(0, "ca.crt")).unwrap();
    assert_eq!(trusted, sample.object(APP_SECRET)["ca.crt"]);
    sample.as_app(&set, &["put", "app/a", "today"]).good();
    let refusal = sample.as_app(&set, &["put", "first", "today"]);
    assert!(refusal.stderr.contains("permission denied"), "{refusal:?}");

    until("root's certificate to become an administrator's", async || {
        let chain = CertificateInfo::from_pem("", &set.api.get(ROOT_SECRET, "tls.crt")?).unwrap();
        (chain[0].role() == Some(CertificateRole::Administrator)).then_some(())
    })
    .await;

    // A rollback requests the first of the sample's two restores again, which must not run.
    set.api.patch(RECORD, &[("restore", Some("one"))]);
    until("the record", async || set.api.get(RECORD, "restored").filter(|id| id == "one")).await;
    assert_eq!(as_root("get --from-key a"), "app/a\ntoday\nfirst\nday\nleased\nyes\n");
    assert_eq!(set.kubelet.restarts(0), 0);
}
