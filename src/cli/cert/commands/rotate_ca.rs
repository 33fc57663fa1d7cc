//! `etcd cert rotate-ca`: replaces the authorities without interrupting service.

use std::time::Duration;

use serde_json::json;

use crate::certs::{
    Action, Facts, Layout, Lifetimes, Phase, Pki, Side, Step, Trusted, read, write_all,
};
use crate::cli::cert::args::Words;
use crate::cli::cert::command::{Command, flag, switch};
use crate::cli::cert::context::{self, Context, dir_flag, keep_root_key, moment};
use crate::cli::cert::report::{Refusal, Report};
use crate::enrol::{Cluster, Known, Reports, ensure_own, is_of_other};
use crate::transport::sha256;
use crate::types::clock::Clock;
use crate::types::hex::hex;

pub(in crate::cli::cert) const COMMAND: Command = Command {
    name: "rotate-ca",
    words: " start|status|finish|abort",
    about: "Replaces the certificate authorities without downtime",
    text: "\
start makes new authorities beside the old ones and has both trusted; it waits until each member has
reported that it does, then the new ones sign, and every certificate is made anew: members do that by
themselves, clients by `etcd cert renew` or with new copies of clients/*. finish drops the old
authorities, once nothing that is in use is of them. abort drops the new ones instead. `etcd cert serve`
must run meanwhile, and for start the old root's key must be back in ca/root.key. Each command may be
repeated.

Clients that know only the old root are not shut out: servers also show the new authority as the old root
signed it, and each root signs the next, which is good for six replacements. Where that does not help,
start refuses and names who would be lost.",
    example: "  etcd cert rotate-ca start
  etcd cert rotate-ca status
  etcd cert rotate-ca finish",
    flags: &[
        flag("endpoints", "URL,…", "The cluster; https://127.0.0.1:2379 if not given."),
        flag("timeout", "5m", "How long to wait for members."),
        flag("ca-ttl", "10y", "Validity of the new authorities."),
        switch("force", "After --timeout, continue without what is missing."),
    ],
    takes_server_flags: false,
    run,
};

/// How long to wait for the members unless it is said.
const PATIENCE: Duration = Duration::from_secs(5 * 60);
/// Begins what is said of a member.
const MEMBER: &str = "member ";
/// How often to look.
const PAUSE: Duration = Duration::from_secs(1);

pub(in crate::cli::cert) fn run(words: &Words, context: &Context) -> Result<Report, Refusal> {
    let [verb] = words.rest.as_slice() else {
        return Err(Refusal::Misuse("say what to do: start, status, finish or abort".to_owned()));
    };
    let job = Job::of(words, context)?;
    match verb.as_str() {
        "start" => job.start(words),
        "status" => job.status(),
        "finish" => job.finish(),
        "abort" => job.abort(),
        other => {
            let hint = "there are start, status, finish and abort";
            Err(Refusal::Misuse(format!("{other:?} is not known; {hint}")))
        }
    }
}

/// What a command works on.
struct Job {
    layout: Layout,
    cluster: Cluster,
    patience: Duration,
    force: bool,
}

/// One member, and what keeps the command from going on.
struct Seen {
    id: u64,
    name: String,
    generation: Option<u64>,
    wants: Option<String>,
}

/// Everything that has to be known to go on.
struct View {
    trusted: Trusted,
    members: Result<Vec<Seen>, String>,
    outstanding: Vec<Facts>,
    /// What commands need to work on the same directory.
    dir: String,
}

impl Job {
    fn of(words: &Words, context: &Context) -> Result<Self, Refusal> {
        let layout = context::layout(words)?;
        let mut endpoints = words.list("endpoints");
        if endpoints.is_empty() {
            endpoints.push("https://127.0.0.1:2379".to_owned());
        }
        // Made by the issuer as a rule, which may not have run yet.
        ensure_own(&Pki::open(layout.clone(), context.now)?)?;
        let patience = words.pause("timeout", PATIENCE)?;
        let (cluster, force) = (Cluster::of(&layout, endpoints), words.on("force"));
        Ok(Self { layout, cluster, patience, force })
    }

    /// The directory; the lock is held no longer than a look takes, because the issuer needs it.
    fn open(&self) -> Result<Pki, Refusal> {
        Ok(Pki::open(self.layout.clone(), Clock.unix())?)
    }

    fn start(&self, words: &Words) -> Result<Report, Refusal> {
        let life = words.life("ca-ttl").map_err(Refusal::Misuse)?;
        let life = life.unwrap_or(Lifetimes::default().authority);
        let mut steps = {
            let pki = self.open()?;
            pki.start_rotation(life)?;
            publish(&pki)?
        };
        let trusted = self.open()?.trusted()?;
        if trusted.phase == Phase::Trusting {
            self.wait("trust the new authorities", |view| view.missing(false))?;
            let pki = self.open()?;
            pki.sign_with(true)?;
            steps.extend(publish(&pki)?);
            steps.extend(reissue(&pki)?);
        }
        let mut report = Report::default();
        report.steps(&last_of_each(steps));
        let trusted = self.open()?.trusted()?;
        report.say(format!(
            "\nThe new authorities sign from now on (generation {}).",
            trusted.generation
        ));
        report.set("phase", trusted.phase.as_str().into());
        report.set("generation", trusted.generation.into());
        let dir = dir_flag(&self.layout);
        report.next(&[
            "members renew their certificates by themselves now; bring the new files to clients that \
             use a copy of those above, and the new ca.crt to all clients, whenever it suits"
                .to_owned(),
            format!("see what is left: etcd cert rotate-ca status{dir}"),
            format!("then drop the old authorities: etcd cert rotate-ca finish{dir}"),
        ]);
        Ok(report)
    }

    fn finish(&self) -> Result<Report, Refusal> {
        let trusted = self.open()?.trusted()?;
        match trusted.phase {
            Phase::Settled => return self.settled(),
            Phase::Trusting => {
                let hint = "`etcd cert rotate-ca start` goes on with it, `abort` gives it up";
                return Err(Refusal::Failed(format!(
                    "the old authorities still sign, so they cannot be dropped; {hint}"
                )));
            }
            Phase::Reissuing => {
                self.wait("be done with the old authorities", |view| view.missing(true))?;
            }
            Phase::Finishing => {}
        }
        self.end("The old authorities are trusted no more, and their keys are gone", None)
    }

    fn abort(&self) -> Result<Report, Refusal> {
        let trusted = self.open()?.trusted()?;
        match trusted.phase {
            Phase::Settled => return self.settled(),
            Phase::Finishing => {
                let hint = "it has to be finished: etcd cert rotate-ca finish";
                return Err(Refusal::Failed(format!(
                    "the old authorities are gone already; {hint}"
                )));
            }
            Phase::Trusting => {}
            Phase::Reissuing => {
                let pki = self.open()?;
                pki.sign_with(false)?;
                publish(&pki)?;
                reissue(&pki)?;
            }
        }
        self.wait("be done with the new authorities", View::shows_others)?;
        self.end("The new authorities were given up, and their keys are gone", None)
    }

    /// What was asked for is so already, as after an earlier run of the same command, which may have been
    /// interrupted.
    fn settled(&self) -> Result<Report, Refusal> {
        let dir = dir_flag(&self.layout);
        let next = format!("begin a replacement: etcd cert rotate-ca start{dir}");
        self.end("No authority is being replaced", Some(next))
    }

    fn end(&self, done: &str, next: Option<String>) -> Result<Report, Refusal> {
        let pki = self.open()?;
        let own = pki.layout();
        let mut before = vec![(own.root(), read(&own.root())?)];
        for side in Side::ALL {
            for path in [own.authority(side), own.revocations(side)] {
                let text = read(&path)?;
                before.push((path, text));
            }
        }
        let trusted = pki.end_rotation()?;
        let mut steps = publish(&pki)?;
        for (path, text) in before {
            let step = steps.iter_mut().find(|step| step.path == path);
            // What ended the replacement has written these already.
            if let Some(step) = step.filter(|step| step.action == Action::Kept)
                && read(&path)? != text
            {
                step.action = Action::Replaced;
            }
        }
        let mut report = Report::default();
        report.steps(&last_of_each(steps));
        report.say(format!("\n{done} (generation {}).", trusted.generation));
        report.set("phase", trusted.phase.as_str().into());
        report.set("generation", trusted.generation.into());
        let next = next.or_else(|| keep_root_key(&self.layout));
        report.next(&next.into_iter().collect::<Vec<_>>());
        Ok(report)
    }

    fn status(&self) -> Result<Report, Refusal> {
        let view = self.look()?;
        let mut report = Report::default();
        let Trusted { generation, phase } = view.trusted;
        let told = match phase {
            Phase::Settled => "no authority is being replaced",
            Phase::Trusting => "old and new authorities are trusted, the old ones sign",
            Phase::Reissuing => "old and new authorities are trusted, the new ones sign",
            Phase::Finishing => "the new authorities are being put in the place of the old ones",
        };
        report.say(format!("{told} (generation {generation})"));
        report.set("phase", phase.as_str().into());
        report.set("generation", generation.into());
        let mut members = Vec::new();
        for seen in view.members.iter().flatten() {
            let state = seen.wants.clone().unwrap_or_else(|| "ready".to_owned());
            report.say(format!("  member {:x} {:?}: {state}", seen.id, seen.name));
            let goes_by = seen.generation;
            let id = format!("{:x}", seen.id);
            members
                .push(json!({"id": id, "name": seen.name, "generation": goes_by, "state": state}));
        }
        report.set("members", members.into());
        if let Err(error) = &view.members {
            report.warn(format!("the members are not known: {error}"));
        }
        for facts in &view.outstanding {
            report.say(format!("  to be renewed: {}", describe(facts)));
        }
        let serials: Vec<_> = view.outstanding.iter().map(|facts| hex(&facts.serial)).collect();
        report.set("outstanding", serials.into());
        Ok(report)
    }

    /// Waits until nothing is missing; when that takes too long, `--force` goes on all the same.
    fn wait(&self, what: &str, missing: impl Fn(&View) -> Vec<String>) -> Result<(), Refusal> {
        let deadline = Clock.now() + self.patience;
        let mut said = Vec::new();
        loop {
            let missing = missing(&self.look()?);
            if missing.is_empty() {
                return Ok(());
            }
            if Clock.now() >= deadline {
                let list = missing.join("\n  ");
                let gone = if missing.iter().any(|one| one.starts_with(MEMBER)) {
                    " (a member that is gone for good: etcdctl member replace ID --peer-urls=URL, or etcdctl \
                     member remove ID)"
                } else {
                    ""
                };
                if self.force {
                    eprintln!("going on without what is missing:\n  {list}");
                    return Ok(());
                }
                return Err(Refusal::Failed(format!(
                    "not everybody is known to {what}:\n  {list}\nmend that{gone} and repeat the command; \
                     --timeout waits longer, --force leaves behind what is missing"
                )));
            }
            if missing != said {
                eprintln!("waiting for:\n  {}", missing.join("\n  "));
                said = missing;
            }
            context::block_on(async { tokio::time::sleep(PAUSE).await })?;
        }
    }

    fn look(&self) -> Result<View, Refusal> {
        let members = context::block_on(self.cluster.members())?;
        let (pki, dir) = (self.open()?, dir_flag(&self.layout));
        let trusted = pki.trusted()?;
        let reports = Reports::beside(&self.layout.ca_dir());
        let mut seen = Vec::new();
        let members = match members {
            Ok(members) => members,
            Err(error) => {
                let (outstanding, members) = (pki.outstanding()?, Err(error.to_string()));
                return Ok(View { trusted, members, outstanding, dir });
            }
        };
        for (id, name) in members {
            let report = reports.of(id)?;
            let generation = report.as_ref().map(|report| report.generation);
            let mut wants = match generation {
                None => Some(
                    "has not reported; `etcd cert serve` must run, and its issuer.json name it \
                     (`etcd cert issue peer NAME --issuer URL` writes that file)"
                        .to_owned(),
                ),
                Some(found) if found != trusted.generation => {
                    Some(format!("goes by generation {found}, not {}", trusted.generation))
                }
                Some(_) => None,
            };
            for serial in report.iter().flat_map(|report| &report.certificates) {
                if !is_of_signing(&pki, serial)? {
                    wants = Some(format!("still shows certificate {serial}"));
                }
            }
            seen.push(Seen { id, name, generation, wants });
        }
        Ok(View { trusted, members: Ok(seen), outstanding: pki.outstanding()?, dir })
    }
}

impl View {
    /// What keeps a replacement from going on.
    fn missing(&self, with_certificates: bool) -> Vec<String> {
        let mut missing = match &self.members {
            Err(error) => vec![format!("the members are not known: {error}")],
            Ok(seen) => seen.iter().filter_map(Seen::missing).collect(),
        };
        if with_certificates {
            missing.extend(self.certificates());
        }
        missing
    }

    /// What must be renewed, and how to stop waiting for members that are gone.
    fn certificates(&self) -> impl Iterator<Item = String> {
        self.outstanding.iter().map(|facts| {
            let (what, serial, dir) = (describe(facts), hex(&facts.serial), &self.dir);
            format!("{what}; if nobody uses it any more: etcd cert revoke {serial}{dir}")
        })
    }

    /// What would be shut out.
    fn shows_others(&self) -> Vec<String> {
        let shows = |seen: &&Seen| seen.wants.as_ref().is_some_and(|text| text.contains("shows"));
        let members = self.members.iter().flatten().filter(shows).filter_map(Seen::missing);
        members.chain(self.certificates()).collect()
    }
}

impl Seen {
    fn missing(&self) -> Option<String> {
        let wants = self.wants.as_ref()?;
        Some(format!("{MEMBER}{:x} {:?}: {wants}", self.id, self.name))
    }
}

fn describe(facts: &Facts) -> String {
    let (serial, until) = (hex(&facts.serial), moment(facts.not_after));
    format!("certificate {serial} of {:?}, until {until}", facts.name())
}

/// Whether the certificate with this serial number, in hex, is of those that sign now.
fn is_of_signing(pki: &Pki, serial: &str) -> Result<bool, Refusal> {
    let path = pki.layout().issued_dir().join(format!("{serial}.crt"));
    let Some(text) = read(&path)? else { return Ok(false) };
    let facts = Facts::from_pem(&path.display().to_string(), &text)?;
    Ok(facts.first().is_some_and(|facts| pki.is_of_signing(facts).unwrap_or_default()))
}

/// Writes the trusted authorities where this machine reads them, the issuer's pin included. The issuer gets a
/// certificate under them first.
fn publish(pki: &Pki) -> Result<Vec<Step>, Refusal> {
    ensure_own(pki)?;
    let mut steps = pki.publish()?;
    let own = pki.layout();
    let nodes = std::fs::read_dir(own.nodes_dir()).into_iter().flatten().flatten();
    let nodes = nodes.map(|node| own.in_dir(&node.path()).issuer()).filter(|path| path.is_file());
    for path in std::iter::once(own.issuer()).chain(nodes) {
        let Some(known) = Known::read(&path)? else { continue };
        let roots = Facts::from_pem("the root", &pki.roots()?)?;
        let root = roots.first().map(|facts| sha256(&facts.spki)).unwrap_or_default();
        let generation = pki.trusted()?.generation;
        let new = Known { issuers: known.issuers.clone(), root, generation };
        let action = if new == known { Action::Kept } else { Action::Replaced };
        write_all(&[new.file(&path, pki.owner())])?;
        let what = "where certificates are renewed".to_owned();
        steps.push(Step { path, action, what });
    }
    Ok(steps)
}

/// Renews what lies here for clients and other machines; a running server renews its own.
fn reissue(pki: &Pki) -> Result<Vec<Step>, Refusal> {
    let mut steps = Vec::new();
    for (stem, files) in pki.layout().leaves() {
        let facts = context::certificates(&files.certificate)?;
        let old = facts.first().is_some_and(|facts| is_of_other(&files, facts));
        let Some(facts) = facts.first().filter(|_| old && stem.contains('/')) else { continue };
        // Clients that were refused stay refused.
        if !pki.is_revoked(facts)? {
            steps.extend(pki.renew(&files, &[], None)?);
        }
    }
    Ok(steps)
}

/// Of several steps with one file the one that says most: a change, if there was any.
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
