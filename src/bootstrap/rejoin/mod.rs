//! Takes a member back into its cluster after a lost disk, a removal or a new address, for
//! `etcd rejoin` and `--auto-rejoin`. It calls only the peer ports of the other members.

mod automatic;
mod decide;
mod error;
mod local;
mod messages;
mod repair;

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::member_file;
use super::peer_urls::peer_url_mismatch;
use super::probe::{self, Dialer, Survey};
use crate::config::Config;
use crate::storage::datadir;
use crate::transport::Credentials;
use crate::types::identity::Identity;
use crate::types::ids::MemberId;
use crate::types::url::Url;
pub use automatic::{mend, rejoin_at_start};
pub use error::RejoinError;
use local::Local;
pub use local::Volume;
pub use messages::{REPAIR_PATH, Refusal, RepairRequest, STANDING_PATH, Standing, Step};
pub use repair::Repair;
use repair::{Contact, Entry};

/// How long a change is repeated that the cluster may accept later. Members must have been
/// connected for five seconds before they count.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(500);
/// Timeout of a request for a standing, on top of the election timeout that the member may take.
const STANDING_TIMEOUT: Duration = Duration::from_secs(3);

/// Finds out what this member needs in order to take part in its cluster. Changes nothing, and
/// works while the member runs.
pub async fn diagnose(
    config: &Config,
    credentials: Option<&Credentials>,
) -> Result<Repair, RejoinError> {
    let local = Local::read(config)?;
    let survey = survey(config, &local, Dialer::for_member(config, credentials)).await;
    match decide::decide(config, &local, survey)? {
        decide::Verdict::Repair(repair) => Ok(repair),
        decide::Verdict::Member { contact, standing, own, is_dispensable } => {
            let id = MemberId(own.id);
            Ok(match peer_url_mismatch(config, id, &own.peer_urls).await {
                // The others must change the membership alone, once this one has stopped.
                Some(moved) if !own.is_learner && !is_dispensable => {
                    return Err(RejoinError::NeededForQuorum { command: moved.command });
                }
                Some(moved) => {
                    let peer_urls = moved.to.split(',').map(str::to_owned).collect();
                    Repair::Move { contact, id, peer_urls }
                }
                None if standing.is_stranded(&own) => Repair::Promote { contact, id },
                None => Repair::Nothing,
            })
        }
    }
}

/// The standings of the other members that run, with their peer URLs.
pub async fn standings(config: &Config, credentials: Option<&Credentials>) -> Vec<(Url, Standing)> {
    let local = Local { file: member_file::read(config).unwrap_or_default(), ..Local::default() };
    survey(config, &local, Dialer::for_member(config, credentials)).await.views
}

/// Collects the standings of the configured and recorded members, and of those that they list.
async fn survey(config: &Config, local: &Local, dialer: Dialer<'_>) -> Survey<Standing> {
    let limit = STANDING_TIMEOUT + config.member.election_timeout;
    let standing = |url| probe::get::<Standing>(url, STANDING_PATH, dialer, limit);
    let known = probe::sources(config, local.file.as_ref());
    let mut survey = Survey::of(&known, standing, |_| false).await;
    let members = survey.views.iter().flat_map(|(_, standing)| &standing.members);
    let listed =
        members.flat_map(|member| &member.peer_urls).filter_map(|url| Url::parse(url).ok());
    let listed = probe::distinct(config, listed.filter(|url| !known.contains(url)).collect());
    let standing = |url| probe::get::<Standing>(url, STANDING_PATH, dialer, limit);
    survey.views.extend(Survey::of(&listed, standing, |_| false).await.views);
    survey
}

