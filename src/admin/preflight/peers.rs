//! Takes the decision of a start, and connects to the other members with this member's certificates.

use std::collections::BTreeSet;

use super::report::Report;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{Identity, Inquiry, reach};
use etcd_config::Config;
use etcd_consensus::Member;
use etcd_lifecycle::{ListedMember, OpenStore, Step};
use etcd_migration::conversion::logged_members;
use etcd_net::transport::{Credentials, Material, Metrics};

/// Returns whether the member would convert without the others. Errors of the files are left to the
/// rehearsal, which says more.
pub(super) async fn check(config: &Config, report: &mut Report) -> bool {
    let metrics = Metrics::new(&Registry::new());
    let credentials =
        Credentials::open_for_peers(config.peer_tls.clone(), config.tls.clone(), metrics).ok();
    let Ok(mut inquiry) = Inquiry::new(config, credentials.as_ref()) else { return false };
    let (identity, members) = match logged_members(&config.member) {
        Ok(found) => found,
        Err(error) => {
            report.unchecked(format!("the connections to other members: {error}"));
            return false;
        }
    };
    let listed = members.iter().cloned().map(|member| ListedMember {
        id: member.id.0,
        peer_urls: member.peer_urls,
        name: member.name,
        client_urls: Vec::new(),
        is_learner: member.is_learner,
    });
    inquiry.set_open(OpenStore { identity, is_log_empty: false, members: listed.collect() }).await;
    match inquiry.preview().await {
        Ok(Step::Convert { is_alone: true }) if members.len() > 1 => {
            report.differs(
                "--force-new-cluster is set, so this member would split off from its cluster",
            );
            return true;
        }
        Ok(Step::Convert { is_alone: true }) => return true,
        Ok(Step::Convert { .. } | Step::UndoConversion) => {}
        Ok(Step::Refuse(refusal)) => report.refused(refusal),
        Ok(step) => report.refused(format!("etcd would convert nothing at startup: {step}")),
        Err(error) => report.refused(error),
    }
    if members.len() > 1 {
        own_certificate(config, report);
        if let Some(own) = members.iter().find(|member| member.id == identity.member) {
            own_scheme(config, own, report);
        }
        connect(config, credentials.as_ref(), identity, &members, report).await;
    }
    false
}

/// Old releases take the common name for the host if a certificate names none.
fn own_certificate(config: &Config, report: &mut Report) {
    let tls = &config.peer_tls;
    let is_verified = !tls.auto || tls.trusted_ca_file.is_some();
    if is_verified
        && config.member.listen_peer_urls.iter().any(|url| url.scheme.is_tls())
        && let Ok(material) = Material::load(tls, &config.tls)
        && let Some((path, info)) = material.certificate()
        && info.dns_names.is_empty()
        && info.ip_addresses.is_empty()
    {
        report.refused(format!(
            "{} names no host or address (SAN), so the other members would refuse this \
             certificate: give each member a certificate that names the host of its peer URL",
            path.display()
        ));
    }
}

/// A change between http and https that lacks its `member update`. Such a member serves through its
/// tunnels, but some requests of a conversion go only to the listed URL.
fn own_scheme(config: &Config, own: &Member, report: &mut Report) {
    let advertised = &config.member.initial_advertise_peer_urls;
    for listed in own.peer_urls.iter().filter_map(|url| Url::parse(url).ok()) {
        if !advertised.contains(&listed)
            && let Some(url) = advertised.iter().find(|url| url.authority == listed.authority)
        {
            report.differs(format!(
                "this member advertises {url} and is listed at {listed} in the member list. The \
                 other members may fail to connect, which can delay their migration: first run \
                 `etcdctl member update {} --peer-urls={url}`",
                own.id
            ));
        }
    }
}

async fn connect(
    config: &Config,
    credentials: Option<&Credentials>,
    own: Identity,
    members: &[Member],
    report: &mut Report,
) {
    let tls = &config.peer_tls;
    let has_tls = tls.auto || tls.cert_file.is_some() || tls.trusted_ca_file.is_some();
    let ids: BTreeSet<u64> = members.iter().map(|member| member.id.0).collect();
    for (member, reached) in members.iter().zip(reach(config, credentials, members).await) {
        let name = format!("member {} at {}", member.id, member.peer_urls.join(","));
        match reached {
            Ok(Some(cluster)) if cluster.id != own.cluster => report.refused(format!(
                "{name} belongs to cluster {}, but this member belongs to cluster {}: \
                 repair the cluster first",
                cluster.id, own.cluster
            )),
            Ok(Some(cluster)) if ids != cluster.members.iter().map(|it| it.id).collect() => {
                report.refused(format!(
                    "{name} has a different member list than this member: run the Go etcd here \
                     until it is healthy"
                ));
            }
            Ok(_) => {}
            Err(failure) if failure.is_refusal && !has_tls => report.unchecked(format!(
                "the connection to {name} could not be tested: {}; pass the server's peer TLS \
                 flags",
                failure.reason
            )),
            Err(failure) if failure.is_refusal => report.refused(format!(
                "this binary cannot connect to {name}: {}; correct the peer certificates",
                failure.reason
            )),
            Err(_) if member.id == own.member => {}
            Err(failure) => {
                report.unchecked(format!("the connection to {name}: {}", failure.reason))
            }
        }
    }
}
