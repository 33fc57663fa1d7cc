//! Settings with which a pod cannot work.

use crate::support::process::Process;
use crate::support::statefulset::api::RECORD;
use crate::support::statefulset::set::StatefulSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn wrong_settings_end_the_start_with_an_error_that_names_them() {
    let mut set = StatefulSet::declare(1);
    let cases: [(&str, &[&str]); 7] = [
        ("--name=other-0", &["--name", "other-0", "etcd-"]),
        ("--name=etcd-first", &["--name", "etcd-first"]),
        ("--initial-advertise-peer-urls=https://127.0.0.1:0", &["initial-advertise-peer-urls"]),
        ("--statefulset-service-account-dir=absent", &["absent", "automountServiceAccountToken"]),
        ("--statefulset-cert-ttl=soon", &["statefulset-cert-ttl", "soon"]),
        ("--statefulset-client-secrets=root", &["statefulset-client-secrets", "USER=SECRET"]),
        ("--statefulset-ca-secret=", &["statefulset-ca-secret"]),
    ];
    for (flag, texts) in cases {
        let (_, _, mut command) = set.kubelet.prepare(0, &set.api);
        fails(Process::start(command.arg(flag)), texts);
    }
    let (_, _, mut command) = set.kubelet.prepare(0, &set.api);
    command.env_remove("KUBERNETES_SERVICE_HOST");
    fails(Process::start(&mut command), &["KUBERNETES_SERVICE_HOST"]);
    assert_eq!(set.api.data(RECORD), [].into());
}

fn fails(mut process: Process, texts: &[&str]) {
    assert!(!process.wait_end().success());
    let has_all = |line: &String| texts.iter().all(|text| line.contains(text));
    assert!(process.output().iter().any(has_all), "{texts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_pod_says_what_the_api_refuses() {
    let mut set = StatefulSet::declare(1);
    set.kubelet.flags.push("--statefulset-ca-secret=not-in-the-role".to_owned());
    set.create([0]);
    set.logs(0, &["not-in-the-role", "403"]).await;
    set.api.state().tokens.clear();
    set.logs(0, &["401"]).await;
    set.api.state().is_busy = true;
    set.logs(0, &["not sent", "Retry-After"]).await;
    set.delete([0]).await;
    set.api.state().refused.clear();
    assert_eq!(set.api.data(RECORD), [].into());
}
