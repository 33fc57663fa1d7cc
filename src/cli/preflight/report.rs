//! The findings of `etcd preflight`, and how they are printed.

use std::fmt::{Display, Write as _};

use crate::config::Exit;

#[derive(Default)]
pub(super) struct Report {
    facts: String,
    pub(super) refusals: Vec<String>,
    differences: Vec<String>,
    unchecked: Vec<String>,
}

impl Report {
    pub(super) fn fact(&mut self, name: &str, value: impl Display) {
        let _ = writeln!(self.facts, "{:10}{value}", format!("{name}:"));
    }

    pub(super) fn refused(&mut self, reason: impl Display) {
        self.refusals.push(reason.to_string());
    }

    pub(super) fn differs(&mut self, difference: impl Display) {
        self.differences.push(difference.to_string());
    }

    pub(super) fn unchecked(&mut self, what: impl Display) {
        self.unchecked.push(what.to_string());
    }

    pub(super) fn into_exit(self) -> Exit {
        let mut stdout = self.facts;
        for (heading, lines) in [
            ("Refused", &self.refusals),
            ("Different", &self.differences),
            ("Not checked", &self.unchecked),
        ] {
            if !lines.is_empty() {
                let _ = writeln!(stdout, "\n{heading}:\n  - {}", lines.join("\n  - "));
            }
        }
        let is_refused = !self.refusals.is_empty();
        stdout.push_str(if is_refused {
            "\nDo not exchange the program before the refusals are resolved.\n"
        } else {
            "\nNothing that was checked would be refused.\n"
        });
        Exit { code: i32::from(is_refused), stdout, stderr: String::new() }
    }
}
