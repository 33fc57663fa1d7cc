//! Slows and refuses the requests and messages of a client that has rate limits.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::limiter::MAX_WAIT;
use super::subject::{Action, Subject};
use etcd_state::Reader;

/// How soon a waiting stream notices that its limit was changed or deleted.
const RECHECK: Duration = Duration::from_millis(250);

/// The limits of a client's user and certificate. A request has to be within both.
pub(crate) struct Limited {
    pub(super) subjects: [Option<Arc<Subject>>; 2],
    pub(super) reader: Reader,
}

impl Limited {
    /// Waits until a request of `bytes` is within the rates, or refuses it at once if that takes
    /// longer than `max_wait`. Calls `exceeded` if it is over a limit, also one that only logs.
    pub(crate) async fn admit(
        &self,
        bytes: usize,
        max_wait: Option<Duration>,
        exceeded: impl FnOnce(),
    ) -> Result<(), Status> {
        let now = Instant::now();
        let mut reserved = Vec::new();
        let mut is_over = false;
        for subject in self.subjects.iter().flatten() {
            let log_only = subject.limit.log_only;
            let max_wait = if log_only { max_wait.or(Some(MAX_WAIT)) } else { max_wait };
            let reservation = subject.limiter.reserve(bytes, max_wait, now);
            let is_within = reservation.as_ref().is_some_and(|own| own.delay.is_zero());
            is_over |= !is_within;
            if log_only && !is_within {
                subject.report(Action::Logged);
            } else if reservation.is_none() {
                subject.report(Action::Refused);
                exceeded();
                return Err(subject.refusal());
            }
            reserved.extend(reservation.map(|reservation| (subject, reservation)));
        }
        if is_over {
            exceeded();
        }
        for (subject, reservation) in &reserved {
            if !subject.limit.log_only && !reservation.delay.is_zero() {
                self.slow(subject, now + reservation.delay).await;
            }
        }
        reserved.into_iter().for_each(|(_, reservation)| reservation.spend());
        Ok(())
    }

    /// Counts the bytes of a response, and returns for each limit when its debt is paid.
    pub(crate) fn charge(&self, bytes: usize) -> [Option<Instant>; 2] {
        let now = Instant::now();
        self.subjects.each_ref().map(|subject| {
            let delay = subject.as_ref()?.limiter.charge(bytes, now);
            (!delay.is_zero()).then(|| now + delay)
        })
    }

    async fn pause(self, ends: [Option<Instant>; 2]) {
        for (subject, end) in self.subjects.iter().zip(ends) {
            let Some((subject, end)) = subject.as_ref().zip(end) else { continue };
            if end <= Instant::now() {
                continue;
            }
            if subject.limit.log_only {
                subject.report(Action::Logged);
            } else {
                self.slow(subject, end).await;
            }
        }
    }

    /// Waits until `end`, or until the limit is changed or deleted.
    async fn slow(&self, subject: &Subject, end: Instant) {
        subject.report(Action::Slowed);
        let is_current = || subject.limit_in(&self.reader.limits()) == Some(&subject.limit);
        while Instant::now() < end && is_current() {
            sleep_until(end.min(Instant::now() + RECHECK)).await;
        }
    }
}

/// Holds back the next message of a stream until the debt of the one before it is paid.
#[derive(Default)]
pub(crate) struct Pacer(Option<BoxFuture<'static, ()>>);

impl Pacer {
    pub(crate) fn sent(&mut self, limited: Limited, bytes: usize) {
        let ends = limited.charge(bytes);
        if ends.iter().any(Option::is_some) {
            self.0 = Some(Box::pin(limited.pause(ends)));
        }
    }

    pub(crate) fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.0 {
            ready!(pause.as_mut().poll(context));
            self.0 = None;
        }
        Poll::Ready(())
    }
}
