//! The two-column layout of all help texts.

use std::fmt::Write as _;

use super::flag::{HELP, Kind, Spec};

/// How the first column is padded to the width of its longest entry.
#[derive(Clone, Copy, Debug)]
pub enum Padding {
    /// Pads a help column with spaces, followed by a gap of this many more.
    Spaces(usize),
    /// Pads a help column with tabs, up to the next tab stop of eight, like Go's `text/tabwriter`.
    Tabs,
}

/// One line per row, each starting with `indent`.
pub fn columns(
    indent: &str,
    padding: Padding,
    rows: impl IntoIterator<Item = (String, String)>,
) -> String {
    let rows: Vec<_> = rows.into_iter().collect();
    let widest = rows.iter().map(|(first, _)| first.chars().count()).max().unwrap_or(0);
    let mut out = String::new();
    for (first, second) in rows {
        let width = first.chars().count();
        let fill = match padding {
            Padding::Spaces(gap) => " ".repeat(widest - width + gap),
            Padding::Tabs => "\t".repeat(widest / 8 + 1 - width / 8),
        };
        // Writing to a `String` cannot fail.
        let _ = writeln!(out, "{indent}{first}{fill}{second}");
    }
    out
}

/// `-w, --write-out`, or the long name alone with spaces for the missing letter.
pub fn flag_names(flag: &Spec) -> String {
    let short = flag.short.map_or_else(|| "    ".to_owned(), |letter| format!("-{letter}, "));
    format!("{short}--{}", flag.name)
}

/// A flag's help text. As in cobra, that of `--help` names the command.
pub fn flag_help(flag: &Spec, command: &str) -> String {
    if flag.name == HELP.name { format!("help for {command}") } else { flag.help.to_owned() }
}

/// The flags of `command` in pflag's layout: names and value type, help, and a non-zero default.
pub fn flag_table(flags: &[Spec], command: &str) -> String {
    let rows = flags.iter().map(|flag| {
        let default = match (flag.default, flag.kind) {
            ("", _) => String::new(),
            ("0" | "0s" | "false", kind) if kind != Kind::String => String::new(),
            (default, Kind::String) => format!(" (default \"{default}\")"),
            (default, Kind::List) => format!(" (default [{default}])"),
            (default, _) => format!(" (default {default})"),
        };
        let names = format!("{} {}", flag_names(flag), flag.placeholder);
        (names.trim_end().to_owned(), flag_help(flag, command) + &default)
    });
    columns("  ", Padding::Spaces(3), rows)
}

/// [`flag_table`] in alphabetical order.
pub fn sorted_flag_table<'a>(flags: impl IntoIterator<Item = &'a Spec>, command: &str) -> String {
    let mut flags: Vec<Spec> = flags.into_iter().copied().collect();
    flags.sort_by_key(|flag| flag.name);
    flag_table(&flags, command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_at_tab_stops() {
        let rows = [("a".repeat(40), "x".to_owned()), ("b".repeat(17), "y".to_owned())];
        let expected = format!("{}\tx\n{}\t\t\t\ty\n", "a".repeat(40), "b".repeat(17));
        assert_eq!(columns("", Padding::Tabs, rows), expected);
    }
}
