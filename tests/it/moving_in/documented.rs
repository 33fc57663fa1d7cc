//! The indented `sh packages` blocks in docs/migrate, and the output that the pages show for them.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::manual::SOURCE;
use crate::support::command::printed;
use crate::support::server::Kind;

pub(super) struct Documented {
    /// Writes both streams to the standard output, in the order in which a terminal shows them.
    pub(super) command: Command,
    page: &'static str,
    shown: String,
}

/// Reads the block that starts with `start` and the `text` block after it, and substitutes the
/// test's addresses and paths in both. `tests/manual/outputs` looks for the calls of this function.
pub(super) fn documented(
    page: &'static str,
    start: &str,
    exchanged: &[(&str, &str)],
) -> Documented {
    let text = fs::read_to_string(Path::new(SOURCE).join("docs/migrate").join(page)).unwrap();
    let blocks: Vec<&str> = text.split("```").skip(1).step_by(2).collect();
    let mut found = blocks.windows(2).filter_map(|pair| {
        let script = pair[0].strip_prefix("sh packages\n")?.trim();
        let shown = pair[1].strip_prefix("text\n")?;
        script.starts_with(start).then(|| (script.to_owned(), shown.to_owned()))
    });
    let (Some((mut script, mut shown)), None) = (found.next(), found.next()) else {
        panic!("{page} must show `{start}` with its output exactly once");
    };
    for &(from, to) in exchanged {
        assert!(script.contains(from), "{script}: {from}");
        script = script.replace(from, to);
        shown = shown.replace(from, to);
    }
    let (name, arguments) = script.split_once(' ').unwrap();
    let mut command = Command::new("sh");
    command.env_clear().arg("-c").arg(format!("exec \"$0\" {arguments} 2>&1"));
    command.arg(Kind::Ours.program(name));
    Documented { command, page, shown }
}

impl Documented {
    /// Asserts that the page shows an excerpt of `output`.
    #[track_caller]
    pub(super) fn assert_shows(&self, output: &str) {
        let mut compare = Command::new(Path::new(SOURCE).join("tests/manual/outputs"));
        let ended = compare.args(["compare", "--", self.shown.as_str(), output]).output().unwrap();
        assert!(ended.status.success(), "{}: {}", self.page, printed(&ended));
    }
}
