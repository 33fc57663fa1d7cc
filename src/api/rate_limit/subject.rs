//! A user or certificate name with a rate limit: its buckets, metrics and log lines.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;

use super::limiter::Limiter;
use crate::errors;
use etcd_base::telemetry::metrics::{IntCounter, IntCounterVec};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::go_formats::escape;
use etcd_proto::load::Limit;
use etcd_state::limits::Limits;

const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub(super) enum Kind {
    User,
    Certificate,
}

impl Kind {
    fn label(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Certificate => "certificate",
        }
    }
}

/// What became of a request or message that was over the limit.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Slowed,
    Refused,
    Logged,
}

impl Action {
    const ALL: [Self; 3] = [Self::Slowed, Self::Refused, Self::Logged];

    fn label(self) -> &'static str {
        match self {
            Self::Slowed => "slowed",
            Self::Refused => "refused",
            Self::Logged => "logged",
        }
    }
}

pub(super) struct Subject {
    kind: Kind,
    name: String,
    /// The name without control characters.
    shown: String,
    pub(super) limit: Limit,
    pub(super) limiter: Limiter,
    /// By [`Action`].
    exceeded: [IntCounter; 3],
    log: RateLimitedLog,
}

impl Subject {
    pub(super) fn new(kind: Kind, name: &str, limit: &Limit, exceeded: &IntCounterVec) -> Self {
        let shown = escape(name.as_bytes());
        let series =
            |action: Action| exceeded.with_label_values(&[kind.label(), &shown, action.label()]);
        Self {
            kind,
            name: name.to_owned(),
            exceeded: Action::ALL.map(series),
            shown,
            limit: limit.clone(),
            limiter: Limiter::new(limit, Instant::now()),
            log: RateLimitedLog::once_in(LOG_INTERVAL),
        }
    }

    /// The limit that this name has in `limits`.
    pub(super) fn limit_in<'a>(&self, limits: &'a Limits) -> Option<&'a Limit> {
        match self.kind {
            Kind::User => limits.user(&self.name),
            Kind::Certificate => limits.certificate(&self.name),
        }
    }

    pub(super) fn remove_series(&self, exceeded: &IntCounterVec) {
        for action in Action::ALL {
            // It fails only for a series that does not exist.
            let _ = exceeded.remove_label_values(&[self.kind.label(), &self.shown, action.label()]);
        }
    }

    pub(super) fn report(&self, action: Action) {
        self.exceeded[action as usize].inc();
        self.log.log(|suppressed| {
            tracing::warn!(
                kind = self.kind.label(),
                name = self.shown.as_str(),
                action = action.label(),
                suppressed,
                "client exceeds its rate limit"
            );
        });
    }

    pub(super) fn refusal(&self) -> Status {
        errors::rate_limited(self.kind.label(), &self.shown)
    }
}
