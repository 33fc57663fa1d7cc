//! Fits columns of text into a width, for the screen and for printing.

use ratatui::text::Span;

/// Cells between two columns.
pub(super) const GAP: usize = 2;
/// Numbers get this much at least, so that columns keep still while they change.
const NUMBER_WIDTH: usize = 6;
const MIN_TEXT_WIDTH: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Left-aligned, and shortened if there is no room.
    Text,
    Number,
    Bar,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Normal,
    Good,
    Warning,
    Bad,
    Faint,
}

/// No text in it has control characters.
#[derive(Default)]
pub(super) struct Table {
    /// The first cell of each column is its title.
    columns: Vec<(Kind, Vec<String>)>,
    /// One for each row.
    pub(super) tones: Vec<Tone>,
}

impl Table {
    pub(super) fn new(tones: Vec<Tone>) -> Self {
        Self { columns: Vec::new(), tones }
    }

    /// Adds a column with the cell of each row's index.
    pub(super) fn column(&mut self, kind: Kind, title: &str, cell: &dyn Fn(usize) -> String) {
        let mut cells = vec![title.to_owned()];
        cells.extend((0..self.tones.len()).map(cell));
        self.columns.push((kind, cells));
    }

    /// The titles and at most `rows` rows as padded cells, from `min` to `max` wide. They are wider
    /// only if the numbers leave no room for text.
    pub(super) fn lines(&self, rows: usize, min: usize, max: usize) -> Vec<Vec<(Kind, String)>> {
        let count = 1 + rows.min(self.tones.len());
        let mut lines = vec![Vec::new(); count];
        for ((kind, cells), room) in self.columns.iter().zip(self.widths(count, min, max)) {
            for (line, cell) in lines.iter_mut().zip(cells) {
                let cell = shorten(cell, room);
                let padding = " ".repeat(room.saturating_sub(width(&cell)));
                line.push((
                    *kind,
                    if *kind == Kind::Number { padding + &cell } else { cell + &padding },
                ));
            }
        }
        lines
    }

    fn widths(&self, lines: usize, min: usize, max: usize) -> Vec<usize> {
        let mut widths = Vec::new();
        let mut texts = Vec::new();
        for (kind, cells) in &self.columns {
            let widest = cells.iter().take(lines).map(|cell| width(cell)).max().unwrap_or(0);
            if *kind == Kind::Text {
                texts.push(widths.len());
            }
            widths.push(match kind {
                Kind::Text => widest.min(max.max(MIN_TEXT_WIDTH)),
                Kind::Number => widest.max(NUMBER_WIDTH),
                Kind::Bar => widest,
            });
        }
        let total = widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1);
        for _ in max..total {
            let Some(&widest) = texts.iter().max_by_key(|at| widths[**at]) else { break };
            if widths[widest] > MIN_TEXT_WIDTH {
                widths[widest] -= 1;
            }
        }
        if let Some(&last) = texts.last() {
            widths[last] += min.saturating_sub(total);
        }
        widths
    }
}

/// The cells that a text takes on a terminal.
pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Cuts out of the middle, since keys tend to differ at their ends.
pub(super) fn shorten(text: &str, max: usize) -> String {
    if width(text) <= max {
        return text.to_owned();
    }
    let room = max.saturating_sub(1);
    let head: String = take(&mut text.chars(), room / 2).into_iter().collect();
    let tail: String = take(&mut text.chars().rev(), room - room / 2).into_iter().rev().collect();
    format!("{head}…{tail}")
}

fn take(characters: &mut dyn Iterator<Item = char>, mut room: usize) -> Vec<char> {
    let fitting = characters.map_while(|character| {
        room = room.checked_sub(width(character.encode_utf8(&mut [0; 4])))?;
        Some(character)
    });
    fitting.collect()
}
