//! How a machine with a token learns the cluster's policy, and takes it over before it gets data.

use super::Member;
use super::registration::{ADMISSION, not_admitted};
use crate::cert::context;
use crate::commands::args::Args;
use crate::commands::join::ENCRYPTION_KEY;
use crate::error::CommandError;
use crate::machine::master_key;
use crate::machine::policy::Adoption;
use crate::machine::settings::NEAR_QUOTA;
use crate::machine::waiting::{RETRY_INTERVAL, Waiting};
use etcd_cluster::startup::{peer_credentials, standings, stored_identity};
use etcd_command::guard::{GuardError, Harm, Plan};
use etcd_config::policy::Item;
use etcd_config::{KeySource, Policy};
use etcd_lifecycle::Repair;
use etcd_pki::certs::Layout;
use etcd_pki::issuer::{Cluster, EnrolClient, IssuerAddress, IssuerError, Token};

/// How often the policy is requested where the command does not wait for the cluster.
const ATTEMPTS: u32 = 3;

/// The step that follows the adoption.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Before {
    /// The machine still has the certificates of its former cluster, so it can call only the issuer.
    Leaving,
    Registering,
    Repairing,
}

/// Without a token, `--encryption-key` is one of the server's flags, even if it is the only one.
pub(super) fn server_flags(args: &Args) -> Vec<String> {
    match (args.server_flags(), args.get(&ENCRYPTION_KEY)) {
        (flags, Some(key)) if flags.is_empty() => vec![format!("--encryption-key={key}")],
        (flags, _) => flags,
    }
}

impl Member<'_> {
    /// Checks the master key that the member is to have, and adds it to the settings.
    pub(super) fn choose_master_key(&mut self) -> Result<(), CommandError> {
        let given = KeySource::parse_current(self.args.get(&ENCRYPTION_KEY).unwrap_or_default());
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

    /// Whether the member would store plaintext without consent.
    pub(super) fn lacks_master_key(&self) -> Result<bool, CommandError> {
        let is_accepted = self.args.consent()?.accepted.contains(&Harm::Encryption);
        Ok(!is_accepted && self.wanted()?.encryption.key.is_none())
    }

    /// Whether a repair would replace the store, as for damage, of which the issuer knows nothing.
    pub(super) fn needs_new_store(&self) -> Result<bool, CommandError> {
        Ok(matches!(self.diagnose(&self.wanted()?)?, Repair::Rejoin { .. }))
    }

    /// `sent` is what the issuer has sent with the certificates.
    pub(super) fn adopt_policy(
        &mut self,
        token: &Token,
        sent: &Policy,
        before: Before,
    ) -> Result<(), CommandError> {
        let mut policy = sent.clone();
        if policy.is_encrypted().is_none() {
            policy = self.request_policy(token, before)?.merge(policy);
        }
        self.guard_plaintext(&policy, before)?;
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
        Ok(())
    }

    fn guard_plaintext(&mut self, policy: &Policy, before: Before) -> Result<(), CommandError> {
        let wanted = self.wanted()?;
        if wanted.encryption.key.is_some() {
            return Ok(());
        }
        if policy.is_encrypted().is_none() && before == Before::Repairing {
            // Neither a key nor consent helps if no repair is possible.
            self.diagnose(&wanted)?;
        }
        let mut plan = Plan::default();
        let why_unknown = "no member has reported its encryption setting: start the members";
        master_key::require(policy, why_unknown, &self.machine, &mut plan);
        let decision = plan.decide(&self.args.consent()?);
        if decision.is_err() && before == Before::Repairing && !self.machine.file.exists() {
            // Without settings, a start would bootstrap a cluster with the new certificates.
            self.write_settings()?;
        }
        match decision {
            Ok(_) => Ok(()),
            Err(GuardError::Refused(text)) => Err(CommandError::Failed(format!(
                "the member list was not changed, because the command risks a loss that you have not accepted.\n\
                 {text} The token stays valid for this machine."
            ))),
            Err(error) => Err(error.into()),
        }
    }

    /// Empty if neither the issuer nor a member reports it.
    fn request_policy(&self, token: &Token, before: Before) -> Result<Policy, CommandError> {
        let client = EnrolClient::of(&IssuerAddress::of(token));
        let mut waiting = Waiting::begin(ADMISSION, self.args)?;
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
