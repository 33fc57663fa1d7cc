//! Runs a command on a pseudo-terminal, through util-linux's `script`.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use crate::support::process::restore_sigint;
use crate::support::wait::eventually;

/// A running command. Dropping it kills it.
pub(crate) struct Terminal {
    child: Child,
    output: Arc<Mutex<Vec<u8>>>,
    reader: Option<JoinHandle<()>>,
    /// The length of the output that earlier waits have consumed.
    consumed: usize,
}

impl Terminal {
    /// Runs a shell command line in `directory`.
    pub(crate) fn start(line: &str, directory: &Path) -> Self {
        restore_sigint();
        let mut child = Command::new("script")
            .args(["-qec", line, "/dev/null"])
            .current_dir(directory)
            .env("SHELL", "/bin/sh")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = Arc::new(Mutex::new(Vec::new()));
        let mut pipe = child.stdout.take().unwrap();
        let collected = Arc::clone(&output);
        let reader = std::thread::spawn(move || {
            let mut chunk = [0; 1024];
            while let Ok(count @ 1..) = pipe.read(&mut chunk) {
                collected.lock().unwrap().extend_from_slice(&chunk[..count]);
            }
        });
        Self { child, output, reader: Some(reader), consumed: 0 }
    }

    /// All terminal output so far.
    pub(crate) fn output(&self) -> String {
        String::from_utf8_lossy(&self.output.lock().unwrap()).into_owned()
    }

    /// Waits until `text` appears after the text of the previous wait.
    pub(crate) fn wait(&mut self, text: &str) {
        let from = self.consumed;
        self.consumed = eventually(&format!("{text:?} at the terminal"), || {
            let output = self.output.lock().unwrap();
            let position =
                output[from..].windows(text.len()).position(|part| part == text.as_bytes());
            position.map(|position| from + position + text.len())
        });
    }

    pub(crate) fn type_line(&mut self, text: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{text}").unwrap();
    }

    /// Presses Ctrl-C.
    pub(crate) fn interrupt(&mut self) {
        self.child.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
    }

    /// Waits for the command to exit, and returns its output and exit code.
    pub(crate) fn end(mut self) -> (String, Option<i32>) {
        let status = eventually("the end of the command", || self.child.try_wait().unwrap());
        self.reader.take().unwrap().join().unwrap();
        (self.output(), status.code())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The process may have exited already. Killing `script` hangs up the command's terminal.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("at the terminal: {:?}", self.output());
        }
    }
}
