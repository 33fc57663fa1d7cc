//! The first machine of a prepared cluster. Its token cannot say whether the cluster was bootstrapped
//! before, so the CA keys stay in the token until all other machines wait without data.

use std::time::Duration;

use super::Member;
use super::prepared::check_expiry;
use crate::cert::context;
use crate::cert::machine_set::{self, Options};
use crate::error::CommandError;
use crate::machine::joined::{how_to_rejoin, responding};
use crate::machine::run::examined;
use crate::machine::settings::{INITIAL_CLUSTER, INITIAL_STATE, NEAR_QUOTA};
use crate::machine::waiting::Waiting;
use etcd_base::tasks::Supervisor;
use etcd_base::types::clock::unix_time;
use etcd_pki::certs::{Layout, Pki};
use etcd_pki::issuer::{FirstToken, IssuerAddress, RollCall, Token};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

impl Member<'_> {
    pub(super) fn call_the_roll(&self) -> Result<(), CommandError> {
        let token = examined(self.first_token.as_ref())?;
        let first = examined(FirstToken::of(token))?;
        context::block_on(async {
            let supervisor = Supervisor::new();
            let outcome = self.await_others(token, first, &supervisor).await;
            supervisor.shutdown(SHUTDOWN_TIMEOUT).await;
            outcome
        })?
    }

    /// Installs the CAs, creates the certificates, and makes the settings those of a new cluster.
    pub(super) fn bootstrap(&mut self) -> Result<(), CommandError> {
        let token = examined(self.first_token.as_ref())?;
        let first = examined(FirstToken::of(token))?;
        let options = Options { issuers: token.issuers.clone(), ..Options::default() };
        let now = unix_time();
        self.files.extend(first.install(&self.machine.layout, now)?);
        let config = self.wanted()?;
        let mut pki = Pki::open(Layout::of(self.machine.layout.dir()), now)?;
        pki.set_key_type(self.request.key_type);
        let made = machine_set::make(&pki, &config, &options, true, &mut self.report)?;
        self.files.extend(made);
        machine_set::mark_as_member(&pki, &config)?;

        let urls = config.member.initial_advertise_peer_urls.iter();
        let alone: Vec<String> = urls.map(|url| format!("{}={url}", token.name)).collect();
        self.settings.set(INITIAL_CLUSTER, alone.join(","));
        self.settings.set(INITIAL_STATE, "new");
        if !self.machine.sets(NEAR_QUOTA)? {
            self.settings.set(NEAR_QUOTA, "true");
        }
        self.lines.push(
            "None of the machines listed in `etcd prepare` has data, so this machine is \
             bootstrapping the cluster."
                .to_owned(),
        );
        if !self.machine.is_service {
            self.lines.push(
                "The other machines are waiting for etcd and the issuer (`etcd cert serve`) to \
                 start here."
                    .to_owned(),
            );
        }
        Ok(())
    }

    async fn await_others(
        &self,
        token: &Token,
        first: FirstToken<'_>,
        supervisor: &Supervisor,
    ) -> Result<(), CommandError> {
        let layout = &self.machine.layout;
        let roll_call = RollCall::start(first, layout, supervisor).await.map_err(|error| {
            CommandError::Failed(format!("cannot listen for the other machines: {error}"))
        })?;
        let mut waiting = Waiting::begin("the other machines", self.request.timeout);
        loop {
            check_no_cluster(token, first, layout).await?;
            check_expiry(token, layout)?;
            let absent = roll_call.absent().join(", ");
            if absent.is_empty() {
                return Ok(());
            }
            if !waiting.pause(&absent).await {
                return Err(CommandError::Failed(format!(
                    "no cluster was bootstrapped, because {absent} did not connect within {:?}. \
                     For a new cluster, repeat the command on all machines together, with the \
                     issuer's port open. If the cluster has existed before, start its other \
                     members, {}",
                    waiting.timeout,
                    how_to_rejoin(&token.name, layout)
                )));
            }
        }
    }
}

/// Fails if another machine issues with these CAs, which it can only have got as a member.
pub(super) async fn check_no_cluster(
    token: &Token,
    first: FirstToken<'_>,
    layout: &Layout,
) -> Result<(), CommandError> {
    let others = IssuerAddress { issuers: first.other_issuers(), ..IssuerAddress::of(token) };
    match responding(&others).await.first() {
        None => Ok(()),
        Some((url, _)) => Err(CommandError::NeedsToken(format!(
            "the cluster exists already (its certificate issuer at {url} responds), but this \
             token can only bootstrap a new cluster. To add this machine to the existing \
             cluster, {}",
            how_to_rejoin(&token.name, layout)
        ))),
    }
}
