//! Sends readiness, status and watchdog messages to systemd through the sd-notify crate.
//!
//! Two gaps of sd-notify 0.5 are covered here:
//! * Its send blocks without a timeout while systemd's queue is full, which must not stall a tokio
//!   worker. So a thread of its own sends the messages.
//! * It treats `NOTIFY_SOCKET=@name` as a path, whereas sd_notify(3) defines it as an abstract
//!   socket. See [`send_abstract`].

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Weak};
use std::time::Duration;

use sd_notify::NotifyState;

use crate::tasks::{Stage, Supervisor};

/// Timeout for sending a notification of a state change to systemd.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Periodic systemd notifications are dropped while this many are queued.
const MAX_QUEUED: usize = 64;

/// The connection to the service manager. Without one, every method does nothing.
///
/// As in etcd, a message that cannot be sent is logged and the server carries on.
#[derive(Clone, Debug, Default)]
pub struct Notifier {
    queue: Option<Arc<Sender<Job>>>,
    watchdog: Option<Duration>,
}

enum Job {
    Send {
        states: Vec<NotifyState<'static>>,
        status: Option<String>,
        /// Held only so that the weak count of the queue's `Arc` counts unsent notifications.
        _queued: Weak<Sender<Job>>,
    },
    /// Asks the sending thread to reply once all earlier systemd notifications are sent.
    Flush(Sender<()>),
}

