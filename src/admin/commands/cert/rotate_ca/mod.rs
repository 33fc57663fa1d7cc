//! `etcd cert rotate-ca`: replaces the CAs without interrupting service.

mod cross_signing;
mod progress;
mod review;

use std::time::{Duration, Instant};

use serde_json::json;

use crate::cert::context::{self, Context, root_key_advice, timestamp};
use crate::cert::renewal::renew_expired;
use crate::commands::args::Args;
use crate::commands::flags::ENDPOINTS;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::types::clock::unix_time;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_base::types::shell::shell_word;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, Plan, YES};
use etcd_installation::{Advice, CertTask, RotationStep};
use etcd_pki::certs::{
    Action, CertError, CertificateInfo, ChainLimit, Layout, Lifetimes, Phase, Pki, Reason, Side,
    Step, Trusted, Verdict, certificates_in, read, write_all,
};
use etcd_pki::issuer::{Addresses, Cluster, IssuerAddress, OtherIssuers, ensure_own};
use progress::{MEMBER_PREFIX, View};

flags! { FLAGS + [ENDPOINTS, DRY_RUN, YES, ACCEPT_LOSS];
    TIMEOUT: String = "timeout", "How long to wait for members.", placeholder("5m");
    CA_TTL: String = "ca-ttl", "Validity of the new CAs.", placeholder("10y");
    REVIEWED: String = "reviewed",
        "Replace the CAs only if the certificates to renew are still those that `rotate-ca \
         status` listed with this digest.", placeholder("DIGEST");
    FORCE: bool = "force", "After --timeout, continue even if members or certificates are not ready.";
}

