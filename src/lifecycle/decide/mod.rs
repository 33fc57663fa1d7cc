//! Chooses the next step of a start. The first rule that matches applies.
//!
//! # 1. The first checks of a pod
//!
//! - A requested restore that this pod has completed is marked as complete (`record-restored`).
//! - If the Secret of the CAs is empty, a pod with a current copy writes it back (`refill-cas`).
//!   Otherwise all pods report the age of their copies (`record-copy`), and the newest one counts.
//!   Without a copy, a new cluster gets new CAs (`create-cas`), and so does a first migration or an
//!   operator's request after 30 seconds. Any other pod must `wait`.
//! - A running member must `stop` if the ConfigMap requests a recovery or names another cluster.
//!   Otherwise it may `serve` once the ConfigMap or all other pods confirm its cluster, which it
//!   writes into a ConfigMap that names none (`record-history`).
//!
//! # 2. Proxies and the Go etcd's data
//!
//! - The directory of a v2 proxy, or an empty one with `--proxy`, runs a `proxy`.
//! - An interrupted conversion moves the Go etcd's files back (`undo-conversion`).
//! - The Go etcd's data leads to `convert`, or to `refuse` with `--convert-data-dir=false`.
//! - A new cluster in the empty default directory is refused if a neighbouring one holds data.
//!
//! # 3. The ConfigMap of a pod
//!
//! - Without the Kubernetes API, a pod resumes after 5 seconds, unless its data is missing or held.
//! - A requested recovery or restore makes every pod `hold` its data. The chosen pod then forces a
//!   new cluster, unless another has a newer log (`refuse-recovery`). For a restore, the first pod
//!   switches to the restored data (`take-restore`).
//! - Data of another cluster is held, and moved away once the recorded cluster has a quorum
//!   (`set-aside`). If that cluster started out empty, the pod keeps its data and waits.
//! - If the ConfigMap names no cluster, each pod reports its volume (`record-empty`,
//!   `record-store`). The first pod may bootstrap once all are empty and no PVC is left over from
//!   scaling down.
//! - A pod beyond the replica count resumes if it has data, and waits otherwise.
//!
//! # 4. Automatic repair, in pods and with `--auto-rejoin`
//!
//! - A damaged store that can safely be replaced leads to `repair`, also with `--rejoin-on-damage`.
//! - So does a quorum's report that the member has lost its data, was removed, has changed its
//!   address, or was never promoted.
//! - A member without intact data joins a cluster that expects it. Otherwise it waits, unless this
//!   could be the first startup of a new cluster.
//!
//! # 5. A member with data
//!
//! - A store that is too damaged to open is refused, and so is a WAL without its store.
//! - `--force-new-cluster` takes effect (`force-new`) if the peer URLs have changed or no majority
//!   runs. Beside a majority, the member listens for its peers (`await-call`): an original
//!   directory resumes, a copy is forced, and a doubtful one is refused.
//! - A WAL with a vote or an entry leads to `resume`.
//!
//! # 6. A member without data, or one that was rejected before it followed a leader
//!
//! - A former member, by its member file, may only `join` a cluster that expects it under a new ID.
//! - A member that has served clients, according to a peer, records the loss and is refused.
//! - A member that had another store continues if [`former_store`] allows it. It is refused if no
//!   peer responds, and waits otherwise.
//! - With `--initial-cluster-state=existing`, or if a cluster lists another ID at its peer URLs,
//!   the member joins a cluster that expects it, or is refused.
//! - It waits for a peer that is still starting and has data.
//! - If the peers are unreachable, fail, or wait to form a cluster, the step is `bootstrap`.

use std::ops::ControlFlow::{self, Break, Continue};

use super::contents::{Contents, Remains};
use super::damage::automatic_repair;
use super::facts::{Facts, OpenStore};
use super::first_start::first_start;
use super::forcing::resumes_beside;
use super::former_store::{self, Verdict};
use super::pod;
use super::refusal::{Obstacle, Refusal};
use super::repair::{Cause, Repair};
use super::step::{Note, Step, Wait};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::{ClusterId, MemberId};

