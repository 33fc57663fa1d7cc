//! Starts the recovered member, and says how the other machines follow.

use std::time::{Duration, Instant};

use super::{Recovery, trust};
use crate::cert::context;
use crate::error::CommandError;
use crate::machine::settings::STANDBY;
use crate::machine::systemctl;
use crate::report::Report;
use etcd_base::files::Resolved;
use etcd_base::types::shell::shell_word;
use etcd_cluster::startup::Inquiry;
use etcd_installation::{Advice, CertTask, Certificates};
use etcd_lifecycle::{Contents, ListedMember, RecoveryPlan};
use etcd_storage::StorageError;

/// How long the former members get to notice the recovery.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Recovery {
    pub(super) fn start(
        &self,
        plan: &RecoveryPlan,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        if self.config.cluster.standby {
            self.switch_off(STANDBY, report);
        }
        let awaited =
            self.config.member.member_file.as_deref().map(etcd_config::awaited_recovery_file);
        if let Some(path) = awaited.filter(|path| path.exists()) {
            Resolved::remove_file(&path).map_err(StorageError::io("remove", &path))?;
        }
        let mut next = Vec::new();
        if self.machine.is_managed() {
            systemctl::start()?;
            report.say(systemctl::await_voter(self.request.timeout)?);
            if self.trust.restoration().is_some() {
                systemctl::start_backup();
            }
            let rejoin =
                Advice::Rejoin.instruction(&self.machine.as_written().for_other_machines());
            for name in context::block_on(self.still_running(plan))? {
                report.code = 1;
                report.warn(format!(
                    "{name} is still running with data from before the recovery; on that \
                     machine, immediately {rejoin}"
                ));
            }
        } else if self.trust.restoration().is_some() {
            next.push(format!("start the member:\n{}", self.machine.how_to_start()));
        } else {
            next.push(format!(
                "start this member; the former members stop when they contact it:\n{}",
                self.machine.how_to_start()
            ));
        }
        self.dir.finish()?;
        next.extend(self.advice(plan));
        report.next(&next);
        Ok(())
    }

    pub(super) fn switch_off(&self, key: &'static str, report: &mut Report) {
        match self.machine.switch_off(key) {
            Ok(()) => report.say(format!("The setting {key} is now off.")),
            Err(_) => report.warn(format!(
                "remove the setting {key} from the member's flags, variables or file"
            )),
        }
    }

    /// Waits until no member of a replaced history responds, and returns those that do.
    async fn still_running(&self, plan: &RecoveryPlan) -> Vec<String> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            let (_, survey) = Inquiry::for_recovery(
                &self.config,
                self.credentials.as_ref(),
                Contents::EMPTY,
                &plan.removed,
            )
            .await;
            let names = survey.replaced().map(|standing| standing.name()).collect::<Vec<_>>();
            if names.is_empty() || Instant::now() >= deadline {
                return names;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A token leads to its issuer's member, so that one must be told this member's new URL by hand.
    fn how_to_regain_an_issuer(&self) -> String {
        let member = &self.config.member;
        let urls = member.initial_advertise_peer_urls.iter();
        let entries: Vec<_> = urls.map(|url| format!("{}={url}", member.name)).collect();
        let entries = entries.join(",");
        let others = self.machine.as_written().for_other_machines();
        let how = match Advice::Rejoin.command(&others) {
            Some(rejoin) => {
                format!("etcd config set initial-cluster={} && {rejoin}", shell_word(&entries))
            }
            None => format!(
                "set initial-cluster to {entries}, and {}",
                Advice::Rejoin.instruction(&others)
            ),
        };
        format!("on a machine with the CA keys, which then creates the tokens:\n{how}")
    }

    fn advice(&self, plan: &RecoveryPlan) -> Vec<String> {
        let layout = &self.machine.layout;
        let dir = layout.dir();
        let installation = self.machine.as_written();
        let mut advice = Vec::new();
        let rejoins_by_itself = self.config.cluster.auto_rejoin && !self.has_moved;
        let names: Vec<String> = plan.removed.iter().map(ListedMember::label).collect();
        let names =
            if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        if self.trust.restoration().is_some() {
            advice.extend(trust::advice(&self.machine));
        } else if plan.identity.is_some() {
            let others = installation.for_other_machines();
            // A token tells a former member where this one is now.
            let (how, rejoin) = match installation.pki_dir() {
                Some(_) if self.has_moved => {
                    advice.extend((!layout.has_ca()).then(|| self.how_to_regain_an_issuer()));
                    let create = CertTask::ADD_ISSUER.command(dir);
                    advice.push(format!("for each former member, create a token:\n{create}"));
                    (", with its token", Advice::RejoinWithToken)
                }
                None if self.has_moved => {
                    (", once its --initial-cluster has this member's new peer URL", Advice::Rejoin)
                }
                _ => ("", Advice::Rejoin),
            };
            let rejoin = rejoin.command(&others).unwrap_or_else(|| rejoin.instruction(&others));
            if rejoins_by_itself {
                advice.push(format!(
                    "start the former members{names}; those that have lost their data rejoin by \
                     themselves"
                ));
                advice.push(format!("only on a former member that still has data:\n{rejoin}"));
            } else {
                advice.push(format!(
                    "on each former member that still exists{names}{how}:\n{rejoin}"
                ));
            }
        }
        // Members that rejoin by themselves need no token, and their issuer may be a service apart.
        if matches!(installation.certificates(), Certificates::Ours(_))
            && layout.issuer().exists()
            && (layout.has_ca() || !rejoins_by_itself)
        {
            if !layout.has_ca() {
                advice.push(format!(
                    "if no machine with the CA keys is left:\n{}",
                    CertTask::RecoverCas.command(dir)
                ));
            }
            let location = if layout.has_ca() { "" } else { ", on a machine that has the CA keys" };
            let create_token = CertTask::ADD_ISSUER.command(dir);
            advice.push(format!("for each new machine{location}:\n{create_token}"));
        }
        // A backup now could push out the one that the operator needs for a second attempt.
        if let Some(backup) = Advice::MakeBackup.command(&installation) {
            advice.push(format!("after you have checked the data, take a backup:\n{backup}"));
        }
        advice.push("check the result:\netcdctl doctor".to_owned());
        advice
    }
}
