//! Runs a full-screen program on a pseudo-terminal, and emulates the screen that a user would see.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::num::NonZeroU16;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{ControlModes, Winsize, tcgetattr, tcsetwinsize};

use crate::support::wait::eventually;

/// A running program. Dropping it kills it.
pub(crate) struct Pty {
    child: Child,
    /// `None` after a hangup.
    master: Option<File>,
    /// The terminal's settings before the program started.
    settings: String,
    parser: vt100::Parser,
    output: Vec<u8>,
}

impl Pty {
    /// Starts a program on a controlling terminal of 80 by 24, with only these variables and `TERM`.
    pub(crate) fn start(program: &Path, arguments: &[String], variables: &[(&str, &str)]) -> Self {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let master = File::from(openpt(flags).unwrap());
        unlockpt(&master).unwrap();
        let slave = File::from(ioctl_tiocgptpeer(&master, flags).unwrap());
        fcntl_setfl(&master, OFlags::NONBLOCK).unwrap();
        tcsetwinsize(&master, size(80, 24)).unwrap();
        let settings = settings(&master);
        // util-linux's `setsid` keeps its process ID unless it leads a process group.
        let child = Command::new("setsid")
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("TERM", "xterm-256color")
            .envs(variables.iter().copied())
            .arg("--ctty")
            .arg(program)
            .args(arguments)
            .stdin(slave.try_clone().unwrap())
            .stdout(slave.try_clone().unwrap())
            .stderr(slave)
            .spawn()
            .unwrap();
        let parser = vt100::Parser::new(non_zero(24), non_zero(80), 0);
        Self { child, master: Some(master), settings, parser, output: Vec::new() }
    }

    /// Takes what the program has written. Returns whether it has closed the terminal.
    pub(crate) fn read(&mut self) -> bool {
        let mut chunk = [0; 4096];
        loop {
            match self.master.as_ref().unwrap().read(&mut chunk) {
                Ok(count @ 1..) => {
                    self.parser.process(&chunk[..count]);
                    self.output.extend_from_slice(&chunk[..count]);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                _ => return true,
            }
        }
    }

    pub(crate) fn screen(&self) -> &vt100::Screen {
        self.parser.screen()
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.screen().rows(0, self.screen().size().1.get()).collect()
    }

    /// Whether one line of the screen has all these texts.
    pub(crate) fn has_line(&self, texts: &[&str]) -> bool {
        self.lines().iter().any(|line| texts.iter().all(|text| line.contains(text)))
    }

    /// Everything read so far, with its escape sequences.
    pub(crate) fn output(&self) -> String {
        String::from_utf8_lossy(&self.output).into_owned()
    }

    pub(crate) fn wait_until(&mut self, what: &str, holds: &dyn Fn(&Self) -> bool) {
        eventually(what, || {
            let is_closed = self.read();
            let holds = holds(self);
            assert!(holds || !is_closed, "the program ended before: {what}");
            holds.then_some(())
        });
    }

    /// Waits for a line with all these texts.
    pub(crate) fn wait_line(&mut self, texts: &[&str]) {
        self.wait_until(&format!("a line with {texts:?}"), &|pty| pty.has_line(texts));
    }

    pub(crate) fn press(&mut self, keys: &str) {
        self.master.as_ref().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    pub(crate) fn resize(&mut self, columns: u16, rows: u16) {
        self.parser.set_size(non_zero(rows), non_zero(columns));
        tcsetwinsize(self.master.as_ref().unwrap(), size(columns, rows)).unwrap();
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Whether the settings, the main screen and the cursor are as they were at the start.
    pub(crate) fn is_restored(&self) -> bool {
        let is_same = settings(self.master.as_ref().unwrap()) == self.settings;
        is_same && !self.screen().alternate_screen() && !self.screen().hide_cursor()
    }

    /// Waits until the program has exited and all its output is read.
    pub(crate) fn end(&mut self) -> ExitStatus {
        eventually("the terminal to be closed", || self.read().then_some(()));
        eventually("the end of the program", || self.child.try_wait().unwrap())
    }

    /// Closes the terminal, as a broken SSH connection does, and waits for the program to exit.
    pub(crate) fn hang_up(&mut self) -> ExitStatus {
        self.master = None;
        eventually("the end of the program", || self.child.try_wait().unwrap())
    }
}

impl Drop for Pty {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- the screen ---\n{}", self.lines().join("\n"));
        }
    }
}

fn settings(master: &File) -> String {
    let mut settings = tcgetattr(master).unwrap();
    // The other bits encode speeds, which have more than one encoding and are printed as numbers.
    settings.control_modes &= ControlModes::CSIZE | ControlModes::PARENB | ControlModes::CREAD;
    format!("{settings:?}")
}

fn size(columns: u16, rows: u16) -> Winsize {
    Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }
}

fn non_zero(count: u16) -> NonZeroU16 {
    NonZeroU16::new(count).unwrap()
}
