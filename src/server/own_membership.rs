//! Compares this member's entry in the member list with its configuration, and records it.

use std::time::Duration;

use tokio::time::sleep;

use super::hint::Hints;
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::clock::unix_time;
use etcd_cluster::startup::{AFTER_TLS_CHANGE, Identity, keep_member_file, peer_url_mismatch};
use etcd_config::Config;
use etcd_consensus::{Change, ChangeError, Node};
use etcd_installation::Advice;
use etcd_storage::contact_mark;

const CONTACT_INTERVAL: Duration = Duration::from_secs(30);

/// Brings the member list and the member file up to date, once the cluster has accepted this member.
pub(super) async fn record_membership(
    config: &Config,
    identity: Identity,
    node: &Node,
    supervisor: &Supervisor,
) {
    update_if_alone(config, node).await;
    keep_member_file(config, identity, node, supervisor);
    if config.member.member_file.is_some() {
        keep_contact_mark(config, node, supervisor);
    }
    if config.cluster.standby {
        record_standby(config, node.clone(), supervisor);
    }
}

/// Notes when the store was last up to date, from which `etcd recover` shows its age.
fn keep_contact_mark(config: &Config, node: &Node, supervisor: &Supervisor) {
    let data_dir = config.member.data_dir.clone();
    let node = node.clone();
    let keep = async move {
        loop {
            let time = unix_time().as_secs();
            if node.status().leader.is_some() && node.linear().read_index().await.is_ok() {
                let data_dir = data_dir.clone();
                let _ = run_blocking(move || contact_mark::write(&data_dir, time)).await;
            }
            sleep(CONTACT_INTERVAL).await;
        }
    };
    supervisor.spawn_until_stop("contact-mark", Stage::Maintenance, keep);
}

/// Has the leader record this learner as a standby, as soon as a leader accepts that.
fn record_standby(config: &Config, node: Node, supervisor: &Supervisor) {
    let stop = supervisor.stop_token(Stage::Maintenance);
    let pause = config.member.election_timeout;
    let config = config.clone();
    supervisor.spawn("standby", Stage::Maintenance, async move {
        let quiet = RateLimitedLog::default();
        while !node.changes().is_standby(node.id()) {
            let changed = stop.until(node.changes().change(Change::Standby(node.id()))).await;
            let Some(changed) = changed else { return };
            match changed {
                Ok(_) => break,
                Err(ChangeError::NotLearner) => {
                    let hints = Hints::of_this_process(&config);
                    let hint = hints.say("to make this member a standby (a permanent learner)", &Advice::Rejoin);
                    tracing::warn!(hint, "--standby is set, but this member is a voter");
                    break;
                }
                Err(error) => quiet.log(|hidden| {
                    tracing::warn!(%error, hidden, "failed to record this member as a standby (a permanent learner)");
                }),
            }
            stop.sleep(pause).await;
        }
        stop.stopped().await;
    });
}

/// Warns, with the remedy, if the member list lacks this member or has other peer URLs for it.
pub(super) async fn warn_if_moved(config: &Config, node: &Node) {
    let members = node.members();
    let Some(own) = members.iter().find(|member| member.id == node.id()) else {
        if !members.is_empty() {
            tracing::warn!(
                "local-member-id" = %node.id(),
                "this member is not in the member list of its data directory. This is normal if \
                 the member has just joined or was removed. Otherwise, the member/ subdirectory \
                 was moved here without its format file: copy the file `format` from the original \
                 data directory to member/format"
            );
        }
        return;
    };
    if !updates_itself(config, node)
        && let Some(moved) = peer_url_mismatch(config, node.id(), &own.peer_urls).await
    {
        let hint = if moved.is_only_tls {
            Some(format!("if the cluster has no quorum, {AFTER_TLS_CHANGE}"))
        } else {
            Hints::of_this_process(config).after_move("to change the member list")
        };
        tracing::warn!(
            "local-member-id" = %node.id(),
            "listed-peer-urls" = own.peer_urls.join(","),
            "peer-urls-of-this-start" = moved.to,
            "tell-the-cluster" = moved.command,
            hint,
            "this member's configured peer URLs differ from its URLs in the member list, which \
             the other members connect to; if the configured URLs are right, update the member \
             list"
        );
    }
}

/// Shows in a metric that this member has begun to serve at other peer URLs than the listed ones.
pub(super) async fn show_if_moved(config: &Config, node: &Node, registry: &Registry) {
    let Some(own) = node.members().into_iter().find(|it| it.id == node.id()) else { return };
    let Some(moved) = peer_url_mismatch(config, own.id, &own.peer_urls).await else { return };
    let help = "Present if this member's configured peer URLs differed from the member list at \
         startup; the labels show both. Always 1.";
    let urls = registry.gauge_vec("etcd_rs_moved_info", help, &["listed", "configured"]);
    urls.with_label_values(&[&own.peer_urls.join(","), &moved.to]).set(1);
}

/// A sole member with a member file, or in a StatefulSet, follows its configuration: no other member
/// goes by the list.
fn updates_itself(config: &Config, node: &Node) -> bool {
    (config.member.member_file.is_some() || config.statefulset.is_on()) && node.members().len() == 1
}

/// Gives a sole member its advertised peer URLs, so that members which are added can reach it.
async fn update_if_alone(config: &Config, node: &Node) {
    let urls = config.member.initial_advertise_peer_urls.iter();
    let mut peer_urls: Vec<String> = urls.map(ToString::to_string).collect();
    peer_urls.sort_unstable();
    let id = node.id();
    let has_moved = node.members().iter().any(|own| own.id == id && own.peer_urls != peer_urls);
    if has_moved
        && updates_itself(config, node)
        && let Err(error) = node.changes().change(Change::Update { id, peer_urls }).await
    {
        tracing::warn!(%error, "failed to update the peer URLs of this member; use `member update`");
    }
}
