//! The checklist that `etcd cert verify` prints: one line per check, with a fix for each failure.

use serde_json::json;

use super::report::Report;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Good,
    Bad,
    Skipped,
}

struct Check {
    name: &'static str,
    outcome: Outcome,
    detail: String,
    fix: Option<String>,
}

#[derive(Default)]
pub(super) struct Checks(Vec<Check>);

impl Checks {
    pub(super) fn good(&mut self, name: &'static str, detail: impl Into<String>) {
        self.add(name, Outcome::Good, detail.into(), None);
    }

    /// Records a failed check and how to fix it.
    pub(super) fn bad(&mut self, name: &'static str, detail: impl Into<String>, fix: &str) {
        self.add(name, Outcome::Bad, detail.into(), Some(fix.to_owned()));
    }

    /// Records a check that could not be made; `detail` says why.
    pub(super) fn skipped(&mut self, name: &'static str, detail: impl Into<String>) {
        self.add(name, Outcome::Skipped, detail.into(), None);
    }

    fn add(&mut self, name: &'static str, outcome: Outcome, detail: String, fix: Option<String>) {
        self.0.push(Check { name, outcome, detail, fix });
    }

    /// Renders all checks. The exit code is 1 if any failed.
    pub(super) fn report(self) -> Report {
        let mut report = Report::default();
        let widest = self.0.iter().map(|check| check.name.len()).max().unwrap_or_default();
        for check in &self.0 {
            let word = check.outcome.as_str();
            report.say(format!("{word:4}  {:widest$}  {}", check.name, check.detail));
            if let Some(fix) = &check.fix {
                report.say(format!("      {:widest$}  fix: {fix}", ""));
            }
        }
        let bad = self.0.iter().filter(|check| check.outcome == Outcome::Bad).count();
        report.say(match bad {
            0 => "\nAll is well.".to_owned(),
            1 => "\n1 check failed.".to_owned(),
            many => format!("\n{many} checks failed."),
        });
        let of = |check: &Check| {
            json!({
                "check": check.name,
                "outcome": check.outcome.as_str(),
                "detail": check.detail,
                "fix": check.fix,
            })
        };
        report.set("checks", self.0.iter().map(of).collect());
        report.code = i32::from(bad > 0);
        report
    }
}

impl Outcome {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Good => "ok",
            Self::Bad => "BAD",
            Self::Skipped => "skip",
        }
    }
}