/// Carries out a repair while the member is stopped, after which it starts with `config`. After an
/// interruption, [`diagnose`] finds what is left to do. Returns lines for the operator.
pub async fn repair(
    config: &Config,
    credentials: Option<&Credentials>,
    repair: Repair,
) -> Result<Vec<String>, RejoinError> {
    let dialer = Dialer::for_member(config, credentials);
    let promotion = |id| format!("Member {id} is promoted to a voter once it has caught up.");
    match repair {
        Repair::Nothing | Repair::Expected(_) | Repair::Unchecked(_) => Ok(Vec::new()),
        Repair::Move { contact, id, peer_urls } => {
            let line = format!("Member {id} now has the peer URLs {}.", peer_urls.join(","));
            change(&contact, dialer, Step::Update { id: id.0, peer_urls }).await?;
            Ok(vec![line])
        }
        Repair::Promote { contact, id } => {
            change(&contact, dialer, Step::PromoteLater { id: id.0 }).await?;
            Ok(vec![promotion(id)])
        }
        Repair::Rejoin { contact, entry, .. } => {
            // The store stays where it is until the cluster has agreed.
            let (id, is_learner) = enter(config, &contact, dialer, entry).await?;
            let mut lines = vec![format!("The cluster expects this machine as member {id}.")];
            let kept = set_aside(config)?;
            lines.extend(kept.map(|kept| {
                format!(
                    "The old store is in {}; delete it when you no longer need it.",
                    kept.display()
                )
            }));
            lines.extend(is_learner.then(|| promotion(id)));
            Ok(lines)
        }
    }
}

/// Makes the cluster expect a member at this one's peer URLs. Returns its ID, and whether it is a
/// learner.
async fn enter(
    config: &Config,
    contact: &Contact,
    dialer: Dialer<'_>,
    entry: Entry,
) -> Result<(MemberId, bool), RejoinError> {
    let urls = config.member.initial_advertise_peer_urls.iter();
    let peer_urls: Vec<String> = urls.map(ToString::to_string).collect();
    let learner = match entry {
        Entry::Listed { id, is_learner: false } => return Ok((id, false)),
        Entry::Listed { id, is_learner: true } => id,
        Entry::ReplaceVoter(old) => {
            let replace = Step::Replace { id: old.0, peer_urls };
            return Ok((change(contact, dialer, replace).await?, true));
        }
        Entry::ReplaceLearner(old) => {
            change(contact, dialer, Step::Remove { id: old.0 }).await?;
            change(contact, dialer, Step::AddLearner { peer_urls }).await?
        }
        Entry::Add => change(contact, dialer, Step::AddLearner { peer_urls }).await?,
    };
    Ok((change(contact, dialer, Step::PromoteLater { id: learner.0 }).await?, true))
}

/// Has the cluster take one step, and returns the member that it concerns.
async fn change(
    contact: &Contact,
    dialer: Dialer<'_>,
    step: Step,
) -> Result<MemberId, RejoinError> {
    let request = RepairRequest { cluster: contact.cluster, history: contact.history, step };
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    loop {
        let response =
            probe::post(&contact.url, REPAIR_PATH, &request, dialer, CHANGE_TIMEOUT).await;
        let refusal = match response {
            Ok(Ok(id)) => return Ok(MemberId(id)),
            Ok(Err(refusal)) => refusal,
            Err(failure) => Refusal { reason: failure.reason, is_transient: false },
        };
        if !refusal.is_transient || Instant::now() >= deadline {
            return Err(RejoinError::Refused { reason: refusal.reason });
        }
        sleep(RETRY).await;
    }
}

/// The member and cluster IDs of the store in the data directory, read without the lock or the
/// encryption key; `None` if there is no readable store.
pub fn stored_identity(config: &Config) -> Option<Identity> {
    Identity::from_text(&datadir::stored_identity(&config.member.data_dir).ok()??).ok()
}

/// Renames the store, and the contents of a separate WAL directory, out of the way. Fails while a
/// member uses it. Returns where it went, or `None` if there was nothing.
pub fn set_aside(config: &Config) -> Result<Option<PathBuf>, RejoinError> {
    Ok(datadir::set_aside(&config.member.data_dir, config.member.wal_dir.as_deref())?)
}
