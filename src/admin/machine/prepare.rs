//! `etcd prepare`: makes a cluster's CAs and a token for each machine, before any of them exists.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

use crate::cert::context::{self, Context, timestamp};
use crate::cert::gitignore;
use crate::commands::args::Args;
use crate::commands::handler::{command, perform_as};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::types::url::Url;
use etcd_command::Command;
use etcd_command::go_flags::{OUTPUT, WRITE_OUT};
use etcd_command::guard::{DRY_RUN, Plan};
use etcd_installation::CertTask;
use etcd_pki::certs::{
    Action, Layout, Lifetimes, New, Pki, Step, check_name, is_reserved, lock_dir, make_dir, read,
    read_json, remove_tree, write_all, write_json,
};
use etcd_pki::issuer::{IssuerAddress, PORT, prepare_tokens};

flags! { FLAGS + [DRY_RUN, WRITE_OUT, OUTPUT];
    OUT: String = "out", "The directory for the root key and the tokens.", placeholder("DIR");
    TTL: String = "ttl", "How long the tokens are valid.", placeholder("24h");
    ISSUER_PORT: String = "issuer-port",
        "Port on which `etcd cert serve` will listen on the members, if not the default.",
        placeholder("2382");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
Runs on any computer, without root and without a network. It writes the root key, which no
server needs, the root certificate, and NAME.token for each member. Every machine then runs
`etcd join --token-file NAME.token --now`, in any order or all at once.

The first member's token holds the keys of the issuing CAs, so keep it out of cloud-init user
data. `etcd join` removes the keys from the file that it has read; delete any other copy. Each
remaining token works once, from its member's address, until it expires. Repeating the command
changes nothing.",
    example: "prepare db1=10.0.0.5 db2=10.0.0.6 db3=10.0.0.7 --out cluster",
    flags: FLAGS,
    inherited: &[],
    run: Some(|_, parsed, env| perform_as("etcd prepare", run, parsed, env)),
    ..command(
        "prepare",
        "NAME=ADDRESS... --out DIR [flags]",
        "Creates the root key and join tokens for an unattended setup",
    )
};

const DEFAULT_TTL: Duration = Duration::from_secs(24 * 3600);
/// Keeps the first token below the size limit of tokens.
const MAX_MEMBERS: usize = 32;
/// Written last, so it says that the directory is complete.
const MANIFEST: &str = "prepared.json";
/// Has the CAs until the directory is complete, so that an interrupted run keeps its root.
const UNFINISHED: &str = "unfinished-cas";
const ROOT_KEY: &str = "root.key";
const ROOT: &str = "ca.crt";

#[derive(Serialize, Deserialize)]
struct Manifest {
    /// Names and addresses.
    members: Vec<(String, String)>,
    issuer_port: u16,
    /// In Unix seconds.
    expires: u64,
}

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let wanted = Manifest::of(args, context)?;
    let dir = args.get(&OUT).ok_or_else(|| CommandError::Usage("--out is needed".to_owned()))?;
    let dir = context::absolute(dir)?;
    if args.on(&DRY_RUN) {
        return Ok(match wanted.earlier_in(&dir)? {
            Some(earlier) => earlier.report(&dir, Action::Kept, context),
            None => {
                let mut plan = Plan::default();
                for step in wanted.files(&dir, Action::Made) {
                    plan.change(format!("make {}", step.path.display()));
                }
                Report::preview(&plan)
            }
        });
    }
    make_dir(&dir, 0o700, None)?;
    let _lock = lock_dir(&dir)?;
    gitignore::cover(&dir);
    let report = match wanted.earlier_in(&dir)? {
        Some(earlier) => earlier.report(&dir, Action::Kept, context),
        None => {
            wanted.write(&dir, context)?;
            wanted.report(&dir, Action::Made, context)
        }
    };
    remove_tree(&dir.join(UNFINISHED))?;
    Ok(report)
}

fn parse_member(word: &str) -> Result<(String, String), CommandError> {
    let invalid = |problem: &str| CommandError::Usage(format!("{word:?}: {problem}"));
    let (name, host) = word.split_once('=').ok_or_else(|| invalid("write NAME=ADDRESS"))?;
    check_name(name).map_err(|error| invalid(&error.to_string()))?;
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
    if !name.chars().all(|letter| is_plain(letter) || letter == '_') || is_reserved(name) {
        return Err(invalid(
            "a member name may contain only letters, digits, dots, dashes and underscores",
        ));
    }
    let host = host.to_ascii_lowercase();
    let is_host_name = host.len() <= 253
        && host.chars().all(is_plain)
        && host.contains(|letter: char| letter.is_ascii_alphabetic());
    match host.parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() => Ok((name.to_owned(), address.to_string())),
        Err(_) if is_host_name && host != "localhost" && !is_reserved(&host) => {
            Ok((name.to_owned(), host))
        }
        _ => Err(invalid(
            "specify the address or host name at which other machines reach the member, without \
             scheme and port",
        )),
    }
}

fn token_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.token"))
}

