//! Looks up the names that this process dials.
//!
//! The system's resolver waits five seconds for each silent name server, which is longer than most
//! callers wait for a connection. So a lookup outlives its callers, and its result serves the next
//! caller whose own lookup is slow.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a response is used without asking again.
const FRESH: Duration = Duration::from_millis(200);
/// How long a caller waits for a new response while there is an earlier one.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(300);
/// A lookup that takes longer is reported.
pub const SLOW_LOOKUP: Duration = Duration::from_secs(1);
/// Enough for the resolver to give up on two name servers, and to ask a third.
const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_NAMES: usize = 1024;

static SYSTEM: Names =
    Names::new(|host| Ok((host, 0).to_socket_addrs()?.map(|address| address.ip()).collect()));

type Response = Result<Vec<IpAddr>, Arc<io::Error>>;

struct Names {
    resolve: fn(&str) -> io::Result<Vec<IpAddr>>,
    known: Mutex<BTreeMap<String, Name>>,
}

#[derive(Default)]
struct Name {
    /// The last addresses, and when they came.
    last: Option<(Vec<IpAddr>, Instant)>,
    pending: Option<watch::Receiver<Option<Response>>>,
    was_slow: bool,
}

/// The addresses of a host, in the order that the system prefers.
pub(crate) async fn addresses(host: &str) -> io::Result<Vec<IpAddr>> {
    match host.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => SYSTEM.addresses(host).await,
    }
}

impl Names {
    const fn new(resolve: fn(&str) -> io::Result<Vec<IpAddr>>) -> Self {
        Self { resolve, known: Mutex::new(BTreeMap::new()) }
    }

    async fn addresses(&'static self, host: &str) -> io::Result<Vec<IpAddr>> {
        let (last, mut pending) = {
            let mut known = self.known.lock();
            if known.len() >= MAX_NAMES {
                known.retain(|_, name| name.pending.is_some());
            }
            let name = known.entry(host.to_owned()).or_default();
            if let Some((last, _)) = name.last.as_ref().filter(|(_, at)| at.elapsed() < FRESH) {
                return Ok(last.clone());
            }
            let pending = name.pending.clone().map_or_else(|| self.begin(host), Ok)?;
            name.pending = Some(pending.clone());
            (name.last.clone().map(|(last, _)| last), pending)
        };
        let limit = if last.is_some() { REFRESH_TIMEOUT } else { TIMEOUT };
        let response = timeout(limit, pending.wait_for(Option::is_some)).await;
        match response.ok().and_then(|response| response.ok()?.clone()) {
            Some(response) => response.map_err(|error| {
                io::Error::new(error.kind(), format!("DNS lookup of {host}: {error}"))
            }),
            None => last.ok_or_else(|| {
                let text = format!("DNS lookup of {host}: no response within {TIMEOUT:?}");
                io::Error::new(io::ErrorKind::TimedOut, text)
            }),
        }
    }

    /// The thread is not the runtime's, whose shutdown would wait for it.
    fn begin(&'static self, host: &str) -> io::Result<watch::Receiver<Option<Response>>> {
        let (done, pending) = watch::channel(None);
        let host = host.to_owned();
        let look_up = move || {
            let begun = Instant::now();
            let response = (self.resolve)(&host).map_err(Arc::new);
            self.record(&host, &response, begun.elapsed());
            done.send_replace(Some(response));
        };
        std::thread::Builder::new().name("lookup".to_owned()).spawn(look_up)?;
        Ok(pending)
    }

    fn record(&self, host: &str, response: &Response, took: Duration) {
        let is_slow = took > SLOW_LOOKUP;
        let mut known = self.known.lock();
        let name = known.entry(host.to_owned()).or_default();
        name.pending = None;
        match response {
            Ok(addresses) => name.last = Some((addresses.clone(), Instant::now())),
            // A name server that is silent has not said that the name is gone.
            Err(_) if is_slow => {}
            Err(_) => name.last = None,
        }
        if is_slow && !name.was_slow {
            let hint = "check the name servers in /etc/resolv.conf";
            tracing::warn!(host, ?took, hint, "a DNS lookup was slow");
        }
        name.was_slow = is_slow;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// Each lookup waits for the test to send its response.
    static SERVER: LazyLock<(Sender<Response>, Mutex<Receiver<Response>>)> = LazyLock::new(|| {
        let (sender, receiver) = channel();
        (sender, Mutex::new(receiver))
    });
    static NAMES: Names =
        Names::new(|_| SERVER.1.lock().recv().unwrap().map_err(|error| error.kind().into()));

    async fn respond(response: Response) {
        let mut pending = NAMES.known.lock()["db"].pending.clone().unwrap();
        SERVER.0.send(response).unwrap();
        pending.wait_for(Option::is_some).await.unwrap();
        tokio::time::sleep(FRESH).await;
    }

    #[tokio::test]
    async fn a_slow_lookup_outlives_its_caller_and_serves_the_next() {
        let [old, new] = [1, 2].map(|last| vec![IpAddr::from([10, 0, 0, last])]);
        let is_unknown =
            async || timeout(2 * REFRESH_TIMEOUT, NAMES.addresses("db")).await.is_err();
        assert!(is_unknown().await);
        respond(Ok(old.clone())).await;
        assert_eq!(NAMES.addresses("db").await.unwrap(), old);
        respond(Ok(new.clone())).await;
        assert_eq!(NAMES.addresses("db").await.unwrap(), new);

        let gone = Err(Arc::new(io::ErrorKind::NotFound.into()));
        NAMES.record("db", &gone, 2 * SLOW_LOOKUP);
        assert_eq!(NAMES.addresses("db").await.unwrap(), new);
        NAMES.record("db", &gone, Duration::ZERO);
        assert!(is_unknown().await);
    }
}
