//! Runs the steps of a sequence on one server and records a transcript of the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd::proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, HashKvRequest, PutRequest, RangeRequest, TxnRequest,
};
use etcd::types::version::Level;
use tonic::{Response, Status};

use super::excluded::{self, CachedHashes};
use super::normalize::{self, Normalize};
use super::revisions::Revisions;
use super::step::{Action, Restart, Sequence, Step};
use super::stream::Stream;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::Session;

/// How long anything may take before the server counts as stuck.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// Runs of a sequence before the machine counts as too slow for it.
const ATTEMPTS: usize = 5;

/// Why a player stopped before the end.
#[derive(Debug)]
pub(super) enum Halt {
    /// The machine was too slow for a time-dependent step, so the run proves nothing.
    Void(String),
    /// An expected response did not arrive, or the connection broke.
    Stuck(String),
}

/// A transcript line, with the number of the step that produced it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Line {
    pub(super) step: usize,
    pub(super) text: String,
}

/// The transcript and counters of one run.
#[derive(Debug, Default)]
pub(super) struct Played {
    pub(super) lines: Vec<Line>,
    /// Violations of watch guarantees, which are errors whatever the other server does.
    pub(super) violations: Vec<String>,
    /// Lines that are events of watchers.
    pub(super) events: usize,
    /// Comparisons left out on purpose.
    pub(super) left_out: usize,
    pub(super) halt: Option<Halt>,
}

/// A server and one client of it.
pub(super) struct Player {
    server: Server,
    is_reference: bool,
    pub(super) session: Session,
    pub(super) revisions: Revisions,
    pub(super) streams: BTreeMap<u32, Stream>,
    hashes: CachedHashes,
    /// Revisions of transactions that may have deleted a key and written it anew.
    recreating: BTreeSet<i64>,
    /// Whether etcd might apply a rejected transaction on WAL replay.
    replay_is_unsafe: bool,
    step: usize,
    pub(super) played: Played,
}

/// Server flags for a seed, which varies the snapshot count and whether fsync is used.
fn flags(seed: u64) -> Vec<&'static str> {
    let mut flags = vec![
        // Short timers lower the minimum lease TTL from two seconds to one.
        "--heartbeat-interval=20",
        "--election-timeout=200",
        match reference::level() {
            Level::V3_5 => "--experimental-watch-progress-notify-interval=150ms",
            Level::V3_7 => "--watch-progress-notify-interval=150ms",
        },
    ];
    flags.push(
        ["--snapshot-count=100000", "--snapshot-count=20"][usize::from(seed.is_multiple_of(2))],
    );
    if !seed.is_multiple_of(4) {
        flags.push("--unsafe-no-fsync");
    }
    flags
}

/// Plays a sequence on a fresh server of this kind.
pub(super) async fn play(kind: &Kind, sequence: &Sequence) -> Played {
    play_on(kind, sequence).await.1
}

/// As [`play`]; returns the server, too, as the sequence leaves it. A void run is repeated.
pub(super) async fn play_on(kind: &Kind, sequence: &Sequence) -> (Server, Played) {
    for _ in 1..ATTEMPTS {
        let (server, played) = play_once(kind, sequence).await;
        if !matches!(played.halt, Some(Halt::Void(_))) {
            return (server, played);
        }
    }
    play_once(kind, sequence).await
}

async fn play_once(kind: &Kind, sequence: &Sequence) -> (Server, Played) {
    let flags = flags(sequence.seed);
    let server = tokio::task::block_in_place(|| Server::start_with(kind, "http", &flags));
    let session = Session::connect(&server.url()).await;
    let mut player = Player {
        server,
        is_reference: *kind != Kind::Ours,
        session,
        revisions: Revisions { newest: 1, compacted: -1 },
        streams: BTreeMap::new(),
        hashes: CachedHashes::default(),
        recreating: BTreeSet::new(),
        replay_is_unsafe: false,
        step: 0,
        played: Played::default(),
    };
    if let Err(halt) = player.play_all(&sequence.steps).await {
        if let Halt::Stuck(why) = &halt {
            player.note(format!("stuck: {why}"));
        }
        player.played.halt = Some(halt);
    }
    player.drop_streams();
    (player.server, player.played)
}

impl Player {
    async fn play_all(&mut self, steps: &[Step]) -> Result<(), Halt> {
        for (number, step) in steps.iter().enumerate() {
            self.step = number;
            if let Some(action) = step.action.clone() {
                self.act(action).await?;
            }
        }
        self.step = steps.len();
        self.finish().await
    }

    async fn act(&mut self, action: Action) -> Result<(), Halt> {
        match action {
            Action::Range(request) => self.range(request).await,
            Action::Put(request) => self.record_put(request).await,
            Action::Delete(request) => {
                let response = self.session.kv.delete_range(request).await;
                self.keep(response);
            }
            Action::Txn(request) => self.txn(request).await,
            Action::Compact(request) => self.compact(request).await?,
            Action::Hash(request) => self.hash(request).await,
            Action::Defragment(()) => self.defragment().await,
            Action::Restart(how) => self.restart(&how).await?,
            Action::Grant(_)
            | Action::Brief(_)
            | Action::Revoke(_)
            | Action::KeepAlive(_)
            | Action::TimeToLive(_)
            | Action::Leases(())
            | Action::Expiry(_) => self.act_on_lease(action).await?,
            Action::Watch(_)
            | Action::Cancel(_)
            | Action::IdleProgress(_)
            | Action::Close(_)
            | Action::Settle(())
            | Action::Pause(_) => self.act_on_watch(action).await?,
        }
        Ok(())
    }

