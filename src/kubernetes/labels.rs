//! Gives the pods of an earlier release the label that the chart's Services select.

use serde_json::Value;

use crate::api::Api;
use etcd_config::Config;

/// These ordinals are always tried, and a few beyond each pod of ours. The chart's Role permits that.
const MIN_PODS: u32 = 16;
const MAX_GAP: u32 = 4;
/// The pods of the manifests of 0.5.0 have all of these, and no `ETCD_STATEFULSET`.
const EARLY_VARIABLES: [(&str, &str); 3] = [
    ("ETCD_NAME", "$(POD)"),
    ("ETCD_DATA_DIR", "/var/lib/etcd/data"),
    ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "https://$(POD).etcd:2380"),
];

/// Returns the number of pods that were labelled.
pub async fn label_pods(statefulset: &str) -> Result<u32, String> {
    let api = Api::open(&Config::default())?;
    let mut count = 0;
    for name in find_members(statefulset, async |name| api.pod(name).await).await? {
        count += u32::from(api.label(&name, "etcd-rs/cluster", statefulset).await?);
    }
    Ok(count)
}

async fn find_members(
    statefulset: &str,
    read: impl AsyncFn(&str) -> Result<Value, String>,
) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    let mut end = MIN_PODS;
    let mut ordinal = 0;
    while ordinal < end {
        let name = format!("{statefulset}-{ordinal}");
        ordinal += 1;
        if is_member(&read(&name).await?, statefulset) {
            names.push(name);
            end = end.max(ordinal + MAX_GAP);
        }
    }
    Ok(names)
}

/// Whether a pod is ours, and not another chart's with the same name.
fn is_member(pod: &Value, statefulset: &str) -> bool {
    let mut containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    containers.any(|container| {
        let has = |(name, value): (&str, &str)| {
            let mut variables = container["env"].as_array().into_iter().flatten();
            variables.any(|it| it["name"] == name && it["value"] == value)
        };
        has(("ETCD_STATEFULSET", statefulset)) || EARLY_VARIABLES.into_iter().all(has)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(variables: &[(&str, &str)]) -> Value {
        let env = variables.iter().map(|(name, value)| json!({"name": name, "value": value}));
        json!({"spec": {"containers": [{"name": "sidecar"}, {"env": Vec::from_iter(env)}]}})
    }

    #[tokio::test]
    async fn all_pods_of_ours_are_found_and_no_others() {
        let read = async |name: &str| match name["etcd-".len()..].parse().unwrap() {
            0_u32 => Ok(pod(&[("ETCD_DATA_DIR", "/var/lib/etcd/data")])),
            1 => Ok(pod(&[("ETCD_STATEFULSET", "other")])),
            2 => Ok(pod(&EARLY_VARIABLES)),
            15 | 19 => Ok(pod(&[("ETCD_STATEFULSET", "etcd")])),
            24.. => Err("forbidden".to_owned()),
            _ => Ok(Value::Null),
        };
        assert_eq!(find_members("etcd", read).await.unwrap(), ["etcd-2", "etcd-15", "etcd-19"]);
    }
}
