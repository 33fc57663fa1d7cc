//! Has the issuer add this machine to the member list.

use std::time::Duration;

use super::Member;
use crate::cert::context;
use crate::error::CommandError;
use crate::machine::plan::Facts;
use crate::machine::plan::step::Admission;
use crate::machine::settings::INITIAL_CLUSTER;
use crate::machine::waiting::Waiting;
use etcd_pki::issuer::{EnrolClient, IssuerAddress, IssuerError, Token};

pub(super) const ADMISSION: &str = "the cluster to admit this member";

pub(super) fn not_admitted(timeout: Duration, why: &str) -> CommandError {
    CommandError::Failed(format!(
        "the cluster did not admit this member within {timeout:?}: {why}; repeat the command \
         with a longer --timeout"
    ))
}

impl Member<'_> {
    pub(super) fn register(
        &mut self,
        token: &Token,
        admission: Admission,
        facts: &Facts,
    ) -> Result<(), CommandError> {
        let initial_cluster = self.await_admission(token).inspect_err(|_| {
            if admission == Admission::BeforeLeaving {
                eprintln!(
                    "this machine keeps its data and its certificates; the join can be repeated \
                     with the same token"
                );
            }
        })?;
        if admission == Admission::AfterRemoval {
            self.lines.extend(facts.answers.diagnosis.iter().map(|found| found.repair.to_string()));
            self.has_changed = true;
        } else {
            self.settings.set(INITIAL_CLUSTER, initial_cluster);
        }
        Ok(())
    }

    /// Has the issuer add the member as a learner, retrying until the timeout. Returns the value
    /// of `initial-cluster`.
    fn await_admission(&self, token: &Token) -> Result<String, CommandError> {
        let client = EnrolClient::of(&IssuerAddress::of(token));
        let peer_urls = self.wanted()?.member.initial_advertise_peer_urls;
        let mut waiting = Waiting::begin(ADMISSION, self.request.timeout);
        context::block_on(async {
            loop {
                let why = match client.register(token, &peer_urls).await {
                    Err(IssuerError::Later(why) | IssuerError::Unreachable(why)) => why,
                    // A member that is down blocks the join, and a new machine may just be rebooting.
                    Err(IssuerError::Refused(why)) if token.prepared.is_some() => why,
                    registered => return Ok(registered?),
                };
                if !waiting.pause(&why).await {
                    return Err(not_admitted(waiting.timeout, &why));
                }
            }
        })?
    }
}
