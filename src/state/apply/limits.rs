//! Applies changes of limits, and holds writes to the quotas of their prefixes.

use std::sync::Arc;

use super::Apply;
use crate::auth::ROOT;
use crate::error::ApplyError;
use crate::limits::{self, Write};
use crate::response::Response;
use etcd_proto::load::{Limit, Subject};

impl Apply<'_> {
    pub(super) fn limit_set(&mut self, limit: &Limit) -> Result<Response, ApplyError> {
        Arc::make_mut(&mut self.tables.limits).set(limit, self.changes)?;
        Ok(Response::Done)
    }

    pub(super) fn limit_delete(&mut self, subject: &Subject) -> Result<Response, ApplyError> {
        let subject = limits::check_subject(Some(subject))?;
        let deleted = Arc::make_mut(&mut self.tables.limits).delete(subject, self.changes);
        Ok(Response::LimitDelete { deleted })
    }

    pub(super) fn has_quotas(&self) -> bool {
        !self.tables.limits.quotas().is_empty()
    }

    /// Rejects writes that exceed an enforced quota. The outcome gets the innermost such quota, or
    /// else all that only log.
    pub(super) fn check_quotas(&mut self, writes: &[Write<'_>]) -> Result<(), ApplyError> {
        let tables = &*self.tables;
        let exceeded = limits::exceeded(tables.limits.quotas(), tables.writer.view().root, writes);
        // The role root is not exempt, since kube-apiserver needs it. Nor are members, which propose
        // the writes of API version 2 for their clients.
        if exceeded.is_empty() || (tables.auth.is_enabled() && self.request.user == ROOT) {
            return Ok(());
        }
        if let Some(enforced) = exceeded.iter().rfind(|quota| !quota.log_only) {
            self.exceeded = vec![enforced.clone()];
            return Err(ApplyError::PrefixQuota);
        }
        self.exceeded = exceeded;
        Ok(())
    }
}
