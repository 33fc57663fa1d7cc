//! Removes a member, and revokes what its machine holds.

mod successor;
mod this_machine;

use std::time::{Duration, Instant};

use crate::cert::context::{self, Context};
use crate::cert::revocation;
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::local_member::{self, Location};
use crate::machine::voters::Voters;
use crate::report::{Report, guard};
use etcd_base::files::Stamp;
use etcd_command::guard::{Consent, Harm, Plan};
use etcd_config::Config;
use etcd_installation::{CertTask, RotationStep};
use etcd_pki::certs::{Action, CertificateInfo, Layout, Pki, Purpose, Side, Step};
use etcd_pki::issuer::{Cluster, EnrolClient, IssuerAddress, IssuerError, NotYet, dismiss};
use etcd_proto::enrol::{DismissResponse, Dismissed};
use etcd_proto::etcdserverpb::Member;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// What `etcd leave` is asked to do.
pub(crate) struct Request {
    /// The member that leaves.
    pub(crate) name: String,
    pub(crate) location: Location,
    /// Client URLs of the cluster. Without any, those that the local member knows are used.
    pub(crate) endpoints: Vec<String>,
    /// How long a call is retried that the cluster cannot serve yet.
    pub(crate) timeout: Duration,
    /// Whether a running member is removed even if `name` could also mean its predecessor.
    pub(crate) force: bool,
    pub(crate) consent: Consent,
}

pub(crate) fn run(request: &Request, context: &Context) -> Result<Report, CommandError> {
    let name = &request.name;
    let machine = local_member::machine(&request.location, context)?;
    if matches!(machine.layout.root().try_exists(), Ok(false)) {
        return Err(local_member::not_our_certificates(
            &machine.layout.dir().display().to_string(),
        ));
    }
    let config = local_member::config(&machine)?;
    if let Some(config) = &config {
        super::clone::refuse(&machine, config)?;
    }
    let voters = config.as_ref().map_or(Ok(None), Voters::around)?;
    let without_quorum = voters.as_ref().filter(|voters| !voters.has_majority());
    if let Some(outage) = without_quorum.and_then(|voters| voters.outage(&machine.installation)) {
        return Err(CommandError::Failed(format!(
            "nothing was changed, because a cluster without a quorum cannot remove a member. {outage}"
        )));
    }
    let endpoints = match &config {
        _ if !request.endpoints.is_empty() => request.endpoints.clone(),
        Some(config) => client_urls(config, voters.as_ref(), name),
        None => {
            return Err(CommandError::Usage(format!(
                "{} does not exist, so the cluster's endpoints are unknown; pass --endpoints or \
                 --config-file",
                machine.file.display()
            )));
        }
    };
    let cluster = Cluster::as_admin(&machine.layout, endpoints);
    let departure = Departure { name, machine: &machine, cluster, voters, request };
    match &config {
        Some(own) if machine.is_set_up() && own.member.name == *name => {
            departure.of_this_machine(own)
        }
        _ => departure.of_another_machine(config.as_ref(), context),
    }
}

/// Where the voters that stay are reached. This machine's own member may be down or removed.
fn client_urls(config: &Config, voters: Option<&Voters>, leaving: &str) -> Vec<String> {
    let up = voters.into_iter().flat_map(|voters| voters.up());
    let staying: Vec<_> = up.filter(|member| member.name != leaving).collect();
    if staying.is_empty() || staying.iter().any(|member| member.name == config.member.name) {
        // During a transition the member advertises its plaintext URLs, where no certificate logs in.
        let own = config.as_configured().member.advertise_client_urls;
        return own.iter().map(ToString::to_string).collect();
    }
    staying.into_iter().flat_map(|member| member.client_urls.clone()).collect()
}

struct Departure<'a> {
    name: &'a str,
    machine: &'a Machine,
    cluster: Cluster,
    /// `None` if this machine cannot call the peer ports.
    voters: Option<Voters>,
    request: &'a Request,
}

