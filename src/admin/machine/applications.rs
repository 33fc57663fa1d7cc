//! Registers an application's certificate, renews it, and runs its command afterwards.
//!
//! A renewal runs as the application's user, so that root does not work in that user's directory.

use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use etcd_installation::CertTask;
use rustix::process::{Pid, Signal, getegid, geteuid, kill_process_group};
use serde_json::json;

use super::systemctl;
use crate::application::{Application, DEFAULT_DIR, files_in, protected};
use crate::cert::{context, role};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::files::{Resolved, parent};
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_base::types::pki_files;
use etcd_base::types::shell::shell_path;
use etcd_pki::certs::{
    Action, CertError, CertificateRole, Layout, New, Owner, Purpose, Step, lock_dir, make_dir,
    read, write_all, write_json,
};

const TIMER: &str = "etcd-applications.timer";
/// A renewal or a command that takes longer is killed, so that the next application gets its turn.
const TIMEOUT: Duration = Duration::from_secs(5 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How an application is to be registered. What it leaves open stays as it is registered.
pub(crate) struct Request {
    /// The directory that lists the applications.
    pub(crate) registry: PathBuf,
    /// A user's name or `UID:GID`. The user need not exist before the registration.
    pub(crate) owner: Option<String>,
    /// An empty command removes the registered one.
    pub(crate) on_renew: Option<String>,
    /// Whether the operator has chosen the certificate directory.
    pub(crate) is_dir_named: bool,
}

impl Default for Request {
    fn default() -> Self {
        Self { registry: DEFAULT_DIR.into(), owner: None, on_renew: None, is_dir_named: false }
    }
}

/// Whether the directory is, or lies in, that of a member. No application can have it.
pub(crate) fn is_members(layout: &Layout) -> bool {
    layout.dir().starts_with(pki_files::DEFAULT_DIR)
        || layout.has_ca()
        || layout.pair(Purpose::Peer, "").certificate.exists()
}

/// An application, and the file that describes it.
pub(crate) struct Registration {
    path: PathBuf,
    application: Application,
}

impl Registration {
    /// Checks the request and makes the directories, before a token is spent.
    pub(crate) fn prepare(
        name: &str,
        layout: &Layout,
        request: &Request,
    ) -> Result<Self, CommandError> {
        if !request.is_dir_named || is_members(layout) {
            let hint = "an application needs a directory of its own; specify a new directory with \
                 --pki-dir";
            return Err(CommandError::Usage(hint.to_owned()));
        }
        Self::new(name, layout.dir(), context::owner(request.owner.as_deref())?, request)
    }

    /// For a client that has its certificate already, which belongs to the owner of the directory.
    pub(crate) fn for_owner_of(name: &str, layout: &Layout) -> Result<Self, CommandError> {
        let request = Request::default();
        let (_, before) = find(&request.registry, name, layout.dir())?;
        let owner = Owner::of(layout.dir())?.filter(|_| before.is_none());
        Self::new(name, layout.dir(), owner, &request)
    }

    fn new(
        name: &str,
        dir: &Path,
        given: Option<Owner>,
        request: &Request,
    ) -> Result<Self, CommandError> {
        let registry = &request.registry;
        make_dir(registry, 0o755, None)?;
        protected(registry)?;
        rustix::fs::access(registry, rustix::fs::Access::WRITE_OK).map_err(|error| {
            CommandError::Failed(format!(
                "cannot write to {}: {error}; run the command as root",
                registry.display()
            ))
        })?;
        let (path, before) = find(registry, name, dir)?;
        let given =
            given.or(before.as_ref().map(|before| Owner { uid: before.uid, gid: before.gid }));
        let registered = before.map(|before| before.on_renew);
        let on_renew = request.on_renew.clone().or(registered).unwrap_or_default();
        let Owner { uid, gid } = claim(dir, given)?;
        let application =
            Application { name: name.to_owned(), pki_dir: dir.to_owned(), uid, gid, on_renew };
        let registration = Self { path, application };
        run(registration.as_owner("/bin/sh").args(["-c", r#"test -w "$0""#]).arg(dir)).map_err(
            |_| {
                CommandError::Failed(format!(
                    "the user with ID {uid} cannot write to {}; give that user or its primary \
                 group access to the parent directories, or choose another --pki-dir",
                    dir.display()
                ))
            },
        )?;
        Ok(registration)
    }

    /// Whether the application is not registered as requested, or its timer is disabled.
    pub(crate) fn is_outdated(
        name: &str,
        layout: &Layout,
        request: &Request,
    ) -> Result<bool, CommandError> {
        let registry = &request.registry;
        let (_, Some(before)) = find(registry, name, layout.dir())? else { return Ok(true) };
        let owner = context::owner(request.owner.as_deref())?;
        let has_timer = registry == Path::new(DEFAULT_DIR) && systemctl::is_booted();
        Ok(owner.is_some_and(|owner| (owner.uid, owner.gid) != (before.uid, before.gid))
            || request.on_renew.as_ref().is_some_and(|command| *command != before.on_renew)
            || (has_timer && systemctl::is_disabled(TIMER)))
    }

    /// Registers the application once it has its certificate. Returns what is left to do.
    pub(crate) fn complete(
        &self,
        steps: &mut Vec<Step>,
        report: &mut Report,
    ) -> Result<Option<String>, CommandError> {
        let registry = parent(&self.path);
        let lock = lock_dir(registry)?;
        let action = match Application::read(&self.path) {
            Ok(before) if before == self.application => Action::Kept,
            Ok(_) => Action::Replaced,
            Err(_) => Action::Made,
        };
        // An application that gets its first certificate is not running with an older one.
        if action == Action::Made {
            self.note_loaded(&self.digest()?)?;
        }
        write_json(&self.path, &self.application, None)?;
        steps.push(Step {
            path: self.path.clone(),
            action,
            what: "how the certificate is renewed".to_owned(),
        });
        if let Err(error) = self.reload() {
            report.warn(error);
        }
        drop(lock);
        if registry != Path::new(DEFAULT_DIR) {
            return Ok(Some(format!(
                "to keep the certificate renewed, run every hour: etcd cert renew --applications \
                 --applications-dir {}",
                shell_path(registry)
            )));
        }
        if systemctl::is_booted() && systemctl::enable_now(TIMER).is_ok() {
            return Ok(None);
        }
        Ok(Some(format!(
            "{TIMER} could not be started; enable it, or run every hour: etcd cert renew --applications"
        )))
    }

    fn as_owner(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        let Application { uid, gid, .. } = self.application;
        if uid != geteuid().as_raw() {
            command.env_clear().uid(uid).gid(gid);
        }
        command
    }

    fn renew(&self, force: bool, issuers: &[String]) -> Result<(), String> {
        // By this path the user needs no access to the program's directory.
        let mut command = self.as_owner("/proc/self/exe");
        command.arg0("etcd").args(["cert", "renew", "--pki-dir"]).arg(&self.application.pki_dir);
        command.arg(format!("clients/{}", self.application.name));
        command
            .args(force.then_some("--force"))
            .args(issuers.iter().map(|url| format!("--issuer={url}")));
        run(command.stdout(Stdio::null())).map_err(|why| {
            let Application { name, pki_dir, uid, gid, .. } = &self.application;
            let role = role::in_file(&self.application.files().certificate);
            let role = role.unwrap_or(CertificateRole::Application);
            format!(
                "the certificate renewal in {} has failed ({why}). If the certificate has expired or \
                 was revoked, run `{}` on a machine that has the CA keys, and then `{}` on this \
                 machine. If the application no longer exists, delete this registration file to \
                 stop the renewals",
                pki_dir.display(),
                CertTask::CreateClientToken { name, role }.without_dir(),
                CertTask::JoinAsApplication { owner: &format!("{uid}:{gid}") }.command(pki_dir)
            )
        })
    }

    /// Identifies the certificate and the root that the application should have loaded.
    fn digest(&self) -> Result<String, CertError> {
        let certificate = read(&self.application.files().certificate)?.unwrap_or_default();
        let root = read(&self.application.layout().root())?.unwrap_or_default();
        Ok(if certificate.is_empty() {
            certificate
        } else {
            hex(&sha256((certificate + &root).as_bytes()))
        })
    }

    fn note_loaded(&self, digest: &str) -> Result<(), CertError> {
        write_all(&[New::public(&self.path.with_extension("loaded"), digest, None)])
    }

    /// Runs the command if the files have changed since it last succeeded, whoever has changed them.
    /// Returns whether they had.
    fn reload(&self) -> Result<bool, String> {
        let digest = self.digest().map_err(|error| error.to_string())?;
        if digest.is_empty()
            || read(&self.path.with_extension("loaded")).ok().flatten().as_ref() == Some(&digest)
        {
            return Ok(false);
        }
        let script = &self.application.on_renew;
        run(Command::new("/bin/sh").args(["-c", script]).stdout(std::io::stderr())).map_err(
            |why| {
                format!(
                    "the command {script:?} has failed ({why}); the next renewal run tries the \
                 command again"
                )
            },
        )?;
        self.note_loaded(&digest).map(|()| true).map_err(|error| error.to_string())
    }
}

/// The file for this name and directory, and what it says if it exists.
fn find(
    registry: &Path,
    name: &str,
    dir: &Path,
) -> Result<(PathBuf, Option<Application>), CertError> {
    for path in files_in(registry)? {
        if let Some(found) =
            Application::read(&path).ok().filter(|it| it.name == name && it.pki_dir == dir)
        {
            return Ok((path, Some(found)));
        }
    }
    let stems = std::iter::once(name.to_owned())
        .chain((2..u32::MAX).map(|number| format!("{name}-{number}")));
    let unused = stems.map(|stem| registry.join(stem + ".json")).find(|path| !path.exists());
    Ok((unused.unwrap_or_default(), None))
}

/// Makes the directory, and gives it to `owner` if it is empty. The default is this user.
fn claim(dir: &Path, owner: Option<Owner>) -> Result<Owner, CommandError> {
    make_dir(parent(dir), 0o755, None)?;
    make_dir(dir, 0o700, None)?;
    let to_error = |source| CertError::Write { path: dir.to_owned(), source };
    let resolved = Resolved::new(dir).map_err(to_error)?;
    let found = resolved.path().metadata().map_err(to_error)?;
    let owner = owner.unwrap_or(Owner { uid: geteuid().as_raw(), gid: getegid().as_raw() });
    if owner.uid == found.uid() {
        return Ok(owner);
    }
    if resolved.path().read_dir().map_err(to_error)?.next().is_some() {
        return Err(CommandError::Failed(format!(
            "{} is not empty, and belongs to a user other than --owner; set --owner to the \
             directory's owner, or specify a new directory with --pki-dir",
            dir.display()
        )));
    }
    chown(resolved.path(), Some(owner.uid), Some(owner.gid)).map_err(to_error)?;
    Ok(owner)
}

/// Runs a program to its end. The error says how it has failed.
fn run(command: &mut Command) -> Result<(), String> {
    let mut child = command
        .current_dir("/")
        .stdin(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(|error| error.to_string())?;
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        match child.try_wait().map_err(|error| error.to_string())? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(status.to_string()),
            None => std::thread::park_timeout(POLL_INTERVAL),
        }
    }
    // It may have ended just now.
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    let _ = child.wait();
    Err(format!("it was killed after {TIMEOUT:?}"))
}

/// Renews the applications with these `names`, or all. One that fails does not stop the others.
pub(crate) fn renew_all(
    registry: &Path,
    names: &[String],
    force: bool,
    issuers: &[String],
) -> Result<Report, CommandError> {
    let named: Vec<PathBuf> =
        names.iter().map(|name| registry.join(format!("{name}.json"))).collect();
    let paths = if named.is_empty() { files_in(registry)? } else { named };
    let mut report = Report::default();
    if paths.is_empty() {
        report.say(format!("No application is registered in {}.", registry.display()));
    }
    let _lock = paths.first().map(|_| lock_dir(registry)).transpose()?;
    let mut steps = Vec::new();
    let mut skipped = Vec::new();
    for path in paths {
        let renewed =
            Application::read(&path).map_err(|error| error.to_string()).and_then(|application| {
                let registration = Registration { path: path.clone(), application };
                // A command that is still owed runs even while no issuer responds.
                let is_new = registration.renew(force, issuers).and(registration.reload())?;
                Ok(Step {
                    path: registration.application.pki_dir.clone(),
                    action: if is_new { Action::Replaced } else { Action::Kept },
                    what: format!(
                        "the certificate and root of {:?}",
                        registration.application.name
                    ),
                })
            });
        match renewed {
            Ok(step) => steps.push(step),
            Err(error) => {
                report.code = 1;
                report.warn(format!("{}: {error}", path.display()));
                skipped.push(path.display().to_string());
            }
        }
    }
    report.steps(&steps);
    report.set("skipped", json!(skipped));
    Ok(report)
}
