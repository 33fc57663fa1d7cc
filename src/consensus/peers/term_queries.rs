//! Polls the other voters for their current term, to confirm the leader for linearizable reads.
//! Every read round does this, so each voter has one long-lived stream.

use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::connections::{Links, PeerChannel};
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::{TermAnswer, TermQuestion};

/// Maximum queued term requests per voter. A voter that reaches it is stalled, and is polled again
/// once it drains them.
const MAX_OUTSTANDING: usize = 16;
/// Pause before the term stream to an unreachable voter is reopened.
const PAUSE: Duration = Duration::from_millis(50);
/// How long the fastest voters get to report their term before all other voters are polled too.
const HEDGE_DELAY: Duration = Duration::from_millis(10);
/// Once in this many read index rounds all voters are polled, in case others have become faster.
const POLL_ALL_EVERY: u64 = 256;

/// Polls voters for their terms, one round at a time.
pub(crate) struct TermPoller {
    links: Links,
    round: u64,
    /// The gRPC streams on which voters are polled for their terms, fastest voter first.
    polled: Vec<Polled>,
    /// How many voters are polled in this round, and how many have responded.
    wanted: usize,
    responded: usize,
    /// Fires after [`HEDGE_DELAY`]. It is reset for each round, since a new timer would wake a
    /// thread.
    hedge_timer: Pin<Box<Sleep>>,
}

struct Polled {
    member: u64,
    requests: mpsc::Sender<TermQuestion>,
    responses: BoxStream<'static, Result<TermAnswer, Status>>,
    /// The last read index round in which this voter was polled for its term.
    round: u64,
}

impl TermPoller {
    pub(crate) fn new(links: Links) -> Self {
        let hedge_timer = Box::pin(sleep(HEDGE_DELAY));
        Self { links, round: 0, polled: Vec::new(), wanted: 0, responded: 0, hedge_timer }
    }

    /// Starts a round by polling the faster half of `members`, which with the leader is a quorum.
    /// Responses to earlier rounds are ignored from now on.
    pub(crate) fn begin(&mut self, members: &BTreeSet<u64>) {
        self.round += 1;
        self.responded = 0;
        self.polled.retain(|polled| members.contains(&polled.member));
        for member in members {
            if self.polled.iter().all(|polled| polled.member != *member) {
                self.open(*member);
            }
        }
        let polls_all = self.round.is_multiple_of(POLL_ALL_EVERY);
        self.wanted = if polls_all { members.len() } else { members.len().div_ceil(2) };
        self.hedge_timer.as_mut().reset(Instant::now() + HEDGE_DELAY);
        self.send_requests();
    }

    /// Sends the term request to each chosen voter that has not had it in this read index round.
    fn send_requests(&mut self) {
        for polled in self.polled.iter_mut().take(self.wanted) {
            polled.send_requests(self.round);
        }
    }

    /// The next response of this round: a voter and its term. Waits while no voter is reachable.
    pub(crate) async fn next(&mut self) -> (u64, u64) {
        loop {
            let (at, response) = poll_fn(|context| self.poll(context)).await;
            let polled = self.polled.remove(at);
            match response {
                Some(response) if response.round == self.round => {
                    let member = polled.member;
                    self.polled.insert(self.responded.min(self.polled.len()), polled);
                    self.responded += 1;
                    return (member, response.term);
                }
                Some(_) => self.polled.insert(at, polled),
                None => self.open(polled.member),
            }
            self.send_requests();
        }
    }

    /// The list index of a polled voter, with its term response, or `None` if its stream broke.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<(usize, Option<TermAnswer>)> {
        while self.hedge_timer.as_mut().poll(context).is_ready() {
            self.hedge_timer.as_mut().reset(Instant::now() + HEDGE_DELAY);
            self.wanted = self.polled.len();
            self.send_requests();
        }
        for (at, polled) in self.polled.iter_mut().enumerate() {
            if let Poll::Ready(response) = polled.responses.poll_next_unpin(context) {
                return Poll::Ready((at, response.and_then(Result::ok)));
            }
        }
        Poll::Pending
    }

    fn open(&mut self, member: u64) {
        if let Some(channel) = self.links.to(member) {
            self.polled.push(Polled::new(member, channel));
        }
    }
}

impl Polled {
    fn new(member: u64, channel: PeerChannel) -> Self {
        let (requests, input) = mpsc::channel(MAX_OUTSTANDING);
        let open = async move {
            match RaftClient::new(channel).terms(ReceiverStream::new(input)).await {
                Ok(responses) => Ok(responses.into_inner()),
                Err(status) => {
                    sleep(PAUSE).await;
                    Err(status)
                }
            }
        };
        let responses = stream::once(open).try_flatten().boxed();
        Self { member, requests, responses, round: 0 }
    }

    /// Sends the voter this round's term request, unless it was sent or the queue is full. A broken
    /// stream is noticed when responses are read.
    fn send_requests(&mut self, round: u64) {
        if self.round != round && self.requests.try_send(TermQuestion { round }).is_ok() {
            self.round = round;
        }
    }
}
