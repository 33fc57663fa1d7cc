//! `etcd cert transition finish`: has all members drop the old ways, without a restart.

use std::time::{Duration, Instant};

use super::{Local, TIMEOUT};
use crate::cert::context;
use crate::commands::args::Args;
use crate::error::CommandError;
use crate::machine::systemctl;
use crate::machine::takeover::overview::{MemberProgress, Overview, describe};
use crate::report::Report;
use etcd_base::types::clock::unix_time;
use etcd_base::types::transition::Transition;
use etcd_command::guard::{Harm, Plan};
use etcd_pki::certs::{CertificateInfo, Pki, named_host};
use etcd_pki::issuer::Cluster;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2 * 60);
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn run(local: &Local, args: &Args) -> Result<Report, CommandError> {
    let Local { config, layout, .. } = local;
    if !layout.has_ca() {
        return Err(CommandError::Failed(
            "this machine has no CA keys; run the command on the member where you ran `etcd init`, or \
             on one that has joined with --can-issue"
                .to_owned(),
        ));
    }
    let timeout = args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
    let open = || Pki::open(layout.clone(), unix_time());
    let stage = open()?.transition()?.max(Some(local.stage));
    let mut report = Report::default();
    report.set("changed", (stage != Some(Transition::Closed)).into());
    if stage != Some(Transition::Closed) {
        let overview = Overview::take(config)?;
        check_ready(local, &overview)?;
        if let Some(preview) = args.guard(&plan(local, &overview, stage))? {
            return Ok(preview);
        }
        open()?.advance_transition(Transition::Closing)?;
        list_https_urls(local, &overview)?;
        await_all(local, Transition::Closing, timeout)?;
    } else if let Some(preview) = args.guard(&Plan::default())? {
        return Ok(preview);
    }
    let pki = open()?;
    pki.advance_transition(Transition::Closed)?;
    pki.drop_old_cas()?;
    pki.publish()?;
    drop(pki);
    let overview = await_all(local, Transition::Closed, timeout)?;
    systemctl::retry_first_backup();
    report.set("transition", "closed".into());
    report.set("members", overview.json(true));
    report.say("All members now require mutual TLS on their client ports, and admit only members to their peer ports.");
    Ok(report)
}

/// Changes the peer URLs in the member list. This machine's member accepts its administrator's
/// certificate, because [`check_ready`] has found it taken over.
fn list_https_urls(local: &Local, overview: &Overview) -> Result<(), CommandError> {
    let own_urls = local.config.member.advertise_client_urls.iter();
    let endpoints = own_urls.map(|url| url.with_tls().to_string()).collect();
    let cluster = Cluster::as_admin(&local.layout, endpoints);
    for member in &overview.members {
        if member.peer_urls.iter().all(|url| url.scheme.is_tls()) {
            continue;
        }
        let mut urls =
            Vec::from_iter(member.peer_urls.iter().map(|url| url.with_tls().to_string()));
        urls.sort_unstable();
        urls.dedup();
        context::block_on(cluster.set_peer_urls(member.id, urls))?.map_err(|why| {
            CommandError::Failed(format!(
                "cannot change the member list: {why}; see `etcdctl doctor`, and repeat the command"
            ))
        })?;
    }
    Ok(())
}

/// Refuses if a member would be cut off.
fn check_ready(local: &Local, overview: &Overview) -> Result<(), CommandError> {
    let obstacle = |member: &MemberProgress| {
        let name = &member.name;
        let progress = match &member.progress {
            Ok(Some(progress)) => progress,
            Ok(None) => {
                return Some(format!(
                    "{name} has not been taken over; see `etcd cert transition status`"
                ));
            }
            Err(why) => {
                return Some(format!(
                    "{name} does not respond ({why}); {}. See also `etcd cert transition status`",
                    member.how_to_return()
                ));
            }
        };
        if let Some(obstacle) = local.other_cas_at(member) {
            return Some(obstacle);
        }
        let certificate =
            CertificateInfo { hosts: progress.peer_hosts.clone(), ..CertificateInfo::default() };
        let host = member
            .peer_urls
            .iter()
            .filter_map(named_host)
            .find(|host| !certificate.is_for(host))?;
        Some(format!(
            "the peer certificate of {name} is not valid for {host}; run `etcd cert renew peer --san \
             {host}` there if it has the CA keys, and otherwise `etcd join --san {host}`"
        ))
    };
    let mut obstacles = Vec::from_iter(overview.members.iter().filter_map(obstacle));
    if obstacles.is_empty() && !overview.has_quorum {
        obstacles.push("the cluster has no quorum; see `etcdctl doctor`".to_owned());
    }
    match obstacles.as_slice() {
        [] => Ok(()),
        all => Err(CommandError::Failed(format!(
            "the transition cannot end yet, so nothing was changed:\n  {}",
            all.join("\n  ")
        ))),
    }
}

fn plan(local: &Local, overview: &Overview, stage: Option<Transition>) -> Plan {
    let mut plan = Plan::default();
    plan.change(
        "have all members require the new certificates, on their client ports and their peer ports",
    );
    plan.change("change the URLs in the member list to https");
    let clients = overview.old_clients(local.seen_within);
    // An interrupted run has had the consent, and cannot be taken back.
    if !clients.is_empty() && stage == Some(Transition::Open) {
        let lines: String =
            clients.iter().map(|client| format!("\n  {}", describe(client))).collect();
        plan.harm(Harm::Access, format!(
            "these clients would be locked out:{lines}\nGive each a new certificate first. To ignore \
             those that have changed since, pass a shorter --seen-within."
        ));
    }
    plan
}

/// Waits until every member has reached `stage`. One that has restarted since the end reports nothing.
fn await_all(
    local: &Local,
    stage: Transition,
    timeout: Duration,
) -> Result<Overview, CommandError> {
    let deadline = Instant::now() + timeout;
    let has_closed = stage == Transition::Closed;
    let mut next_notice = Instant::now() + NOTICE_INTERVAL;
    loop {
        // The member's URLs change when it deletes its record of the old ways.
        let overview = Overview::take(&local.machine.config()?)?;
        let is_behind = |it: &&MemberProgress| match &it.progress {
            Ok(progress) => progress.as_ref().map_or(!has_closed, |it| it.stage < stage),
            Err(_) => true,
        };
        let behind = overview.members.iter().filter(is_behind);
        let behind =
            Vec::from_iter(behind.map(|it| format!("{} {}", it.name, it.state(has_closed))));
        if behind.is_empty() && overview.has_quorum {
            return Ok(overview);
        }
        let why = if behind.is_empty() {
            "the cluster has no quorum".to_owned()
        } else {
            behind.join("\n  ")
        };
        if Instant::now() >= next_notice {
            eprintln!("waiting for the members:\n  {why}");
            next_notice = Instant::now() + NOTICE_INTERVAL;
        }
        if Instant::now() >= deadline {
            return Err(CommandError::Failed(format!(
                "the transition has not ended within {timeout:?}:\n  {why}\nCheck that etcd-issuer.service \
                 runs on this machine and that the members reach it, and repeat the command"
            )));
        }
        context::block_on(async { tokio::time::sleep(POLL_INTERVAL).await })?;
    }
}