/// `Break` has the next step; `Continue` has a finding for the later rules.
pub(super) type Rule<T> = ControlFlow<Step, T>;

/// How the member is to start, once its directory needs no change.
#[derive(Debug, Default)]
pub(super) struct Intent {
    pub(super) forces: bool,
    /// Whether the cluster is known to exist, whatever `--initial-cluster-state` says.
    pub(super) only_joins: bool,
    pub(super) note: Note,
}

pub fn decide(facts: &Facts) -> Step {
    let (Break(step) | Continue(step)) = next_step(facts);
    let (Break(step) | Continue(step)) = former_store::guard(facts, step);
    let is_own_data = matches!(step, Step::Bootstrap { .. }) || facts.contents.data().is_some();
    facts.lacks_recovered_data().filter(|_| is_own_data).map_or(step, Step::Refuse)
}

fn next_step(facts: &Facts) -> Rule<Step> {
    if let Some(pod) = &facts.pod {
        pod::first_rules(facts, pod)?;
    }
    let flags = &facts.flags;
    match facts.contents {
        Contents::Proxy => return Break(Step::Proxy),
        Contents::Empty(_) if flags.proxy => return Break(Step::Proxy),
        Contents::Converting => return Break(Step::UndoConversion),
        Contents::GoEtcd if !flags.converts => return Break(Step::Refuse(Refusal::GoEtcd)),
        Contents::GoEtcd => {
            let is_alone =
                pod::converts_alone(facts)? || flags.force_new && resumes_beside(facts)?.is_none();
            return Break(Step::Convert { is_alone });
        }
        // A joining member receives all data from the cluster.
        Contents::Empty(_) if facts.hides_data && !flags.joins => {
            return Break(Step::Refuse(Refusal::HidesData));
        }
        Contents::Empty(_) | Contents::Member(_) => {}
    }
    let mut intent = match &facts.pod {
        Some(pod) if pod.request().is_some() => pod::intent(facts, pod)?,
        // Writes pause until the converted members have a leader.
        _ if facts.is_converted => Intent::default(),
        Some(pod) => pod::intent(facts, pod)?,
        None if rejoins(facts) => rejoin(facts)?,
        None => Intent::default(),
    };
    if let Some(error) = facts.contents.fatal_damage() {
        return Break(Step::Refuse(Refusal::Damaged(error.to_owned())));
    }
    match facts.contents {
        Contents::Empty(Remains { has_log: true, .. }) => {
            return Break(Step::Refuse(Refusal::LogWithoutStore));
        }
        Contents::Member(_) if !open_store(facts)?.is_log_empty => {}
        _ => return first_start(facts, intent.only_joins),
    }
    if flags.force_new {
        match resumes_beside(facts)? {
            Some(serving) => intent.note = Note::NotForced(serving),
            None => intent.forces = true,
        }
    } else if let Some(lost) = facts.contents.lost().filter(|_| facts.pod.is_none())
        && facts.last_entry.is_some_and(|(_, index)| index <= 1)
    {
        bootstrap_again(facts, lost)?;
    }
    Continue(if intent.forces { Step::ForceNew } else { Step::Resume(intent.note) })
}

/// Ends the refusal of a founder that has only the first entry, which each founder writes by itself.
fn bootstrap_again(facts: &Facts, lost: Identity) -> Rule<()> {
    match former_store::judge(facts, lost)? {
        Verdict::Refused | Verdict::Unlisted => Continue(()),
        Verdict::Undecided(wait) => Break(Step::Wait(wait)),
        Verdict::Dispensable => match first_start(facts, false)? {
            step @ Step::Bootstrap { identity, .. } if identity == lost => Break(step),
            _ => Continue(()),
        },
    }
}