pub(crate) static COMMAND: Command = Command {
    description: "\
`start` creates new CAs and has members trust both the old and the new CAs. Once every member has
reported that it trusts both, the new CAs sign, and every certificate is reissued: members do that
by themselves, clients by `etcd cert renew` or with new copies of clients/*. `finish` drops the
old CAs once no certificate depends on them. It first names the clients that are still connected with
old certificates, and waits for them until --timeout; then their connections are closed. `abort`
drops the new CAs instead. This machine's issuer must run meanwhile, and for `start` the old root key
must be back in ca/root.key. Each command may be repeated. Other issuers get the new keys only with a
new token, after `finish`. If the old CAs have expired, `start` does not wait, and prints how members and
clients get new certificates.

`status` lists every certificate that new CAs renew. After a theft, review that list before `start`.

Each root cross-signs the next, and servers present those certificates too, so clients can keep the
old ca.crt. Some need preparation, such as nginx with its default verification depth:
`start --dry-run` says which, and how.

`end-cross-signing` has all servers present only their own CA, also after `etcd init --old-ca-key`.
You must accept that clients with an old ca.crt lose access.",
    example: "cert rotate-ca start --dry-run
cert rotate-ca start
cert rotate-ca status
cert rotate-ca finish",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert rotate-ca", "start|status|finish|abort|end-cross-signing [flags]", "Replaces the certificate authorities without downtime")
};

const VERBS: &str = "start, status, finish, abort or end-cross-signing";
/// How long a CA rotation waits for the members if `--timeout` is not given.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long `finish` waits for members to drop the old CAs. A running member polls three times in it.
const DROP_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [verb] = args.rest.as_slice() else {
        return Err(CommandError::Usage(format!("specify a subcommand: {VERBS}")));
    };
    match verb.as_str() {
        "status" => args.warn_of(&[*CA_TTL, *FORCE, *REVIEWED, *TIMEOUT], "on `status`"),
        "finish" | "abort" if args.on(&DRY_RUN) => {
            return Err(CommandError::Usage(format!(
                "`{verb}` has no dry run; `status` shows what it would wait for"
            )));
        }
        "finish" | "abort" => args.warn_of(&[*CA_TTL, *REVIEWED], "after `start`"),
        "end-cross-signing" => args.warn_of(&[*CA_TTL, *FORCE, *REVIEWED], "on this subcommand"),
        _ => {}
    }
    let rotation = Rotation::of(args, context)?;
    match verb.as_str() {
        "start" => rotation.start(args, context),
        "status" => rotation.status(),
        "finish" => rotation.finish(),
        "abort" => rotation.abort(),
        "end-cross-signing" => rotation.end_cross_signing(args),
        other => Err(CommandError::Usage(format!("{other:?} is not known; expected {VERBS}"))),
    }
}

struct Rotation {
    layout: Layout,
    cluster: Cluster,
    /// The `--endpoints` of this call, which the next step needs too.
    endpoints_flag: String,
    timeout: Duration,
    force: bool,
}

impl Rotation {
    fn of(args: &Args, context: &Context) -> Result<Self, CommandError> {
        let layout = args.layout()?;
        let packaged = Addresses::read(&layout)?.filter(|_| !args.is_given(&ENDPOINTS.spec));
        let endpoints =
            packaged.map_or_else(|| args.list(&ENDPOINTS), |packaged| packaged.endpoints);
        // The issuer service normally creates its own client certificate, but may not have run yet.
        let is_dry_run = args.on(&DRY_RUN);
        if !is_dry_run {
            ensure_own(&Pki::open(layout.clone(), context.now)?)?;
        }
        let timeout = args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
        let endpoints_flag = if args.is_given(&ENDPOINTS.spec) {
            format!(" --endpoints {}", shell_word(&endpoints.join(",")))
        } else {
            String::new()
        };
        let cluster = Cluster::of(&layout, endpoints);
        let force = args.on(&FORCE);
        Ok(Self { layout, cluster, endpoints_flag, timeout, force })
    }

    fn command(&self, step: RotationStep) -> String {
        CertTask::RotateCas(step).command(self.layout.dir()) + &self.endpoints_flag
    }

    /// Locks the CA directory. Callers hold the lock only briefly, because the issuer needs it too.
    fn open(&self) -> Result<Pki, CommandError> {
        Ok(Pki::open(self.layout.clone(), unix_time())?)
    }

    fn plan_start(&self) -> Result<Plan, CommandError> {
        let pki = self.open()?;
        let mut plan = Plan::default();
        let phase = pki.trusted()?.phase;
        if phase == Phase::Settled {
            pki.check_rotation()?;
            plan.change("create new CAs, and wait until every member trusts them");
        }
        plan.change("have the new CAs sign, and renew the certificates");
        if matches!(phase, Phase::Settled | Phase::Trusting) {
            plan.changes.extend(pki.rotation_limits()?.into_iter().map(ChainLimit::change));
        }
        Ok(plan)
    }

    fn start(&self, args: &Args, context: &Context) -> Result<Report, CommandError> {
        let life = args.ttl(&CA_TTL)?;
        let life = life.unwrap_or(Lifetimes::default().ca);
        let plan = self.plan_start()?;
        if let Some(preview) = args.guard(&plan)? {
            return Ok(preview);
        }
        eprintln!("{}\n", plan.announcement());
        let old_roots = certificates_in(&self.layout.root());
        // Members then reach neither each other nor an issuer, so none can report.
        let is_late = self.layout.has_expired_ca(unix_time());
        let mut steps = {
            let pki = self.open()?;
            pki.start_rotation(life)?;
            publish(&pki)?
        };
        let trusted = self.open()?.trusted()?;
        let mut report = Report::default();
        if trusted.phase == Phase::Trusting {
            if !is_late {
                self.await_trust(&mut report)?;
            }
            let status = self.command(RotationStep::Status);
            review::approve(&self.open()?, args.get(&REVIEWED), &status, &mut report)?;
        } else {
            args.warn_of(&[*REVIEWED], "once the new CAs sign");
        }
        let pki = self.open()?;
        steps.extend(publish(&pki)?);
        steps.extend(reissue(&pki, &mut report)?);
        steps.extend(renew_expired(&pki, &mut report));
        drop(pki);
        report.steps(&last_of_each(steps));
        let trusted = self.open()?.trusted()?;
        report.say(format!("\nThe new CAs sign from now on (generation {}).", trusted.generation));
        report.set("phase", trusted.phase.as_str().into());
        report.set("generation", trusted.generation.into());
        let renewals = match old_roots.iter().map(|root| root.not_after).min() {
            Some(end) if !is_late && end >= context.seconds() => vec![format!(
                "members now renew their certificates by themselves; copy the new files listed above \
                 to the clients that use them. Give every client the new ca.crt too, and restart it: \
                 the old ca.crt stops working at {}",
                timestamp(end)
            )],
            _ => self.steps_after_expiry(context),
        };
        let end = [
            format!(
                "see which certificates still use the old CAs: {}",
                self.command(RotationStep::Status)
            ),
            format!("then drop the old CAs: {}", self.command(RotationStep::Finish)),
        ];
        report.next(&[renewals, end.to_vec()].concat());
        Ok(report)
    }

    fn await_trust(&self, report: &mut Report) -> Result<(), CommandError> {
        self.wait("trust the new CAs", |view| view.missing(false))?;
        for (url, error) in context::sync_issuers(&self.layout)?.unreached {
            report.warn(format!(
                "the issuer at {url} is unreachable ({error}); machines that recently got a \
                 certificate from that issuer must join again with a new token"
            ));
        }
        Ok(())
    }

    /// No certificate outlives its CA, and an expired one cannot be renewed.
    fn steps_after_expiry(&self, context: &Context) -> Vec<String> {
        let dir = self.layout.dir();
        let on = crate::machine::installation(&self.layout, context);
        let member = CertTask::CreateMemberToken { name: "NAME", can_issue: false, standby: false };
        vec![
            format!(
                "the old CAs have expired, and so has every certificate. On this machine, {}",
                Advice::StartIssuer { listen: None }.instruction(&on)
            ),
            format!(
                "for each other member, run `{}` here, and then {} on that member, which keeps its data",
                member.command(dir),
                CertTask::Rejoin { force: false }.elsewhere(dir)
            ),
            format!(
                "give each client the new ca.crt and its new files, if they are listed above. Otherwise, \
                 run `{}` here, with the client's name and role, and repeat the client's `etcd join` with \
                 that token",
                CertTask::ADD_APPLICATION.command(dir)
            ),
        ]
    }

    fn finish(&self) -> Result<Report, CommandError> {
        let trusted = self.open()?.trusted()?;
        match trusted.phase {
            Phase::Settled => return self.settled(),
            Phase::Trusting => {
                let start = self.command(RotationStep::Start);
                let hint = format!("`{start}` continues the CA rotation, and `abort` cancels it");
                return Err(CommandError::Failed(format!(
                    "the old CAs still sign certificates, so they cannot be dropped; {hint}"
                )));
            }
            Phase::Reissuing => {
                self.wait("have stopped using the old CAs", |view| view.missing(true))?;
            }
            Phase::Finishing => {}
        }
        self.end("The old CAs are no longer trusted, and their keys are gone", None)
    }

    fn abort(&self) -> Result<Report, CommandError> {
        let trusted = self.open()?.trusted()?;
        match trusted.phase {
            Phase::Settled => return self.settled(),
            Phase::Finishing => {
                let hint =
                    format!("finish the CA rotation: {}", self.command(RotationStep::Finish));
                return Err(CommandError::Failed(format!("the old CAs are gone already; {hint}")));
            }
            Phase::Trusting => {}
            Phase::Reissuing => {
                let pki = self.open()?;
                pki.sign_with(false)?;
                publish(&pki)?;
                reissue(&pki, &mut Report::default())?;
            }
        }
        self.wait("have stopped using the new CAs", View::shows_others)?;
        self.end("The new CAs were discarded, and their keys are gone", None)
    }

    /// Handles `finish` or `abort` when no rotation is in progress, completing an interrupted
    /// earlier run.
    fn settled(&self) -> Result<Report, CommandError> {
        let next = format!("begin a replacement: {}", self.command(RotationStep::Start));
        self.end("No CA is being replaced", Some(next))
    }

    fn end(&self, done: &str, next: Option<String>) -> Result<Report, CommandError> {
        let pki = self.open()?;
        let own = pki.layout();
        let mut before = vec![(own.root(), read(&own.root())?)];
        for side in Side::ALL {
            for path in [own.ca(side), own.revocations(side)] {
                let text = read(&path)?;
                before.push((path, text));
            }
        }
        let was_replaced = matches!(pki.trusted()?.phase, Phase::Reissuing | Phase::Finishing);
        let trusted = pki.end_rotation()?;
        let mut steps = publish(&pki)?;
        for (path, text) in before {
            let step = steps.iter_mut().find(|step| step.path == path);
            // `end_rotation` has already rewritten these files, so `publish` reports them as kept.
            if let Some(step) = step.filter(|step| step.action == Action::Kept)
                && read(&path)? != text
            {
                step.action = Action::Replaced;
            }
        }
        drop(pki);
        let mut report = Report::default();
        report.steps(&last_of_each(steps));
        let is_confirmed = !was_replaced || self.await_drop(trusted.generation, &mut report)?;
        let done = if is_confirmed { done } else { "The keys of the old CAs are gone" };
        report.say(format!("\n{done} (generation {}).", trusted.generation));
        report.set("phase", trusted.phase.as_str().into());
        report.set("generation", trusted.generation.into());
        if was_replaced {
            report
                .say("The root CA has a new key. Saved copies of the old root key no longer work.");
        }
        let mut next = Vec::from_iter(next.or_else(|| root_key_advice(&self.layout)));
        for url in if was_replaced { OtherIssuers::read(&self.layout)? } else { Vec::new() } {
            next.push(format!(
                "the issuer at {url} has only the old CA keys; if that machine is still trusted, \
                 run `{}` here, and then {} on that machine to give it the new keys",
                CertTask::ADD_ISSUER.command(self.layout.dir()),
                CertTask::Join.elsewhere(self.layout.dir())
            ));
        }
        report.next(&next);
        Ok(report)
    }

    /// Returns whether every member has loaded `generation`, and warns of the others.
    fn await_drop(&self, generation: u64, report: &mut Report) -> Result<bool, CommandError> {
        let deadline = Instant::now() + self.timeout.min(DROP_TIMEOUT);
        loop {
            let behind = self.view()?.behind(generation);
            if behind.is_empty() {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                report.warn(format!(
                    "members may still trust the old CAs:\n  {}\nA member drops them when it next \
                     reaches this machine's issuer. Check that with: {}",
                    behind.join("\n  "),
                    self.command(RotationStep::Status)
                ));
                return Ok(false);
            }
            context::block_on(async { tokio::time::sleep(POLL_INTERVAL).await })?;
        }
    }

    fn status(&self) -> Result<Report, CommandError> {
        let view = self.view()?;
        let mut report = Report::default();
        let Trusted { generation, phase } = view.trusted;
        let summary = match phase {
            Phase::Settled => "no CA is being replaced",
            Phase::Trusting => "old and new CAs are trusted, the old CAs sign certificates",
            Phase::Reissuing => "old and new CAs are trusted, the new CAs sign certificates",
            Phase::Finishing => {
                "the CA rotation is finishing: the new CAs are replacing the old \
                CAs"
            }
        };
        report.say(format!("{summary} (generation {generation})"));
        report.set("phase", phase.as_str().into());
        report.set("generation", generation.into());
        let mut members = Vec::new();
        for member in view.members.iter().flatten() {
            let state = member.blocker.clone().unwrap_or_else(|| "ready".to_owned());
            report.say(format!("  member {:x} {:?}: {state}", member.id, member.name));
            let id = format!("{:x}", member.id);
            members
                .push(json!({"id": id, "name": member.name, "generation": member.generation, "state": state}));
        }
        report.set("members", members.into());
        if let Err(error) = &view.members {
            report.warn(format!("the member list is unavailable: {error}"));
        }
        for info in &view.outstanding {
            report.say(format!("  to be renewed: {}", describe(info)));
        }
        let connected = Vec::from_iter(view.connected());
        connected.iter().for_each(|client| report.say(format!("  to be restarted: {client}")));
        report.set("connected", connected.into());
        let serials: Vec<_> = view.outstanding.iter().map(|info| hex(&info.serial)).collect();
        report.set("outstanding", serials.into());
        review::show(&self.open()?, &self.command(RotationStep::Start), &mut report)?;
        Ok(report)
    }

    /// Polls until `missing` lists nothing that blocks the CA rotation. After the timeout it fails,
    /// or continues under `--force`. Connections that are about to be closed only delay it.
    fn wait(&self, what: &str, missing: impl Fn(&View) -> Vec<String>) -> Result<(), CommandError> {
        let deadline = Instant::now() + self.timeout;
        let mut last_missing = Vec::new();
        loop {
            let view = self.view()?;
            let mut missing = missing(&view);
            let is_blocked = !missing.is_empty();
            missing.extend(view.connected());
            if missing.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let list = missing.join("\n  ");
                if !is_blocked {
                    eprintln!("after the timeout, closing the connections of:\n  {list}");
                    return Ok(());
                }
                let gone = if missing.iter().any(|one| one.starts_with(MEMBER_PREFIX)) {
                    " (a member that is gone for good: etcdctl member replace ID --peer-urls=URL, or etcdctl \
                     member remove ID)"
                } else {
                    ""
                };
                if self.force {
                    eprintln!(
                        "continuing because of --force, although the following are not ready:\n  \
                         {list}"
                    );
                    return Ok(());
                }
                return Err(CommandError::Failed(format!(
                    "not all members and clients are known to {what}:\n  {list}\nfix that{gone} \
                     and repeat the command; --timeout waits longer, and --force continues \
                     without them"
                )));
            }
            if missing != last_missing {
                eprintln!("waiting for:\n  {}", missing.join("\n  "));
                last_missing = missing;
            }
            context::block_on(async { tokio::time::sleep(POLL_INTERVAL).await })?;
        }
    }

    fn view(&self) -> Result<View, CommandError> {
        let members = context::block_on(self.cluster.members())?;
        View::read(&self.open()?, members)
    }
}

fn describe(info: &CertificateInfo) -> String {
    let serial = hex(&info.serial);
    let until = timestamp(info.not_after);
    format!("certificate {serial} of {:?}, until {until}", info.name())
}

/// Writes this machine's trusted CA files and the root pin in each `issuer.json`, after renewing
/// the issuer's own certificates.
fn publish(pki: &Pki) -> Result<Vec<Step>, CommandError> {
    ensure_own(pki)?;
    let mut steps = pki.publish()?;
    let own = pki.layout();
    let nodes = std::fs::read_dir(own.nodes_dir()).into_iter().flatten().flatten();
    let nodes = nodes.map(|node| own.in_dir(&node.path()).issuer()).filter(|path| path.is_file());
    for path in std::iter::once(own.issuer()).chain(nodes) {
        let Some(known) = IssuerAddress::read(&path)? else { continue };
        let roots = CertificateInfo::from_pem("the root", &pki.roots()?)?;
        let root = roots.first().map(|info| sha256(&info.spki)).unwrap_or_default();
        let generation = pki.trusted()?.generation;
        let new = IssuerAddress { issuers: known.issuers.clone(), root, generation };
        let action = if new == known { Action::Kept } else { Action::Replaced };
        write_all(&[new.file(&path, pki.owner())])?;
        let what = "the URLs of the issuers that renew certificates".to_owned();
        steps.push(Step { path, action, what });
    }
    Ok(steps)
}

/// Reissues the certificates stored here for clients and other machines; a running server renews
/// its own.
fn reissue(pki: &Pki, report: &mut Report) -> Result<Vec<Step>, CommandError> {
    let mut steps = Vec::new();
    for (stem, files) in pki.layout().leaves() {
        let is_old =
            matches!(pki.judge(&files, &[])?, Verdict::Replace(Reason::OtherCa | Reason::Expired));
        if !is_old || !stem.contains('/') {
            continue;
        }
        match pki.renew(&files, &[], None) {
            Ok(done) => steps.extend(done),
            // It stays among the certificates that `finish` waits for.
            Err(error @ CertError::Content { .. }) => report.warn(error.to_string()),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(steps)
}

/// Keeps one report line per file, preferring one that reports a change over `Kept`.
fn last_of_each(steps: Vec<Step>) -> Vec<Step> {
    let mut found: Vec<Step> = Vec::new();
    for step in steps {
        match found.iter_mut().find(|known| known.path == step.path) {
            Some(known) if step.action != Action::Kept => *known = step,
            Some(_) => {}
            None => found.push(step),
        }
    }
    found
}
