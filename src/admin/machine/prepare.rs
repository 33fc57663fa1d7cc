//! Makes a cluster's CAs and a token for each machine, before any of them exists.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

use crate::cert::context::{self, Context, timestamp};
use crate::cert::gitignore;
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::url::Url;
use etcd_command::guard::Plan;
use etcd_installation::CertTask;
use etcd_pki::certs::{
    Action, Layout, Lifetimes, New, Pki, Step, lock_dir, make_dir, read, read_json, remove_tree,
    write_all, write_json,
};
use etcd_pki::issuer::{IssuerAddress, prepare_tokens};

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

/// What `etcd prepare` is asked to do.
pub(crate) struct Request {
    /// Names and addresses. The first member gets the CA keys.
    pub(crate) members: Vec<(String, String)>,
    pub(crate) issuer_port: u16,
    /// How long the tokens are valid.
    pub(crate) ttl: Duration,
    pub(crate) dir: PathBuf,
    pub(crate) is_dry_run: bool,
}

pub(crate) fn run(request: &Request, context: &Context) -> Result<Report, CommandError> {
    let wanted = Manifest {
        members: request.members.clone(),
        issuer_port: request.issuer_port,
        expires: context.now.saturating_add(request.ttl).as_secs(),
    };
    let dir = &request.dir;
    if request.is_dry_run {
        return Ok(match wanted.earlier_in(dir)? {
            Some(earlier) => earlier.report(dir, Action::Kept, context),
            None => {
                let mut plan = Plan::default();
                for step in wanted.files(dir, Action::Made) {
                    plan.change(format!("make {}", step.path.display()));
                }
                Report::preview(&plan)
            }
        });
    }
    make_dir(dir, 0o700, None)?;
    let _lock = lock_dir(dir)?;
    gitignore::cover(dir);
    let report = match wanted.earlier_in(dir)? {
        Some(earlier) => earlier.report(dir, Action::Kept, context),
        None => {
            wanted.write(dir, context)?;
            wanted.report(dir, Action::Made, context)
        }
    };
    remove_tree(&dir.join(UNFINISHED))?;
    Ok(report)
}

fn token_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.token"))
}

impl Manifest {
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
