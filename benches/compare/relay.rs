//! A TCP relay on loopback that delays every byte, as the network between data centres does.
//!
//! It runs on threads because tokio's timers round up to whole milliseconds.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::Error;

/// The delay in each direction, for a round trip of 4 ms.
const DELAY: Duration = Duration::from_millis(2);
/// Number of round trips whose median is reported.
const PINGS: usize = 15;

/// Accepts connections until it is dropped. Each lasts until one of its ends closes it.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    dropped: Arc<AtomicBool>,
}

impl Relay {
    pub(crate) fn start(target: SocketAddr) -> Result<Self, Error> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let relay = Self { address: listener.local_addr()?, dropped: Arc::default() };
        let dropped = Arc::clone(&relay.dropped);
        thread::spawn(move || {
            let accepted = listener.incoming().map_while(Result::ok);
            for near in accepted.take_while(|_| !dropped.load(Ordering::Acquire)) {
                // If the target does not listen yet, the caller's connection is closed.
                let _refused = link(&near, target);
            }
        });
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.dropped.store(true, Ordering::Release);
        // Wakes the thread that waits in `accept`.
        let _closed = TcpStream::connect(self.address);
    }
}

fn link(near: &TcpStream, target: SocketAddr) -> io::Result<()> {
    let far = TcpStream::connect(target)?;
    for (from, to) in [(near, &far), (&far, near)] {
        to.set_nodelay(true)?;
        forward(from.try_clone()?, to.try_clone()?);
    }
    Ok(())
}

/// Reads and writes on separate threads, so that bytes which wait do not hold up those behind them.
fn forward(mut from: TcpStream, mut to: TcpStream) {
    let (sender, chunks) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + DELAY, buffer[..length].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        let _broken = chunks.iter().try_for_each(|(due, chunk): (Instant, Vec<u8>)| {
            #[expect(clippy::disallowed_methods, reason = "the delay is the purpose")]
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&chunk)
        });
        let _closed = to.shutdown(Shutdown::Both);
    });
}

/// The median time that a byte takes through a relay and back.
pub(crate) fn round_trip() -> Result<Duration, Error> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let relay = Relay::start(listener.local_addr()?)?;
    let mut near = TcpStream::connect(relay.address)?;
    let (mut far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let mut times = Vec::new();
    for _ in 0..PINGS {
        let start = Instant::now();
        let mut byte = [0];
        near.write_all(&byte)?;
        far.read_exact(&mut byte)?;
        far.write_all(&byte)?;
        near.read_exact(&mut byte)?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    Ok(times[PINGS / 2])
}
