//! The output of a command, as text or as JSON.

use std::fmt::Write as _;
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::error::CommandError;
use etcd_command::go_flags::Output;
use etcd_command::guard::{Consent, Decision, Plan};
use etcd_config::Exit;
use etcd_pki::certs::{Action, Step};

/// A command's output. Commands fill in both the text and the JSON form.
#[derive(Debug, Default)]
pub(crate) struct Report {
    text: String,
    /// The text with `--verbose`.
    verbose_text: String,
    json: Map<String, Value>,
    warnings: Vec<String>,
    notes: String,
    pub(crate) code: i32,
}

impl Report {
    /// The report of a dry run.
    pub(crate) fn preview(plan: &Plan) -> Self {
        let mut report = Self::default();
        report.say(format!("{}\nNothing was changed.", plan.text()).trim_start());
        report.set("plan", plan.json());
        report.set("changed", false.into());
        report
    }

    /// Adds a line to the text output.
    pub(crate) fn say(&mut self, line: impl AsRef<str>) {
        self.detail(&line);
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{}", line.as_ref());
    }

    /// Adds a line that only `--verbose` shows.
    pub(crate) fn detail(&mut self, line: impl AsRef<str>) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.verbose_text, "{}", line.as_ref());
    }

    pub(crate) fn with_details(self) -> Self {
        Self { text: self.verbose_text.clone(), ..self }
    }

    /// Like [`Self::steps`], but each certificate below `pki_dir` is a detail, as is a file that stays.
    pub(crate) fn files(&mut self, files: &[Step], pki_dir: &Path) {
        let before = self.text.clone();
        self.steps(files);
        self.text = before;
        let of_issuer = format!("{}-issuer", pki_dir.display());
        let changed = files.iter().filter(|file| file.action != Action::Kept);
        let (certificates, others): (Vec<_>, Vec<_>) = changed.partition(|file| {
            (file.path.starts_with(pki_dir) || file.path.starts_with(&of_issuer))
                && !file.path.is_dir()
        });
        let are_new = certificates.iter().all(|file| file.action == Action::Made);
        let verb = if are_new { "Created" } else { "Replaced" };
        let summary = format!("{verb} certificates in {}.\n", pki_dir.display());
        self.text.extend((!certificates.is_empty()).then_some(summary));
        self.text.extend(others.iter().map(|file| match file.path.is_dir() {
            true => format!("{} has {}.\n", file.path.display(), file.what),
            false => format!("Wrote {}.\n", file.path.display()),
        }));
    }

    /// Sets a field of the JSON output.
    pub(crate) fn set(&mut self, name: &str, value: Value) {
        self.json.insert(name.to_owned(), value);
    }

    /// Adds a warning: on standard error for text, in `warnings` for JSON.
    pub(crate) fn warn(&mut self, line: impl Into<String>) {
        self.warnings.push(line.into());
    }

    /// Adds a line to standard error, for commands whose standard output is meant to be captured.
    pub(crate) fn note(&mut self, line: impl AsRef<str>) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.notes, "{}", line.as_ref());
    }

    /// Reports which files were created, replaced or kept.
    pub(crate) fn steps(&mut self, steps: &[Step]) {
        let widest = steps.iter().map(|step| step.path.display().to_string().len()).max();
        let widest = widest.unwrap_or_default();
        for step in steps {
            let path = step.path.display().to_string();
            let action = step.action.as_str();
            self.say(format!("{action:8}  {path:widest$}  {}", step.what));
        }
        let of = |step: &Step| {
            json!({
                "path": step.path.display().to_string(),
                "action": step.action.as_str(),
                "what": step.what,
            })
        };
        self.set("files", steps.iter().map(of).collect());
        let changed = steps.iter().any(|step| step.action != Action::Kept);
        self.set("changed", changed.into());
    }

    /// Adds a table, each column as wide as its widest cell.
    pub(crate) fn columns<const N: usize>(&mut self, lines: &[[String; N]]) {
        let mut widths = [0; N];
        for line in lines {
            for (width, cell) in widths.iter_mut().zip(line) {
                *width = cell.chars().count().max(*width);
            }
        }
        for line in lines {
            let cells = line.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
            self.say(cells.collect::<Vec<_>>().join("  ").trim_end());
        }
    }

    /// Like [`Self::next`], but prints the suggested next steps on standard error.
    pub(crate) fn note_next(&mut self, lines: &[String]) {
        for line in lines {
            self.note(line);
        }
        self.set_next(lines);
    }

    fn set_next(&mut self, lines: &[String]) {
        self.set("next", lines.iter().map(|line| Value::from(line.as_str())).collect());
    }

    /// Adds the commands that the operator should run next to the report.
    pub(crate) fn next(&mut self, lines: &[String]) {
        if !lines.is_empty() {
            self.say("\nNext:");
        }
        for line in lines {
            self.say(format!("  {}", line.replace('\n', "\n  ")));
        }
        self.set_next(lines);
    }

    /// Renders the report into standard output, standard error and an exit code.
    pub(crate) fn finish(mut self, output: Output) -> Exit {
        let warnings = self.warnings.iter().map(|line| format!("warning: {line}\n"));
        let stderr: String = warnings.chain([self.notes.clone()]).collect();
        match output {
            Output::Text => Exit { code: self.code, stdout: self.text, stderr },
            Output::Json => {
                if !self.warnings.is_empty() {
                    self.set("warnings", self.warnings.clone().into());
                }
                let stdout = format!("{:#}\n", Value::Object(self.json));
                Exit { code: self.code, stdout, stderr: String::new() }
            }
        }
    }
}

/// Submits the plan to the guard. For a dry run it returns the command's whole report.
pub(crate) fn guard(plan: &Plan, consent: &Consent) -> Result<Option<Report>, CommandError> {
    let is_dry_run = plan.decide(consent)? != Decision::Proceed;
    Ok(is_dry_run.then(|| Report::preview(plan)))
}
