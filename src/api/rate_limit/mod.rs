//! Enforces the rate limits of users and certificate names.
//!
//! The limits are replicated state; the buckets are this member's alone, and start full whenever a
//! limit is set or changed. Which requests are exempt is up to each API.
//!
//! Shared buckets would make requests wait for other members.

mod bucket;
mod limited;
mod limiter;
mod subject;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

pub(crate) use bucket::Bucket;
pub(crate) use limited::{Limited, Pacer};
pub(crate) use limiter::MAX_WAIT;
use subject::{Kind, Subject};

use etcd_base::telemetry::metrics::{IntCounterVec, Registry};
use etcd_net::transport::ClientIdentity;
use etcd_proto::load::subject::Kind as Named;
use etcd_state::Reader;
use etcd_state::auth::ROOT;
use etcd_state::limits::Limits;

pub struct RateLimits {
    reader: Reader,
    table: RwLock<Table>,
    exceeded: IntCounterVec,
}

#[derive(Default)]
struct Table {
    /// The limits that the table was made from.
    source: Option<Arc<Limits>>,
    users: HashMap<String, Arc<Subject>>,
    certificates: HashMap<String, Arc<Subject>>,
}

impl RateLimits {
    pub fn new(reader: Reader, registry: &Registry) -> Self {
        let exceeded = registry.counter_vec(
            "etcd_rs_limit_rate_exceeded_total",
            "Requests and stream messages that exceeded a rate limit, by the action taken.",
            &["kind", "name", "action"],
        );
        Self { reader, table: RwLock::default(), exceeded }
    }

    /// The limits of a client; `None` if it has none. `client` is called only if someone has one.
    pub(crate) fn of(&self, client: impl FnOnce() -> ClientIdentity) -> Option<Limited> {
        if !self.reader.has_rates() {
            return None;
        }
        let client = client();
        // A stream may have been opened before auth was disabled.
        let user = if self.reader.is_auth_enabled() { client.user() } else { "" };
        if user == ROOT {
            return None;
        }
        self.refresh();
        let table = self.table.read();
        let subjects = [table.users.get(user), table.certificates.get(client.certificate())];
        subjects.iter().any(Option::is_some).then(|| Limited {
            subjects: subjects.map(Option::<&Arc<Subject>>::cloned),
            reader: self.reader.clone(),
        })
    }

    /// Follows the replicated limits. Those that are unchanged keep their buckets.
    pub(crate) fn refresh(&self) {
        let limits = self.reader.limits();
        if self.table.read().source.as_ref().is_some_and(|source| Arc::ptr_eq(source, &limits)) {
            return;
        }
        let mut table = self.table.write();
        // Another thread may have entered newer limits meanwhile.
        let limits = self.reader.limits();
        let Table { source, users, certificates } = &mut *table;
        for subjects in [&mut *users, &mut *certificates] {
            subjects.retain(|_, subject| {
                let limit = subject.limit_in(&limits);
                if limit.is_none() {
                    subject.remove_series(&self.exceeded);
                }
                limit == Some(&subject.limit)
            });
        }
        for limit in limits.iter() {
            let (subjects, kind, name) =
                match limit.subject.as_ref().and_then(|subject| subject.kind.as_ref()) {
                    Some(Named::User(name)) => (&mut *users, Kind::User, name),
                    Some(Named::Certificate(name)) => (&mut *certificates, Kind::Certificate, name),
                    Some(Named::Prefix(_)) | None => continue,
                };
            let new = || Arc::new(Subject::new(kind, name, limit, &self.exceeded));
            subjects.entry(name.clone()).or_insert_with(new);
        }
        *source = Some(limits);
    }
}
