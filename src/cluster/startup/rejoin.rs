//! Takes a member back into its cluster after a lost disk, a removal or a new address, for
//! `etcd rejoin` and `--auto-rejoin`. It calls only the peer ports of the other members.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::inquiry::Inquiry;
use super::probe::{self, Dialer};
use super::repair_messages::{REPAIR_PATH, Refusal, RepairRequest, Returner, Step};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_base::types::pki_files::JOINING;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_lifecycle::{
    self as lifecycle, Cause, Contact, Contents, Entry, Facts, Flags, Obstacle, Repair, Standing,
    Survey,
};
use etcd_net::transport::Credentials;
use etcd_pki::certs::{CertificateInfo, certificates_in};
use etcd_storage::{StorageError, datadir};

/// How long a change is repeated that the cluster may accept later. Members must have been
/// connected for five seconds before they count.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(500);

/// Why a member is not taken back into its cluster.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum RejoinError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
}

/// Finds out what this member needs in order to take part in its cluster. Changes nothing, and
/// works while the member runs.
pub async fn diagnose(
    config: &Config,
    credentials: Option<&Credentials>,
) -> Result<Repair, RejoinError> {
    let mut inquiry = Inquiry::new(config, credentials)?;
    if matches!(inquiry.facts.contents, Contents::GoEtcd | Contents::Converting) {
        datadir::check_takes_a_store(&config.member.data_dir, config.member.wal_dir.as_deref())?;
    }
    let survey = inquiry.survey().await;
    match lifecycle::diagnose(&inquiry.facts, &survey) {
        Err(Obstacle::OtherCluster { .. }) if is_sole_member(config)? => {
            Ok(as_new_machine(inquiry.facts.flags, &survey)?)
        }
        found => Ok(found?),
    }
}

/// Whether this machine has the store of a cluster without other members.
pub fn is_sole_member(config: &Config) -> Result<bool, StorageError> {
    let facts = Inquiry::new(config, None)?.facts;
    Ok(facts.contents.data().is_some_and(|store| match &facts.member_file {
        Ok(Some(file)) => file.others == 0,
        Ok(None) | Err(_) => store.lineage.incarnations.len() <= 1,
    }))
}

/// How a machine that gives up a cluster of its own gets into the one that its settings name.
fn as_new_machine(flags: Flags, survey: &Survey<Standing>) -> Result<Repair, Obstacle> {
    let cause = Cause::OtherHistory;
    Ok(match lifecycle::diagnose(&Facts::new(flags, Contents::EMPTY), survey)? {
        Repair::Expected { member: id, url, cluster } => {
            let is_learner = cluster.members.iter().any(|it| it.id == id.0 && it.is_learner);
            let history = cluster.witness.and_then(|witness| witness.lineage.history.id());
            let contact = Contact { url, cluster: cluster.id.0, history };
            Repair::Rejoin { contact, cause, entry: Entry::Listed { id, is_learner } }
        }
        Repair::Rejoin { contact, entry, .. } => Repair::Rejoin { contact, cause, entry },
        other => other,
    })
}

/// The repair that the next start of this running member would make by itself. `pods` has the peer
/// URLs of a StatefulSet.
pub async fn next_repair(
    config: &Config,
    credentials: Option<&Credentials>,
    pods: Option<Vec<Url>>,
) -> Result<Repair, RejoinError> {
    let mut inquiry = Inquiry::new(config, credentials)?;
    inquiry.pods = pods;
    let survey = inquiry.survey().await;
    Ok(match lifecycle::automatic_repair(&inquiry.facts, &survey)? {
        repair @ Repair::Rejoin { cause: Cause::Damaged, .. } => repair,
        _ => Repair::Nothing,
    })
}

/// The standings of the other members that run, with their peer URLs.
pub async fn standings(config: &Config, credentials: Option<&Credentials>) -> Vec<(Url, Standing)> {
    Inquiry::without_directory(config, credentials).survey().await.views
}

/// Whether the other members refuse this repair until an administrator has added the machine.
pub fn needs_administrator(config: &Config, repair: &Repair) -> bool {
    let Repair::Rejoin { contact, entry: Entry::Add | Entry::Standby(None), .. } = repair else {
        return false;
    };
    may_need_administrator(config) && !returner(config).may_add_itself(contact.history)
}

/// Whether this member cannot undo its removal. The others know a removed machine only by a
/// certificate of the built-in CAs.
pub fn may_need_administrator(config: &Config) -> bool {
    let chain = config.peer_tls.cert_file.as_deref().map(certificates_in).unwrap_or_default();
    let is_built_in = |peer: &CertificateInfo| peer.role().is_some() && peer.is_tied_to_member();
    chain.first().is_some_and(is_built_in) && !adds_itself(config)
}

fn adds_itself(config: &Config) -> bool {
    config.cluster.auto_rejoin || config.statefulset.is_on()
}

fn returner(config: &Config) -> Returner {
    let history = Inquiry::new(config, None).ok().and_then(|Inquiry { facts, .. }| {
        let remembered = facts.member_file.ok().flatten().and_then(|file| file.history);
        remembered.or_else(|| facts.contents.data()?.lineage.history.id())
    });
    Returner { history, is_automatic: adds_itself(config) }
}

/// Sends the steps of one repair.
#[derive(Clone, Copy)]
struct Requester<'a> {
    dialer: Dialer<'a>,
    returner: Returner,
    on_wait: fn(&str),
}

