//! Keeps the line in `systemctl status` up to date, and extends systemd's start timeout while the
//! start makes progress.
//!
//! A member reports readiness once it serves, or once it only waits for the Go etcd to be replaced
//! on other machines. A rollout that restarts one member after the other would never get to those.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;

use etcd_base::systemd::Notifier;
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::MemberId;
use etcd_base::types::phrase::Phrase;
use etcd_config::{Launch, Service};
use etcd_consensus::{Node, Reach};
use etcd_installation::own_unit;
use etcd_net::transport::{Credentials, Expiry};
use etcd_proto::etcdserverpb::AlarmType;
use etcd_state::Reader;
use etcd_storage::disk_space::Space;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How far each progress report extends systemd's start timeout; a stalled start is then killed.
const EXTENSION: Duration = Duration::from_secs(60);
/// The least CPU time between reports to systemd that counts as progress; reporting takes far less.
const MIN_BUSY_TIME: Duration = Duration::from_millis(1);
const DAY: i64 = 86_400;

/// The phase of the server's start.
#[derive(Clone)]
pub(super) enum Phase {
    /// The start is doing local work whose duration grows with the data, such as opening the WAL.
    Working(&'static str),
    /// Like `Working`, with a text that tells how far the conversion of the data directory is.
    Converting(String),
    /// The start is waiting for members to exchange the Go etcd; the text says which.
    AmongGo(String),
    /// Like `AmongGo`, if the store is built, and exchanging those members is all that it takes.
    ReadyToConvert(String),
    WaitingForSpace(Space),
    /// The start is waiting for other members.
    Waiting(&'static str),
    /// Raft is running, and the member is replaying its log or catching up with the leader.
    Joining {
        node: Node,
        /// The number of entries in the Raft log when the server started.
        logged: u64,
    },
    Serving(Serving),
}

/// The handles from which a serving member's line in `systemctl status` is built.
#[derive(Clone)]
pub(super) struct Serving {
    pub(super) node: Node,
    pub(super) reader: Reader,
    pub(super) credentials: Vec<Credentials>,
}

/// Reports the current [`Phase`] to systemd.
#[derive(Clone)]
pub(super) struct StatusReporter {
    notifier: Arc<Notifier>,
    phase: watch::Sender<Phase>,
    /// A problem with the certificates, which follows the status in every phase.
    problem: watch::Sender<Option<String>>,
}

impl StatusReporter {
    /// Starts the task that reports the server's status to systemd, if it runs under systemd.
    pub(super) fn start(notifier: Arc<Notifier>, supervisor: &Supervisor) -> Self {
        let (phase, changes) = watch::channel(Phase::Working("opening the data directory"));
        let (problem, problems) = watch::channel(None);
        if notifier.is_connected() {
            let own = Arc::clone(&notifier);
            supervisor.spawn_until_stop("status", Stage::Maintenance, async move {
                report_changes(&own, changes, problems).await;
            });
        }
        Self { notifier, phase, problem }
    }

    pub(super) fn set_phase(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase.borrow().clone()
    }

    pub(super) fn set_problem(&self, problem: Option<String>) {
        self.problem.send_replace(problem);
    }

    pub(super) fn start_serving(&self, serving: Serving) {
        self.set_phase(Phase::Serving(serving));
        self.ready("");
    }

    /// Sends `READY=1` with the status line followed by `note`.
    pub(super) fn ready(&self, note: &str) {
        self.notifier.ready(&format!(
            "{}{note}",
            status_line(&self.phase.borrow(), self.problem.borrow().as_deref())
        ));
    }

    pub(super) fn reloading(&self) {
        self.notifier.reloading();
    }
}

/// Sends systemd the status line whenever it changes, and extends the start timeout while the
/// server's start makes progress.
async fn report_changes(
    notifier: &Notifier,
    mut changes: watch::Receiver<Phase>,
    problems: watch::Receiver<Option<String>>,
) {
    let mut last_status = String::new();
    let mut cpu_time = Duration::ZERO;
    let mut worked = Duration::ZERO;
    let mut reported_at = Instant::now();
    let mut applied = 0;
    let may_wait_for_ever = !is_restarted_after_timeout();
    let pause =
        notifier.watchdog_interval().map_or(REPORT_INTERVAL, |due| REPORT_INTERVAL.min(due / 2));
    let mut is_ready_early = false;
    loop {
        let phase = changes.borrow_and_update().clone();
        let text = status_line(&phase, problems.borrow().as_deref());
        if matches!(phase, Phase::ReadyToConvert(_)) && !is_ready_early {
            notifier.ready(&text);
            is_ready_early = true;
        }
        if !matches!(phase, Phase::Serving(_)) {
            let now = process_cpu_time();
            let is_working = makes_progress(&phase, now.saturating_sub(cpu_time), &mut applied);
            if is_working {
                worked += reported_at.elapsed();
            }
            if is_ready_early {
                // The watchdog has taken the place of the start timeout.
                if is_working || waits(&phase) {
                    notifier.ping();
                }
            } else if is_working || (may_wait_for_ever && waits(&phase)) {
                // Members that wait for longer than they work are sure to meet, however they restart.
                notifier.extend_timeout(EXTENSION.max(2 * worked));
            }
            (cpu_time, reported_at) = (now, Instant::now());
        }
        if text != last_status {
            notifier.status(&text);
            last_status = text;
        }
        drop(phase);
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(until_tick(pause)) => {}
        }
    }
}

/// Local work must use CPU time, so that a start which hangs on a dead disk times out. `applied` is
/// the applied index at the last call.
fn makes_progress(phase: &Phase, cpu_time: Duration, applied: &mut u64) -> bool {
    let is_busy = !waits(phase) && cpu_time >= MIN_BUSY_TIME;
    let Phase::Joining { node, .. } = phase else { return is_busy };
    let before = std::mem::replace(applied, node.status().applied);
    is_busy || *applied > before || node.is_receiving_snapshot()
}

/// Whether the start depends on others. Such a start times out, as etcd's does, because the boot
/// waits for it. systemd then starts the member again.
fn waits(phase: &Phase) -> bool {
    match phase {
        Phase::AmongGo(_)
        | Phase::ReadyToConvert(_)
        | Phase::WaitingForSpace(_)
        | Phase::Waiting(_) => true,
        Phase::Joining { node, logged } => {
            let status = node.status();
            status.leader.is_none() || status.applied >= status.committed.max(*logged)
        }
        Phase::Working(_) | Phase::Converting(_) | Phase::Serving(_) => false,
    }
}

/// False if this server's unit may stay down after a timeout, so that the member would never join.
fn is_restarted_after_timeout() -> bool {
    let service = own_unit().and_then(|name| Service::find_unit(&name, None));
    let unit = service.and_then(|service| service.settings_for(&Launch::default()).ok());
    unit.filter(|unit| unit.wrapper.is_none() || unit.service.name().starts_with("etcd"))
        .is_some_and(|unit| {
            matches!(
                unit.directives.value("Restart"),
                Some("always" | "on-failure" | "on-abnormal")
            )
        })
}

fn process_cpu_time() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(used.tv_sec.cast_unsigned(), u32::try_from(used.tv_nsec).unwrap_or_default())
}

