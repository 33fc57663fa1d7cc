//! How a machine with a token learns the cluster's policy, and takes it over before it gets data.

use super::Member;
use super::registration::{ADMISSION, not_admitted};
use crate::cert::context;
use crate::error::CommandError;
use crate::machine::master_key;
use crate::machine::plan::facts::Before;
use crate::machine::policy::Adoption;
use crate::machine::run::examined;
use crate::machine::settings::NEAR_QUOTA;
use crate::machine::waiting::{RETRY_INTERVAL, Waiting};
use etcd_cluster::startup::{peer_credentials, standings, stored_identity};
use etcd_command::guard::Plan;
use etcd_config::policy::Item;
use etcd_config::{KeySource, Policy};
use etcd_pki::certs::Layout;
use etcd_pki::issuer::{Cluster, EnrolClient, IssuerAddress, IssuerError, Token};

/// How often the policy is requested where the command does not wait for the cluster.
const ATTEMPTS: u32 = 3;

impl Member<'_> {
    /// Checks the master key that the member is to have, and adds it to the settings.
    pub(super) fn choose_master_key(&mut self) -> Result<(), CommandError> {
        let given =
            KeySource::parse_current(self.request.encryption_key.as_deref().unwrap_or_default());
        let given = given.map_err(CommandError::Usage)?;
        let has_store = self.machine.is_set_up() && stored_identity(&self.present).is_some();
        let own = self.present.encryption.key.clone().map(|key| match key {
            KeySource::File(path) => KeySource::File(self.machine.installation.absolute(&path)),
            other => other,
        });
        let Some(source) = given.or(own.clone().filter(|_| !has_store)) else { return Ok(()) };
        let value = master_key::usable(&source, &self.machine)?;
        match own.map(|own| own.to_string()) {
            Some(own) if has_store && own != value => {
                return Err(CommandError::Usage(format!(
                    "this machine's store is already encrypted with the master key {own}; leave \
                     --encryption-key out"
                )));
            }
            // Without a unit, the key may be in a variable that only this shell has.
            Some(own) if own == value && (has_store || self.machine.is_service) => {}
            _ => self.settings.set(Item::MasterKey.name(), value),
        }
        Ok(())
    }

    /// Gives the settings the policy. Returns why the member may lack a master key that it needs.
    pub(super) fn adopt_policy(
        &mut self,
        token: &Token,
        before: Before,
    ) -> Result<Option<String>, CommandError> {
        let mut policy = examined(self.enrolment.as_ref())?.enrolled.policy.clone();
        if policy.is_encrypted().is_none() {
            policy = self.request_policy(token, before)?.merge(policy);
        }
        let mut plan = Plan::default();
        if self.wanted()?.encryption.key.is_none() {
            let why_unknown = "no member has reported its encryption setting: start the members";
            master_key::require(&policy, why_unknown, &self.machine, &mut plan);
        }
        if policy.get(Item::Quota).is_none() {
            self.report.warn(
                "no member has reported the cluster's settings for audit, quota and compaction; \
                 compare `etcd config show` here and on another member",
            );
        }
        // Bootstrapping has set this one, and not the operator.
        if before == Before::Leaving || !self.machine.sets(NEAR_QUOTA)? {
            self.settings.set(NEAR_QUOTA, policy.get(Item::NearQuota).unwrap_or("false"));
            policy.set(Item::NearQuota, &self.present.compaction.near_quota.to_string());
        }
        let adoption = Adoption::of(&policy, &self.machine)?;
        adoption.add_to(&mut self.settings);
        self.wanted()?;
        self.lines.extend(adoption.changes().map(|it| format!("Set {it} to match the cluster.")));
        self.adoption = Some(adoption);
        Ok(plan.harms.pop().map(|(_, cause)| cause))
    }

    /// Empty if neither the issuer nor a member reports it.
    fn request_policy(&self, token: &Token, before: Before) -> Result<Policy, CommandError> {
        let client = EnrolClient::of(&IssuerAddress::of(token));
        let mut waiting = Waiting::begin(ADMISSION, self.request.timeout);
        let mut attempts = 0;
        loop {
            match context::block_on(client.policy(token))? {
                Ok(policy) => return Ok(policy),
                Err(IssuerError::Later(why)) if before != Before::Repairing => {
                    if !context::block_on(waiting.pause(&why))? {
                        return Err(not_admitted(waiting.timeout, &why));
                    }
                }
                Err(_) if before == Before::Leaving => return Ok(Policy::default()),
                // A repair does not depend on the issuer.
                Err(_) => {
                    attempts += 1;
                    let reported = self.policy_of_members()?;
                    if reported.is_some() || attempts == ATTEMPTS {
                        return Ok(reported.unwrap_or_default());
                    }
                    context::block_on(async { tokio::time::sleep(RETRY_INTERVAL).await })?;
                }
            }
        }
    }

    fn policy_of_members(&self) -> Result<Option<Policy>, CommandError> {
        let wanted = self.wanted()?;
        let credentials = peer_credentials(&wanted)?;
        let views = context::block_on(standings(&wanted, credentials.as_ref()))?;
        let responding = views.iter().filter_map(|(_, view)| {
            let member = view.members.iter().find(|member| member.id == view.member)?;
            (member.name != wanted.member.name).then(|| member.client_urls.clone())
        });
        let mut responding = responding.filter(|urls| !urls.is_empty());
        let Some(first) = responding.next() else { return Ok(None) };
        let cluster = Cluster::as_admin(&Layout::of(self.machine.layout.dir()), first);
        Ok(context::block_on(cluster.policy(responding.collect()))?.ok())
    }
}
