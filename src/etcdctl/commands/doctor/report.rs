//! Doctor's checklist, as text and as JSON.

use std::cmp::Reverse;
use std::fmt::Write as _;

use serde_json::{Value, json};

use super::runbooks;
use etcd_admin::checklist::{Check, Checklist, Finding, Remedy, Severity};

#[derive(Default)]
pub(super) struct Report {
    pub(super) headline: String,
    /// How many machines, and how many members, may fail. `None` if that is not known.
    pub(super) tolerance: Option<(usize, usize)>,
    /// Whether a member, the list of members, their data or their alarms could not be checked.
    pub(super) is_incomplete: bool,
    checklist: Checklist,
}

impl Report {
    pub(super) fn add(&mut self, finding: Finding) {
        self.checklist.add(finding);
    }

    pub(super) fn add_all(&mut self, findings: impl IntoIterator<Item = Finding>) {
        self.checklist.checks.extend(findings.into_iter().map(Check::Found));
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.checklist.findings()
    }

    fn checked_subjects(&self) -> Vec<&str> {
        self.checklist.passed().map(|(_, what)| what).collect()
    }

    pub(super) fn checked(&mut self, what: impl Into<String>) {
        let what = what.into();
        if !self.checked_subjects().contains(&what.as_str()) {
            self.checklist.pass("", what);
        }
    }

    pub(super) fn unchecked(&mut self, what: impl Into<String>) {
        let what = what.into();
        if !self.checklist.skipped().any(|known| known == what) {
            self.checklist.skip("", what);
        }
    }

    /// Replaces the findings `id`, if there are any, by a line that `subject` was not checked.
    pub(super) fn withdraw(&mut self, id: &str, subject: &str, why: &str) {
        if self.findings().any(|finding| finding.id == id) {
            self.checklist.checks.retain(|check| match check {
                Check::Found(finding) => finding.id != id,
                Check::Passed { detail, .. } => !detail.starts_with(subject),
                Check::Skipped { .. } => true,
            });
            self.unchecked(format!("{subject}: {why}"));
        }
    }

    pub(super) fn sort(&mut self) {
        let severity = |check: &Check| check.finding().map(|finding| finding.severity);
        self.checklist.checks.sort_by_key(|check| Reverse(severity(check)));
    }

    /// The codes of Nagios plugins.
    pub(super) fn exit_code(&self) -> u8 {
        match self.checklist.worst() {
            Some(Severity::Critical) => 2,
            Some(Severity::Warning) => 1,
            _ if self.is_incomplete => 3,
            _ => 0,
        }
    }

    pub(super) fn text(&self) -> String {
        let mut lines = vec![self.headline.clone()];
        if self.exit_code() == 0 {
            lines.push("Nothing that was checked needs fixing.".to_owned());
        }
        for Finding { severity, id, summary, evidence, remedies } in self.findings() {
            let severity = severity.name().to_uppercase();
            lines.extend([String::new(), format!("{severity} {id}: {summary}")]);
            lines.extend(evidence.iter().map(|line| format!("  - {line}")));
            for Remedy { text, command, .. } in remedies {
                lines.push(format!("  {text}"));
                lines.extend((!command.is_empty()).then(|| format!("      {command}")));
            }
            lines.push(format!("  Runbook: {}", runbooks::path(id)));
        }
        let checked = self.checked_subjects();
        if !checked.is_empty() {
            lines.extend([String::new(), format!("Checked: {}.", checked.join(", "))]);
        }
        if self.checklist.skipped().next().is_some() {
            lines.extend([String::new(), "Not checked:".to_owned()]);
            lines.extend(self.checklist.skipped().map(|line| format!("  - {line}")));
        }
        // Names and messages come from servers, and must not steer the terminal.
        lines.iter().fold(String::new(), |mut text, line| {
            let _ = writeln!(text, "{}", line.replace(char::is_control, " "));
            text
        })
    }

    pub(super) fn json(&self) -> Value {
        let finding = |finding: &Finding| {
            let remedies = finding.remedies.iter().map(|Remedy { text, command, kind }| {
                let command = (!command.is_empty()).then_some(command);
                json!({"text": text, "command": command, "kind": kind})
            });
            json!({"id": finding.id, "severity": finding.severity.name(), "summary": finding.summary,
                "evidence": finding.evidence, "remedies": remedies.collect::<Vec<_>>(),
                "runbook": runbooks::path(finding.id)})
        };
        json!({
            "status": (["ok", "warning", "critical", "unknown"].get(usize::from(self.exit_code()))),
            "summary": self.headline,
            "machines_may_fail": self.tolerance.map(|(machines, _)| machines),
            "members_may_fail": self.tolerance.map(|(_, members)| members),
            "findings": self.findings().map(finding).collect::<Vec<_>>(),
            "checked": self.checked_subjects(),
            "not_checked": self.checklist.skipped().collect::<Vec<_>>(),
        })
    }
}
