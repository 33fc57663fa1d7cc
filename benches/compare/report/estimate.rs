//! The conclusion of [`stages`](crate::workloads::stages): which threads would saturate first on a
//! machine with enough cores.

use crate::figures::{Figure, Row};
use crate::workloads::big::grouped;

/// The async runtime's threads. They alone grow in number with the cores.
const POOL: &str = "etcd-worker";

/// The threads of one name.
struct Kind<'a> {
    name: &'a str,
    threads: f64,
    /// Microseconds of CPU for each put, of all of them.
    cpu: f64,
}

impl Kind<'_> {
    /// Puts per second at which each thread fills a core. The pool counts as one thread.
    fn limit(&self) -> f64 {
        (if self.name == POOL { 1.0 } else { self.threads }) * 1e6 / self.cpu
    }
}

/// A paragraph for each load.
pub(crate) fn bottlenecks(rows: &[&Row]) -> String {
    let mut loads: Vec<(&str, Vec<Kind>)> = Vec::new();
    for row in rows {
        let Some((name, load)) = row.subject.name.rsplit_once(": ") else { continue };
        let kind = Kind { name, threads: row.ours(Figure::Threads), cpu: row.ours(Figure::Cpu) };
        match loads.iter_mut().find(|(known, _)| *known == load) {
            Some((_, kinds)) => kinds.push(kind),
            None => loads.push((load, vec![kind])),
        }
    }
    loads.into_iter().map(|(load, kinds)| bottleneck(load, kinds)).collect()
}

fn bottleneck(load: &str, mut kinds: Vec<Kind>) -> String {
    kinds.sort_by(|one, other| one.limit().total_cmp(&other.limit()));
    let Some(fixed) = kinds.iter().find(|kind| kind.name != POOL) else { return String::new() };
    let name = fixed.name;
    let limit = rounded(fixed.limit());
    match kinds.first().filter(|first| first.name == POOL) {
        Some(pool) => format!(
            "\nFor {load}: the `{POOL}` threads allow about {} puts/s per core.\nAbove {:.0} cores, \
             `{name}` becomes the bottleneck, at {limit} puts/s.\n",
            rounded(pool.limit()),
            fixed.limit() / pool.limit()
        ),
        None => format!("\nFor {load}: `{name}` is the bottleneck, at {limit} puts/s.\n"),
    }
}

/// To two significant digits.
fn rounded(rate: f64) -> String {
    let unit = 10_f64.powf(rate.log10().floor() - 1.0).max(1.0);
    grouped(((rate / unit).round() * unit) as u64)
}
