//! Runs the discovery manifest of release 0.5.0, with network namespaces as pods.

use std::fmt::Write as _;

use crate::support::own_network;
use crate::support::server::Kind;

const MANIFEST: &str = include_str!("../../released/kubernetes/any-size.yaml");

/// The YAML document of the manifest with this kind and name.
fn part(kind: &str, name: &str) -> &'static str {
    let mut parts = MANIFEST.split("\n---\n");
    let is = |part: &&str| {
        part.contains(&format!("\nkind: {kind}\n")) && part.contains(&format!("\n  name: {name}\n"))
    };
    parts.find(is).unwrap()
}

/// A container's `ETCD_*` variables as shell assignments.
fn environment(part: &str, pod: &str) -> String {
    let lines = part.lines().filter_map(|line| line.trim().strip_prefix("- {name: ETCD_"));
    let variables = lines.map(|line| {
        let (name, value) = line.trim_end_matches('}').split_once(", value: ").unwrap();
        format!("ETCD_{name}='{}'", value.trim_matches('"').replace("$(POD)", pod))
    });
    variables.collect::<Vec<_>>().join(" ")
}

fn play(size: usize) -> Option<String> {
    let mut script = super::HOSTS_SH.to_owned();
    let mut names = "10.244.1.1 etcd-discovery\n".to_owned();
    let pods: Vec<String> = (0..size).map(|number| format!("etcd-{number}")).collect();
    for (number, pod) in (1..).zip(&pods) {
        let _ = writeln!(names, "10.244.0.{number} {pod}.etcd");
        let _ = writeln!(script, "host {pod} 10.244.0.{number}");
    }
    let _ = writeln!(script, "host service 10.244.1.1\ncat > names <<'NAMES'\n{names}NAMES");
    let service = environment(part("Deployment", "etcd-discovery"), "");
    let members = part("StatefulSet", "etcd").replace("/size/3/", &format!("/size/{size}/"));
    let mut begin = |host: &str, words: &str, variables: &str| {
        let _ = writeln!(
            script,
            "cat > block <<'BLOCK'\ncat $top/names >> /etc/hosts; mkdir -p /var/lib/etcd\nexport {variables}\netcd {words}\nBLOCK\n\
             block {host} \"$top/block\""
        );
    };
    begin("service", "discovery serve", &service);
    for pod in &pods {
        begin(pod, "", &environment(&members, pod));
    }
    for pod in &pods {
        let _ = writeln!(script, "echo started > block; block {pod} \"$top/block\"");
    }
    let _ =
        writeln!(script, "echo 'command etcdctl member list' > block; block etcd-0 \"$top/block\"");
    let programs = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    own_network::run(&script, &programs)
}

#[test]
fn as_many_pods_as_the_manifest_says_are_one_cluster() {
    assert!(part("StatefulSet", "etcd").contains("\n  replicas: 3\n"));
    for size in [1, 5] {
        let Some(printed) = play(size) else { return };
        assert_eq!(printed.lines().count(), size, "{printed}");
        for number in 0..size {
            let member = format!(
                "started, etcd-{number}, https://etcd-{number}.etcd:2380, http://etcd-{number}.etcd:2379, false"
            );
            assert!(printed.contains(&member), "{member} is not in\n{printed}");
        }
    }
}