fn status_line(phase: &Phase, problem: Option<&str>) -> String {
    problem.map_or_else(|| describe(phase), |problem| format!("{}; {problem}", describe(phase)))
}

fn describe(phase: &Phase) -> String {
    match phase {
        Phase::Working(what) => format!("starting: {what}"),
        Phase::Converting(what) => format!("starting: {what}"),
        Phase::AmongGo(what) => format!("waiting: {what}"),
        Phase::ReadyToConvert(what) => {
            format!("{}, but not serving clients yet: {what}", Phrase::ReadyToConvert)
        }
        Phase::WaitingForSpace(space) => {
            format!("waiting for space on the disk: {} MiB are free", space.free() >> 20)
        }
        Phase::Waiting(what) => format!("waiting: {what}"),
        Phase::Joining { node, logged } => {
            let status = node.status();
            match status.leader {
                // Report log replay only with a leader: without one, it is unknown how much of the
                // log is committed. A snapshot from the leader makes the replay unnecessary.
                Some(_) if status.applied < *logged && !node.is_receiving_snapshot() => {
                    format!("starting: replaying the log: {} of {logged}", status.applied)
                }
                Some(leader) => format!(
                    "starting: catching up with {}: {} of {}",
                    member_name(node, leader),
                    status.applied,
                    status.committed.max(status.applied)
                ),
                None => leaderless(node.reach()),
            }
        }
        Phase::Serving(serving) => serving.describe(),
    }
}

fn leaderless(reach: Reach) -> String {
    let Reach { reached, voters, needed } = reach;
    if voters == 0 {
        "waiting for the member list from the leader".to_owned()
    } else if reached < needed {
        format!("waiting for quorum: {reached} of {voters} members reachable, {needed} needed")
    } else {
        format!("waiting for an election: {reached} of {voters} members reachable")
    }
}

