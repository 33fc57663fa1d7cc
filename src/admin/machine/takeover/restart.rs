//! Restarts a member with the package's unit, and says what is left to do in its cluster.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::old_member::loss_by_restarting;
use super::old_member::process_with;
use super::saved::Saved;
use super::turn::Turn;
use super::{contradiction, new_unit, warn_of_old_ca};
use crate::cert::context::Context;
use crate::cert::context::{self, root_key_advice};
use crate::error::CommandError;
use crate::machine::plan::facts;
use crate::machine::request::Request;
use crate::machine::run::examined;
use crate::machine::systemctl;
use crate::machine::takeover::overview::Overview;
use crate::machine::voters::Voters;
use crate::report::Report;
use etcd_cluster::startup::{peer_credentials, progress_at};
use etcd_config::Config;
use etcd_pki::certs::Layout;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const START_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a member that responds gets to find a quorum, if there was none before.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
const WAY_BACK: &str = "To return to the member's old unit, run `etcd cert transition abort`.";

pub(crate) struct Restart {
    /// From the commit on, the configuration under the package's unit.
    config: Config,
    /// As they were before the restart.
    voters: Option<Voters>,
    turn: Option<Turn>,
    has_stopped: bool,
}

impl Restart {
    pub(crate) fn new(config: Config, voters: Option<Voters>) -> Self {
        Self { config, voters, turn: None, has_stopped: false }
    }

    /// For a member whose files have been exchanged.
    pub(crate) fn examine(
        request: &Request,
        context: &Context,
    ) -> Result<(Self, facts::Restart), CommandError> {
        warn_of_old_ca(request, "on a member that has been taken over");
        let config = new_unit(context)?.load().map_err(CommandError::Ended)?.config;
        let voters = Voters::around(&config)?;
        let restart = Self::new(config, voters);
        let Self { config, voters, .. } = &restart;
        let facts = facts::Restart {
            is_needed: restart.is_needed()?,
            loss_of_quorum: loss_by_restarting(config, voters.as_ref(), context.seconds()),
            contradiction: contradiction::find(config, request),
        };
        Ok((restart, facts))
    }

    pub(crate) fn await_turn(
        &mut self,
        layout: &Layout,
        is_loss_accepted: bool,
        context: &Context,
    ) -> Result<(), CommandError> {
        let turn = self.turn.insert(Turn::wait(&self.config, layout, is_loss_accepted, context)?);
        self.voters = turn.voters.take();
        Ok(())
    }

    pub(crate) fn commit(&mut self, context: &Context) -> Result<(), CommandError> {
        examined(Saved::read()?)?.commit()?;
        self.config = new_unit(context)?.load().map_err(CommandError::Ended)?.config;
        Ok(())
    }

    /// Whether the member is stopped, or is still the old process.
    fn is_needed(&self) -> Result<bool, CommandError> {
        let credentials = peer_credentials(&self.config)?;
        let urls = &self.config.member.initial_advertise_peer_urls;
        let progress = context::block_on(progress_at(&self.config, credentials.as_ref(), urls))?;
        Ok(!matches!(progress, Ok(Some(_))))
    }

    pub(crate) fn start(&self, layout: &Layout, report: &mut Report) -> Result<(), CommandError> {
        report.set("changed", self.has_stopped.into());
        systemctl::start()?;
        let waited = match self.voters.as_ref().is_some_and(Voters::has_majority) {
            true => systemctl::await_voter(START_TIMEOUT).map(Some),
            false => self.await_response(),
        };
        match waited.map_err(|error| error.after(WAY_BACK))? {
            Some(line) => {
                report.say(line);
                // The backups of an aborted transition have other CAs.
                if self.has_stopped {
                    systemctl::start_backup();
                } else {
                    systemctl::retry_first_backup();
                }
            }
            None => report.say("etcd.service is running, and votes once a majority of the members has been taken over"),
        }
        report.set("transition", "open".into());
        let overview = Overview::take(&self.config)?;
        overview.stale_files().into_iter().for_each(|problem| report.warn(problem));
        let mut next = overview.next_steps();
        next.extend(root_key_advice(layout));
        report.next(&next);
        Ok(())
    }

    pub(crate) fn stop_old(&mut self) -> Result<(), CommandError> {
        self.has_stopped = true;
        if let Some(unit) = examined(Saved::read()?)?.other_unit() {
            systemctl::run("systemctl", &["stop", unit])?;
        }
        systemctl::stop()?;
        let process = || process_with(&self.config.member.data_dir);
        let Some(id) = process() else { return Ok(()) };
        // The process may have ended meanwhile.
        let _ = Pid::from_raw(id.cast_signed()).map(|id| kill_process(id, Signal::TERM));
        let deadline = Instant::now() + STOP_TIMEOUT;
        while let Some(id) = process() {
            if Instant::now() >= deadline {
                return Err(CommandError::Failed(format!(
                    "process {id} still runs the member; stop it for good, and repeat the command"
                )));
            }
            context::block_on(async { tokio::time::sleep(POLL_INTERVAL).await })?;
        }
        Ok(())
    }

    /// Waits for a member that may find no quorum. Returns the line to print if it has found one.
    fn await_response(&self) -> Result<Option<String>, CommandError> {
        let deadline = Instant::now() + START_TIMEOUT;
        while self.is_needed()? {
            if systemctl::wait_until_voter(POLL_INTERVAL)?.is_ok() || Instant::now() >= deadline {
                return systemctl::await_voter(POLL_INTERVAL).map(Some);
            }
        }
        let status = systemctl::wait_until_voter(NO_QUORUM_TIMEOUT)?;
        Ok(status.ok().map(|status| format!("etcd.service is {status}")))
    }
}
