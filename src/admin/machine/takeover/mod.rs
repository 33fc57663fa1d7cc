//! `etcd init` and `etcd join` on a machine whose member has data, and no certificates of the built-in
//! CAs. The member moves to the package's unit, and its transition to mutual TLS begins.

mod carried;
mod certificates;
mod flags;
pub(crate) mod old_member;
pub(crate) mod old_ways;
pub(crate) mod overview;
mod restart;
pub(crate) mod saved;
pub(crate) mod turn;

use super::enrolment::Root;
use super::joined::Joined;
use super::voters::Voters;
use super::{service, systemctl};
use crate::cert::context::{self, Context};
use crate::commands::args::Args;
use crate::commands::init::{OLD_CA, OLD_CA_KEY};
use crate::error::CommandError;
use crate::machine::problems::Problems;
use crate::report::Report;
use carried::Carried;
use certificates::Link;
use etcd_base::types::transition::directory;
use etcd_command::guard::{DRY_RUN, Harm, Plan};
use etcd_config::OldWays;
use etcd_installation::{CertTask, Installation};
use etcd_pki::certs::{ADMIN, ChainLimit, Layout};
use etcd_pki::issuer::{Role, Token};
use old_member::{OldMember, Others, has_expired, loss_by_restarting};
use old_ways::OldTls;
use restart::Restart;
use saved::{SAVED_DIR, Saved, Unfinished};
use turn::Turn;

struct Takeover<'a> {
    old: OldMember,
    voters: Option<Voters>,
    others: Others,
    tls: OldTls,
    layout: Layout,
    args: &'a Args,
    context: &'a Context,
}

/// `etcd join` with its `token`, or else `etcd init`. `None` if the command is about something else
/// than an old member.
pub(crate) fn run(
    token: Option<&Token>,
    args: &Args,
    context: &Context,
) -> Result<Option<Report>, CommandError> {
    let layout = args.layout()?;
    let is_service =
        context::is_default_dir(&layout) && context.variable("SYSTEMD_UNIT_PATH").is_none();
    if !is_service
        || !systemctl::is_booted()
        || !rustix::process::geteuid().is_root()
        || flags::name_another_member(token.is_some(), args)
    {
        return Ok(None);
    }
    match Saved::read()? {
        Some(saved) if saved.is_switched && OldWays::path(layout.dir()).exists() => {
            return repeat(saved, token, &layout, args, context);
        }
        Some(saved) if !saved.is_switched && args.on(&DRY_RUN) => {
            let mut plan = Plan::default();
            plan.change(format!(
                "put back the files in {SAVED_DIR}, because an earlier command was interrupted"
            ));
            plan.change("then take the member over");
            return args.guard(&plan);
        }
        Some(mut saved) if !saved.is_switched => {
            saved.restore(Unfinished::takeover(token))?;
            Saved::forget()?;
        }
        _ => {}
    }
    let Some(old) = OldMember::find().filter(|old| flags::fit(&old.config, token.is_some(), args))
    else {
        return Ok(None);
    };
    flags::check(&old.config, token.is_some(), args)?;
    old_member::check_package()?;
    old_ways::check_free(&old, &layout)?;
    let voters = Voters::around(&old.config)?;
    let others = Others::of(&old.config, old.identity.member.0, voters.as_ref());
    let tls = OldTls::read(&old, &others)?;
    Takeover { old, voters, others, tls, layout, args, context }.run(token).map(Some)
}

