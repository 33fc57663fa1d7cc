//! A stand-in for systemd's end of the sd_notify protocol.

use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::wait::LIMIT;

/// A notify socket. A thread drains it continuously, because its datagram queue is short.
pub(crate) struct Manager {
    path: PathBuf,
    _dir: Option<TempDir>,
    received: Receiver<Vec<String>>,
}

impl Manager {
    /// Binds a socket in a temporary directory.
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self::bind(dir.path().join("notify"), Some(dir))
    }

    pub(crate) fn at(path: PathBuf) -> Self {
        Self::bind(path, None)
    }

    fn bind(path: PathBuf, dir: Option<TempDir>) -> Self {
        let socket = UnixDatagram::bind(&path).unwrap();
        let (sender, received) = channel();
        // `Drop` sends an empty datagram to end this thread.
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = socket.recv(&mut buffer) {
                let text = String::from_utf8(buffer[..length].to_vec()).unwrap();
                if sender.send(text.lines().map(str::to_owned).collect()).is_err() {
                    return;
                }
            }
        });
        Self { path, _dir: dir, received }
    }

    /// The value for `NOTIFY_SOCKET`.
    pub(crate) fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// Waits for a message with a line that starts with `wanted`. Returns that message's lines and
    /// all earlier lines.
    pub(crate) fn wait_for_with_earlier(&self, wanted: &str) -> (Vec<String>, Vec<String>) {
        let mut before = Vec::new();
        // The limit keeps a stream of watchdog pings from prolonging the wait forever.
        while before.len() < 5_000 {
            let Ok(lines) = self.received.recv_timeout(LIMIT) else { break };
            if lines.iter().any(|line| line.starts_with(wanted)) {
                return (lines, before);
            }
            before.extend(lines);
        }
        before.dedup();
        panic!("the service manager heard no {wanted}, only {before:?}");
    }

    /// Waits for a message with a line that starts with `wanted`, and returns its lines.
    pub(crate) fn wait_for(&self, wanted: &str) -> Vec<String> {
        self.wait_for_with_earlier(wanted).0
    }

    /// Waits for readiness, and for enough watchdog pings to show that they repeat.
    pub(crate) fn wait_for_pings(&self) {
        for wanted in ["READY=1", "WATCHDOG=1", "WATCHDOG=1"] {
            self.wait_for(wanted);
        }
    }

    /// Whether a new line that starts with `wanted` arrives within `time`.
    pub(crate) fn receives_within(&self, time: Duration, wanted: &str) -> bool {
        while self.received.try_recv().is_ok() {}
        let end = Instant::now() + time;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            match self.received.recv_timeout(left) {
                Ok(lines) if lines.iter().any(|line| line.starts_with(wanted)) => return true,
                Ok(_) => {}
                Err(_) => return false,
            }
        }
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        if let Ok(socket) = UnixDatagram::unbound() {
            let _gone = socket.send_to(&[], &self.path);
        }
    }
}