impl Manifest {
    fn of(args: &Args, context: &Context) -> Result<Self, CommandError> {
        let mut members: Vec<(String, String)> = Vec::new();
        for word in args.rest.iter().flat_map(|word| word.split_terminator(',')) {
            let member = parse_member(word)?;
            if members.iter().any(|(name, address)| *name == member.0 || *address == member.1) {
                return Err(CommandError::Usage(format!(
                    "{word:?}: duplicate name or address; each member needs a name and an \
                     address of its own"
                )));
            }
            members.push(member);
        }
        if !(1..=MAX_MEMBERS).contains(&members.len()) {
            return Err(CommandError::Usage(format!(
                "specify 1 to {MAX_MEMBERS} members, each as NAME=ADDRESS"
            )));
        }
        let port = args.get(&ISSUER_PORT).map_or(Some(PORT), |text| text.parse().ok());
        let issuer_port = port
            .filter(|port| *port != 0)
            .ok_or_else(|| CommandError::Usage("--issuer-port is 1 to 65535".to_owned()))?;
        let expires = context.now.saturating_add(args.ttl(&TTL)?.unwrap_or(DEFAULT_TTL)).as_secs();
        Ok(Self { members, issuer_port, expires })
    }

    /// What an earlier run has prepared for the same members. Fails if `dir` has another cluster's files.
    fn earlier_in(&self, dir: &Path) -> Result<Option<Self>, CommandError> {
        let Some(earlier) = read_json::<Self>(&dir.join(MANIFEST))? else {
            return match self.files(dir, Action::Made).iter().find(|step| step.path.exists()) {
                Some(step) if !dir.join(UNFINISHED).exists() => Err(CommandError::Failed(format!(
                    "{} already exists; choose a new directory with --out",
                    step.path.display()
                ))),
                _ => Ok(None),
            };
        };
        if earlier.members == self.members && earlier.issuer_port == self.issuer_port {
            return Ok(Some(earlier));
        }
        let members = earlier.members.iter().map(|(name, address)| format!("{name}={address}"));
        Err(CommandError::Failed(format!(
            "{} was prepared for {} (issuer port {}), which differs from this command's \
             arguments. For another cluster, choose a new directory with --out. To add a machine \
             to the existing cluster, run `{}` on a member",
            dir.display(),
            members.collect::<Vec<_>>().join(" "),
            earlier.issuer_port,
            CertTask::ADD_ISSUER.without_dir()
        )))
    }

    fn write(&self, dir: &Path, context: &Context) -> Result<(), CommandError> {
        let layout = Layout::of(&dir.join(UNFINISHED));
        let pki = Pki::create(layout.clone(), None, context.now)?;
        pki.ensure_cas(Lifetimes::default().ca, false)?;
        let first = self.members.first().map(|(_, host)| Url::https(host, self.issuer_port));
        let issuers = Vec::from_iter(first);
        let issuer = IssuerAddress { issuers, root: context::pin(&layout)?, generation: 0 };
        let cas = pki.export_cas()?.unwrap_or_default();
        let root_key = Zeroizing::new(read(&layout.root_key())?.unwrap_or_default());
        let mut files = vec![
            New::private(&dir.join(ROOT_KEY), &root_key, None),
            New::public(&dir.join(ROOT), &pki.roots()?, None),
        ];
        for token in prepare_tokens(&cas, &issuer, &self.members, self.expires)? {
            files.push(New::private(
                &token_file(dir, &token.name),
                &(token.to_text() + "\n"),
                None,
            ));
        }
        write_all(&files)?;
        Ok(write_json(&dir.join(MANIFEST), self, None)?)
    }

    fn files(&self, dir: &Path, action: Action) -> Vec<Step> {
        let step = |path, what: &str| Step { path, action, what: what.to_owned() };
        let mut steps = vec![
            step(dir.join(ROOT_KEY), "root CA key: keep it safe, and off the servers"),
            step(dir.join(ROOT), "root CA certificate, which clients trust"),
        ];
        for (index, (name, address)) in self.members.iter().enumerate() {
            let remark = if index == 0 {
                "; contains CA keys: never put this token in cloud-init user data"
            } else {
                ""
            };
            steps.push(step(token_file(dir, name), &format!("for {address}{remark}")));
        }
        steps.push(step(dir.join(MANIFEST), "list of the members, with the tokens' expiry time"));
        steps
    }

    fn report(&self, dir: &Path, action: Action, context: &Context) -> Report {
        let mut report = Report::default();
        let mut steps = self.files(dir, action);
        steps.retain(|step| step.path.exists());
        report.steps(&steps);
        let members = self.members.iter().map(|(name, address)| {
            let file = token_file(dir, name).display().to_string();
            json!({"name": name, "address": address, "token_file": file})
        });
        report.set("members", members.collect());
        report.set("first", self.members.first().map(|(name, _)| name.clone()).into());
        report.set("expires", self.expires.into());
        let has_expired = self.expires <= context.now.as_secs();
        report.set("expired", has_expired.into());
        let expiry = timestamp(self.expires.cast_signed());
        if has_expired {
            report.warn(format!(
                "the tokens expired at {expiry}; if the cluster was never set up, run `etcd \
                 prepare` again with a new --out directory"
            ));
        } else {
            let join = CertTask::Join.without_dir() + " --token-file NAME.token";
            report.next(&[format!(
                "before the tokens expire at {expiry}, run on all machines together:\n{join} --now"
            )]);
        }
        report
    }
}