impl Departure<'_> {
    /// `id` is that of the member, if it is still listed.
    fn plan(&self, id: Option<u64>) -> Result<Plan, CommandError> {
        let name = self.name;
        let mut plan = Plan::default();
        if let Some(id) = id {
            plan.change(format!("remove member {id:x} {name:?}"));
            let voters = match &self.voters {
                Some(voters) => voters,
                None => &Voters::as_client(&self.cluster, &self.members_without(None)?)?,
            };
            if let Some(cause) = voters.loss_by_removing(id, &self.machine.installation) {
                plan.harm(Harm::Quorum, cause);
            }
        }
        plan.change(format!("revoke the certificates and tokens of {name:?}"));
        Ok(plan)
    }

    fn outage(&self) -> Option<String> {
        self.voters.as_ref()?.outage(&self.machine.installation)
    }

    fn members_without(&self, id: Option<u64>) -> Result<Vec<Member>, CommandError> {
        let deadline = Instant::now() + self.request.timeout;
        let result = context::block_on(async {
            loop {
                match self.cluster.members_without(id).await {
                    Err(NotYet::Wait(_)) if Instant::now() < deadline => {
                        tokio::time::sleep(RETRY_INTERVAL).await
                    }
                    result => return result,
                }
            }
        })?;
        let task = id.map_or("list the members".to_owned(), |id| format!("remove member {id:x}"));
        result.map_err(|error| {
            let remedy = match (&error, self.outage()) {
                (NotYet::Wait(_), Some(outage)) => outage,
                _ => "Run `etcdctl doctor` to diagnose the cluster".to_owned(),
            };
            let state = id.map(|id| self.after_failed_removal(id) + " ").unwrap_or_default();
            CommandError::Failed(format!("cannot {task}: {error}. {state}{remedy}"))
        })
    }

    /// A request that has timed out may have had its effect, so the member list is read again.
    fn after_failed_removal(&self, id: u64) -> String {
        let name = self.name;
        let listed = context::block_on(self.cluster.members_without(None));
        if !matches!(&listed, Ok(Ok(members)) if members.iter().any(|member| member.id == id)) {
            return format!(
                "Nothing was revoked or deleted, but {name:?} may have been removed from the \
                 cluster. Repeat the command to finish the removal."
            );
        }
        let state = format!("{name:?} is still a member, and nothing was revoked or deleted.");
        let on = &self.machine.installation;
        match self.voters.as_ref().and_then(|voters| voters.loss_by_removing(id, on)) {
            Some(_) => format!(
                "The cluster itself refuses a removal that would cost its quorum, even if you \
                 pass --accept-loss=quorum. {state}"
            ),
            None => state,
        }
    }

    fn remove(&self, id: Option<u64>, report: &mut Report) -> Result<(), CommandError> {
        let name = self.name;
        match id {
            Some(id) => {
                self.members_without(Some(id))?;
                report.say(format!("removed   member {id:x} {name:?}"));
            }
            None => report.say(format!("{name:?} is not in the member list.")),
        }
        report.set("removed", id.map(|id| format!("{id:x}")).into());
        Ok(())
    }

    /// Has this machine's CAs dismiss the machine, or else an issuer.
    fn dismiss(
        &self,
        layout: &Layout,
        dismissed: Dismissed,
        members: &[Member],
        context: &Context,
    ) -> Result<DismissResponse, CommandError> {
        let state = if dismissed.dry_run {
            "nothing was changed"
        } else {
            "the member is removed, but its certificates may not have been revoked"
        };
        let can_issue = layout.has_ca()
            && !Pki::open(layout.clone(), context.now)
                .is_err_and(|error| error.is_out_of_service());
        let known = if can_issue { None } else { IssuerAddress::read(&layout.issuer())? };
        let result = match known {
            None => context::block_on(dismiss(
                layout,
                dismissed,
                members.to_vec(),
                context::SYNC_TIMEOUT,
            ))?,
            Some(known) => context::block_on(
                EnrolClient::of(&known).dismiss(&layout.pair(Purpose::Peer, ""), &dismissed),
            )?,
        };
        let explain = |error: IssuerError| match error {
            IssuerError::Refused(why) => format!("{state}, because {why}"),
            IssuerError::Unreachable(_) => format!(
                "{state}: {error}. Start an issuer on a machine other than {:?}, or run {} if no \
                 issuer is left, and repeat the command",
                self.name,
                CertTask::RecoverCas.elsewhere(layout.dir())
            ),
            _ => format!("{state}: {error}"),
        };
        result.map_err(|error| CommandError::Failed(explain(error)))
    }

    fn of_another_machine(
        &self,
        config: Option<&Config>,
        context: &Context,
    ) -> Result<Report, CommandError> {
        let layout = &self.machine.layout;
        let name = self.name;
        context::refuse_removed(layout)?;
        let mut members = self.members_without(None)?;
        let leaving = members.iter().find(|member| member.name == name).cloned();
        let id = leaving.as_ref().map(|member| member.id);
        members.retain(|member| Some(member.id) != id);
        // Before the issuers are called, since one on a machine that is down takes long to fail.
        let preview = guard(&self.plan(id)?, &self.request.consent)?;
        if preview.is_none()
            && let Ok(pki) = Pki::open(layout.clone(), context.now)
        {
            revocation::merge_revocations(&pki, config)?;
        }
        let dismissed = |dry_run| Dismissed {
            name: name.to_owned(),
            member_id: id.unwrap_or_default(),
            dry_run,
            retires_predecessors: false,
        };
        if self.dismiss(layout, dismissed(true), &members, context)?.is_repeated
            && !self.request.force
            && let Some(member) = &leaving
            && self.is_running(member)?
        {
            members.push(member.clone());
            let done = self.dismiss(layout, self.for_predecessors(member.id), &members, context)?;
            return Err(self.spared(&format!("at {}", member.client_ur_ls.join(",")), &done));
        }
        if let Some(preview) = preview {
            return Ok(preview);
        }
        let lists =
            Side::ALL.map(|side| layout.revocations(side)).map(|path| (Stamp::take([&path]), path));
        let mut report = Report::default();
        // The removal may need this member's vote, and so its certificate.
        self.remove(id, &mut report)?;
        let done = self.dismiss(layout, dismissed(false), &members, context)?;
        let revoked = done
            .certificates
            .iter()
            .map(|der| CertificateInfo::from_der("a revoked certificate", der));
        revocation::show(
            &revoked.collect::<Result<Vec<_>, _>>()?,
            |info| Some(Purpose::stated_in(info)),
            &mut report,
        );
        report.steps(&lists.map(|(before, path)| {
            let action =
                if before == Stamp::take([&path]) { Action::Kept } else { Action::Replaced };
            Step { path, action, what: "revoked certificates".to_owned() }
        }));
        let left = done.left.iter().map(|der| CertificateInfo::from_der("a certificate", der));
        revocation::show_left(&left.collect::<Result<Vec<_>, _>>()?, layout.dir(), &mut report);
        for url in &done.retired {
            report.say(format!("retired   the issuer at {url}"));
        }
        report.set("retired", done.retired.into());
        done.warnings.into_iter().for_each(|warning| report.warn(warning));
        report.set("replace_cas", (!done.exposure.is_empty()).into());
        let mut next = vec![revocation::PROXY_ADVICE.to_owned()];
        if done.exposure.is_empty() {
            report.say(format!(
                "\nNo record shows that {name:?} had the CA keys. Unless you know that the keys \
                 were on that machine, you do not need to replace the CAs."
            ));
        } else {
            report.code = 1;
            report.say(format!("\nThe CAs must be replaced: {}.", done.exposure));
            let status = CertTask::RotateCas(RotationStep::Status);
            let command =
                if layout.has_ca() { status.command(layout.dir()) } else { status.without_dir() };
            next.insert(
                0,
                format!("prepare the CA rotation on a machine that has the CA keys: {command}"),
            );
        }
        report.next(&next);
        for Member { id, .. } in members.iter().filter(|member| member.name.is_empty()) {
            report.warn(format!(
                "member {id:x} has never started; if that member is {name:?}, run: etcdctl \
                 member remove {id:x}"
            ));
        }
        Ok(report)
    }
}
