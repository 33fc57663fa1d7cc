//! `etcd cert leave`: removes a member, and revokes what its machine holds.

mod this_machine;

use std::time::{Duration, Instant};

use crate::cert::command::{Args, command, perform};
use crate::cert::commands::{revoke, setup};
use crate::cert::context::{self, Context, dir_flag};
use crate::cert::report::{CommandError, Report};
use crate::command::Command;
use crate::machine::Machine;
use etcd_base::args::flags;
use etcd_base::files::Stamp;
use etcd_base::telemetry::metrics::Registry;
use etcd_cluster::startup::standings;
use etcd_config::Config;
use etcd_net::transport::{Credentials, Metrics};
use etcd_pki::certs::{Action, CertificateInfo, Layout, Pki, Purpose, Side, Step};
use etcd_pki::issuer::{Cluster, EnrolClient, IssuerAddress, IssuerError, NotYet, dismiss};
use etcd_proto::enrol::{DismissResponse, Dismissed};
use etcd_proto::etcdserverpb::Member;

flags! {
    FLAGS;
    ENDPOINTS: Vec<String> = "endpoints",
        "Client URLs of the cluster. Default: those that this machine's member knows.", placeholder("URL,…");
    TIMEOUT: String = "timeout", "How long to repeat a request that the cluster cannot serve yet.", placeholder("1m");
    FORCE: bool = "force",
        "Remove a running member even if an earlier member of that name has left.";
}

pub(crate) static COMMAND: Command = Command {
description: "\
Removes the member NAME unless that was done before, revokes its certificates, and says whether the
CAs must be replaced. It connects as `admin`, which needs the role root if authentication is enabled.

On the member's own machine it also stops and disables the services, and deletes the keys of the
member and of the CAs. The data stays. The issuer of another machine must be running.

For a lost machine, run it on any other member. That machine's issuer stops signing as soon as it is in
contact with another. The exit code is 1 if the machine keeps some access, such as the CA keys.",
example: "cert leave db3",
flags: FLAGS,
run: Some(|_, parsed, env| perform(run, parsed, env)),
..command("cert leave", "NAME [flags]", "Removes a member and revokes its certificates")
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let Some(name) = args.rest.first().filter(|name| args.rest.len() == 1 && !name.is_empty())
    else {
        return Err(CommandError::Usage("name one member: etcd cert leave NAME".to_owned()));
    };
    let timeout = args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
    let machine = Machine::find(context::layout(args)?, None, context)?;
    let config = machine.config()?;
    let mut endpoints = args.list(&ENDPOINTS);
    if endpoints.is_empty() && !machine.is_set_up() {
        return Err(CommandError::Usage(format!(
            "{} does not exist, so the cluster is not known; give --endpoints",
            machine.file.display()
        )));
    }
    if endpoints.is_empty() {
        endpoints = client_urls(&config, name)?;
    }
    let cluster = Cluster::as_admin(&machine.layout, endpoints);
    let departure = Departure { name, cluster, timeout, force: args.on(&FORCE) };
    if machine.is_set_up() && config.member.name == *name {
        return departure.of_this_machine(&machine, &config);
    }
    departure.of_another_machine(&machine.layout, &config, context)
}

/// Where the members that stay are reached. This machine's own may have been removed already.
fn client_urls(config: &Config, leaving: &str) -> Result<Vec<String>, CommandError> {
    let own: Vec<String> =
        config.member.advertise_client_urls.iter().map(ToString::to_string).collect();
    if config.member.name != leaving {
        return Ok(own);
    }
    let metrics = Metrics::new(&Registry::new());
    let credentials =
        Credentials::open_for_peers(config.peer_tls.clone(), config.tls.clone(), metrics).ok();
    let views = context::block_on(standings(config, credentials.as_ref()))?;
    let members = views.into_iter().flat_map(|(_, standing)| standing.members);
    let mut others: Vec<String> = members.flat_map(|member| member.client_urls).collect();
    others.retain(|url| !own.contains(url));
    others.sort_unstable();
    others.dedup();
    Ok(if others.is_empty() { own } else { others })
}

struct Departure<'a> {
    name: &'a str,
    cluster: Cluster,
    timeout: Duration,
    force: bool,
}

impl Departure<'_> {
    fn members_without(&self, id: Option<u64>) -> Result<Vec<Member>, CommandError> {
        let deadline = Instant::now() + self.timeout;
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
        result.map_err(|error| CommandError::Failed(format!("cannot {task}: {error}; check that the cluster has a quorum and that the user admin \
                 has the role root, and repeat the command. `etcd cert revoke` needs neither")))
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
            "the member is removed, but its certificates are not known to be revoked"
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
        result.map_err(|error| CommandError::Failed(match error {
IssuerError::Refused(why) => format!("{state}, because {why}"),
IssuerError::Unreachable(_) => format!(
                    "{state}: {error}. Start an issuer on another machine than {:?}, or run `etcd cert \
                     recover` if none is left, and repeat the command",
self.name
),
_ => format!("{state}: {error}"),
}))
    }

    fn of_another_machine(
        &self,
        layout: &Layout,
        config: &Config,
        context: &Context,
    ) -> Result<Report, CommandError> {
        let name = self.name;
        let mut members = self.members_without(None)?;
        let leaving = members.iter().find(|member| member.name == name).cloned();
        let id = leaving.as_ref().map(|member| member.id);
        members.retain(|member| Some(member.id) != id);
        if let Ok(pki) = Pki::open(layout.clone(), context.now) {
            setup::merge_revocations(&pki, Some(config))?;
        }
        let dismissed = |dry_run| Dismissed {
            name: name.to_owned(),
            member_id: id.unwrap_or_default(),
            dry_run,
        };
        if self.dismiss(layout, dismissed(true), &members, context)?.is_repeated
            && !self.force
            && let Some(member) = &leaving
            && context::block_on(self.cluster.is_running(member))?
        {
            return Err(CommandError::Failed(format!(
                "nothing was changed, because {name:?} has left before, and its successor runs at \
                 {}; to remove that too, run the command there, or here with --force",
                member.client_ur_ls.join(",")
            )));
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
        revoke::show(
            &revoked.collect::<Result<Vec<_>, _>>()?,
            |info| Some(Purpose::stated_in(info)),
            &mut report,
        );
        report.steps(&lists.map(|(before, path)| {
            let action =
                if before == Stamp::take([&path]) { Action::Kept } else { Action::Replaced };
            Step { path, action, what: "revoked certificates".to_owned() }
        }));
        for url in &done.retired {
            report.say(format!("retired   the issuer at {url}"));
        }
        report.set("retired", done.retired.into());
        done.warnings.into_iter().for_each(|warning| report.warn(warning));
        report.set("replace_cas", (!done.exposure.is_empty()).into());
        let mut next = vec![revoke::PROXY_ADVICE.to_owned()];
        if done.exposure.is_empty() {
            report.say(format!(
                "\nNo record shows that {name:?} had the CA keys. If it never had them, the CAs \
                 can stay."
            ));
        } else {
            report.code = 1;
            report.say(format!("\nThe CAs must be replaced: {}.", done.exposure));
            next.insert(
                0,
                format!(
                    "begin on a machine that can issue: etcd cert rotate-ca status{}",
                    if layout.has_ca() { dir_flag(layout) } else { String::new() }
                ),
            );
        }
        report.next(&next);
        for Member { id, .. } in members.iter().filter(|member| member.name.is_empty()) {
            report.warn(format!(
                "member {id:x} has never started; if it is {name:?}: etcdctl member remove {id:x}"
            ));
        }
        Ok(report)
    }
}
