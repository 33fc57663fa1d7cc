//! Runs one sequence on both servers and finds the first difference.

use tokio::task::JoinSet;

use super::player::{Halt, Line, Played, play};
use super::step::{Sequence, show};
use crate::support::server::Kind;

/// The result of running a sequence on two servers.
pub(super) enum Verdict {
    Same(Counts),
    /// The machine was too slow for the steps that depend on time.
    Void(String),
    Differs(Difference),
}

/// How much was compared.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// Transcript lines: responses and events.
    pub(super) lines: usize,
    /// Transcript lines that are watch events.
    pub(super) events: usize,
    /// Steps left out on purpose.
    pub(super) left_out: usize,
}

/// The first point at which two transcripts differ.
#[derive(Debug)]
pub(super) struct Difference {
    pub(super) step: usize,
    pub(super) expected: String,
    pub(super) got: String,
}

/// Runs a sequence concurrently on fresh servers of both kinds.
pub(super) async fn side_by_side(expected: &Kind, subject: &Kind, sequence: &Sequence) -> Verdict {
    let mut players = JoinSet::new();
    for (index, kind) in [expected, subject].into_iter().cloned().enumerate() {
        let sequence = sequence.clone();
        players.spawn(async move { (index, play(&kind, &sequence).await) });
    }
    let mut played = [None, None];
    while let Some(ended) = players.join_next().await {
        match ended {
            Ok((index, record)) => played[index] = Some(record),
            Err(error) => {
                let broken = format!("one server, or the test itself, broke: {error}");
                let step = sequence.steps.len();
                let got = String::new();
                return Verdict::Differs(Difference { step, expected: broken, got });
            }
        }
    }
    let [expected, subject] = played.map(Option::unwrap_or_default);
    judge(&expected, &subject)
}

fn judge(expected: &Played, subject: &Played) -> Verdict {
    for played in [expected, subject] {
        if let Some(Halt::Void(why)) = &played.halt {
            return Verdict::Void(why.clone());
        }
    }
    if let Some(difference) = first_difference(&expected.lines, &subject.lines) {
        return Verdict::Differs(difference);
    }
    let step = subject.lines.last().map_or(0, |line| line.step);
    if let Some(violation) = subject.violations.first() {
        let expected = "a watch stream that keeps its promises".to_owned();
        return Verdict::Differs(Difference { step, expected, got: violation.clone() });
    }
    if let Some(Halt::Stuck(why)) = &subject.halt {
        let expected = "that not both servers, or the test, get stuck".to_owned();
        return Verdict::Differs(Difference { step, expected, got: why.clone() });
    }
    let lines = subject.lines.len();
    let events = subject.events;
    let left_out = subject.left_out;
    Verdict::Same(Counts { lines, events, left_out })
}

/// Finds the first line at which two transcripts differ or one of them ends.
pub(super) fn first_difference(expected: &[Line], got: &[Line]) -> Option<Difference> {
    let common = expected.iter().zip(got).take_while(|(a, b)| a == b).count();
    let expected = expected.get(common);
    let got = got.get(common);
    let step = [expected, got].into_iter().flatten().map(|line| line.step).min()?;
    let text = |line: Option<&Line>| {
        line.map_or("nothing more".to_owned(), |line| format!("(step {}) {}", line.step, line.text))
    };
    Some(Difference { step, expected: text(expected), got: text(got) })
}

impl Difference {
    /// Describes the difference, with the steps that led to it.
    pub(super) fn describe(&self, sequence: &Sequence) -> String {
        let mut text = format!("seed {}\n", sequence.seed);
        let from = self.step.saturating_sub(CONTEXT_STEPS);
        for (number, step) in
            sequence.steps.iter().enumerate().skip(from).take(self.step - from + 1)
        {
            text.push_str(&format!("  step {number}: {}\n", show(step)));
        }
        text.push_str(&format!("  etcd: {}\n  ours: {}\n", self.expected, self.got));
        text
    }
}

/// Number of steps shown before the one that differs.
const CONTEXT_STEPS: usize = 12;
