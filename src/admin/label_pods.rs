//! `etcd label-pods`, which a Job of the chart runs before an upgrade.
//!
//! The Services select by `etcd-rs/cluster`, because the pods of other charts can have the same
//! `app.kubernetes.io/name`. A Helm template cannot see the running pods without `lookup`.

use std::ffi::OsString;

use etcd_command::runtime::block_on;
use etcd_config::Exit;
use etcd_kubernetes::label_pods;

const USAGE: &str = "\
Usage:
  etcd label-pods STATEFULSET

Gives the pods of a StatefulSet the label etcd-rs/cluster, which charts before 0.12.0 did not set.
It runs in a pod of the same namespace, with that pod's service account.
";

/// `args` are the words after `label-pods`.
pub fn run(args: &[OsString]) -> Exit {
    let words: Vec<_> = args.iter().map(|word| word.to_string_lossy()).collect();
    let result = match words.as_slice() {
        [.., help] if help == "-h" || help == "--help" => Ok(USAGE.to_owned()),
        [name] if !name.starts_with('-') => label(name).map_err(|error| (1, error + "\n")),
        _ => Err((2, USAGE.to_owned())),
    };
    match result {
        Ok(stdout) => Exit { code: 0, stdout, stderr: String::new() },
        Err((code, stderr)) => Exit { code, stdout: String::new(), stderr },
    }
}

fn label(statefulset: &str) -> Result<String, String> {
    let count = block_on(label_pods(statefulset))??;
    Ok(format!("labelled {count} pods of {statefulset}\n"))
}
