//! What a join or a repair would cost the cluster that this machine belongs to.

use super::{Member, sole_store};
use crate::cert::context;
use crate::error::CommandError;
use crate::machine::plan::facts::Loss;
use crate::machine::voters::{Voters, member_file, names};
use etcd_base::types::url::Url;
use etcd_cluster::startup::{is_sole_member, peer_credentials, standings, stored_identity};
use etcd_command::guard::Harm;
use etcd_config::Config;
use etcd_installation::{Advice, CertTask};
use etcd_lifecycle::origin::Origin;
use etcd_lifecycle::{Cause, ListedMember, Repair, Standing};
use etcd_pki::certs::{Present, Purpose, Reason, Verdict, Wanted, verdict};
use etcd_pki::issuer::Token;
use etcd_storage::datadir::{inspect, may_hold_data};

impl Loss {
    fn unseen(harm: Harm, explanation: String) -> Self {
        Self { harm, is_live: false, explanation }
    }
}

impl Member<'_> {
    pub(super) fn loss_by_leaving(&self, token: &Token) -> Result<Option<Loss>, CommandError> {
        let vote = self.vote(token)?;
        if vote.is_some() || !self.machine.is_set_up() || stored_identity(&self.present).is_none() {
            return Ok(vote);
        }
        let keys = sole_store::loss(&self.present, &self.machine.as_written())?;
        Ok(keys.map(|explanation| Loss::unseen(Harm::Data, explanation)))
    }

    /// `None` for a machine that is new, has run alone, is a learner, or was removed.
    fn vote(&self, token: &Token) -> Result<Option<Loss>, CommandError> {
        let config = &self.present;
        let file = member_file(config);
        let stored = stored_identity(config).filter(|_| self.machine.is_set_up());
        let recorded = file.as_ref().filter(|file| may_hold_data(&file.data_dir));
        let Some(id) = stored.map(|own| own.member.0).or(recorded.map(|file| file.member)) else {
            return Ok(None);
        };
        let Some(voters) = Voters::around(config)? else {
            let size = file.map_or(config.cluster.initial_members.len(), |file| file.members.len());
            let explanation = format!(
                "{} belongs to a cluster of {size} members, none of which responds, so they may \
                 need this member for a quorum. Start those members, or see `etcdctl doctor`.",
                config.member.name
            );
            return Ok(
                (size > 1 && !self.has_left()).then_some(Loss::unseen(Harm::Quorum, explanation))
            );
        };
        let own = voters.all().find(|member| member.id == id);
        let Some(own) = own.filter(|_| voters.members.len() > 1) else { return Ok(None) };
        let is_live = voters.has_majority();
        let name = own.label();
        let explanation = format!(
            "{name} votes in a {} with {}, and {} of {} voters are up. {}To move {name} to another \
             cluster or name, first {}.",
            if is_live { "live cluster" } else { "cluster" },
            names(voters.members.iter().filter(|member| member.id != id)),
            voters.up().count(),
            voters.all().count(),
            self.advice_for_issuer(token, voters.down().filter(|it| it.id != id))
                .unwrap_or_default(),
            Advice::Leave { member: name.clone() }.instruction(&self.machine.installation),
        );
        Ok(Some(Loss { harm: Harm::Quorum, is_live, explanation }))
    }

    /// Whether the key of the peer certificate was deleted, or the certificate revoked.
    fn has_left(&self) -> bool {
        let layout = &self.machine.layout;
        let files = layout.pair(Purpose::Peer, "");
        let now = self.context.seconds();
        let found = verdict(&Present::read(&files), &Wanted::default(), &layout.trust_state(), now);
        files.certificate.exists() && !files.key.exists()
            || found == Verdict::Replace(Reason::Revoked)
    }

    /// How to bring back the member among those that are `down` whose machine has made the token.
    fn advice_for_issuer<'m>(
        &self,
        token: &Token,
        down: impl Iterator<Item = &'m ListedMember>,
    ) -> Option<String> {
        let is_issuer = |text: &String| {
            Url::parse(text).is_ok_and(|url| token.issuers.iter().any(|it| it.host() == url.host()))
        };
        let name = down.max_by_key(|member| member.peer_urls.iter().any(is_issuer))?.label();
        let layout = &self.machine.layout;
        let dir = layout.dir();
        let create = CertTask::CreateMemberToken { name: &name, can_issue: true, standby: false };
        let create = if layout.has_ca() {
            format!("`{}` here", create.command(dir))
        } else {
            format!(
                "{} on a member that has the CA keys (`{}` gives this member the CA keys)",
                create.elsewhere(dir),
                CertTask::RecoverCas.command(dir)
            )
        };
        let stop =
            if self.machine.is_service { "" } else { "stop the member and its issuer, and " };
        Some(format!(
            "If {name} was reinstalled and this token was created there afterwards, add {name} \
             back to this machine's cluster instead: run {create}; then, on {name}, {stop}run \
             {}. ",
            CertTask::Rejoin { force: true }.elsewhere(dir)
        ))
    }

    /// Why this machine may have the last copy of a cluster's data, which `repair` would set aside.
    pub(super) fn loss_of_data(
        &self,
        config: &Config,
        repair: &Repair,
    ) -> Result<Option<String>, CommandError> {
        let Repair::Rejoin { cause: Cause::OtherHistory, contact, .. } = repair else {
            return Ok(None);
        };
        if ends_own_cluster(config, repair)? {
            return sole_store::loss(config, &self.machine.as_written());
        }
        let contents = inspect(&config.member.data_dir, config.member.wal_dir.as_deref())?;
        // A store that has never met another member has only run alone.
        let shared = contents.intact_data().filter(|store| store.lineage.incarnations.len() > 1);
        let Some(store) = shared else { return Ok(None) };
        let credentials = peer_credentials(config)?;
        let views = context::block_on(standings(config, credentials.as_ref()))?;
        let has_earlier_data = |view: &Standing| {
            let history = view.lineage.history;
            !history.differs_from(store.lineage.history)
                || view.origin.as_ref().is_some_and(Origin::has_data)
                || view.removed.contains(&store.identity.member.0)
                || history.id().is_some_and(|id| store.departure.histories.contains(&id))
        };
        if views.iter().any(|(url, view)| *url == contact.url && has_earlier_data(view)) {
            return Ok(None);
        }
        Ok(Some(format!(
            "the cluster at {} was bootstrapped empty, so {} may hold the last copy of the \
             previous cluster's data. To keep that data, stop the other members, and on this \
             machine {}.",
            contact.url,
            config.member.data_dir.display(),
            Advice::Recover.instruction(&self.machine.as_written())
        )))
    }
}

/// Whether `repair` takes a machine that has run alone into another cluster.
pub(super) fn ends_own_cluster(config: &Config, repair: &Repair) -> Result<bool, CommandError> {
    let Repair::Rejoin { contact, .. } = repair else { return Ok(false) };
    let is_other = stored_identity(config).is_some_and(|own| own.cluster.0 != contact.cluster);
    Ok(is_other && is_sole_member(config)?)
}