impl Notifier {
    /// Reads `NOTIFY_SOCKET`, `WATCHDOG_USEC` and `WATCHDOG_PID`, and leaves them set.
    pub fn from_env() -> Self {
        let socket = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty());
        let Some(socket) = socket else { return Self::default() };
        let notifier = match socket.as_bytes().strip_prefix(b"@").map(<[u8]>::to_vec) {
            Some(name) => Self::start(move |states| send_abstract(&name, states)),
            None => Self::start(sd_notify::notify),
        };
        Self {
            watchdog: sd_notify::watchdog_enabled().filter(|limit| !limit.is_zero()),
            ..notifier
        }
    }

    /// Starts the thread that notifies systemd; it ends when the last notifier clone is dropped.
    fn start(send: impl Fn(&[NotifyState<'_>]) -> io::Result<()> + Send + 'static) -> Self {
        let (queue, jobs) = mpsc::channel();
        let thread = std::thread::Builder::new().name("sd-notify".into()).spawn(move || {
            for job in jobs {
                match job {
                    Job::Send { states, status, _queued } => {
                        let status = status.as_deref().map(NotifyState::Status);
                        let states = [&states[..], status.as_slice()].concat();
                        if let Err(error) = send(&states) {
                            tracing::error!(%error, ?states, "failed to notify systemd");
                        }
                    }
                    Job::Flush(done) => _ = done.send(()),
                }
            }
        });
        if let Err(error) = &thread {
            tracing::warn!(%error, "cannot start the thread that sends status notifications to systemd");
        }
        Self { queue: thread.is_ok().then(|| Arc::new(queue)), watchdog: None }
    }

    /// Whether a service manager is listening.
    pub fn is_connected(&self) -> bool {
        self.queue.is_some()
    }

    /// Reports that the server is serving, after its start or after a reload.
    pub fn ready(&self, status: &str) {
        self.enqueue(vec![NotifyState::Ready], Some(status));
        self.flush();
    }

    /// Reports that a reload has begun; [`Self::ready`] ends it.
    pub fn reloading(&self) {
        let mut states = vec![NotifyState::Reloading];
        states.extend(NotifyState::monotonic_usec_now());
        self.enqueue(states, None);
        self.flush();
    }

    pub fn stopping(&self, status: &str) {
        self.enqueue(vec![NotifyState::Stopping], Some(status));
        self.flush();
    }

    /// Sets the line that `systemctl status` shows.
    pub fn status(&self, status: &str) {
        self.enqueue_periodic(Vec::new(), Some(status));
    }

    /// Sets the line that `systemctl status` keeps showing after the process has exited.
    pub fn last_status(&self, status: &str) {
        self.enqueue(Vec::new(), Some(status));
        self.flush();
    }

    /// Extends the timeout of the current start or stop to `time` from now. Needs systemd 236.
    pub fn extend_timeout(&self, time: Duration) {
        let micros = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        self.enqueue_periodic(vec![NotifyState::ExtendTimeoutUsec(micros)], None);
    }

    /// How often [`Self::ping`] is due: half of `WatchdogSec`, as sd_watchdog_enabled(3) advises.
    pub fn watchdog_interval(&self) -> Option<Duration> {
        self.watchdog.map(|limit| limit / 2)
    }

    /// Resets the watchdog timer.
    pub fn ping(&self) {
        self.enqueue_periodic(vec![NotifyState::Watchdog], None);
    }

    /// Pings the watchdog until the last shutdown stage, for a process that has nothing to check but
    /// that its tasks run.
    pub fn keep_pinging(&self, supervisor: &Supervisor) {
        let Some(interval) = self.watchdog_interval() else { return };
        let notifier = self.clone();
        supervisor.spawn_until_stop("watchdog", Stage::Storage, async move {
            loop {
                notifier.ping();
                // Twice as often as is due, so that one late wake-up does no harm.
                tokio::time::sleep(interval / 2).await;
            }
        });
    }

    /// Blocks until the queued messages are sent, for at most `FLUSH_TIMEOUT`.
    pub fn flush(&self) {
        let (done, sent) = mpsc::channel();
        if self.queue.as_ref().is_some_and(|queue| queue.send(Job::Flush(done)).is_ok()) {
            let _ = sent.recv_timeout(FLUSH_TIMEOUT);
        }
    }

    fn enqueue_periodic(&self, states: Vec<NotifyState<'static>>, status: Option<&str>) {
        if self.queue.as_ref().is_some_and(|queue| Arc::weak_count(queue) < MAX_QUEUED) {
            self.enqueue(states, status);
        }
    }

    fn enqueue(&self, states: Vec<NotifyState<'static>>, status: Option<&str>) {
        let Some(queue) = &self.queue else { return };
        // A line break in the status would start another `NAME=value` line of sd_notify(3).
        let status = status.map(|status| status.replace(['\n', '\r'], " "));
        let _ = queue.send(Job::Send { states, status, _queued: Arc::downgrade(queue) });
    }
}

/// `sd_notify::notify` for a socket in Linux's abstract namespace.
fn send_abstract(name: &[u8], states: &[NotifyState<'_>]) -> io::Result<()> {
    let lines: Vec<String> = states.iter().map(ToString::to_string).collect();
    let address = SocketAddr::from_abstract_name(name)?;
    UnixDatagram::unbound()?.send_to_addr(lines.join("\n").as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// A notifier and the abstract socket that it sends to.
    fn connected(test: &str) -> (Notifier, UnixDatagram) {
        let directory = tempfile::tempdir().unwrap();
        let name = format!("{test}{}", directory.path().file_name().unwrap().display());
        let socket =
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        socket.set_read_timeout(Some(LONG)).unwrap();
        (Notifier::start(move |states| send_abstract(name.as_bytes(), states)), socket)
    }

    fn received(socket: &UnixDatagram) -> String {
        let mut buffer = [0; 512];
        let n = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..n]).into_owned()
    }

    #[test]
    fn every_state_reaches_an_abstract_socket() {
        let (notifier, manager) = connected("states");
        notifier.ready("serving\nREADY=0");
        assert_eq!(received(&manager), "READY=1\nSTATUS=serving READY=0");
        notifier.reloading();
        let reload = received(&manager);
        let usec = reload.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").unwrap();
        assert!(usec.parse::<u64>().unwrap() > 0);
        notifier.extend_timeout(Duration::from_secs(10));
        assert_eq!(received(&manager), "EXTEND_TIMEOUT_USEC=10000000");
        notifier.ping();
        assert_eq!(received(&manager), "WATCHDOG=1");
        notifier.status("up");
        assert_eq!(received(&manager), "STATUS=up");
        notifier.stopping("signal");
        assert_eq!(received(&manager), "STOPPING=1\nSTATUS=signal");
    }

    #[test]
    fn a_busy_manager_loses_pings_but_not_readiness() {
        let (notifier, manager) = connected("busy");
        // Send more watchdog pings than any socket can queue.
        (0..100_000).for_each(|_| notifier.ping());
        let ready = std::thread::spawn(move || notifier.ready("up"));
        let pings = (0..).take_while(|_| received(&manager) == "WATCHDOG=1").count();
        assert!(pings < 100_000);
        ready.join().unwrap();
    }

    #[test]
    fn a_missing_manager_is_harmless() {
        let silent = Notifier::default();
        silent.ready("up");
        assert_eq!(silent.watchdog_interval(), None);
        Notifier::start(|_| Err(io::ErrorKind::NotFound.into())).ready("nobody listens");
    }
}
