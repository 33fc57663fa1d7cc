//! `etcdctl doctor` for members that are pods.

use serde_json::Value;

use crate::support::statefulset::api::{APP_SECRET, CA_SECRET, NAMESPACE, RECORD};
use crate::support::statefulset::kubelet::pod_name;
use crate::support::statefulset::set::{StatefulSet, until};

/// Words of advice that is of no use in a pod.
const FOR_MACHINES: [&str; 7] = [
    "systemctl",
    "journalctl",
    "etcd.conf",
    "etcd cert",
    "etcd recover",
    "member remove",
    "firewall",
];

/// Waits for a report that has all of `texts`. The command runs with the files of the first of
/// `pods`, and with its variables if `is_inside`. It is given their addresses, since there is no DNS.
async fn report(set: &StatefulSet, pods: &[usize], is_inside: bool, texts: &[&str]) -> String {
    let mut command = set.exec_command(pods[0]);
    let port = set.kubelet.ports.client;
    let urls = pods.iter().map(|pod| format!("https://{}", set.kubelet.address(*pod, port)));
    command.env("ETCDCTL_ENDPOINTS", urls.collect::<Vec<_>>().join(","));
    command.envs([("ETCDCTL_DIAL_TIMEOUT", "2s"), ("RES_OPTIONS", "attempts:0")]);
    command.env("SYSTEMD_UNIT_PATH", set.dir.path()).args(["doctor", "-w", "json"]);
    if is_inside {
        let name = pod_name(pods[0]);
        command.env("ETCD_ADVERTISE_CLIENT_URLS", format!("https://{name}.etcd.invalid:{port}"));
        command.env("ETCD_NAME", name);
        command.envs([("ETCD_STATEFULSET", "etcd"), ("POD_NAMESPACE", NAMESPACE)]);
    }
    let report = until(&format!("a report with {texts:?}"), async || {
        let report: Value = serde_json::from_slice(&command.output().unwrap().stdout).unwrap();
        eprintln!("{report}");
        Some(report.to_string()).filter(|report| texts.iter().all(|text| report.contains(text)))
    })
    .await;
    assert_eq!(FOR_MACHINES.iter().find(|words| report.contains(**words)), None, "{report}");
    report
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pods_that_are_down_or_wait_get_the_remedies_of_the_chart() {
    let mut set = StatefulSet::install(3).await;
    let healthy = [
        "\"status\":\"ok\"",
        "1 pod may fail now",
        "whether pods share a node",
        "--set-string settings.ETCD_AUTO_COMPACTION_RETENTION=24h",
        "--set-string settings.ETCD_COMPACT_NEAR_QUOTA=true",
        "auth.enabled",
    ];
    report(&set, &[0, 1, 2], false, &healthy).await;

    set.kill([0]);
    let replace =
        "kubectl -n shop delete pvc data-etcd-0 --wait=false && kubectl -n shop delete pod etcd-0";
    report(&set, &[1, 2], true, &["member-down", replace]).await;

    std::fs::remove_dir_all(set.kubelet.volume(0)).unwrap();
    set.lose_volumes([1]);
    set.create([0]);
    set.polls(0, 1).await;
    let log = "kubectl -n shop logs etcd-0";
    let recover = "kubectl -n shop patch configmap etcd-cluster -p 'data: {recover-from: POD}'";
    report(&set, &[0], true, &["no-response", log]).await;
    let lost = report(&set, &[0, 2], true, &["no-quorum", recover, log]).await;
    assert!(!lost.contains("delete pvc"), "{lost}");

    set.api.patch(RECORD, &[("recover-from", Some("etcd-2"))]);
    set.voters(3).await;
    report(&set, &[0, 1, 2], false, &healthy).await;

    set.kill([1]);
    report(&set, &[0, 2], false, &["member-down", "kubectl -n NAMESPACE delete pvc data-etcd-1"])
        .await;
    std::fs::remove_dir_all(set.kubelet.volume(1)).unwrap();
    set.create([1]);
    set.voters(3).await;
    report(&set, &[0, 1, 2], false, &healthy).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_the_next_pod_would_lack_is_named() {
    let mut set = StatefulSet::declare(1);
    set.kubelet.flags.push("--statefulset-mounted-secrets=etcd-app".to_owned());
    set.create([0]);
    set.voters(1).await;
    let healthy = ["\"status\":\"ok\"", "that a new pod needs"];
    report(&set, &[0], true, &healthy).await;
    set.api.state().pruned = vec![RECORD, CA_SECRET, APP_SECRET];
    let endpoints = std::mem::take(&mut set.api.state().endpoints);
    let lacking = [
        "next-pod",
        "configmap/etcd-cluster",
        "secret/etcd-pki",
        "secret/etcd-app",
        "service/etcd",
    ];
    let found = report(&set, &[0], true, &lacking).await;
    assert!(found.contains("Put the Secret etcd-app back"), "{found}");
    assert_eq!(found.matches("Put the Secret").count(), 1, "{found}");
    set.api.state().pruned.clear();
    set.api.state().endpoints = endpoints;
    report(&set, &[0], true, &healthy).await;
}
