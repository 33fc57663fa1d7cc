//! What `etcd init` and `etcd join` would find on this machine, and the findings about that.

use std::path::PathBuf;

use tokio::time::Instant;

use super::blocking;
use crate::session::Environment;
use etcd_admin::checklist::{Finding, Severity};
use etcd_admin::{Found, Stopped, Survey, Unfinished};
use etcd_base::files::parent;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_base::types::shell::shell_path;
use etcd_installation::{Advice, CertTask, Installation};

#[derive(Default)]
pub(super) struct ThisMachine {
    /// The command whose drop-in keeps `etcd.service` from starting, and that drop-in.
    pub(super) unfinished: Option<(Unfinished, PathBuf)>,
    /// The member in whose place `etcd.service` would serve an empty store.
    hidden: Option<Found>,
    separate_dir: PathBuf,
    /// Why the machine may have members that were not found.
    pub(super) doubts: Vec<String>,
}

pub(super) async fn read(
    has_unit: bool,
    environment: &Environment,
    deadline: Instant,
) -> ThisMachine {
    if !has_unit {
        return ThisMachine::default();
    }
    let environment = environment.clone();
    let found = blocking(deadline, move || ThisMachine::survey(&environment)).await;
    found.unwrap_or_else(|| ThisMachine::unknown("there was no result in time"))
}

impl ThisMachine {
    /// Empty on a machine without `/etc/etcd`.
    fn survey(environment: &Environment) -> Self {
        if !parent(DEFAULT_DIR.as_ref()).exists() {
            return Self::default();
        }
        let unit_path = environment.clone().into_iter().filter(|it| it.0 == "SYSTEMD_UNIT_PATH");
        match Survey::of_this_machine(&Vec::from_iter(unit_path)) {
            Ok(survey) => Self {
                hidden: survey.hidden_member().cloned(),
                separate_dir: survey.separate_dir().to_owned(),
                unfinished: survey.unfinished,
                doubts: survey.doubts,
            },
            Err(error) => Self::unknown(&error),
        }
    }

    fn unknown(why: &str) -> Self {
        Self { doubts: vec![why.to_owned()], ..Self::default() }
    }

    pub(super) fn hidden_member(&self, service_runs: bool, on: &Installation) -> Option<Finding> {
        let member = self.hidden.as_ref()?;
        let Found { name, data_dir, .. } = member;
        let summary = match service_runs {
            true => {
                format!("etcd.service serves an empty store in the place of the member {name}.")
            }
            false => format!("etcd.service does not run this machine's member {name}."),
        };
        let process = member.process.map(|id| format!("it runs as process {id}"));
        let mut finding = Finding::new(Severity::Critical, "service", summary)
            .evidence([format!("{name} has its data in {}", data_dir.display())])
            .evidence(process);
        if service_runs {
            finding = finding.advise("Stop the service:", &Advice::KeepOff, on);
        }
        if member.process.is_none() {
            let start = "Start that member as before";
            finding = match member.stopped() {
                Some(ref it @ Stopped::Shell { user: Some(user), .. }) => {
                    finding.remedy(format!("{start}, as the user {user}:"), it.command())
                }
                Some(stopped) => finding.remedy(format!("{start}:"), stopped.command()),
                None => finding.advice(format!("{start}, with its old unit or command line.")),
            };
        }
        let separate = format!(
            "{} --now --data-dir {}",
            CertTask::Init.without_dir(),
            shell_path(&self.separate_dir)
        );
        let take_over = "While it runs, `etcd init` or `etcd join` moves it to etcd.service.";
        Some(finding.advice(take_over).remedy("Only if you no longer need that member:", separate))
    }
}
