//! Whether this machine can look up the names in the members' peer URLs.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};

use futures::future::join_all;
use tokio::time::Instant;

use super::blocking;
use super::probe::LATE;
use super::report::Report;
use super::service::LocalService;
use super::survey::Survey;
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_net::transport::SLOW_LOOKUP;

/// The names of endpoints that have timed out, and on a member's machine those of its peers.
pub(super) fn plan(service: Option<&LocalService>, survey: &Survey) -> BTreeSet<String> {
    let config = service.and_then(|it| it.config.as_ref());
    let mut urls = config.map(|config| peer_urls(config, survey)).unwrap_or_default();
    let late = survey.probes.iter().filter(|probe| !probe.responds() && probe.failure == LATE);
    urls.extend(late.filter_map(|probe| probe.url().cloned()));
    let hosts = urls.iter().filter(|url| !url.is_local()).map(|url| url.host().to_owned());
    hosts.filter(|host| host.parse::<IpAddr>().is_err()).collect()
}

fn peer_urls(config: &Config, survey: &Survey) -> Vec<Url> {
    let listed = survey.members.iter().flat_map(|member| &member.peer_ur_ls);
    let mut urls: Vec<Url> = listed.filter_map(|url| Url::parse(url).ok()).collect();
    if urls.is_empty() {
        urls.extend(config.cluster.initial_members.iter().flat_map(|(_, urls)| urls.clone()));
    }
    urls.retain(|url| !config.member.initial_advertise_peer_urls.contains(url));
    urls
}

/// A line for each name whose lookup fails or is slow.
pub(super) async fn look_up(hosts: BTreeSet<String>, deadline: Instant) -> Vec<String> {
    // Slow lookups of the endpoints may have used up the time.
    let deadline = deadline.max(Instant::now() + 2 * SLOW_LOOKUP);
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
