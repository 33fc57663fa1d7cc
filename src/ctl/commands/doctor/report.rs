//! The findings, and how they are printed.

use std::cmp::Reverse;
use std::fmt::Write as _;

use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Note,
    Warning,
    Critical,
}

impl Severity {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    pub(super) fn critical_if(is_critical: bool) -> Self {
        if is_critical { Self::Critical } else { Self::Warning }
    }

    pub(super) fn warning_if(matters: bool) -> Self {
        if matters { Self::Warning } else { Self::Note }
    }
}

pub(super) struct Finding {
    pub(super) severity: Severity,
    /// The name that monitoring matches, and that the manual lists.
    pub(super) id: &'static str,
    /// It goes into the bundle, so it quotes no message of a server or a file.
    pub(super) summary: String,
    evidence: Vec<String>,
    /// A sentence, and the command that it introduces or none.
    remedies: Vec<(String, String)>,
}

impl Finding {
    pub(super) fn new(severity: Severity, id: &'static str, summary: impl Into<String>) -> Self {
        Self { severity, id, summary: summary.into(), evidence: Vec::new(), remedies: Vec::new() }
    }

    pub(super) fn evidence(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.evidence.extend(lines);
        self
    }

    pub(super) fn remedy(mut self, text: impl Into<String>, command: impl Into<String>) -> Self {
        self.remedies.push((text.into(), command.into()));
        self
    }

    pub(super) fn advice(self, text: impl Into<String>) -> Self {
        self.remedy(text, "")
    }
}

#[derive(Default)]
pub(super) struct Report {
    pub(super) headline: String,
    /// How many machines, and how many members, may fail. `None` if that is not known.
    pub(super) tolerance: Option<(usize, usize)>,
    /// Whether a member, the list of members, their data or their alarms could not be checked.
    pub(super) is_incomplete: bool,
    pub(super) findings: Vec<Finding>,
    checked: Vec<String>,
    unchecked: Vec<String>,
}

impl Report {
    pub(super) fn add(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    pub(super) fn checked(&mut self, what: impl Into<String>) {
        let what = what.into();
        if !self.checked.contains(&what) {
            self.checked.push(what);
        }
    }

    pub(super) fn unchecked(&mut self, what: impl Into<String>) {
        let what = what.into();
        if !self.unchecked.contains(&what) {
            self.unchecked.push(what);
        }
    }

    /// Replaces the findings `id`, if there are any, by a line that `subject` was not checked.
    pub(super) fn withdraw(&mut self, id: &str, subject: &str, why: &str) {
        if self.findings.iter().any(|finding| finding.id == id) {
            self.findings.retain(|finding| finding.id != id);
            self.checked.retain(|what| !what.starts_with(subject));
            self.unchecked(format!("{subject}: {why}"));
        }
    }

    pub(super) fn sort(&mut self) {
        self.findings.sort_by_key(|finding| Reverse(finding.severity));
    }

    /// The codes of Nagios plugins.
    pub(super) fn exit_code(&self) -> u8 {
        match self.findings.iter().map(|finding| finding.severity).max() {
            Some(Severity::Critical) => 2,
            Some(Severity::Warning) => 1,
            _ if self.is_incomplete => 3,
            _ => 0,
        }
    }

    pub(super) fn text(&self) -> String {
        let mut lines = vec![self.headline.clone()];
        if self.exit_code() == 0 {
            lines.push("Nothing that was checked needs mending.".to_owned());
        }
        for Finding { severity, id, summary, evidence, remedies } in &self.findings {
            let severity = severity.name().to_uppercase();
            lines.extend([String::new(), format!("{severity} {id}: {summary}")]);
            lines.extend(evidence.iter().map(|line| format!("  - {line}")));
            for (text, command) in remedies {
                lines.push(format!("  {text}"));
                lines.extend((!command.is_empty()).then(|| format!("      {command}")));
            }
        }
        if !self.checked.is_empty() {
            lines.extend([String::new(), format!("Checked: {}.", self.checked.join(", "))]);
        }
        if !self.unchecked.is_empty() {
            lines.extend([String::new(), "Not checked:".to_owned()]);
            lines.extend(self.unchecked.iter().map(|line| format!("  - {line}")));
        }
        // Names and messages come from servers, and must not steer the terminal.
        lines.iter().fold(String::new(), |mut text, line| {
            let _ = writeln!(text, "{}", line.replace(char::is_control, " "));
            text
        })
    }

    pub(super) fn json(&self) -> Value {
        let finding = |finding: &Finding| {
            let remedies = finding.remedies.iter().map(|(text, command)| {
                json!({"text": text, "command": (!command.is_empty()).then_some(command)})
            });
            json!({"id": finding.id, "severity": finding.severity.name(), "summary": finding.summary,
                "evidence": finding.evidence, "remedies": remedies.collect::<Vec<_>>()})
        };
        json!({
            "status": (["ok", "warning", "critical", "unknown"].get(usize::from(self.exit_code()))),
            "summary": self.headline,
            "machines_may_fail": self.tolerance.map(|(machines, _)| machines),
            "members_may_fail": self.tolerance.map(|(_, members)| members),
            "findings": self.findings.iter().map(finding).collect::<Vec<_>>(),
            "checked": self.checked,
            "not_checked": self.unchecked,
        })
    }
}
