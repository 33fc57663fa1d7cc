//! Draws a summary on a screen of any size.

use ratatui::buffer::Buffer;
use ratatui::style::{Color, Modifier, Style};

use super::advice::cap_busiest;
use super::panels::{self, Detail, Panel};
use super::summary::{Order, Summary};
use super::table::{GAP, Kind, Table, Tone, shorten, width};

/// From these widths on, the short lists and then all lists stand side by side.
const PAIRED_WIDTH: usize = 72;
const GRID_WIDTH: usize = 160;
/// A table is not stretched beyond this, or the eye would lose the row.
const MAX_STRETCH: usize = 130;
/// A lower screen has only the title, the panels and the footer.
const MIN_FULL_HEIGHT: usize = 12;
/// From this many rows for panels on, an empty one stands above each.
const SPACED_HEIGHT: usize = 26;
/// The titles and one row.
const MIN_PANEL_HEIGHT: usize = 2;

/// What the user has chosen to see.
pub(super) struct View {
    /// `None` shows all panels.
    pub(super) panel: Option<Panel>,
    order: Order,
    pub(super) is_paused: bool,
    limit: usize,
    has_color: bool,
}

impl View {
    pub(super) fn new(limit: Option<usize>, has_color: bool) -> Self {
        let limit = limit.unwrap_or(usize::MAX);
        Self { panel: None, order: Order::Load, is_paused: false, limit, has_color }
    }

    pub(super) fn next_order(&mut self) {
        self.order = match self.order {
            Order::Load => Order::Requests,
            Order::Requests => Order::Bytes,
            Order::Bytes => Order::Load,
        };
    }

    pub(super) fn next_panel(&mut self, backwards: bool) {
        let mut panels = Panel::ALL;
        if backwards {
            panels.reverse();
        }
        let current = panels.iter().position(|panel| Some(*panel) == self.panel);
        self.panel = panels.get(current.map_or(0, |at| at + 1)).copied();
    }

    /// The rows of panels, from the top.
    fn bands(&self, summary: &Summary, width: usize) -> Vec<&'static [Panel]> {
        use Panel::{Clients, Keys, Members, Methods, Prefixes, Watchers};
        const ALL: &[Panel] = &Panel::ALL;
        if self.panel.is_some() {
            return ALL.chunks(1).filter(|band| band.first() == self.panel.as_ref()).collect();
        }
        let mut bands: Vec<&'static [Panel]> = match width {
            GRID_WIDTH.. => vec![&[Members], &[Clients, Methods], &[Keys, Prefixes]],
            PAIRED_WIDTH.. => vec![&[Members], &[Clients], &[Methods, Prefixes], &[Keys]],
            _ => vec![&[Members], &[Clients], &[Methods], &[Prefixes], &[Keys]],
        };
        if !summary.slowest.is_empty() {
            bands.push(&[Watchers]);
        }
        bands
    }
}

pub(super) fn draw(buffer: &mut Buffer, summary: &Summary, view: &View) {
    let width = buffer.area.width.into();
    let height = usize::from(buffer.area.height);
    let mut screen = Screen { buffer, summary, view, width };
    screen.title();
    let mut top = 1;
    let mut bottom = height.saturating_sub(1);
    if height > 1 {
        screen.footer(bottom);
    }
    if height >= MIN_FULL_HEIGHT {
        screen.put(0, top, &panels::watchers_and_leases(summary), Style::new());
        top += 1;
        bottom = screen.advice(bottom);
    }
    screen.panels(top, bottom.saturating_sub(top));
}

struct Screen<'a> {
    buffer: &'a mut Buffer,
    summary: &'a Summary,
    view: &'a View,
    width: usize,
}

