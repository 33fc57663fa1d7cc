//! Whether this machine can look up the names in the members' peer URLs.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};

use futures::future::join_all;
use tokio::time::Instant;

use super::blocking;
use super::report::Report;
use super::service::LocalService;
use super::survey::Survey;
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::url::Url;
use etcd_net::transport::SLOW_LOOKUP;

/// Only a member's machine needs these names.
pub(super) fn plan(service: Option<&LocalService>, survey: &Survey) -> BTreeSet<String> {
    let Some(config) = service.and_then(|it| it.config.as_ref()) else { return BTreeSet::new() };
    let listed = survey.members.iter().flat_map(|member| &member.peer_ur_ls);
    let mut urls: Vec<Url> = listed.filter_map(|url| Url::parse(url).ok()).collect();
    if urls.is_empty() {
        urls.extend(config.cluster.initial_members.iter().flat_map(|(_, urls)| urls.clone()));
    }
    urls.retain(|url| !url.is_local() && !config.member.initial_advertise_peer_urls.contains(url));
    let hosts = urls.iter().map(|url| url.host().to_owned());
    hosts.filter(|host| host.parse::<IpAddr>().is_err()).collect()
}

/// A line for each name whose lookup fails or is slow.
pub(super) async fn look_up(hosts: BTreeSet<String>, deadline: Instant) -> Vec<String> {
    let problem = async |host: String| {
        let begun = Instant::now();
        let name = host.clone();
        let found =
            blocking(deadline, move || (name.as_str(), 0).to_socket_addrs().map(drop)).await;
        let took = begun.elapsed();
        let problem = match found {
            Some(Err(error)) => format!("fails: {error}"),
            _ if took <= SLOW_LOOKUP => return None,
            Some(Ok(())) => format!("takes {took:.1?}"),
            None => format!("has not ended after {took:.1?}"),
        };
        Some(format!("the lookup of {host} {problem}"))
    };
    join_all(hosts.into_iter().map(problem)).await.into_iter().flatten().collect()
}

pub(super) fn check(problems: &[String], report: &mut Report) {
    if !problems.is_empty() {
        let summary = "DNS is slow or fails for the name of a member.";
        let finding = Finding::new(Severity::Warning, "dns", summary);
        report.add(finding.evidence(problems.to_vec()).advice(
            "Resolve this first: a member that DNS keeps out needs no repair. Check the name \
             servers in /etc/resolv.conf, or add the members' names to /etc/hosts.",
        ));
    }
}
