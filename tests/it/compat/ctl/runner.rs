//! Runs tables of commands and compares their results.

use std::io::Write;
use std::process::Stdio;

use super::differences::Difference;
use super::mask;
use super::script::{CapturedIds, IdCapture, Line, Order, Outcome, Table, line, words};
use crate::support::server::{Kind, Server};

/// How often a query is repeated if the two programs' outputs differ. Even an idle server sometimes
/// appends to its Raft log between them.
const ATTEMPTS: usize = 5;

/// Runs commands with one `etcdctl` against one server.
pub(super) struct Runner<'a> {
    pub(super) program: &'a Kind,
    pub(super) server: &'a Server,
    /// Flags to put before each command.
    pub(super) flags: &'a [String],
    ids: CapturedIds,
}

/// A command's result, and whether the learner sorted last in the member list at that time.
pub(super) type Record = (Outcome, bool);

impl<'a> Runner<'a> {
    pub(super) fn new(program: &'a Kind, server: &'a Server, flags: &'a [String]) -> Self {
        Self { program, server, flags, ids: CapturedIds::default() }
    }

    pub(super) fn play(&mut self, table: &Table) -> Vec<Record> {
        let one = |line: &Line| {
            let outcome = self.line(line, table.captures);
            let placed = table.order == Order::ByMember && self.learner_is_last();
            (outcome, placed)
        };
        table.lines.iter().map(one).collect()
    }

    pub(super) fn line(&mut self, line: &Line, keep: Option<IdCapture>) -> Outcome {
        let (code, out, err) = self.run(line, &self.ids.substitute(line.arguments));
        self.ids.keep(keep, line, &out);
        let out = self.ids.hide(&mask::output(&out, self.server));
        let err = self.ids.hide(&mask::errors(&err, self.server));
        Outcome { line: *line, code, out, err }
    }

    fn run(&self, line: &Line, arguments: &str) -> (Option<i32>, String, String) {
        let mut child = super::compared_etcdctl(self.program, self.server)
            .envs(line.environment.iter().copied())
            .args(self.flags)
            .args(words(arguments))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut typed = child.stdin.take().unwrap();
        // A command that does not read its input may have closed it already.
        let _unread = typed.write_all(line.input.as_bytes());
        drop(typed);
        let output = child.wait_with_output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let printed = if arguments.contains("-w protobuf") {
            mask::term(&output.stdout)
        } else {
            output.stdout.clone()
        };
        (output.status.code(), text(&printed), text(&output.stderr))
    }

    fn learner_is_last(&self) -> bool {
        let (_, list, _) = self.run(&line("member list"), "member list");
        list.lines().next().is_some_and(|line| line.contains(", started, "))
    }
}

/// Describes each record that differs. Intended differences are added to `met` instead.
pub(super) fn mismatches(
    table: &Table,
    expected: &[Record],
    got: &[Record],
    met: &mut Vec<&'static str>,
) -> Vec<String> {
    assert_eq!(expected.len(), got.len(), "{}", table.name);
    let mut mismatches = Vec::new();
    for (expected, got) in expected.iter().zip(got) {
        if alike(expected, got) {
            continue;
        }
        match Difference::of(&expected.0, &got.0) {
            Some(difference) => met.push(difference.arguments),
            None => mismatches
                .push(format!("\n {}\n  etcd: {}\n  ours: {}", table.name, expected.0, got.0)),
        }
    }
    mismatches
}

fn alike(expected: &Record, got: &Record) -> bool {
    if expected.1 == got.1 {
        return expected.0 == got.0;
    }
    let parts = |text: &str| {
        let mut parts: Vec<String> =
            text.split([',', '\n', '[', ']', '{', '}', '"', '=']).map(str::to_owned).collect();
        parts.retain(|part| !part.is_empty());
        parts.sort_unstable();
        parts
    };
    let expected = &expected.0;
    let got = &got.0;
    expected.code == got.code
        && parts(&expected.out) == parts(&got.out)
        && parts(&expected.err) == parts(&got.err)
}

/// Runs each line of a table with both programs against one server, one right after the other.
pub(super) fn query_both(
    table: &Table,
    server: &Server,
    real: &Kind,
) -> (Vec<Record>, Vec<Record>) {
    let mut original = Runner::new(real, server, &[]);
    let mut ours = Runner::new(&Kind::Ours, server, &[]);
    let put = |line: &Line| {
        let mut pair = (original.line(line, None), ours.line(line, None));
        for _ in 1..ATTEMPTS {
            if pair.0 == pair.1 {
                break;
            }
            pair = (original.line(line, None), ours.line(line, None));
        }
        ((pair.0, false), (pair.1, false))
    };
    table.lines.iter().map(put).unzip()
}