impl Screen<'_> {
    /// Writes what fits of a text, and returns the column behind it.
    fn put(&mut self, x: usize, y: usize, text: &str, style: Style) -> usize {
        if let (Ok(x), Ok(y)) = (u16::try_from(x), u16::try_from(y))
            && x < self.buffer.area.width
            && y < self.buffer.area.height
        {
            self.buffer.set_string(x, y, text, style);
        }
        x + width(text)
    }

    fn colored(&self, color: Color) -> Style {
        if self.view.has_color { Style::new().fg(color) } else { Style::new() }
    }

    fn accent(&self, modifier: Modifier) -> Style {
        self.colored(Color::Cyan).add_modifier(modifier)
    }

    fn toned(&self, tone: Tone) -> Style {
        match tone {
            Tone::Normal => Style::new(),
            Tone::Good => self.colored(Color::Green),
            Tone::Warning => self.colored(Color::Yellow),
            Tone::Bad => self.colored(Color::Red).add_modifier(Modifier::BOLD),
            Tone::Faint => Style::new().add_modifier(Modifier::DIM),
        }
    }

    fn title(&mut self) {
        let summary = self.summary;
        let x = if self.view.is_paused {
            self.put(
                0,
                0,
                "  PAUSED   ",
                self.toned(Tone::Warning).add_modifier(Modifier::REVERSED),
            )
        } else {
            self.put(0, 0, "etcdctl top", self.accent(Modifier::BOLD))
        };
        let is_whole = summary.reporting() == summary.members.len() || summary.is_connecting();
        let tone = if is_whole { Tone::Normal } else { Tone::Bad };
        let x = self.put(x + 3, 0, &panels::membership(summary), self.toned(tone));
        self.put(x + 3, 0, &panels::totals(summary), Style::new().add_modifier(Modifier::BOLD));
    }

    fn footer(&mut self, y: usize) {
        let mut x = 0;
        let pause = if self.view.is_paused { " resume " } else { " pause  " };
        for (key, action) in [("q", " quit  "), ("p", pause), ("s", " sort  "), ("Tab", "")] {
            x = self.put(x, y, key, self.accent(Modifier::BOLD));
            x = self.put(x, y, action, Style::new());
        }
        for panel in [None].into_iter().chain(Panel::ALL.map(Some)) {
            let is_shown = panel == self.view.panel;
            let style = if is_shown { self.accent(Modifier::REVERSED) } else { Style::new() };
            x = self.put(x + 1, y, panel.map_or("All", Panel::name), style);
        }
    }

    /// Writes above the row `below`, and returns its own first row.
    fn advice(&mut self, below: usize) -> usize {
        let (sentence, command) = cap_busiest(self.summary, self.view.order);
        let fits = command.is_empty() || width(sentence) + 1 + width(&command) <= self.width;
        let top = below - if fits { 1 } else { 2 };
        let end = self.put(0, top, sentence, Style::new());
        let x = if fits { end + 1 } else { 0 };
        let style = Style::new().add_modifier(Modifier::BOLD);
        self.put(x, below - 1, &shorten(&command, self.width), style);
        top
    }

    fn panels(&mut self, mut y: usize, height: usize) {
        let mut bands = Vec::new();
        let mut needs = Vec::new();
        for band in self.view.bands(self.summary, self.width) {
            let mut tables = Vec::new();
            for (panel, (x, width)) in band.iter().zip(self.columns(band.len())) {
                let detail = Detail { width, limit: self.view.limit, order: Some(self.view.order) };
                tables.push((x, width, panel.table(self.summary, detail)));
            }
            needs.push(1 + tables.iter().map(|(.., table)| table.tones.len()).max().unwrap_or(0));
            bands.push(tables);
        }
        let space = usize::from(height >= SPACED_HEIGHT);
        let heights = share_rows(&needs, height - space * (bands.len() + 1));
        for (tables, height) in bands.iter().zip(heights).filter(|(_, height)| *height > 0) {
            y += space;
            for (x, width, table) in tables {
                self.table(table, *x, y, *width, height);
            }
            y += height;
        }
    }

    /// The first column and the width of each of one or two panels that stand side by side.
    fn columns(&self, count: usize) -> [(usize, usize); 2] {
        let left = match self.width {
            _ if count == 1 => self.width,
            GRID_WIDTH.. => (self.width / 2).max(100),
            _ => (self.width - GAP) / 2,
        };
        [(0, left), (left + GAP, self.width.saturating_sub(left + GAP))]
    }

    fn table(&mut self, table: &Table, left: usize, top: usize, width: usize, height: usize) {
        let titles = self.accent(Modifier::REVERSED);
        self.put(left, top, &" ".repeat(width), titles);
        let lines = table.lines(height - 1, width.min(MAX_STRETCH), width);
        for (row, line) in lines.iter().enumerate() {
            let mut x = left;
            for (kind, cell) in line {
                let style = match row.checked_sub(1) {
                    None => titles,
                    Some(_) if *kind == Kind::Bar => self.colored(Color::Cyan),
                    Some(row) => self.toned(table.tones[row]),
                };
                // A number that is cut off would read as a smaller one.
                if *kind != Kind::Number || x + self::width(cell) <= left + width {
                    self.put(x, top + row, cell, style);
                }
                x += self::width(cell) + GAP;
            }
        }
        if table.tones.is_empty() {
            self.put(left, top + 1, "none", self.toned(Tone::Faint));
        }
    }
}

/// Divides `height` among bands. The first may take half before the others take turns, and the last
/// ones get nothing if there is too little.
fn share_rows(needs: &[usize], height: usize) -> Vec<usize> {
    let mut heights = vec![0; needs.len()];
    let shown = needs.len().min(height / MIN_PANEL_HEIGHT);
    if shown == 0 {
        return heights;
    }
    heights[..shown].fill(MIN_PANEL_HEIGHT);
    let mut free = height - shown * MIN_PANEL_HEIGHT;
    let more = needs[0].min(height / 2).saturating_sub(MIN_PANEL_HEIGHT).min(free);
    heights[0] += more;
    free -= more;
    for _ in 0..free {
        // Rows that nobody needs go to the lists too, so that panels keep still as they change.
        let neediest = (0..shown).min_by_key(|&band| {
            let is_served = heights[band] >= needs[band];
            (is_served, is_served && band == 0, heights[band])
        });
        heights[neediest.unwrap_or(0)] += 1;
    }
    heights
}
