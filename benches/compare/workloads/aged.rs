//! Workloads: etcd's Go client reads from an aged store, as a Kubernetes API server or a registry
//! does. See `tests/clients/go/fleet/reads.go`.

use etcd::proto::etcdserverpb::StatusRequest;
use serde::de::IgnoredAny;

use crate::Error;
use crate::client::calls::STATUS;
use crate::client::keys;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::aging::{self, Contents};
use crate::workloads::fleet::Part;
use crate::workloads::go_client::Cost;

const MAX_LIST_KEYS: u64 = 10_000;
/// A store has at least so many prefixes.
const FIRST_LISTS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reads {
    /// [`FIRST_LISTS`] prefixes that were not read since the restart.
    FirstLists,
    Lists,
    Gets,
    /// All keys in pages of [`MAX_LIST_KEYS`], once after the restart.
    FirstPages,
    Pages,
}

/// An operation is a key that was read.
pub(crate) async fn run(
    reads: Reads,
    contents: Contents,
    in_flight: usize,
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let Contents { keys: stored, value_bytes, .. } = contents;
    let is_paged = matches!(reads, Reads::FirstPages | Reads::Pages);
    let digits = match reads {
        Reads::FirstLists | Reads::Lists => (stored / FIRST_LISTS).clamp(1, MAX_LIST_KEYS).ilog10(),
        Reads::Gets | Reads::FirstPages | Reads::Pages => 0,
    };
    let mut flags = vec![
        "--load=reads".to_owned(),
        format!("--prefix={}", keys::PREFIX),
        format!("--keys={stored}"),
        format!("--list-digits={digits}"),
        format!("--value-bytes={value_bytes}"),
        format!("--page-keys={}", if is_paged { MAX_LIST_KEYS } else { 0 }),
        format!("--workers={in_flight}"),
    ];
    if matches!(reads, Reads::FirstLists | Reads::FirstPages) {
        aging::restart(server, identity).await?;
        server.cache_files()?;
        let lists = if is_paged { 1 } else { FIRST_LISTS };
        flags.push(format!("--steps={}", lists / in_flight as u64));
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
        // The later workloads find a store that was listed twice, whatever its size.
        flags.pop();
        flags.push(format!("--steps={}", (2 * prefixes).div_ceil(in_flight as u64)));
        let mut client = Part::start(&flags, server, identity, options)?;
        client.report::<IgnoredAny>()?;
        client.send("start")?;
        client.report::<IgnoredAny>()?;
        client.finish()?;
    }
    let operations = steps * (if is_paged { stored } else { 10_u64.pow(digits) }) as f64;
    let server_cpu = (after.cpu - before.cpu).as_secs_f64();
    let wires = server.connect(identity, 1).await?;
    let status = wires.first().ok_or("no connection")?.call(STATUS, &StatusRequest {}).await?;
    Ok(Sample::from([
        (Figure::Disk, status.db_size as f64 / 1e6),
        (Figure::Rate, operations / seconds),
        (Figure::Cpu, server_cpu * 1e6 / operations),
        (Figure::Resident, after.resident as f64 / 1e6),
        (Figure::Anonymous, after.anonymous as f64 / 1e6),
        (Figure::Peak, after.peak as f64 / 1e6),
        (Figure::ServerBusy, server_cpu / seconds),
        (Figure::ClientBusy, cpu_seconds / seconds),
    ]))
}
