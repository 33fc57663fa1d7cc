//! Checks that a member reports healthy or ready only while a write through it can commit.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use etcd::client::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::support::cluster::Cluster;
use crate::support::session::put_request;
use crate::support::wait::comes_true;

const PATHS: [&str; 2] = ["/health", "/readyz"];
const INTERVAL: Duration = Duration::from_millis(400);
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum time between a healthy response and an acknowledged write; a fault can begin or end in
/// between.
const GRACE: Duration = Duration::from_secs(3);

/// The send and receive times of a successful request.
#[derive(Clone, Copy, Debug)]
struct Span {
    sent: Duration,
    received: Duration,
}

/// The successful writes and health checks at one member.
#[derive(Default)]
struct History {
    writes: Vec<Span>,
    verdicts: Vec<(&'static str, Span)>,
}

fn check(history: &History) -> Result<(), String> {
    for (path, verdict) in &history.verdicts {
        // When a write was sent proves nothing: it may have waited for the end of an outage.
        let is_near = |write: &Span| {
            write.received <= verdict.received + GRACE && verdict.sent <= write.received + GRACE
        };
        if !history.writes.iter().any(is_near) {
            return Err(format!("{path} was good at {verdict:?}, and no write within {GRACE:?}"));
        }
    }
    Ok(())
}

/// Running probes of every member.
pub(crate) struct Health {
    began: Instant,
    histories: Vec<Arc<Mutex<History>>>,
    _probes: JoinSet<()>,
}

impl Health {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let began = Instant::now();
        let mut probes = JoinSet::new();
        let mut histories = Vec::new();
        for (number, member) in cluster.members.iter().enumerate() {
            let history = Arc::new(Mutex::new(History::default()));
            let client = cluster.another_client(number);
            probes.spawn(probe(client, member.http_address(), began, Arc::clone(&history)));
            histories.push(history);
        }
        Self { began, histories, _probes: probes }
    }

    /// Waits until every running member is healthy, ready and writable again. Panics if one never
    /// is, or claimed to be healthy while it could not write.
    pub(crate) async fn finish(self, cluster: &Cluster) {
        let since = self.began.elapsed();
        for member in cluster.running() {
            comes_true(&format!("member {member} to be healthy and ready"), async || {
                let History { writes, verdicts } = &*self.histories[member].lock().unwrap();
                let is_good = |path| verdicts.iter().any(|(at, v)| *at == path && v.sent > since);
                let writes_again = writes.iter().any(|write| write.sent > since);
                (writes_again && PATHS.into_iter().all(is_good)).then_some(())
            })
            .await;
        }
        for (member, history) in self.histories.iter().enumerate() {
            let mut history = history.lock().unwrap();
            // The writes that belong to newer verdicts may still be under way.
            history.verdicts.retain(|(_, verdict)| verdict.sent <= since);
            check(&history).unwrap_or_else(|violation| panic!("member {member}: {violation}"));
        }
    }
}

impl Drop for Health {
    /// A fault that never ends fails the test before [`Self::finish`], and false health may be the best clue.
    fn drop(&mut self) {
        for (member, history) in self.histories.iter().enumerate() {
            let violation = history.lock().ok().and_then(|history| check(&history).err());
            if let Some(violation) = violation.filter(|_| std::thread::panicking()) {
                eprintln!("health of member {member}: {violation}");
            }
        }
    }
}

/// Sends requests at a fixed rate, so that one that hangs hides nothing.
async fn probe(client: Client, address: String, began: Instant, history: Arc<Mutex<History>>) {
    let mut requests = JoinSet::new();
    loop {
        let sent = began.elapsed();
        let span = move || Span { sent, received: began.elapsed() };
        let mut kv = client.kv();
        let writes = Arc::clone(&history);
        requests.spawn(timeout(TIMEOUT, async move {
            // A learner is healthy while the cluster commits, but takes no writes itself.
            let result = kv.put(put_request("health", "")).await;
            if result.err().is_none_or(|status| status.message().ends_with("for learner")) {
                writes.lock().unwrap().writes.push(span());
            }
        }));
        for path in PATHS {
            let address = address.clone();
            let verdicts = Arc::clone(&history);
            requests.spawn(timeout(TIMEOUT, async move {
                if is_good(&address, path).await.unwrap_or(false) {
                    verdicts.lock().unwrap().verdicts.push((path, span()));
                }
            }));
        }
        sleep(INTERVAL).await;
        while requests.try_join_next().is_some() {}
    }
}

async fn is_good(address: &str, path: &str) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(response.starts_with(b"HTTP/1.1 200"))
}

#[test]
fn good_health_in_the_middle_of_an_outage_is_found() {
    let at =
        |second| Span { sent: Duration::from_secs(second), received: Duration::from_secs(second) };
    let good_at = |second| {
        check(&History {
            writes: vec![at(1), Span { sent: at(9).sent, ..at(20) }],
            verdicts: vec![("/readyz", at(second))],
        })
    };
    assert_eq!((good_at(2), good_at(19)), (Ok(()), Ok(())));
    assert!(good_at(10).is_err() && good_at(30).is_err());
}
