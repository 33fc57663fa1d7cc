//! Has a timer renew the certificate of a client that has joined without the flags of an application.

use std::path::{Path, PathBuf};

use super::applications::{self, Registration, Request};
use super::systemctl;
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_installation::{Advice, CertTask, Installation};
use etcd_pki::certs::{Layout, Step};

const MACHINE_TIMER: &str = "etcd-renew.timer";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Renewer {
    /// The certificate is in the user's home, where `etcdctl` renews it.
    Etcdctl,
    /// `etcd-renew.timer`, which has one directory.
    MachineTimer,
    /// `etcd-applications.timer`, after a registration.
    ApplicationsTimer,
    /// No timer of the package can do it.
    Operator,
}

/// What decides the [`Renewer`].
struct Situation<'a> {
    dir: &'a Path,
    is_in_home: bool,
    is_root: bool,
    /// The directory that `etcd-renew.timer` renews; `None` without the package or without systemd.
    timers_dir: Option<PathBuf>,
    /// Whether the directory is, or lies in, that of a member.
    is_members: bool,
}

impl Situation<'_> {
    fn renewer(&self) -> Renewer {
        match &self.timers_dir {
            _ if self.is_in_home => Renewer::Etcdctl,
            Some(dir) if dir == self.dir => Renewer::MachineTimer,
            Some(_) if self.is_root && !self.is_members => Renewer::ApplicationsTimer,
            _ => Renewer::Operator,
        }
    }
}

pub(crate) struct ClientRenewal<'a> {
    name: &'a str,
    layout: &'a Layout,
    renewer: Renewer,
    is_root: bool,
    package: Option<Installation>,
}

impl<'a> ClientRenewal<'a> {
    pub(crate) fn of(
        name: &'a str,
        layout: &'a Layout,
        is_in_home: bool,
        context: &Context,
    ) -> Self {
        let package = super::service(context).ok().flatten();
        let package =
            package.filter(|package| package.has_unit(MACHINE_TIMER) && systemctl::is_booted());
        let is_root = rustix::process::geteuid().is_root();
        let situation = Situation {
            dir: layout.dir(),
            is_in_home,
            is_root,
            timers_dir: package
                .as_ref()
                .map(|package| package.pki_dir().unwrap_or_else(|| DEFAULT_DIR.into())),
            is_members: applications::is_members(layout),
        };
        Self { name, layout, renewer: situation.renewer(), is_root, package }
    }

    /// Whether [`Self::arrange`] would change anything.
    pub(crate) fn is_outdated(&self) -> Result<bool, CommandError> {
        match self.renewer {
            Renewer::MachineTimer => Ok(self.is_root && systemctl::is_disabled(MACHINE_TIMER)),
            Renewer::ApplicationsTimer => {
                Registration::is_outdated(self.name, self.layout, &Request::default())
            }
            Renewer::Etcdctl | Renewer::Operator => Ok(false),
        }
    }

    /// Returns what is left to do. The client has its certificate by now, so nothing here fails the
    /// join.
    pub(crate) fn arrange(&self, steps: &mut Vec<Step>, report: &mut Report) -> Option<String> {
        let arranged = match self.renewer {
            Renewer::Etcdctl => return None,
            Renewer::MachineTimer if self.is_root => {
                systemctl::enable_now(MACHINE_TIMER).map(|()| None)
            }
            Renewer::ApplicationsTimer => {
                let registration = Registration::for_owner_of(self.name, self.layout);
                registration.and_then(|registration| registration.complete(steps, report))
            }
            Renewer::MachineTimer | Renewer::Operator => return Some(self.advice()),
        };
        arranged.unwrap_or_else(|error| {
            let why = error.message();
            report.warn(format!("the certificate is not renewed automatically: {why}"));
            Some(self.advice())
        })
    }

    fn advice(&self) -> String {
        let package = self.package.as_ref().filter(|_| self.renewer == Renewer::MachineTimer);
        match package.and_then(|package| Advice::ScheduleRenewal.command(package)) {
            Some(command) => format!("to renew the certificate automatically: {command}"),
            None => format!(
                "no timer renews the certificate, so run this every day, for example from cron: {}",
                CertTask::Renew.command(self.layout.dir())
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_renews_whatever_root_enrols_on_a_packaged_machine() {
        const BELOW: &str = "/etc/etcd/pki/app";
        for (dir, is_root, timers_dir, renewer) in [
            (DEFAULT_DIR, true, Some(DEFAULT_DIR), Renewer::MachineTimer),
            (DEFAULT_DIR, false, Some(DEFAULT_DIR), Renewer::MachineTimer),
            ("/srv/pki", true, Some("/srv/pki"), Renewer::MachineTimer),
            ("/etc/app", true, Some(DEFAULT_DIR), Renewer::ApplicationsTimer),
            ("/etc/app", false, Some(DEFAULT_DIR), Renewer::Operator),
            ("/etc/app", true, None, Renewer::Operator),
            (DEFAULT_DIR, true, None, Renewer::Operator),
            (DEFAULT_DIR, true, Some("/srv/pki"), Renewer::Operator),
            (BELOW, true, Some(DEFAULT_DIR), Renewer::Operator),
            ("/home/me/pki", false, Some(DEFAULT_DIR), Renewer::Etcdctl),
        ] {
            let situation = Situation {
                dir: Path::new(dir),
                is_in_home: dir.starts_with("/home"),
                is_root,
                timers_dir: timers_dir.map(PathBuf::from),
                is_members: dir.starts_with(DEFAULT_DIR),
            };
            assert_eq!(situation.renewer(), renewer, "{dir} {is_root} {timers_dir:?}");
        }
    }
}
