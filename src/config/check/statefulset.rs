//! Checks that the settings of a StatefulSet's pod fit together.

use super::Diagnostics;
use crate::settings::Config;
use crate::settings::cluster::Cluster;
use crate::settings::discovery::Discovery;
use crate::settings::statefulset::StatefulSet;
use crate::stack::Stack;

pub(super) fn check(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    let set = &config.statefulset;
    let name = &config.member.name;
    if !set.is_on() {
        if *set != StatefulSet::default() {
            found.error("the settings --statefulset-... need --statefulset");
        }
        return;
    }
    if set.ordinal(name).is_none() {
        let first = set.pod(0);
        found.error(format!(
            "--statefulset needs the pod's name as --name, such as {first}; got {name:?}"
        ));
    }
    let is_own = |host: &str| host.split_once('.').is_some_and(|(pod, _)| pod == name);
    if !matches!(&config.member.initial_advertise_peer_urls[..], [url] if is_own(url.host())) {
        found.error(format!(
            "--statefulset needs one URL in --initial-advertise-peer-urls; the host must begin \
             with POD.HEADLESS-SERVICE, such as https://{name}.{}:2380",
            set.name
        ));
    }
    if Cluster::is_explicit(stack) || config.cluster.discovery != Discovery::Static {
        found.error(
            "--statefulset finds the members itself; remove --initial-cluster and discovery flags",
        );
    }
    if config.cluster.force_new {
        found.error(format!(
            "--force-new-cluster would turn each pod into a separate cluster; instead, set the \
             key recover-from of the ConfigMap {}-cluster to the name of the pod to recover from",
            set.name
        ));
    }
    certificates(config, found);
}

fn certificates(config: &Config, found: &mut Diagnostics) {
    let set = &config.statefulset;
    let sides = [&config.client_tls, &config.peer_tls];
    let files = sides.map(|tls| [&tls.cert_file, &tls.key_file, &tls.trusted_ca_file]);
    let mut files: Vec<_> = files.into_iter().flatten().flatten().collect();
    files.sort_unstable();
    files.dedup();
    if !set.ca_secret.is_empty()
        && files.len() != 5 + usize::from(config.client_tls.verifies_callers())
    {
        found.error(
            "--statefulset-ca-secret needs each of these flags set to a separate file: \
             --cert-file, --key-file, --peer-cert-file, --peer-key-file, --peer-trusted-ca-file \
             and, with --client-cert-auth, --trusted-ca-file",
        );
    }
    let issues = !set.client_secrets.is_empty()
        || !set.server_names.is_empty()
        || set.cert_ttl != StatefulSet::default().cert_ttl;
    if set.ca_secret.is_empty() && issues {
        found.error(
            "--statefulset-client-secrets, --statefulset-server-names and --statefulset-cert-ttl \
             need --statefulset-ca-secret",
        );
    }
}
