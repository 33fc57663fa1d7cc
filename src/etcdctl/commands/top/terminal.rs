//! Takes over the terminal, reads its keys, and gives it back however the command ends.

use std::io::{self, Write, stderr, stdout};

use ratatui::backend::{Backend, CrosstermBackend};
use ratatui::buffer::Buffer;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use ratatui::crossterm::terminal::{self, EnterAlternateScreen, LeaveAlternateScreen};
use ratatui::crossterm::{cursor, execute};
use ratatui::layout::Rect;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use super::screen::{View, draw};
use super::sources::Sources;
use super::summary::Summary;
use etcd_base::tasks::Signals;
use etcd_command::failure::{ExitKind, Failure};

/// Columns and rows of a terminal that does not know its size, such as a serial line.
const DEFAULT_SIZE: (u16, u16) = (80, 24);
const MAX_SIZE: (u16, u16) = (1000, 500);
const MAX_PENDING_KEYS: usize = 64;

enum End {
    Quit,
    Signal,
    /// No member has ever reported, and none is still connecting.
    NoReports(Box<Summary>),
}

pub(super) async fn run(sources: &mut Sources<'_>, view: View) -> Result<(), Failure> {
    match interact(sources, view).await {
        Ok(End::Quit) => Ok(()),
        Ok(End::Signal) => Err(Failure::silent(ExitKind::Interrupted)),
        Ok(End::NoReports(summary)) => Err(sources.failure(&summary).await),
        Err(error) => {
            // `eprintln!` would panic if the terminal is gone.
            let _ = writeln!(stderr(), "Error: cannot use the terminal: {error}; try --once");
            Err(Failure::silent(ExitKind::Error))
        }
    }
}

async fn interact(sources: &mut Sources<'_>, mut view: View) -> io::Result<End> {
    let mut signals = Signals::listen()?;
    let mut quit = signal(SignalKind::quit())?;
    let mut terminal = Terminal::take()?;
    let mut events = read_events()?;
    let mut ticks = tokio::time::interval(sources.interval());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut summary = sources.summary();
    let mut has_reports = false;
    loop {
        terminal.show(&summary, &view)?;
        // Members report at different moments; the numbers change once in an interval.
        let is_due = tokio::select! {
            biased;
            _ = signals.next() => return Ok(End::Signal),
            _ = quit.recv() => return Ok(End::Signal),
            event = events.recv() => match event.transpose()? {
                None => return Ok(End::Quit),
                Some(Event::Key(key)) if is_quit(key) => return Ok(End::Quit),
                Some(Event::Key(key)) => {
                    press(&mut view, key);
                    false
                }
                Some(_) => {
                    terminal.shown = Buffer::default();
                    false
                }
            },
            () = sources.changed() => summary.is_connecting(),
            _ = ticks.tick() => true,
        };
        if is_due && !view.is_paused {
            summary = sources.summary();
            has_reports |= summary.reporting() > 0;
            if !has_reports && !summary.is_connecting() {
                return Ok(End::NoReports(Box::new(summary)));
            }
        }
    }
}

fn is_quit(key: KeyEvent) -> bool {
    let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
    key.code == KeyCode::Char(if is_control { 'c' } else { 'q' })
}

fn press(view: &mut View, key: KeyEvent) {
    match key.code {
        _ if key.modifiers.contains(KeyModifiers::CONTROL) => {}
        KeyCode::Char('p' | ' ') => view.is_paused = !view.is_paused,
        KeyCode::Char('s') => view.next_order(),
        KeyCode::Tab | KeyCode::Right => view.next_panel(false),
        KeyCode::BackTab | KeyCode::Left => view.next_panel(true),
        _ => {}
    }
}

/// Keys and changes of size. The thread that waits for them ends with the process.
fn read_events() -> io::Result<mpsc::Receiver<io::Result<Event>>> {
    let (sender, receiver) = mpsc::channel(MAX_PENDING_KEYS);
    let read = move || while sender.blocking_send(event::read()).is_ok() {};
    std::thread::Builder::new().name("keys".to_owned()).spawn(read)?;
    Ok(receiver)
}

/// The alternate screen in raw mode. ratatui's own `Terminal` panics if it is dropped after a hangup.
struct Terminal {
    shown: Buffer,
}

impl Terminal {
    fn take() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let taken = Self { shown: Buffer::default() };
        // A release build aborts at a panic, and drops nothing.
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            report(panic);
        }));
        execute!(stdout(), EnterAlternateScreen, cursor::Hide)?;
        Ok(taken)
    }

    /// Sends what has changed, in one write.
    fn show(&mut self, summary: &Summary, view: &View) -> io::Result<()> {
        let known = terminal::size().ok().filter(|(columns, rows)| *columns > 0 && *rows > 0);
        let (columns, rows) = known.unwrap_or(DEFAULT_SIZE);
        let area = Rect::new(0, 0, columns.min(MAX_SIZE.0), rows.min(MAX_SIZE.1));
        let mut next = Buffer::empty(area);
        let mut bytes = Vec::<u8>::new();
        draw(&mut next, summary, view);
        let mut backend = CrosstermBackend::new(&mut bytes);
        if self.shown.area != area {
            backend.clear()?;
            self.shown = Buffer::empty(area);
        }
        backend.draw(self.shown.diff_iter(&next))?;
        self.shown = next;
        let mut out = stdout().lock();
        out.write_all(&bytes).and_then(|()| out.flush())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

/// Errors mean that the terminal is gone.
fn restore() {
    let _ = execute!(stdout(), cursor::Show, LeaveAlternateScreen);
    let _ = terminal::disable_raw_mode();
}
