//! `etcd label-pods`, which a Job in the chart and the manifests of 1.0.2 runs.
//!
//! Those can be given a newer image, and a failed Job would stop a deployment or a rollback. Their
//! pods get the label `etcd-rs/cluster` from their template, so the Job has no work.

use etcd_config::Exit;

const NOTICE: &str = "\
etcd label-pods changes nothing, because the pods get their labels from their StatefulSet.
To remove the Job that runs it, upgrade the chart or the manifests.
";

pub fn run() -> Exit {
    Exit { code: 0, stdout: NOTICE.to_owned(), stderr: String::new() }
}