/// Carries out a repair while the member is stopped, after which it starts with `config`. After an
/// interruption, [`diagnose`] finds what is left to do. Returns lines for the operator.
/// `on_wait` gets each new reason for which the cluster puts a change off.
pub async fn repair(
    config: &Config,
    credentials: Option<&Credentials>,
    repair: Repair,
    on_wait: fn(&str),
) -> Result<Vec<String>, RejoinError> {
    let dialer = Dialer::for_member(config, credentials);
    let requester = Requester { dialer, returner: returner(config), on_wait };
    let promotion = |id| format!("Member {id} will be promoted to a voter once it has caught up.");
    match repair {
        Repair::Nothing | Repair::Expected { .. } | Repair::Unchecked(_) => Ok(Vec::new()),
        Repair::Move { contact, id, peer_urls } => {
            let line = format!("Member {id} now has the peer URLs {}.", peer_urls.join(","));
            change(&contact, requester, Step::Update { id: id.0, peer_urls }).await?;
            Ok(vec![line])
        }
        Repair::Promote { contact, id } => {
            change(&contact, requester, Step::PromoteLater { id: id.0 }).await?;
            Ok(vec![promotion(id)])
        }
        Repair::Rejoin { contact, cause, entry } => {
            // The store stays where it is until the cluster has agreed.
            let (id, is_promoted) = enter(config, &contact, requester, entry).await?;
            let mut lines = vec![format!("The cluster expects this machine as member {id}.")];
            let kept = set_aside(config)?.filter(|_| cause != Cause::NoStore);
            lines.extend(kept.map(|kept| {
                format!(
                    "The old store is in {}; delete it when you no longer need it.",
                    kept.display()
                )
            }));
            lines.extend(is_promoted.then(|| promotion(id)));
            Ok(lines)
        }
    }
}

/// Makes the cluster expect a member at this one's peer URLs. Returns its ID, and whether it is a
/// learner that will be promoted.
async fn enter(
    config: &Config,
    contact: &Contact,
    requester: Requester<'_>,
    entry: Entry,
) -> Result<(MemberId, bool), RejoinError> {
    let urls = config.member.initial_advertise_peer_urls.iter();
    let peer_urls: Vec<String> = urls.map(ToString::to_string).collect();
    let learner = match entry {
        Entry::Listed { id, is_learner: false } => return Ok((id, false)),
        Entry::Listed { id, is_learner: true } => id,
        Entry::ReplaceVoter(old) => {
            let replace = Step::Replace { id: old.0, peer_urls };
            return Ok((change(contact, requester, replace).await?, true));
        }
        Entry::ReplaceLearner(old) | Entry::Standby(Some(old)) => {
            change(contact, requester, Step::Remove { id: old.0 }).await?;
            change(contact, requester, Step::AddLearner { peer_urls }).await?
        }
        Entry::Add | Entry::Standby(None) => {
            change(contact, requester, Step::AddLearner { peer_urls }).await?
        }
    };
    if config.cluster.standby {
        return Ok((learner, false));
    }
    Ok((change(contact, requester, Step::PromoteLater { id: learner.0 }).await?, true))
}

/// Has the cluster take one step, and returns the member that it concerns.
async fn change(
    contact: &Contact,
    requester: Requester<'_>,
    step: Step,
) -> Result<MemberId, RejoinError> {
    let Requester { dialer, returner, on_wait } = requester;
    let Contact { cluster, history, .. } = *contact;
    let request = RepairRequest { cluster, history, step, returner };
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let mut last_reason = String::new();
    loop {
        let response =
            probe::post(&contact.url, REPAIR_PATH, &request, dialer, CHANGE_TIMEOUT).await;
        let refusal = match response {
            Ok(Ok(id)) => return Ok(MemberId(id)),
            Ok(Err(refusal)) => refusal,
            Err(failure) => Refusal { reason: failure.reason, is_transient: false },
        };
        if !refusal.is_transient || Instant::now() >= deadline {
            return Err(Obstacle::Refused { reason: refusal.reason }.into());
        }
        if refusal.reason != last_reason {
            on_wait(&refusal.reason);
            last_reason = refusal.reason;
        }
        sleep(RETRY).await;
    }
}

/// The member and cluster IDs of the store in the data directory, read without the lock or the
/// encryption key; `None` if there is no readable store.
pub fn stored_identity(config: &Config) -> Option<Identity> {
    let contents = datadir::inspect(&config.member.data_dir, config.member.wal_dir.as_deref());
    Some(contents.ok()?.store()?.identity)
}

/// A key file that `etcd join` has left because it was refused or interrupted.
pub fn unfinished_join(config: &Config) -> Option<PathBuf> {
    let beside_key = config.peer_tls.key_file.as_deref().and_then(Path::parent);
    unfinished_join_in(config.pki_dir.as_deref().or(beside_key)?)
}

/// Like [`unfinished_join`], where only the directory of the certificates is known.
pub fn unfinished_join_in(dir: &Path) -> Option<PathBuf> {
    let entries = std::fs::read_dir(dir).ok()?.flatten();
    let pending = entries.filter(|entry| entry.file_name().to_string_lossy().contains(JOINING));
    pending.map(|entry| entry.path()).min()
}

/// Renames the store, and the contents of a separate WAL directory, out of the way. Fails while a
/// member uses it. Returns where it went, or `None` if there was nothing.
pub fn set_aside(config: &Config) -> Result<Option<PathBuf>, RejoinError> {
    Ok(datadir::set_aside(&config.member.data_dir, config.member.wal_dir.as_deref())?)
}
