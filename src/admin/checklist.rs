//! What a command has checked, skipped and found. `etcdctl doctor`, `etcd preflight` and
//! `etcd cert verify` each print it in a format of their own.

use etcd_installation::{Advice, Installation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Note,
    Warning,
    Critical,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    pub fn critical_if(is_critical: bool) -> Self {
        if is_critical { Self::Critical } else { Self::Warning }
    }

    pub fn warning_if(matters: bool) -> Self {
        if matters { Self::Warning } else { Self::Note }
    }
}

pub struct Finding {
    pub severity: Severity,
    /// The name that monitoring matches, and that the manual lists.
    pub id: &'static str,
    /// Doctor puts it into its bundle, so there it quotes no message of a server or a file.
    pub summary: String,
    pub evidence: Vec<String>,
    pub remedies: Vec<Remedy>,
}

pub struct Remedy {
    pub text: String,
    /// The command that the text introduces; empty if there is none.
    pub command: String,
    /// The [`Advice::kind`], also where the advice has no command.
    pub kind: Option<&'static str>,
}

impl Finding {
    pub fn new(severity: Severity, id: &'static str, summary: impl Into<String>) -> Self {
        Self { severity, id, summary: summary.into(), evidence: Vec::new(), remedies: Vec::new() }
    }

    pub fn evidence(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.evidence.extend(lines);
        self
    }

    pub fn remedy(mut self, text: impl Into<String>, command: impl Into<String>) -> Self {
        self.remedies.push(Remedy { text: text.into(), command: command.into(), kind: None });
        self
    }

    /// Adds `text`, which ends with a colon, and then the advice's command or else its instruction.
    pub fn advise(mut self, text: impl Into<String>, advice: &Advice, on: &Installation) -> Self {
        let (text, command) = match advice.command(on) {
            Some(command) => (text.into(), command),
            None => (format!("{} {}.", text.into(), advice.instruction(on)), String::new()),
        };
        self.remedies.push(Remedy { text, command, kind: Some(advice.kind()) });
        self
    }

    pub fn advice(self, text: impl Into<String>) -> Self {
        self.remedy(text, "")
    }
}

pub enum Check {
    Passed {
        name: &'static str,
        detail: String,
    },
    /// The check could not be made, and `detail` says why.
    Skipped {
        name: &'static str,
        detail: String,
    },
    Found(Finding),
}

impl Check {
    pub fn finding(&self) -> Option<&Finding> {
        match self {
            Self::Found(finding) => Some(finding),
            _ => None,
        }
    }
}

/// Checks in the order in which they were made. Names are empty where the format prints none.
#[derive(Default)]
pub struct Checklist {
    pub checks: Vec<Check>,
}

impl Checklist {
    pub fn pass(&mut self, name: &'static str, detail: impl Into<String>) {
        self.checks.push(Check::Passed { name, detail: detail.into() });
    }

    pub fn skip(&mut self, name: &'static str, detail: impl Into<String>) {
        self.checks.push(Check::Skipped { name, detail: detail.into() });
    }

    /// Adds a critical finding with one remedy.
    pub fn fail(&mut self, name: &'static str, detail: impl Into<String>, fix: &str) {
        self.add(Finding::new(Severity::Critical, name, detail).advice(fix));
    }

    pub fn add(&mut self, finding: Finding) {
        self.checks.push(Check::Found(finding));
    }

    /// The name and the detail of each check that has passed.
    pub fn passed(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.checks.iter().filter_map(|check| match check {
            Check::Passed { name, detail } => Some((*name, detail.as_str())),
            _ => None,
        })
    }

    /// The detail of each check that could not be made.
    pub fn skipped(&self) -> impl Iterator<Item = &str> {
        self.checks.iter().filter_map(|check| match check {
            Check::Skipped { detail, .. } => Some(detail.as_str()),
            _ => None,
        })
    }

    pub fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.checks.iter().filter_map(Check::finding)
    }

    pub fn worst(&self) -> Option<Severity> {
        self.findings().map(|finding| finding.severity).max()
    }
}
