//! Measures work of a fixed size: its time, the server's CPU and memory, and how long a put waits
//! meanwhile.

use std::future::Future;
use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::PutRequest;
use fastrand::Rng;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::wire::Wire;
use crate::figures::{Figure, Outcome, Sample};
use crate::process::Usage;
use crate::server::Server;

/// Pause between two puts. Puts without one would take more CPU than the work that is measured.
const PUT_PAUSE: Duration = Duration::from_millis(10);
/// Longer than a server's own timeout of a request.
const PUT_TIMEOUT: Duration = Duration::from_secs(30);
const MEMORY_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct Step<'a> {
    /// The name of its profile.
    pub(crate) name: &'a str,
    pub(crate) server: &'a Server,
    /// The connection of the puts beside the work, if there are any.
    pub(crate) puts: Option<&'a Wire>,
    /// Whether all figures but the time include what the server does after the work, until it is
    /// idle.
    pub(crate) until_idle: bool,
    pub(crate) timeout: Duration,
}

impl Step<'_> {
    /// Runs `work`. If that fails, the outcome has the figures up to then.
    pub(crate) async fn measure(
        self,
        work: impl Future<Output = Result<(), Error>>,
    ) -> Result<Outcome, Error> {
        let _profile = self.server.profile(self.name).await?;
        let mut meter = Meter::new(self.server.usages()?);
        let puts = self.puts.cloned().map(Puts::start);
        let start = Instant::now();
        let mut took = None;
        let client = Usage::of("self")?;
        let timed = async {
            let ended = within(self.timeout, work).await;
            took = Some(start.elapsed());
            if self.until_idle {
                self.server.idle().await?;
            }
            ended
        };
        let ended = tokio::select! {
            ended = timed => ended,
            error = meter.follow(self.server) => Err(error),
        };
        let ended = ended.and(meter.read(self.server));
        let seconds = took.unwrap_or_else(|| start.elapsed()).as_secs_f64();
        let mut sample = Sample::from([
            (Figure::Duration, seconds),
            (Figure::CpuTime, meter.cpu.as_secs_f64()),
            (Figure::Peak, meter.peak as f64 / 1e6),
        ]);
        if let Some(puts) = puts {
            sample.extend(puts.finish().await?);
        } else {
            let client = Usage::of("self")?.cpu - client.cpu;
            sample.insert(Figure::ClientBusy, client.as_secs_f64() / seconds);
        }
        Ok(Outcome { sample, error: ended.err().map(|error| error.to_string()) })
    }
}

pub(crate) async fn within<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let ended = tokio::time::timeout(timeout, work).await;
    ended.unwrap_or_else(|_| Err(format!("not done after {timeout:?}").into()))
}

/// What the members have used since a moment.
struct Meter {
    before: Vec<Usage>,
    /// Of all members together.
    cpu: Duration,
    /// Resident bytes of the largest member.
    peak: u64,
}

impl Meter {
    fn new(before: Vec<Usage>) -> Self {
        Self { before, cpu: Duration::ZERO, peak: 0 }
    }

    fn read(&mut self, server: &Server) -> Result<(), Error> {
        let members = server.usages().map_err(|error| format!("a member has ended: {error}"))?;
        self.cpu = Duration::ZERO;
        for (before, now) in self.before.iter().zip(members) {
            self.cpu += now.cpu.saturating_sub(before.cpu);
            // The kernel's peak is exact, but belongs to this step only if it has risen since.
            self.peak = self.peak.max(if now.peak > before.peak { now.peak } else { now.resident });
        }
        Ok(())
    }

    /// Reads until a member has ended.
    async fn follow(&mut self, server: &Server) -> Error {
        loop {
            if let Err(error) = self.read(server) {
                return error;
            }
            tokio::time::sleep(MEMORY_INTERVAL).await;
        }
    }
}

/// Puts of one key that no workload reads or deletes, one at a time.
struct Puts {
    task: JoinSet<Sample>,
    /// Dropped to end the task.
    running: oneshot::Sender<()>,
}

impl Puts {
    fn start(wire: Wire) -> Self {
        let (running, mut ended) = oneshot::channel();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let put = PutRequest { key: "/beside".into(), ..keys::put(0, &mut Rng::with_seed(0)) };
            let mut longest = Duration::ZERO;
            let mut failed = 0_u32;
            loop {
                let start = Instant::now();
                failed += u32::from(within(PUT_TIMEOUT, wire.call(PUT, &put)).await.is_err());
                longest = longest.max(start.elapsed());
                if tokio::time::timeout(PUT_PAUSE, &mut ended).await.is_ok() {
                    let wait = longest.as_secs_f64() * 1e3;
                    return Sample::from([(Figure::Wait, wait), (Figure::Failed, failed.into())]);
                }
            }
        });
        Self { task, running }
    }

    async fn finish(mut self) -> Result<Sample, Error> {
        drop(self.running);
        Ok(self.task.join_next().await.ok_or("no puts")??)
    }
}