    pub(super) fn note(&mut self, text: impl Into<String>) {
        self.played.lines.push(Line { step: self.step, text: text.into() });
    }

    /// Records a response in the transcript and tracks its revision.
    pub(super) fn keep<T: Normalize>(
        &mut self,
        response: Result<Response<T>, Status>,
    ) -> Option<T> {
        match response {
            Ok(response) => {
                let mut response = response.into_inner();
                let revision = response.header().map_or(0, |header| header.revision);
                self.revisions.newest = self.revisions.newest.max(revision);
                let text = normalize::text(&mut response);
                self.note(text);
                Some(response)
            }
            Err(status) => {
                self.note(normalize::refusal(&status));
                None
            }
        }
    }

    /// Notes that something is left out of the comparison.
    pub(super) fn leave_out(&mut self, what: &str) {
        self.played.left_out += 1;
        self.note(format!("left out: {what}"));
    }

    async fn range(&mut self, mut request: RangeRequest) {
        self.revisions.range(&mut request);
        let mut response = self.session.kv.range(request.clone()).await;
        if let Ok(response) = &mut response {
            excluded::normalize_range(&request, response.get_mut());
        }
        self.keep(response);
    }

    async fn txn(&mut self, mut request: TxnRequest) {
        self.revisions.txn(&mut request);
        let mut response = self.session.kv.txn(request.clone()).await;
        match &mut response {
            Ok(response) => {
                let response = response.get_mut();
                excluded::normalize_txn(&request, response);
                if excluded::may_recreate(&mut request) {
                    self.recreating.extend(response.header.as_ref().map(|header| header.revision));
                }
            }
            Err(status) if excluded::has_ambiguous_error(&mut request, status) => {
                self.replay_is_unsafe = true;
                return self.leave_out("which of its errors a rejected transaction reports");
            }
            Err(status) => self.replay_is_unsafe |= excluded::may_succeed_after_a_crash(status),
        }
        self.keep(response);
    }

    /// Reads all keys into the transcript.
    pub(super) async fn everything(&mut self) {
        let everything = b"\0".as_slice();
        self.range(RangeRequest {
            key: everything.into(),
            range_end: everything.into(),
            ..RangeRequest::default()
        })
        .await;
    }

    pub(super) async fn record_put(&mut self, request: PutRequest) {
        let response = self.session.kv.put(request).await;
        self.keep(response);
    }

    /// Compacts once all watchers are synced. Otherwise timing would decide whether a slow watcher
    /// is cancelled and whether it gets previous values.
    async fn compact(&mut self, mut request: CompactionRequest) -> Result<(), Halt> {
        request.revision = self.revisions.resolve(request.revision);
        if excluded::spoils_hashes(&request, self.revisions.compacted) {
            self.leave_out("a first compaction at zero");
            return Ok(());
        }
        if self.recreating.contains(&request.revision) {
            self.leave_out("a compaction at a revision that may have deleted a key and written it");
            return Ok(());
        }
        self.settle().await?;
        let response = self.session.kv.compact(request).await;
        if self.keep(response).is_some() {
            self.revisions.compacted = request.revision;
            self.hashes.compacted(request.revision);
        }
        Ok(())
    }

    async fn hash(&mut self, mut request: HashKvRequest) {
        request.revision = self.revisions.resolve(request.revision);
        if self.hashes.holds(request.revision) {
            return self.leave_out("a hash etcd remembers from a compaction");
        }
        self.await_compactions().await;
        let mut response = self.session.maintenance.hash_kv(request).await;
        if reference::level() == Level::V3_5
            && let Ok(response) = &mut response
        {
            // etcd 3.5 has no `hash_revision`; ours fills it at every level.
            response.get_mut().hash_revision = 0;
        }
        self.keep(response);
    }

    /// Waits until etcd has finished its compactions. Until then it may return a cached hash that
    /// it is about to evict, and at a revision without live keys it hashes compacted records too.
    async fn await_compactions(&mut self) {
        let revision = self.revisions.compacted;
        if self.is_reference && revision > 0 {
            // etcd rejects a repeated physical compaction only after the earlier ones have ended.
            let request = CompactionRequest { revision, physical: true };
            let _rejected = self.session.kv.compact(request).await;
        }
    }

    /// Keeps etcd from replaying its WAL from before this point: a put advances its consistent
    /// index, and defragmenting commits it. Needed only after
    /// [`excluded::may_succeed_after_a_crash`].
    pub(super) async fn prevent_wal_replay(&mut self) {
        if std::mem::take(&mut self.replay_is_unsafe) {
            self.record_put(PutRequest { key: "onward".into(), ..PutRequest::default() }).await;
            self.defragment().await;
        }
    }

    async fn defragment(&mut self) {
        let response = self.session.maintenance.defragment(DefragmentRequest {}).await;
        self.keep(response);
    }

    /// Restarts the server on its data, after syncing all watchers and closing their streams.
    pub(super) async fn restart(&mut self, how: &Restart) -> Result<(), Halt> {
        self.prevent_wal_replay().await;
        self.settle().await?;
        self.drop_streams();
        let server = &mut self.server;
        tokio::task::block_in_place(|| {
            if !how.kill {
                server.process.signal("TERM");
                server.process.wait_end();
            }
            server.restart();
        });
        self.session = Session::connect(&self.server.url()).await;
        Ok(())
    }

    /// Ends every sequence by recording the remaining events, all keys and the hash of the history.
    async fn finish(&mut self) -> Result<(), Halt> {
        self.settle().await?;
        self.cancel_distant().await?;
        self.everything().await;
        self.hash(HashKvRequest::default()).await;
        Ok(())
    }
}
