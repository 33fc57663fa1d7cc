//! What the units of this machine are denied, and which of the member's helpers have failed.

use tokio::time::Instant;

use super::blocking;
use super::report::Report;
use super::service::{LocalService, Unit};
use etcd_admin::checklist::{Finding, Severity};
use etcd_installation::{Denial, Installation, unit_commands};

const MEMBER: &str = "etcd.service";
const BACKUP: &str = "etcd-backup.service";
/// Each unit, and the unit that is active while it is in use.
const HELPERS: [(&str, &str); 7] = [
    ("etcd-pki.service", MEMBER),
    ("etcd-issuer.service", "etcd-issuer.service"),
    ("etcd-renew.service", "etcd-renew.timer"),
    (BACKUP, "etcd-backup.timer"),
    ("etcd-archive.service", "etcd-archive.service"),
    ("etcd-applications.service", "etcd-applications.timer"),
    ("etcd-discovery.service", "etcd-discovery.service"),
];

#[derive(Default)]
pub(super) struct Units {
    /// `None` if they could not be looked for.
    denials: Option<Vec<Denial>>,
    /// Each unit whose last run has failed, and how.
    failed: Vec<(&'static str, String)>,
}

impl Units {
    pub(super) async fn examine(service: &LocalService, deadline: Instant) -> Option<Self> {
        let member = service.installation.clone();
        member.unit().filter(|unit| unit.service.is_systems)?;
        let names = HELPERS.iter().flat_map(|(name, trigger)| [*name, *trigger]);
        let properties = "Id,ActiveState,SubState,Result,ExecMainStatus";
        let Some(shown) = Unit::show_all(names, properties, deadline).await else {
            return Some(Self::default());
        };
        let states = HELPERS.map(|(name, trigger)| {
            let of = |name, property| {
                shown.iter().find(|it| it.property("Id") == Some(name))?.property(property)
            };
            let has_failed = matches!(of(name, "SubState"), Some("failed" | "auto-restart"));
            let failure = of(name, "Result").filter(|_| has_failed).map(|result| {
                format!("{result}, status {}", of(name, "ExecMainStatus").unwrap_or_default())
            });
            (name, failure, of(trigger, "ActiveState").is_some_and(|state| state != "inactive"))
        });
        let in_use = states.iter().filter(|(_, failure, is_on)| *is_on || failure.is_some());
        let in_use: Vec<_> = in_use.map(|(name, ..)| *name).collect();
        let denials = blocking(deadline, move || denials(&member, &in_use)).await.flatten();
        let failed = states.into_iter().filter_map(|(name, failure, _)| Some((name, failure?)));
        Some(Self { denials, failed: failed.collect() })
    }

    pub(super) fn is_member_denied(&self) -> bool {
        self.is_denied(MEMBER)
    }

    fn is_denied(&self, unit: &str) -> bool {
        self.denials.iter().flatten().any(|denial| denial.unit == unit)
    }

    pub(super) fn check(&self, is_serving: bool, report: &mut Report) {
        match &self.denials {
            Some(_) => report.checked("the access of this machine's services to files and ports"),
            None => report.unchecked(
                "the access of this machine's services to files and ports: doctor does not run as \
                 root or ran out of time, or the unit has a root directory or a dynamic user",
            ),
        }
        report.add_all(self.denials.iter().flatten().map(|denial| denied(denial, is_serving)));
    }

    /// Leaves out the failures that an earlier finding explains.
    pub(super) fn check_failures(&self, report: &mut Report) {
        let has_backup_finding = report.findings().any(|finding| finding.id == "backup");
        let is_explained =
            |unit: &str| self.is_denied(unit) || (unit == BACKUP && has_backup_finding);
        for (unit, how) in self.failed.iter().filter(|(unit, _)| !is_explained(unit)) {
            let (log, restart) = unit_commands(unit);
            let summary = format!("The last run of {unit} has failed.");
            report.add(
                Finding::new(Severity::Warning, "unit-failed", summary)
                    .evidence([format!("systemd reports the result {how}")])
                    .remedy("Read its log:", log)
                    .remedy("After you have fixed the cause:", restart),
            );
        }
    }
}

fn denials(member: &Installation, helpers: &[&str]) -> Option<Vec<Denial>> {
    let mut all = Vec::from_iter(member.denial());
    let errors = member.private_tmp_errors().into_iter().map(|error| format!("{error}."));
    let causes: Vec<_> = errors.collect();
    if !causes.is_empty() {
        all.push(Denial { unit: MEMBER.to_owned(), causes, command: None, remarks: Vec::new() });
    }
    // These two run as root, on files that are theirs to create.
    let is_examined =
        |name: &&&str| !["etcd-pki.service", "etcd-applications.service"].contains(name);
    let helpers = helpers.iter().filter(is_examined);
    all.extend(helpers.filter_map(|name| member.sibling(name)?.ok()?.denial()));
    member.can_find_denial().then_some(all)
}

fn denied(Denial { unit, causes, command, remarks }: &Denial, is_serving: bool) -> Finding {
    let severity = Severity::critical_if(unit == MEMBER && !is_serving);
    let summary = format!("{unit} is denied a file or a port that its settings name.");
    let mut finding = Finding::new(severity, "denied", summary).evidence(causes.iter().cloned());
    if let Some(command) = command {
        finding = finding.remedy("Give the service what it needs:", command);
    }
    let (_, restart) = unit_commands(unit);
    remarks.iter().fold(finding, Finding::advice).remedy("Then restart it:", restart)
}
