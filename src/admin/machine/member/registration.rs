//! Has the issuer add this machine to the member list.

use std::time::Duration;

use super::policy::Before;
use super::repair::check_stopped;
use super::{DEFAULT_TIMEOUT, Member};
use crate::cert::context;
use crate::commands::flags::NOW;
use crate::commands::join::{FORCE, TIMEOUT};
use crate::error::CommandError;
use crate::machine::settings::{INITIAL_CLUSTER, INITIAL_STATE};
use crate::machine::systemctl;
use crate::machine::waiting::Waiting;
use etcd_config::Policy;
use etcd_pki::issuer::{EnrolClient, IssuerAddress, IssuerError, Token};

pub(super) const ADMISSION: &str = "the cluster to admit this member";

pub(super) fn not_admitted(timeout: Duration, why: &str) -> CommandError {
    CommandError::Failed(format!(
        "the cluster did not admit this member within {timeout:?}: {why}; repeat the command \
         with a longer --timeout"
    ))
}

impl Member<'_> {
    pub(super) fn await_voter(&mut self, timeout: Duration) -> Result<(), CommandError> {
        self.lines.push(systemctl::await_voter(timeout)?);
        if self.args.on(&FORCE) {
            systemctl::start_backup();
        }
        Ok(())
    }

    /// A machine gives up its own cluster only once the other one has admitted it.
    pub(super) fn register_before_leaving(&self, token: &Token) -> Result<String, CommandError> {
        if !self.machine.is_managed() {
            check_stopped(&self.present)?;
        }
        self.register(token).inspect_err(|_| {
            eprintln!(
                "this machine keeps its data and its certificates; the join can be repeated with \
                 the same token"
            );
        })
    }

    /// Has the issuer add the member as a learner, retrying until the timeout. Returns the value
    /// of `initial-cluster`.
    pub(super) fn register(&self, token: &Token) -> Result<String, CommandError> {
        let client = EnrolClient::of(&IssuerAddress::of(token));
        let peer_urls = self.wanted()?.member.initial_advertise_peer_urls;
        let mut waiting = Waiting::begin(ADMISSION, self.args)?;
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

    /// Joins with the new certificates. `admitted` is the result of an earlier registration, and
    /// `policy` is what the issuer has sent, unless that is adopted already.
    pub(super) fn join_as_learner(
        &mut self,
        token: &Token,
        admitted: Option<String>,
        policy: Option<&Policy>,
    ) -> Result<(), CommandError> {
        // Should the join break off, a start must not bootstrap a cluster with these certificates.
        self.settings.set(INITIAL_STATE, "existing");
        self.write_settings()?;
        let register = || -> Result<String, CommandError> {
            if let Some(policy) = policy {
                self.adopt_policy(token, policy, Before::Registering)?;
                self.write_settings()?;
            }
            self.register(token)
        };
        let registered = admitted.map_or_else(register, Ok);
        let initial_cluster = registered.inspect_err(|_| {
            eprintln!(
                "the join is unfinished; repeat `etcd join` before you start the member. The new \
                 keys and certificates stay in {}; delete them if you no longer want this \
                 machine to join",
                self.machine.layout.dir().display()
            );
        })?;
        self.begin_as_learner(initial_cluster)
    }

    pub(super) fn begin_as_learner(&mut self, initial_cluster: String) -> Result<(), CommandError> {
        self.settings.set(INITIAL_CLUSTER, initial_cluster);
        self.settings.set(INITIAL_STATE, "existing");
        self.forget_membership()?;
        self.write_settings()?;
        if self.args.on(&NOW) {
            systemctl::stop()?;
            systemctl::start()?;
            let timeout = self.args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
            self.await_voter(timeout)?;
        }
        Ok(())
    }
}
