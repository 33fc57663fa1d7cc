//! The `table` output format, as drawn by the Go package tablewriter.

use etcd_base::types::version::Level;

/// Cells wider than this are wrapped at spaces.
const WRAP_WIDTH: usize = 30;

/// Draws a table with centred upper-case headers and right-aligned cells.
pub fn draw(level: Level, headers: &[&str], rows: &[Vec<String>]) -> String {
    match level {
        Level::V3_5 => draw_ascii(headers, rows),
        Level::V3_7 => draw_boxed(headers, rows),
    }
}

/// The layout of tablewriter 1: box-drawing characters, and cells that are trimmed but never wrapped.
fn draw_boxed(headers: &[&str], rows: &[Vec<String>]) -> String {
    let width = |(column, header): (usize, &&str)| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.trim().chars().count()).fold(header.chars().count(), usize::max)
    };
    let widths: Vec<usize> = headers.iter().enumerate().map(width).collect();
    let rule = |left: &str, middle: &str, right: &str| {
        let columns: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", columns.join(middle))
    };
    let mut out = rule("┌", "┬", "┐");
    out.extend(
        headers
            .iter()
            .zip(&widths)
            .map(|(header, width)| format!("│ {:^width$} ", header.to_uppercase())),
    );
    out += "│\n";
    if !rows.is_empty() {
        out += &rule("├", "┼", "┤");
    }
    for row in rows {
        out.extend(
            row.iter().zip(&widths).map(|(cell, width)| format!("│ {:>width$} ", cell.trim())),
        );
        out += "│\n";
    }
    out + &rule("└", "┴", "┘")
}

/// The layout of tablewriter 0: rules of `+`, `-` and `|`, and wrapped cells.
fn draw_ascii(headers: &[&str], rows: &[Vec<String>]) -> String {
    let wrapped: Vec<Vec<Vec<String>>> =
        rows.iter().map(|row| row.iter().map(|cell| wrap(cell)).collect()).collect();
    let width = |column: usize| {
        let cells = wrapped.iter().filter_map(|row| row.get(column)).flatten();
        let lines = cells.map(|line| line.chars().count()).max().unwrap_or(0);
        // tablewriter gives a column with a wrapped cell the full wrapping width.
        let cells = rows.iter().filter_map(|row| row.get(column));
        let whole = cells.map(|cell| cell.chars().count()).max().unwrap_or(0);
        lines
            .max(whole.min(WRAP_WIDTH))
            .max(headers.get(column).map_or(0, |header| header.chars().count()))
    };
    let widths: Vec<usize> = (0..headers.len()).map(width).collect();
    let rule: String = widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect();
    let rule = rule + "+\n";
    let mut out = rule.clone();
    for (header, width) in headers.iter().zip(&widths) {
        out.push_str(&format!("| {:^width$} ", header.to_uppercase()));
    }
    out.push_str("|\n");
    out.push_str(&rule);
    for row in &wrapped {
        for line in 0..row.iter().map(Vec::len).max().unwrap_or(0) {
            for (cell, width) in row.iter().zip(&widths) {
                let text = cell.get(line).map_or("", String::as_str);
                out.push_str(&format!("| {text:>width$} "));
            }
            out.push_str("|\n");
        }
    }
    out.push_str(&rule);
    out
}

/// Wraps a cell at spaces with minimum raggedness, as tablewriter does. Trailing spaces are kept.
fn wrap(cell: &str) -> Vec<String> {
    let words: Vec<&str> = cell.split(' ').collect();
    let longest = words.iter().map(|word| word.chars().count()).max().unwrap_or(0);
    let width = longest.max(WRAP_WIDTH);
    let line = |from: usize, to: usize| words.get(from..to).unwrap_or_default().join(" ");
    // `best[i]` is the least cost of wrapping the words from `i` on, and the start of the next
    // line.
    let mut best = vec![(0, words.len()); words.len() + 1];
    for from in (0..words.len()).rev() {
        let fits = |to: &usize| line(from, *to).chars().count() <= width;
        let choices = (from + 1..=words.len()).take_while(fits).map(|to| {
            let last = to == words.len();
            let free = width - line(from, to).chars().count();
            let after = best.get(to).map_or(0, |(cost, _)| *cost);
            (if last { 0 } else { free * free + after }, to)
        });
        if let (Some(choice), Some(slot)) = (choices.min(), best.get_mut(from)) {
            *slot = choice;
        }
    }
    let mut lines = Vec::new();
    let mut from = 0;
    while from < words.len() {
        let to = best.get(from).map_or(words.len(), |(_, to)| *to);
        lines.push(line(from, to));
        from = to;
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_cells_are_broken_and_keep_their_blanks() {
        assert_eq!(wrap(""), [""]);
        assert_eq!(wrap("short "), ["short "]);
        let alarm = "memberID:3319814642761637952 alarm:NOSPACE ";
        assert_eq!(wrap(alarm), ["memberID:3319814642761637952", "alarm:NOSPACE "]);
        let table = draw(Level::V3_5, &["e"], &[vec![alarm.to_owned()]]);
        assert!(table.contains("|   memberID:3319814642761637952 |\n"), "{table}");
        assert!(table.contains("|                 alarm:NOSPACE  |\n"), "{table}");
        let long = "x".repeat(40);
        assert_eq!(wrap(&format!("a {long}")), ["a", long.as_str()]);
    }
}
