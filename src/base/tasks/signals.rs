//! SIGTERM, SIGINT and SIGHUP as an async stream.

use std::io;

use futures::future::OptionFuture;
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};

/// A signal that the programs handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM: stop gracefully.
    Terminate,
    /// SIGINT: stop gracefully.
    Interrupt,
    /// SIGHUP: read configuration and credentials again.
    Reload,
}

impl Signal {
    /// Go's name of the signal, which etcd logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Terminate => "terminated",
            Self::Interrupt => "interrupt",
            Self::Reload => "hangup",
        }
    }

    pub fn number(self) -> i32 {
        match self {
            Self::Terminate => 15,
            Self::Interrupt => 2,
            Self::Reload => 1,
        }
    }
}

/// A stream of signals. Creating it replaces their default action of ending the process.
#[derive(Debug)]
pub struct Signals {
    terminate: Stream,
    interrupt: Stream,
    hangup: Option<Stream>,
}

impl Signals {
    /// Installs handlers for all three signals. Must be called inside the tokio runtime.
    pub fn listen() -> io::Result<Self> {
        Ok(Self { hangup: Some(signal(SignalKind::hangup())?), ..Self::listen_to_stops()? })
    }

    /// Handles only SIGTERM and SIGINT, for programs with nothing to reload. SIGHUP keeps its
    /// inherited action, so `nohup` works.
    pub fn listen_to_stops() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: None,
        })
    }

    /// Waits for the next signal. A pending stop signal takes precedence over SIGHUP.
    pub async fn next(&mut self) -> Signal {
        let hangup = OptionFuture::from(self.hangup.as_mut().map(Stream::recv));
        tokio::select! {
            biased;
            _ = self.terminate.recv() => Signal::Terminate,
            _ = self.interrupt.recv() => Signal::Interrupt,
            Some(_) = hangup => Signal::Reload,
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal as Raw, getpid, kill_process};

    use super::*;

    #[tokio::test]
    async fn a_hangup_arrives_as_reload() {
        let mut signals = Signals::listen().unwrap();
        kill_process(getpid(), Raw::HUP).unwrap();
        assert_eq!(signals.next().await, Signal::Reload);
    }
}