/// Completes a takeover whose files are in place. A new token is for the usual repair.
fn repeat(
    mut saved: Saved,
    token: Option<&Token>,
    layout: &Layout,
    args: &Args,
    context: &Context,
) -> Result<Option<Report>, CommandError> {
    let config = new_unit(context)?.load().map_err(CommandError::Ended)?.config;
    let restart = Restart { config: &config, layout };
    if token
        .is_some_and(|token| matches!(Root::of(token, layout), Root::Other | Root::MaybeRotated))
    {
        return Err(CommandError::Failed(
            "this member has been taken over with other CAs than the token's, so nothing was changed. \
             To use the token's CAs, run `etcd cert transition abort` here, and repeat the command"
                .to_owned(),
        ));
    }
    let is_needed = restart.is_needed()?;
    if !is_needed && token.is_some_and(|token| !Joined::read(layout).has(token)) {
        return Ok(None);
    }
    flags::check(&config, token.is_some(), args)?;
    if token.is_none() {
        args.warn_of(&[*OLD_CA, *OLD_CA_KEY], "on a member that has been taken over");
    }
    let mut plan = Plan::default();
    let voters = Voters::around(&config)?;
    if is_needed {
        plan.change("restart the member with the package's unit");
        if let Some(cause) = loss_by_restarting(&config, voters.as_ref(), context.seconds()) {
            plan.harm(Harm::Quorum, cause);
        }
    }
    if let Some(preview) = args.guard(&plan)? {
        return Ok(Some(preview));
    }
    let turn = is_needed.then(|| Turn::wait(&config, layout, &plan, args, context)).transpose()?;
    let voters = turn.as_ref().map_or(&voters, |turn| &turn.voters);
    saved.commit()?;
    let mut report = Report::default();
    report.set("changed", is_needed.into());
    restart.complete(is_needed.then_some(&saved), voters.as_ref(), &mut report)?;
    Ok(Some(report))
}

fn new_unit(context: &Context) -> Result<Installation, CommandError> {
    service(context)?.ok_or_else(systemctl::masked)
}

/// The command that creates the token for the member `name`.
pub(crate) fn token_command(name: &str) -> String {
    CertTask::CreateMemberToken { name, can_issue: true, standby: false }.without_dir()
}

