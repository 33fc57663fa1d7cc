//! Pings idle HTTP/2 clients: `--grpc-keepalive-interval` and `--grpc-keepalive-timeout`.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use h2::{Ping, PingPong};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::transport::Observer;

/// The time of the last read from a client; clones share it.
#[derive(Clone)]
pub(crate) struct LastRead(Arc<Mutex<Instant>>);

impl LastRead {
    pub(crate) fn now() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    /// Returns when a client that was idle for `interval` is silent for `ping_timeout` after a
    /// ping. Any frame counts, as in grpc-go: on a slow link the ping queues behind responses.
    pub(crate) async fn until_dead(
        self,
        mut pings: PingPong,
        interval: Duration,
        ping_timeout: Duration,
    ) {
        loop {
            let silence = self.0.lock().elapsed();
            if silence < interval {
                sleep(interval - silence).await;
                continue;
            }
            let mut pong = pin!(pings.ping(Ping::opaque()));
            loop {
                match timeout(ping_timeout, &mut pong).await {
                    Ok(Ok(_)) => break,
                    Err(_) if self.0.lock().elapsed() < ping_timeout => {}
                    _ => return,
                }
            }
        }
    }
}

impl Observer for LastRead {
    fn on_read(&mut self, _bytes: usize) {
        *self.0.lock() = Instant::now();
    }
}
