//! `etcd join` on a machine that has joined already. It uses no token.

use std::path::Path;

use super::Member;
use crate::cert::context;
use crate::commands::flags::NOW;
use crate::commands::join::{ENCRYPTION_KEY, TIMEOUT};
use crate::error::CommandError;
use crate::machine::enrolment::{Root, pending_keys};
use crate::machine::joined::{Joined, certificate_problem, how_to_rejoin, kept};
use crate::machine::systemctl;
use crate::machine::waiting::DEFAULT_TIMEOUT;
use crate::report::Report;
use etcd_cluster::startup::{stored_identity, unfinished_join_in};
use etcd_command::guard::Plan;
use etcd_config::ClusterState;
use etcd_installation::Advice;
use etcd_lifecycle::Repair;
use etcd_pki::certs::{Purpose, remove_file};
use etcd_pki::issuer::{Role, Token};

/// What is left of an earlier join.
pub(super) enum Membership {
    /// The member has what it needs, as far as the others can say.
    Intact { remark: Option<String> },
    /// Its join broke off before the promotion.
    Learner,
    /// The text says what is wrong.
    Lacking(String),
}

impl Member<'_> {
    /// Uses the token, unless it was used here before, or `if_needed` is set and the member is intact.
    pub(crate) fn join(self, if_needed: bool) -> Result<Report, CommandError> {
        let Some(token) = self.token.clone() else {
            let membership = self.membership()?;
            return self.keep(membership);
        };
        if let Some(prepared) = &token.prepared {
            return self.join_prepared(&token, prepared);
        }
        let layout = &self.machine.layout;
        let adds_nothing = self.is_named_by(&token) && (!token.can_issue || layout.has_ca());
        if Joined::read(layout).has(&token) || (if_needed && adds_nothing) {
            let membership = self.membership()?;
            if !matches!(membership, Membership::Lacking(_)) {
                return self.keep(membership);
            }
        }
        self.with_token(false)
    }

    pub(super) fn is_named_by(&self, token: &Token) -> bool {
        Root::of(token, &self.machine.layout) == Root::Same
            && self.present.member.name == token.name
    }

    pub(super) fn membership(&self) -> Result<Membership, CommandError> {
        let lacking = |text: &str| Ok(Membership::Lacking(text.to_owned()));
        let layout = &self.machine.layout;
        let has_joined = !Joined::read(layout).is_empty();
        let peer_urls = &self.present.member.initial_advertise_peer_urls;
        let is_local = peer_urls.iter().all(|url| url.host() == "localhost");
        if !self.machine.is_set_up() || (is_local && !has_joined) {
            return lacking("this machine has not joined a cluster");
        }
        if let Some(given) = self.args.get(&ENCRYPTION_KEY) {
            let own = self.present.encryption.key.as_ref().map(ToString::to_string);
            let path = context::absolute(given)?.display().to_string();
            if !own.is_some_and(|own| own == given || own == path) {
                return lacking(
                    "this member is not configured with the master key given by \
                    --encryption-key",
                );
            }
        }
        if let Some(key) = self.machine.changed(&self.settings)?.first() {
            return lacking(&format!("this member's setting {key} needs to change"));
        }
        let wanted = self.hosts()?.map(|(purpose, hosts)| (layout.pair(purpose, ""), hosts));
        if let Some(problem) = certificate_problem(layout, &wanted, self.args, self.context)? {
            return lacking(&problem);
        }
        if stored_identity(&self.present).is_none() {
            if layout.member_file().exists() {
                return lacking("this member has lost its data");
            }
            // Only the other machines can show that a start without data is the first one.
            let would_bootstrap = self.present.cluster.initial_cluster_state == ClusterState::New
                && self.args.on(&NOW);
            if !has_joined || would_bootstrap || unfinished_join_in(layout.dir()).is_some() {
                return lacking("this machine's join is unfinished");
            }
            return Ok(Membership::Intact { remark: None });
        }
        match self.diagnose(&self.present)? {
            Repair::Promote { .. } => Ok(Membership::Learner),
            repair if repair.is_needed() => lacking(repair.to_string().trim_end_matches('.')),
            repair => Ok(Membership::Intact {
                remark: (!repair.is_checked()).then(|| repair.to_string()),
            }),
        }
    }

    /// Completes what needs no token, which on a healthy member is nothing.
    pub(super) fn keep(mut self, membership: Membership) -> Result<Report, CommandError> {
        let mut plan = Plan::default();
        let is_learner = matches!(membership, Membership::Learner);
        match membership {
            Membership::Lacking(problem) => return Err(self.needs_token(&problem)),
            Membership::Learner => plan.change("promote this member to a voter"),
            Membership::Intact { remark } => self.lines.extend(remark),
        }
        let layout = self.machine.layout.clone();
        let pairs = [Purpose::Server, Purpose::Peer].map(|purpose| layout.pair(purpose, ""));
        let public = |path: &Path| Some(layout.read_leaf_key(path).ok()??.public().to_vec());
        let mut leftovers = Vec::new();
        for files in &pairs {
            let installed = public(&files.key);
            leftovers
                .extend(pending_keys(&files.key).into_iter().filter(|it| public(it) == installed));
        }
        plan.changes.extend(leftovers.iter().map(|path| format!("delete {}", path.display())));
        let now = self.args.on(&NOW);
        let starts = now && (!systemctl::is_started() || systemctl::is_disabled("etcd.service"));
        if starts {
            plan.change("enable and start etcd.service");
        }
        if let Some(mut preview) = self.args.guard(&plan)? {
            preview.enrolled(&self.present.member.name, Role::Member);
            return Ok(preview);
        }
        self.token = None;
        if is_learner {
            self.repair(false)?;
        } else if now {
            if !systemctl::is_started() {
                // This ends the pause after a failed start.
                systemctl::stop()?;
            }
            if starts {
                systemctl::start()?;
            }
            let timeout = self.args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
            self.lines.push(systemctl::await_voter(timeout)?);
        }
        for path in &leftovers {
            remove_file(path)?;
        }
        if plan.changes.is_empty() {
            self.lines.push("This machine has joined already; nothing was changed.".to_owned());
        }
        self.steps.extend(pairs.iter().map(kept));
        let mut report = self.finish();
        report.set("changed", (!plan.changes.is_empty()).into());
        Ok(report)
    }

    fn needs_token(&self, problem: &str) -> CommandError {
        let layout = &self.machine.layout;
        let name = &self.present.member.name;
        CommandError::NeedsToken(if layout.member_file().exists() && name != "default" {
            format!(
                "{problem}. To repair the member, {}. If that needs a token, {}",
                Advice::Rejoin.instruction(&self.machine.as_written()),
                how_to_rejoin(name, layout)
            )
        } else {
            format!(
                "{problem}; pass a token, which `etcd cert token create` or `etcd prepare` creates"
            )
        })
    }
}