fn member_name(node: &Node, id: MemberId) -> String {
    let found = node.members().into_iter().find(|member| member.id == id);
    let name = found.map(|member| member.name).filter(|name| !name.is_empty());
    name.map_or_else(|| id.to_string(), |name| format!("{name} ({id})"))
}

impl Serving {
    fn describe(&self) -> String {
        let status = self.node.status();
        let term = status.term;
        let revision = self.reader.revision();
        let role = match status.leader {
            None => {
                format!(
                    "{}; only serializable reads are served, which may be stale",
                    leaderless(self.node.reach())
                )
            }
            Some(_) if status.is_leader => format!("{} as leader in term {term}", Phrase::Serving),
            Some(leader) => {
                let role = match status.is_learner {
                    true if self.node.changes().is_standby(self.node.id()) => {
                        format!("{} as standby", Phrase::Serving)
                    }
                    true => Phrase::ServingAsLearner.to_string(),
                    false => Phrase::Serving.to_string(),
                };
                // Raft knows only the name with which a member bootstrapped the cluster.
                let published = self
                    .reader
                    .members()
                    .get(leader)
                    .map(|member| format!("{} ({leader})", member.name));
                let name = published.unwrap_or_else(|| member_name(&self.node, leader));
                format!("{role}, led by {name} in term {term}")
            }
        };
        let count = self.node.members().len();
        let members = if count == 1 { "member" } else { "members" };
        let mut text = format!("{role}; revision {revision}; {count} {members}");
        let alarms = self.reader.alarms().list(AlarmType::None);
        for kind in [AlarmType::Nospace, AlarmType::Corrupt] {
            if alarms.iter().any(|alarm| alarm.alarm() == kind) {
                text.push_str(&format!("; ALARM {}", kind.as_str_name()));
            }
        }
        let expiries: Vec<_> =
            self.credentials.iter().flat_map(|held| held.live().expiries.to_vec()).collect();
        text + &first_expiry(&expiries, unix_time().as_secs().cast_signed())
    }
}

/// The part of the status line about the certificate or CA that expires first.
fn first_expiry(expiries: &[Expiry], now: i64) -> String {
    let certificates = expiries.iter().filter(|expiry| expiry.kind != "revocations");
    let Some(first) = certificates.min_by_key(|expiry| expiry.not_after) else {
        return String::new();
    };
    let file = first.file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    match first.not_after - now {
        left @ ..0 => format!("; {file} EXPIRED {} days ago", -left / DAY),
        left if left < 2 * DAY => format!("; {file} expires in {} hours", left / 3600),
        left => format!("; {file} expires in {} days", left / DAY),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_expiry_is_shown_in_days_or_hours() {
        let expiry = |file: &str, kind: &'static str, not_after: i64| Expiry {
            file: file.into(),
            kind,
            name: String::new(),
            not_before: 0,
            not_after,
        };
        let all = [
            expiry("/pki/client-ca.crt", "authority", 3000 * DAY),
            expiry("/pki/server.crt", "certificate", 90 * DAY),
            expiry("/pki/peer.crt", "certificate", 91 * DAY),
            expiry("/pki/client.crl", "revocations", DAY),
        ];
        let at = |days: i64| first_expiry(&all, days * DAY);
        assert_eq!(at(0), "; server.crt expires in 90 days");
        assert_eq!(at(89), "; server.crt expires in 24 hours");
        assert_eq!(at(95), "; server.crt EXPIRED 5 days ago");
        assert_eq!(first_expiry(&[], 0), "");
    }

    #[test]
    fn a_missing_quorum_and_an_election_have_different_statuses() {
        let reach = |reached| leaderless(Reach { reached, voters: 3, needed: 2 });
        let nobody = leaderless(Reach { reached: 0, voters: 0, needed: 1 });
        assert_eq!(nobody, "waiting for the member list from the leader");
        assert_eq!(reach(1), "waiting for quorum: 1 of 3 members reachable, 2 needed");
        assert_eq!(reach(2), "waiting for an election: 2 of 3 members reachable");
    }

    #[test]
    fn a_stalled_or_waiting_start_gets_no_timeout_extension() {
        let idle = Duration::from_micros(100);
        let busy = Duration::from_millis(20);
        let works = Phase::Working("opening the log");
        assert!(!makes_progress(&works, idle, &mut 0) && makes_progress(&works, busy, &mut 0));
        assert!(!makes_progress(&Phase::WaitingForSpace(Space::unlimited()), busy, &mut 0));
        assert!(!makes_progress(&Phase::Waiting("others"), busy, &mut 0));
    }
}
