//! What a request costs as connections and keys grow tenfold, step by step, at the same number in flight.

use rustix::process::{Resource, getrlimit};

use crate::Error;
use crate::client::unary::Unary;
use crate::figures::Figure;
use crate::identity::Identity;
use crate::options::{Options, Scale};
use crate::server::Server;
use crate::workloads::aging::Contents;
use crate::workloads::big::Rows;
use crate::workloads::requests::{self, KEYS, Operation};

const IN_FLIGHT: usize = 100;
/// The two axes. A row is named "<operation> by <axis>".
const CONNECTIONS: &str = "connections";
const STORED: &str = "keys";
const OPERATIONS: [(&str, Operation); 2] = [("get", Operation::Get), ("put", Operation::Put)];

/// Measures a small store over a growing number of connections.
pub(crate) async fn by_connections(
    server: &mut Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Rows, Error> {
    let mut rows = Rows::new();
    let mut wires = Vec::new();
    Contents::small_values(KEYS).age(server, identity).await?;
    let first = server.connect(identity, 1).await?;
    // The server reserves some descriptors for storage and splits the rest between its two
    // listeners.
    let allowed = getrlimit(Resource::Nofile).maximum.map_or(u64::MAX, |files| files * 9 / 20);
    for size in tenfold(1, scale.max_connections).map(|size| size.min(allowed)) {
        while wires.len() < size as usize {
            wires.extend(Unary::beside(&first).await?);
        }
        rows.extend(point(CONNECTIONS, size, &wires, KEYS, server, scale).await?);
    }
    Ok(rows)
}

/// Measures random keys of a growing store over one connection.
pub(crate) async fn by_keys(
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Rows, Error> {
    let mut rows = Rows::new();
    for size in tenfold(KEYS, options.scale.max_keys) {
        Contents::small_values(size).age(server, identity).await?;
        let wires = server.connect(identity, 1).await?;
        server.settle(options.quick).await?;
        rows.extend(
            point(STORED, size, &Unary::beside(&wires).await?, size, server, &options.scale)
                .await?,
        );
    }
    Ok(rows)
}

fn tenfold(first: u64, last: u64) -> impl Iterator<Item = u64> {
    std::iter::successors(Some(first), |size| Some(size * 10)).take_while(move |size| *size <= last)
}

async fn point(
    what: &str,
    size: u64,
    wires: &[Unary],
    keys: u64,
    server: &Server,
    scale: &Scale,
) -> Result<Rows, Error> {
    let mut rows = Rows::new();
    for (name, operation) in OPERATIONS {
        let mut sample = requests::run_on(operation, IN_FLIGHT, wires, keys, server, scale).await?;
        sample.insert(Figure::Size, size as f64);
        rows.push((format!("{name} by {what}"), IN_FLIGHT, sample));
    }
    Ok(rows)
}
