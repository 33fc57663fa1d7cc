//! The checklist of `etcd preflight`: a refusal is a critical finding, and a difference is a note.

use std::fmt::{Display, Write as _};

use serde_json::json;

use crate::checklist::{Checklist, Finding, Severity};
use etcd_command::go_flags::Output;
use etcd_config::Exit;

#[derive(Default)]
pub(super) struct Report(Checklist);

impl Report {
    pub(super) fn fact(&mut self, name: &'static str, value: impl Display) {
        self.0.pass(name, value.to_string());
    }

    pub(super) fn refused(&mut self, reason: impl Display) {
        self.0.add(Finding::new(Severity::Critical, "", reason.to_string()));
    }

    pub(super) fn differs(&mut self, difference: impl Display) {
        self.0.add(Finding::new(Severity::Note, "", difference.to_string()));
    }

    pub(super) fn unchecked(&mut self, what: impl Display) {
        self.0.skip("", what.to_string());
    }

    pub(super) fn refusals(&self) -> Vec<String> {
        self.summaries(Severity::Critical)
    }

    fn summaries(&self, severity: Severity) -> Vec<String> {
        let findings = self.0.findings().filter(|finding| finding.severity == severity);
        findings.map(|finding| finding.summary.clone()).collect()
    }

    pub(super) fn into_exit(self, output: Output) -> Exit {
        let stdout = match output {
            Output::Text => self.text(),
            Output::Json => self.json(),
        };
        Exit { code: i32::from(self.is_refused()), stdout, stderr: String::new() }
    }

    fn is_refused(&self) -> bool {
        self.0.worst() == Some(Severity::Critical)
    }

    fn json(&self) -> String {
        let facts = self.0.passed().map(|(name, value)| json!({ "name": name, "value": value }));
        let report = json!({
            "facts": facts.collect::<Vec<_>>(),
            "refused": self.refusals(),
            "different": self.summaries(Severity::Note),
            "not_checked": self.0.skipped().collect::<Vec<_>>(),
        });
        format!("{report:#}\n")
    }

    fn text(&self) -> String {
        let mut stdout = String::new();
        for (name, value) in self.0.passed() {
            let _ = writeln!(stdout, "{:10}{value}", format!("{name}:"));
        }
        for (heading, lines) in [
            ("Refused", self.refusals()),
            ("Different", self.summaries(Severity::Note)),
            ("Not checked", self.0.skipped().map(str::to_owned).collect()),
        ] {
            if !lines.is_empty() {
                let _ = writeln!(stdout, "\n{heading}:\n  - {}", lines.join("\n  - "));
            }
        }
        stdout.push_str(if self.is_refused() {
            "\nDo not replace the Go etcd until you have fixed the problems marked as refused.\n"
        } else {
            "\nThe checks found nothing that blocks the migration.\n"
        });
        stdout
    }
}
