//! What a run has measured so far. Each measurement goes to the file of `--results` at once, as a
//! line of JSON, and `--replay` makes the same report from that file.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::figures::{Figure, Outcome, Row, Subject};

/// What the report says about a run as a whole.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    /// The options that repeat it.
    pub(crate) options: String,
    /// Our version.
    #[serde(default)]
    pub(crate) release: String,
    pub(crate) machine: String,
}

#[derive(Serialize, Deserialize)]
enum Line {
    Run(Run),
    Measurement { subject: Subject, column: usize, outcome: Outcome },
}

pub(crate) struct Results {
    pub(crate) run: Run,
    pub(crate) rows: Vec<Row>,
    file: Option<File>,
}

impl Results {
    /// Starts a run, after those that `file` already holds.
    pub(crate) fn begin(run: Run, file: Option<&Path>) -> Result<Self, Error> {
        let open = |file| File::options().create(true).append(true).open(file);
        let mut results = Self { run, rows: Vec::new(), file: file.map(open).transpose()? };
        results.save(&Line::Run(results.run.clone()))?;
        Ok(results)
    }

    /// The runs in a file, oldest first.
    pub(crate) fn read(file: &Path) -> Result<Vec<Self>, Error> {
        let mut runs = Vec::new();
        for line in std::fs::read_to_string(file)?.lines() {
            match serde_json::from_str(line)? {
                Line::Run(run) => runs.push(Self { run, rows: Vec::new(), file: None }),
                Line::Measurement { subject, column, outcome } => {
                    let results = runs.last_mut().ok_or("a measurement before any run")?;
                    results.add(subject, column, outcome);
                }
            }
        }
        Ok(runs)
    }

    /// Adds a round of the program in `column` to the row of `subject`.
    pub(crate) fn add(&mut self, subject: Subject, column: usize, mut outcome: Outcome) {
        // JSON has no NaN.
        outcome.sample.retain(|_, value| value.is_finite());
        let line = Line::Measurement { subject: subject.clone(), column, outcome: outcome.clone() };
        if let Err(error) = self.save(&line) {
            eprintln!("a result was not saved: {error}");
        }
        // The points of a curve have one name, and a row each.
        let is_point = outcome.sample.contains_key(&Figure::Size);
        let known = self.rows.iter().position(|row| row.subject == subject && !is_point);
        let index = known.unwrap_or_else(|| {
            self.rows.push(Row::new(subject));
            self.rows.len() - 1
        });
        if let Some(rounds) = self.rows[index].rounds.get_mut(column) {
            rounds.push(outcome);
        }
    }

    fn save(&mut self, line: &Line) -> Result<(), Error> {
        if let Some(file) = &mut self.file {
            file.write_all((serde_json::to_string(line)? + "\n").as_bytes())?;
        }
        Ok(())
    }
}
