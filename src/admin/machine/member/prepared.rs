//! What only a join with a token of `etcd prepare` checks and does.

use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};
use std::time::Duration;

use super::{Member, first, spent_token};
use crate::cert::context::{self, timestamp};
use crate::error::CommandError;
use crate::machine::joined::{Joined, how_to_rejoin};
use crate::machine::plan::facts::Prepared;
use crate::machine::run::examined;
use crate::machine::voters::Voters;
use crate::machine::waiting::Waiting;
use etcd_base::types::clock::unix_time;
use etcd_config::Config;
use etcd_pki::certs::{ADMIN, Layout, Purpose, Side, remove_file, set_cas_aside};
use etcd_pki::issuer::{FirstToken, Token};

impl Member<'_> {
    /// Fails unless the token is valid on this machine, and for a cluster that is yet to be set up.
    pub(super) fn check_prepared(&mut self, token: &Token) -> Result<Prepared, CommandError> {
        let layout = &self.machine.layout;
        let token = spent_token::with_keys(token, layout, self.context)?;
        self.check_machine(&token.name, &examined(token.prepared.as_ref())?.address)?;
        check_expiry(&token, layout)?;
        let Some(first) = FirstToken::of(&token) else { return Ok(Prepared { is_first: false }) };
        context::block_on(first::check_no_cluster(&token, first, layout))??;
        self.first_token = Some(token);
        Ok(Prepared { is_first: true })
    }

    pub(super) fn finish_prepared(&mut self, token: &Token) -> Result<(), CommandError> {
        let prepared = examined(token.prepared.as_ref())?;
        let layout = self.request.layout();
        if Joined::read(&layout).is_empty() {
            if self.request.now && unix_time().as_secs() < prepared.expires {
                let config = Self::examine(self.request, self.context)?.present;
                await_voters(&config, prepared.size as usize, self.request.timeout)?;
            }
            Joined::add(&layout, token)?;
        }
        let file = self.request.token_file.as_deref();
        if let Some(line) = spent_token::remove_keys(token, file, &mut self.report) {
            self.lines.push(line);
            self.has_changed = true;
        }
        Ok(())
    }

    /// Refuses the token of another machine.
    fn check_machine(&self, name: &str, host: &str) -> Result<(), CommandError> {
        let mut waiting = Waiting::begin("this machine's address", self.request.timeout);
        let is_own = || {
            let mut addresses = (host, 0).to_socket_addrs().into_iter().flatten();
            addresses.any(|address| UdpSocket::bind(address).is_ok())
        };
        // The DNS record of a new machine may come after its first boot.
        let waits = host.parse::<IpAddr>().is_err() && !self.request.consent.dry_run;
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

    /// The root goes last, so that a repeated command completes this.
    pub(super) fn give_up_ca(&mut self) -> Result<(), CommandError> {
        let layout = &self.machine.layout;
        self.files.extend(set_cas_aside(layout, self.context.now)?);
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

fn await_voters(
    config: &Config,
    size: usize,
    timeout: Option<Duration>,
) -> Result<(), CommandError> {
    let mut waiting = Waiting::begin("the other machines", timeout);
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
