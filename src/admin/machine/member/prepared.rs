//! `etcd join` with a token of `etcd prepare`. Only a machine without data ever presents such a
//! token, which is how the first machine knows that the cluster is new.

use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};

use super::repair::check_stopped;
use super::repeated::Membership;
use super::{Member, first, spent_token};
use crate::cert::context::{self, timestamp};
use crate::commands::args::Args;
use crate::commands::flags::{NOW, SAN};
use crate::commands::join::{FORCE, member_of_others};
use crate::error::CommandError;
use crate::machine::enrolment::{Root, other_root};
use crate::machine::joined::{Joined, how_to_rejoin};
use crate::machine::settings::INITIAL_STATE;
use crate::machine::systemctl;
use crate::machine::voters::Voters;
use crate::machine::waiting::Waiting;
use crate::report::Report;
use etcd_base::types::clock::unix_time;
use etcd_cluster::startup::is_sole_member;
use etcd_command::guard::{DRY_RUN, Plan};
use etcd_config::{Config, awaited_recovery_file};
use etcd_installation::CertTask;
use etcd_pki::certs::{ADMIN, Layout, Purpose, Side, remove_file, set_cas_aside};
use etcd_pki::issuer::{FirstToken, Token};
use etcd_proto::enrol::Preparation;
use etcd_storage::datadir::may_hold_data;

