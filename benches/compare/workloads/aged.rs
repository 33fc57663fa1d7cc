//! Workloads: etcd's Go client reads from an aged store, as a Kubernetes API server or a registry
//! does. See `tests/clients/go/fleet/reads.go`.

use serde::de::IgnoredAny;

use crate::Error;
use crate::client::keys;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::fleet::Part;
use crate::workloads::go_client::Cost;

pub(crate) const VALUE_BYTES: usize = 1_024;
const MAX_LIST_KEYS: u64 = 10_000;
/// A store has at least so many prefixes.
const FIRST_LISTS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reads {
    /// [`FIRST_LISTS`] prefixes that were not read since the restart.
    FirstLists,
    Lists,
    Gets,
}

/// An operation is a key that was read, of `stored` keys.
pub(crate) async fn run(
    reads: Reads,
    stored: u64,
    in_flight: usize,
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let digits = match reads {
        Reads::FirstLists | Reads::Lists => (stored / FIRST_LISTS).clamp(1, MAX_LIST_KEYS).ilog10(),
        Reads::Gets => 0,
    };
    let mut flags = vec![
        "--load=reads".to_owned(),
        format!("--prefix={}", keys::PREFIX),
        format!("--keys={stored}"),
        format!("--list-digits={digits}"),
        format!("--value-bytes={VALUE_BYTES}"),
        format!("--workers={in_flight}"),
    ];
    if reads == Reads::FirstLists {
        server.cache_files()?;
        flags.push(format!("--steps={}", FIRST_LISTS / in_flight as u64));
    } else {
        flags.extend([
            "--steps=1".to_owned(),
            format!("--warm-up={}ms", options.scale.warm_up.as_millis()),
            format!("--duration={}ms", options.scale.length.as_millis()),
        ]);
    }
    let mut client = Part::start(&flags, server, identity, options)?;
    client.report::<IgnoredAny>()?;
    let profile = server.profile(&in_flight.to_string()).await?;
    let before = server.usage()?;
    client.send("start")?;
    let Cost { seconds, cpu_seconds, steps } = client.report()?;
    let after = server.usage()?;
    drop(profile);
    client.finish()?;
    let prefixes = stored / 10_u64.pow(digits);
    if reads == Reads::FirstLists && prefixes > FIRST_LISTS {
        // The later workloads find a store that was listed once, whatever its size.
        flags.pop();
        flags.push(format!("--steps={}", prefixes.div_ceil(in_flight as u64)));
        let mut client = Part::start(&flags, server, identity, options)?;
        client.report::<IgnoredAny>()?;
        client.send("start")?;
        client.report::<IgnoredAny>()?;
        client.finish()?;
    }
    let operations = steps * f64::from(10_u32.pow(digits));
    let server_cpu = (after.cpu - before.cpu).as_secs_f64();
    Ok(Sample::from([
        (Figure::Rate, operations / seconds),
        (Figure::Cpu, server_cpu * 1e6 / operations),
        (Figure::Resident, after.resident as f64 / 1e6),
        (Figure::Anonymous, after.anonymous as f64 / 1e6),
        (Figure::Peak, after.peak as f64 / 1e6),
        (Figure::ServerBusy, server_cpu / seconds),
        (Figure::ClientBusy, cpu_seconds / seconds),
    ]))
}