/// A fact, or else the step that finds it out.
pub(super) fn known<T>(fact: Option<&T>, step: Step) -> Rule<&T> {
    fact.map_or(Break(step), Continue)
}

pub(super) fn open_store(facts: &Facts) -> Rule<&OpenStore> {
    known(facts.open.as_ref(), Step::OpenStore)
}

/// Whether `--auto-rejoin` or `--rejoin-on-damage` applies to this start.
fn rejoins(facts: &Facts) -> bool {
    let flags = &facts.flags;
    let was_damaged = facts.contents.damage().is_some() || facts.repaired.is_some();
    (flags.auto_rejoin || flags.rejoins_on_damage && was_damaged) && !flags.force_new
}

fn rejoin(facts: &Facts) -> Rule<Intent> {
    // A first start bootstraps as usual, which checks again that no cluster exists.
    let may_bootstrap = !facts.flags.joins && facts.former_ids().next().is_none();
    match mend(facts)? {
        Ok(note) => Continue(Intent { note, ..Intent::default() }),
        Err(Obstacle::Unreachable { .. }) if may_bootstrap => Continue(Intent::default()),
        Err(Obstacle::NoQuorum) if keeps_its_id(facts)? => Continue(Intent::default()),
        // Discovery may still find the other members.
        Err(Obstacle::NoOthers | Obstacle::DamagedAlone) => Continue(Intent::default()),
        Err(Obstacle::MemberFile(error)) => Break(Step::Refuse(error.into())),
        Err(obstacle) => Break(Step::Wait(Wait::Rejoin(obstacle))),
    }
}

/// Whether a machine without data can start as the member that is listed at its peer URLs.
fn keeps_its_id(facts: &Facts) -> Rule<bool> {
    let mut views = facts.standings.iter().flat_map(|survey| &survey.views);
    let listed = views.find_map(|(_, standing)| {
        let own = standing.members.iter().find(|it| it.has_urls(&facts.flags.peer_urls))?;
        Some(Identity { member: MemberId(own.id), cluster: ClusterId(standing.cluster) })
    });
    let Some(own) = listed.filter(|_| facts.has_nothing()) else { return Continue(false) };
    Continue(former_store::judge(facts, own)? == Verdict::Dispensable)
}

/// Repairs the membership without an operator. The error is for a machine without usable data.
pub(super) fn mend(facts: &Facts) -> Rule<Result<Note, Obstacle>> {
    let has_data = facts.contents.intact_data().is_some();
    let found = match &facts.repaired {
        Some(Err(obstacle)) => Err(obstacle.clone()),
        Some(Ok(())) if has_data => Ok(Repair::Nothing),
        _ => automatic_repair(facts, known(facts.standings.as_ref(), Step::SurveyStandings)?),
    };
    // This process does not respond yet, so a member with its ID runs on the original of this store.
    let mut views = facts.standings.iter().flat_map(|survey| &survey.views);
    if let Ok(Repair::Move { id, .. }) = found
        && let Some((url, _)) = views.find(|(_, standing)| standing.member == id.0)
    {
        return Continue(Ok(Note::NotMended(Obstacle::StillResponds { id, url: url.to_string() })));
    }
    match found {
        Ok(Repair::Rejoin { cause: Cause::OtherHistory, .. }) => Continue(Ok(Note::OtherHistory)),
        Ok(repair) if repair.is_needed() => Break(Step::Repair(repair)),
        // Founders that wait for each other expect this member too, and it bootstraps with them.
        Ok(Repair::Expected { member, url, cluster })
            if cluster.exists() || facts.pod.is_some() =>
        {
            Break(Step::Join { member, url, cluster })
        }
        Ok(Repair::Unchecked(reason)) => Continue(Ok(Note::Unchecked(reason))),
        Ok(_) => Continue(Ok(Note::None)),
        Err(obstacle) if has_data => Continue(Ok(Note::NotMended(obstacle))),
        Err(obstacle) => Continue(Err(obstacle)),
    }
}

#[cfg(test)]
mod tests;
