//! The checklist as `etcd cert verify` prints it: one line per check, with a fix for each failure.

use serde_json::json;

use crate::checklist::{Check, Checklist};
use crate::report::Report;

struct Row<'a> {
    outcome: &'static str,
    name: &'static str,
    detail: &'a str,
    fix: Option<&'a str>,
}

fn row(check: &Check) -> Row<'_> {
    match check {
        Check::Passed { name, detail } => Row { outcome: "ok", name, detail, fix: None },
        Check::Skipped { name, detail } => Row { outcome: "skip", name, detail, fix: None },
        Check::Found(finding) => {
            let fix = finding.remedies.first().map(|remedy| remedy.text.as_str());
            Row { outcome: "BAD", name: finding.id, detail: &finding.summary, fix }
        }
    }
}

/// The exit code is 1 if any check has failed.
pub(super) fn render(checklist: &Checklist) -> Report {
    let mut report = Report::default();
    let rows: Vec<_> = checklist.checks.iter().map(row).collect();
    let widest = rows.iter().map(|row| row.name.len()).max().unwrap_or_default();
    for Row { outcome, name, detail, fix } in &rows {
        report.say(format!("{outcome:4}  {name:widest$}  {detail}"));
        if let Some(fix) = fix {
            report.say(format!("      {:widest$}  fix: {fix}", ""));
        }
    }
    let failed = checklist.findings().count();
    report.say(match failed {
        0 => "\nAll is well.".to_owned(),
        1 => "\n1 check failed.".to_owned(),
        many => format!("\n{many} checks failed."),
    });
    let to_json = |row: &Row<'_>| {
        json!({
            "check": row.name,
            "outcome": row.outcome,
            "detail": row.detail,
            "fix": row.fix,
        })
    };
    report.set("checks", rows.iter().map(to_json).collect());
    report.code = i32::from(failed > 0);
    report
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_command::go_flags::Output;

    #[test]
    fn checks_keep_their_order_and_only_a_failure_fails() {
        let mut checklist = Checklist::default();
        checklist.skip("key", "a");
        assert_eq!(render(&checklist).code, 0);
        checklist.fail("dates", "b", "c");
        checklist.pass("name", "d");
        let exit = render(&checklist).finish(Output::Text);
        let lines = ["skip  key    a", "BAD   dates  b", "             fix: c", "ok    name   d"];
        assert_eq!(exit.stdout, lines.join("\n") + "\n\n1 check failed.\n");
        assert_eq!(exit.code, 1);
    }
}