impl Member<'_> {
    pub(super) fn join_prepared(
        self,
        token: &Token,
        prepared: &Preparation,
    ) -> Result<Report, CommandError> {
        let args = self.args;
        let context = self.context;
        let layout = self.machine.layout.clone();
        if !args.list(&SAN).is_empty() {
            return Err(CommandError::Usage(format!(
                "a token from `etcd prepare` allows no additional host names, so leave --san \
                 out; once the cluster runs, `{}` adds a name to all members",
                CertTask::AddSharedName.command(layout.dir())
            )));
        }
        let is_known = self.is_named_by(token) || Joined::read(&layout).has(token);
        let has_data = self.has_data()?;
        let membership = is_known.then(|| self.membership()).transpose()?;
        let mut report =
            match membership.filter(|it| has_data || !matches!(it, Membership::Lacking(_))) {
                Some(membership) => self.keep(membership)?,
                None => self.enter(&spent_token::with_keys(token, &layout, context)?, prepared)?,
            };
        if args.on(&DRY_RUN) {
            return Ok(report);
        }
        if Joined::read(&layout).is_empty() {
            if args.on(&NOW) && unix_time().as_secs() < prepared.expires {
                let config = Self::plan(Some(token.clone()), args, context)?.present;
                await_voters(&config, prepared.size as usize, args)?;
            }
            Joined::add(&layout, token)?;
        }
        spent_token::remove_keys(token, args, &mut report);
        Ok(report)
    }

    /// Whether this machine has a store, or shows that it had one.
    fn has_data(&self) -> Result<bool, CommandError> {
        let member_file = self.machine.layout.member_file();
        Ok(member_file.exists()
            || awaited_recovery_file(&member_file).exists()
            || may_hold_data(&self.wanted()?.member.data_dir)
            || (self.machine.is_set_up() && may_hold_data(&self.present.member.data_dir)))
    }

    fn enter(mut self, token: &Token, prepared: &Preparation) -> Result<Report, CommandError> {
        let layout = self.machine.layout.clone();
        self.check_machine(&token.name, &prepared.address)?;
        check_expiry(token, &layout)?;
        let first = FirstToken::of(token);
        if let Some(first) = first {
            context::block_on(first::check_no_cluster(token, first, &layout))??;
        }
        self.choose_master_key()?;
        let mut plan = Plan::default();
        let leaves = self.plan_leaving(token, &mut plan)?;
        self.plan_settings(&mut plan)?;
        plan.change(if first.is_some() {
            "bootstrap the cluster, once all other machines are waiting and have no data"
        } else {
            "use the token to get certificates, and add this machine to its cluster"
        });
        if let Some(preview) = self.args.guard(&plan)? {
            return Ok(preview);
        }
        if self.machine.is_managed() {
            systemctl::stop()?;
        }
        // From here on, neither a reboot nor a start by hand bootstraps a cluster.
        self.settings.set(INITIAL_STATE, "existing");
        context::make_dir(&layout, layout.dir())?;
        if leaves {
            check_stopped(&self.present)?;
            self.leave()?;
            self.give_up_ca()?;
        } else {
            self.write_settings()?;
        }
        let mut member = Self::plan(Some(token.clone()), self.args, self.context)?;
        if member.has_data()? {
            return Err(member.not_new(token));
        }
        member.steps = self.steps;
        match first {
            Some(first) => member.bootstrap(token, first),
            None => member.with_token(false),
        }
    }

    /// Refuses the token of another machine.
    fn check_machine(&self, name: &str, host: &str) -> Result<(), CommandError> {
        let mut waiting = Waiting::begin("this machine's address", self.args)?;
        let is_own = || {
            let mut addresses = (host, 0).to_socket_addrs().into_iter().flatten();
            addresses.any(|address| UdpSocket::bind(address).is_ok())
        };
        // The DNS record of a new machine may come after its first boot.
        let waits = host.parse::<IpAddr>().is_err() && !self.args.on(&DRY_RUN);
        while !is_own() {
            let reason = format!(
                "the token is for {name:?} at {host}, which is not an address of this machine"
            );
            if !waits || !context::block_on(waiting.pause(&reason))? {
                return Err(CommandError::Failed(format!(
                    "{reason}; give each machine its own token"
                )));
            }
        }
        let urls = self.wanted()?.member.initial_advertise_peer_urls;
        match urls.iter().find(|url| !url.host().eq_ignore_ascii_case(host)) {
            Some(url) => Err(CommandError::Failed(format!(
                "the token is for {name:?} at {host}, and this machine has the peer URL {url}; give \
                 each machine its own token, or specify that address with --address"
            ))),
            None => Ok(()),
        }
    }

    /// Whether the machine gives up a CA or a store with which it has run alone.
    fn plan_leaving(&self, token: &Token, plan: &mut Plan) -> Result<bool, CommandError> {
        let layout = &self.machine.layout;
        let root = Root::of(token, layout);
        let has_data = self.has_data()?;
        if !has_data && matches!(root, Root::Missing | Root::Same) {
            return Ok(false);
        }
        let has_run_alone = matches!(root, Root::Other | Root::MaybeRotated)
            && member_of_others(layout).is_none()
            && is_sole_member(&self.present)?;
        if has_data && !has_run_alone {
            return Err(self.not_new(token));
        }
        let loss = self.loss_by_leaving(token)?;
        if !self.args.on(&FORCE) {
            return Err(other_root(layout, loss.as_ref().map(|loss| loss.explanation.as_str())));
        }
        plan.change("move this machine's existing CA keys and data aside");
        if let Some(loss) = loss {
            plan.harm(loss.harm, loss.explanation);
        }
        Ok(true)
    }

    fn not_new(&self, token: &Token) -> CommandError {
        CommandError::NeedsToken(format!(
            "a token from `etcd prepare` is for a new machine, but this machine has been a \
             member before and still has data in {}. To add the machine to an existing cluster, \
             {}",
            self.present.member.data_dir.display(),
            how_to_rejoin(&token.name, &self.machine.layout)
        ))
    }

    /// The root goes last, so that a repeated command completes this.
    fn give_up_ca(&mut self) -> Result<(), CommandError> {
        let layout = &self.machine.layout;
        self.steps.extend(set_cas_aside(layout, self.context.now)?);
        Joined::forget(layout)?;
        let pairs =
            [Purpose::Server, Purpose::Peer, Purpose::Client].map(|it| layout.pair(it, ADMIN));
        let leaves = pairs.into_iter().flat_map(|files| [files.certificate, files.key]);
        let cas =
            Side::ALL.into_iter().flat_map(|side| [layout.ca(side), layout.revocations(side)]);
        for path in leaves.chain(cas).chain([layout.issuer(), layout.root()]) {
            remove_file(&path)?;
        }
        Ok(())
    }
}

pub(super) fn check_expiry(token: &Token, layout: &Layout) -> Result<(), CommandError> {
    match token.prepared.as_ref().filter(|it| it.expires <= unix_time().as_secs()) {
        None => Ok(()),
        Some(prepared) => Err(CommandError::NeedsToken(format!(
            "the token expired at {}. If the cluster was never set up, run `etcd prepare` with a \
             new directory. Otherwise {}",
            timestamp(prepared.expires.cast_signed()),
            how_to_rejoin(&token.name, layout)
        ))),
    }
}

fn await_voters(config: &Config, size: usize, args: &Args) -> Result<(), CommandError> {
    let mut waiting = Waiting::begin("the other machines", args)?;
    loop {
        let count = Voters::around(config)?.map_or(0, |voters| voters.all().count());
        if count >= size {
            return Ok(());
        }
        let state = format!("{count} of the {size} prepared members vote");
        if !context::block_on(waiting.pause(&state))? {
            return Err(CommandError::Failed(format!(
                "this member has joined, but after {:?} only {state}; see the command's output on \
                 the other machines, and repeat the command on those machines",
                waiting.timeout
            )));
        }
    }
}
