//! Workloads on etcd's Go client: puts of large values, and sessions that contend for a mutex. See
//! `tests/clients/go/fleet/load.go`.

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::Error;
use crate::figures::{Figure, Outcome};
use crate::identity::Identity;
use crate::options::Options;
use crate::report::machine;
use crate::server::Server;
use crate::workloads::fleet::Part;
use crate::workloads::step::Step;

/// The sessions lock the mutex once for every so many of `--items`.
const ITEMS_PER_LOCK: usize = 100;

#[derive(Deserialize)]
pub(super) struct Cost {
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    pub(super) steps: f64,
}

/// Writes a fixed number of bytes, so that a fast server does not fill the disk.
pub(crate) async fn puts(
    bytes: usize,
    in_flight: usize,
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let total = options.scale.megabytes * 1_000_000;
    let disk = machine::write_speed(total as u64)?;
    let flags = ["--load=puts".to_owned(), format!("--value-bytes={bytes}")];
    let mut outcome = run(&flags, in_flight, total / bytes, server, identity, options).await?;
    if let Some(&rate) = outcome.sample.get(&Figure::Rate) {
        let share = rate * bytes as f64 / disk;
        outcome.sample.extend([(Figure::DiskSpeed, disk / 1e6), (Figure::OfDiskSpeed, share)]);
    }
    Ok(outcome)
}

/// An operation is a lock and its unlock.
pub(crate) async fn mutex(
    sessions: usize,
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let locks = usize::try_from(options.scale.items)? / ITEMS_PER_LOCK;
    run(&["--load=mutex".to_owned()], sessions, locks, server, identity, options).await
}

/// The server's CPU for each operation includes the flushes and merges that follow the last one.
/// The busy cores are those while the client works.
async fn run(
    flags: &[String],
    workers: usize,
    operations: usize,
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let steps = operations.div_ceil(workers).max(1);
    let sizes = [format!("--workers={workers}"), format!("--steps={steps}")];
    let mut client = Part::start(&[flags, &sizes].concat(), server, identity, options)?;
    client.report::<IgnoredAny>()?;
    let name = workers.to_string();
    let operations = workers * steps;
    let step = Step { name: &name, server, puts: None, until_idle: true, timeout: options.timeout };
    let mut shares = Vec::new();
    let outcome = step.measure(async {
        let before = server.usage()?.cpu;
        client.send("start")?;
        let Cost { seconds, cpu_seconds, .. } = client.report()?;
        shares.extend([
            (Figure::ServerBusy, (server.usage()?.cpu - before).as_secs_f64() / seconds),
            (Figure::ClientBusy, cpu_seconds / seconds),
            (Figure::ClientCpu, cpu_seconds * 1e6 / operations as f64),
        ]);
        Ok(())
    });
    let mut outcome = outcome.await?;
    client.finish()?;
    outcome.sample.extend(shares);
    Ok(outcome.per_operation(operations as u64))
}
