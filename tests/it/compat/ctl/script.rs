//! The types in which the comparison's commands and results are written down.

use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// The arguments, split at spaces; single quotes keep a word together.
    pub(crate) arguments: &'static str,
    pub(crate) input: &'static str,
    pub(crate) environment: &'static [(&'static str, &'static str)],
}

/// A command without input and with an empty environment.
pub(crate) const fn line(arguments: &'static str) -> Line {
    Line { arguments, input: "", environment: &[] }
}

impl Line {
    pub(crate) const fn typing(self, input: &'static str) -> Self {
        Self { input, ..self }
    }

    pub(crate) const fn with(self, environment: &'static [(&'static str, &'static str)]) -> Self {
        Self { environment, ..self }
    }
}

/// A sequence of commands that run against the same server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Table {
    pub(crate) name: &'static str,
    pub(crate) lines: &'static [Line],
    /// An ID that the server chooses and later lines refer to.
    pub(crate) captures: Option<IdCapture>,
    pub(crate) order: Order,
    /// Why the two servers respond differently. If set, the programs are compared on each server
    /// separately.
    pub(crate) apart: Option<&'static str>,
}

impl Table {
    pub(crate) const SCRIPT: Self =
        Self { name: "", lines: &[], captures: None, order: Order::Fixed, apart: None };
}

/// An ID that a command prints. In later lines its placeholder is replaced by the latest ID, and in
/// output the ID by the placeholder.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdCapture {
    /// The prefix of the commands that print the ID.
    pub(crate) command: &'static str,
    pub(crate) name: &'static str,
    /// The text that precedes the hexadecimal ID. In JSON the first `ID` field is taken.
    pub(crate) before: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Fixed,
    /// Output is ordered by member ID. If the learner's random ID sorts differently in two runs,
    /// the outputs are compared without regard to order.
    ByMember,
}

/// The exit code and masked output of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) line: Line,
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { line: Line { arguments, input, environment }, code, out: printed, err } = self;
        let typed = if input.is_empty() { String::new() } else { format!(" < {input:?}") };
        for (name, value) in *environment {
            write!(out, "{name}={value} ")?;
        }
        write!(out, "etcdctl {arguments}{typed} => {code:?}\n{printed}{err}")
    }
}

/// The server-chosen IDs that a run has printed so far.
#[derive(Clone, Debug, Default)]
pub(super) struct CapturedIds {
    all: BTreeSet<(&'static str, u64)>,
    last: Option<(&'static str, u64)>,
}

impl CapturedIds {
    /// Records the ID in a command's output, if the command prints one.
    pub(super) fn keep(&mut self, keep: Option<IdCapture>, line: &Line, printed: &str) {
        let Some(keep) = keep.filter(|keep| line.arguments.starts_with(keep.command)) else {
            return;
        };
        let json = printed.split_once("\"ID\":").map(|(_, rest)| (rest, 10));
        let text = printed.split_once(keep.before).map(|(_, rest)| (rest.trim_start(), 16));
        let Some((rest, radix)) = json.or(text) else { return };
        let word = rest.split(|letter: char| !letter.is_ascii_alphanumeric()).next().unwrap();
        if let Ok(number) = u64::from_str_radix(word, radix) {
            self.last = Some((keep.name, number));
            self.all.extend(self.last);
        }
    }

    /// Replaces the placeholder in a command line with the latest ID.
    pub(super) fn substitute(&self, line: &str) -> String {
        match self.last {
            Some((name, number)) => line.replace(name, &format!("{number:x}")),
            None => line.to_owned(),
        }
    }

    /// Replaces all recorded IDs in `text` with their placeholders.
    pub(super) fn hide(&self, text: &str) -> String {
        let hidden = |text: String, (name, number): &(&str, u64)| {
            // Sentences pad short IDs with spaces, and so do the tables of etcd 3.5 and 3.7.
            let padded = ["Member ", "| ", "│ "].iter().fold(text, |text, before| {
                text.replace(&format!("{before}{number:>16x}"), &format!("{before}{name}"))
            });
            [format!("{number:016x}"), format!("{number:x}"), number.to_string()]
                .iter()
                .fold(padded, |text, spelt| text.replace(spelt, name))
        };
        self.all.iter().fold(text.to_owned(), hidden)
    }
}

pub(crate) fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('\'') {
            Some(quoted) => quoted.split_once('\'').unwrap(),
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    words
}

/// One random ID in sixteen has a leading zero, which some formats pad and others drop.
#[test]
fn a_hidden_id_reads_the_same_whatever_its_length() {
    let capture = IdCapture { command: "member add", name: "NEW", before: "Member " };
    for id in [0xf123_4567_89ab_cdef_u64, 0x0123_4567_89ab_cdef, 0x0003_4567_89ab_cdef] {
        let mut ids = CapturedIds::default();
        ids.keep(Some(capture), &line("member add n"), &format!("Member {id:>16x} added"));
        let printed = format!(
            "Member {id:>16x} added\n| {id:>16x} |\n│ {id:>16x} │\n{id:x}, {id:016x}, {id}"
        );
        assert_eq!(ids.hide(&printed), "Member NEW added\n| NEW |\n│ NEW │\nNEW, NEW, NEW");
    }
}
