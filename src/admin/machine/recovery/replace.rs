//! Stops the member, and gives it the recovered store.

use std::path::PathBuf;

use super::{Recovery, consent, failed};
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::machine::systemctl;
use crate::report::Report;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_cluster::startup::{self, Identity};
use etcd_command::guard::Harm;
use etcd_consensus::{Founding, Member};
use etcd_lifecycle::RecoveryPlan;
use etcd_lifecycle::history::HistoryId;
use etcd_net::transport::random;
use etcd_snapshot::recovery;
use etcd_storage::new_data_dir::NewDataDir;

impl Recovery {
    /// Comes before the second look at the cluster, because the other members accept only a
    /// certificate that has the caller's address.
    pub(super) fn take_new_address(
        &mut self,
        context: &Context,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        let Some(new) = &self.new_address else { return Ok(()) };
        new.apply(&self.machine, context, report)?;
        self.credentials = startup::peer_credentials(&self.config)?;
        Ok(())
    }

    /// Stops the member and gives it the new store. After a failure the member runs as before, if it
    /// can. Returns the plan that was carried out.
    pub(super) fn replace_store(
        &mut self,
        shown: RecoveryPlan,
        accepted: &[Harm],
        context: &Context,
        report: &mut Report,
    ) -> Result<RecoveryPlan, CommandError> {
        let was_started = self.machine.is_managed() && systemctl::is_started();
        if !shown.is_done {
            if !self.machine.is_managed() {
                self.check_is_stopped()?;
            }
            self.dir.begin().map_err(|error| self.space.explain(&error))?;
            eprintln!("Recovering. If this is interrupted, repeat the command.");
        }
        // This also ends the restarts of a service that fails.
        if self.machine.is_managed() && !(shown.is_done && systemctl::is_active()) {
            systemctl::stop()?;
        }
        report.set("changed", (!shown.is_done).into());
        let replaced = if shown.is_done {
            Ok((self.dir.exchange()?, shown))
        } else {
            self.build(&shown, accepted, context, report)
        };
        if replaced.is_err() && was_started {
            systemctl::start()?;
        }
        let (kept, plan) = replaced?;
        if let Some(kept) = kept.map(|path| path.display().to_string()) {
            // The start may still fail, and the report would not be printed.
            eprintln!(
                "The data from before the recovery is in {kept}; delete it when you no \
                longer need it."
            );
            report.set("kept", kept.into());
        }
        Ok(plan)
    }

    fn check_is_stopped(&self) -> Result<(), CommandError> {
        let runs = "the member is running outside etcd.service; stop it, and repeat the command";
        self.dir.check_is_stopped().map_err(|_| failed(&runs))
    }

    fn build(
        &mut self,
        shown: &RecoveryPlan,
        accepted: &[Harm],
        context: &Context,
        report: &mut Report,
    ) -> Result<(Option<PathBuf>, RecoveryPlan), CommandError> {
        self.check_is_stopped()?;
        // Members may have returned while the prompt waited.
        let (facts, mut plan) = self.examine()?;
        consent::check_again(consent::losses(self, &facts, &plan)?, accepted)?;
        plan.highest = plan.highest.highest(shown.highest);
        let fingerprint = self.fingerprint();
        // With this setting, a reboot during the exchange would start the former store.
        if self.config.cluster.force_new {
            self.switch_off("force-new-cluster", report);
        }
        // Taking the store's copy frees its space if a backup is used.
        let stored = self.stored.take();
        let data = self.backup.take().or(stored).ok_or_else(|| self.no_data())?;
        let number = || random::<8>().map(u64::from_le_bytes);
        let identity = match plan.identity {
            Some(identity) => identity,
            None => {
                self.dir.forbid_empty_start()?;
                Identity { member: MemberId(number()?), cluster: ClusterId(number()?) }
            }
        };
        let own = &self.config.member;
        let peer_urls = own.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
        let member =
            Member { id: identity.member, name: own.name.clone(), peer_urls, is_learner: false };
        let founding = Founding { identity, members: vec![member] };
        let history = HistoryId(number()?);
        let bump = self.request.bump.saturating_add(plan.highest.revision - data.position.revision);
        let target = self.dir.scratch().join("new");
        let owner = self.dir.as_owner()?;
        let new = NewDataDir::begin_with(&target, None, &self.keys)
            .map_err(|error| self.space.explain(&error))?;
        let revision = recovery::build(&data.contents, &plan, founding, history, bump, new)
            .map_err(|error| self.space.explain(&error))?;
        drop(owner);
        self.trust.apply(&mut self.machine, context, report)?;
        let kept = self.dir.install(&target, history, &fingerprint)?;
        report.say(format!(
            "Recovered the data of revision {}; the cluster continues from revision {revision}.",
            data.position.revision
        ));
        report.set("revision", revision.into());
        Ok((kept, plan))
    }
}