impl Takeover<'_> {
    fn run(self, token: Option<&Token>) -> Result<Report, CommandError> {
        let Self { old, layout, args, context, .. } = &self;
        self.check_names()?;
        let link = if token.is_some() { Link::None } else { self.link()? };
        match token {
            Some(token) => self.check_token(token)?,
            None => self.check_first()?,
        }
        let carried = Carried::of(old, &self.others, layout)?;
        // Only a join keeps what an earlier attempt has left, because its token is bound to those keys.
        let is_resumed = directory(layout.dir()).exists()
            && token
                .is_some_and(|token| matches!(Root::of(token, layout), Root::Same | Root::Missing));
        let has_leftovers = !is_resumed && (layout.root().exists() || layout.has_ca());
        let plan = self.plan(token, &link, &carried, has_leftovers)?;
        if let Some(preview) = args.guard(&plan)? {
            return Ok(preview);
        }
        if plan.harms.is_empty() {
            eprintln!("{}\n", plan.announcement());
        }
        if has_leftovers {
            old_ways::set_certificates_aside(layout, context)?;
        }
        context::make_dir(layout, &directory(layout.dir()))?;
        let mut report = Report::default();
        let steps = match token {
            Some(token) if is_resumed && Joined::read(layout).has(token) => Vec::new(),
            Some(token) => self.enrol(token, &mut report)?,
            None => self.create_cas(&link, &mut report)?,
        };
        report.steps(&steps);
        report.set("changed", true.into());
        old_ways::record(old, &self.others, &self.tls, layout, context)?;
        let layout = Layout::of(layout.dir());
        let turn = Turn::wait(&old.config, &layout, &plan, args, context)?;
        let saved = self.switch(&carried, Unfinished::takeover(token))?;
        let config = new_unit(context)?.load().map_err(CommandError::Ended)?.config;
        report.enrolled(&config.member.name, Role::Member);
        Restart { config: &config, layout: &layout }.complete(
            Some(&saved),
            turn.voters.as_ref(),
            &mut report,
        )?;
        Ok(report)
    }

    fn plan(
        &self,
        token: Option<&Token>,
        link: &Link,
        carried: &Carried,
        has_leftovers: bool,
    ) -> Result<Plan, CommandError> {
        let Self { old, layout, context, .. } = self;
        let dir = layout.dir().display();
        let member = &old.config.member;
        let mut plan = Plan::default();
        let starter =
            old.unit().unwrap_or_else(|| format!("process {}", old.process().unwrap_or_default()));
        plan.change(format!(
            "take over the member {}, which {starter} runs with the data in {}",
            member.name,
            member.data_dir.display()
        ));
        if has_leftovers {
            plan.change(format!(
                "set aside the CAs and certificates in {dir}, which the member does not use"
            ));
            let stems = layout.leaves().into_iter().map(|(stem, _)| stem);
            let used = Vec::from_iter(
                stems.filter(|it| it.contains('/') && *it != format!("clients/{ADMIN}")),
            );
            if !used.is_empty() {
                plan.harm(Harm::Access, format!("somebody may use {} in {dir}", used.join(", ")));
            }
        }
        plan.change(match (token, link) {
            (Some(_), _) => format!("use the token to get certificates in {dir}"),
            (None, Link::Signed(_)) => format!(
                "create CAs and certificates in {dir}, and have the old CA sign the new root"
            ),
            (None, _) => format!("create CAs and certificates in {dir}"),
        });
        self.describe_old_files(token, &mut plan)?;
        if let Link::Signed(_) = link {
            plan.change(ChainLimit::Depth.change());
        }
        plan.change(format!("move the member and its settings to the package's unit, and keep the old files in {SAVED_DIR}"));
        if carried.user != "etcd" {
            plan.change(format!("keep running the member as the user {}", carried.user));
        }
        if !carried.dropped.is_empty() {
            plan.change(format!("not carry over {}", carried.dropped.join(", ")));
        }
        plan.change(
            "open the unit's sandbox for the member's files and ports, where that is needed",
        );
        plan.change(match has_expired(&old.config, context.seconds()) {
            true => "restart the member, whose certificates have expired; it votes once a majority has been taken over",
            false => "restart the member, which then accepts the new certificates beside all that it accepts now",
        });
        if let Some(cause) =
            loss_by_restarting(&old.config, self.voters.as_ref(), context.seconds())
        {
            plan.harm(Harm::Quorum, cause);
        }
        Ok(plan)
    }

    fn describe_old_files(
        &self,
        token: Option<&Token>,
        plan: &mut Plan,
    ) -> Result<(), CommandError> {
        let left_out = Vec::from_iter(self.names_left_out().iter().map(|name| format!("{name:?}")));
        if !left_out.is_empty() {
            plan.change(format!(
                "leave out these names of the old certificates, which are not valid: {}",
                left_out.join(", ")
            ));
        }
        let given_ca = token.is_none().then(|| self.args.get(&OLD_CA)).flatten();
        let given_ca = given_ca.map(context::absolute).transpose()?;
        let expiries = self.tls.expiries(given_ca.as_ref())?;
        if !expiries.is_empty() {
            let now = self.context.seconds();
            let dates = Vec::from_iter(expiries.iter().map(|expiry| expiry.describe(now)));
            plan.change(format!(
                "follow changes to the member's old certificates, CAs and CRLs:\n      {}",
                dates.join("\n      ")
            ));
        }
        Ok(())
    }

    /// Exchanges the files while the old server still runs, and puts them back if ours could not start.
    fn switch(&self, carried: &Carried, command: Unfinished) -> Result<Saved, CommandError> {
        let mut saved = Saved::take(&self.old)?;
        let prepared =
            saved.replace_files(carried, command).and_then(|()| self.check_new_unit(carried));
        if let Err(error) = prepared {
            saved.restore(command)?;
            Saved::forget()?;
            return Err(error.after("The member keeps its unit and its settings, because the package's unit cannot run it:"));
        }
        saved.commit()?;
        Ok(saved)
    }

    fn check_new_unit(&self, carried: &Carried) -> Result<(), CommandError> {
        let unit = new_unit(self.context)?;
        carried.check(&self.old, &unit)?;
        let denial = unit.denial_with_old_files(&self.tls.client, &self.tls.peer);
        if let Some(cure) = denial.and_then(|denial| denial.command) {
            eprintln!("running this command to open the sandbox: {cure}");
            systemctl::run("sh", &["-c", &cure])?;
        }
        let unit = new_unit(self.context)?;
        carried.check(&self.old, &unit)?;
        match Problems::of(&unit).errors.as_slice() {
            [] => Ok(()),
            errors => Err(CommandError::Failed(errors.join("\n"))),
        }
    }
}
