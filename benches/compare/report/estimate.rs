//! The tables of [`stages`](crate::workloads::stages): which threads would saturate first on a
//! machine with enough cores.

use crate::figures::{Figure, Row};
use crate::report::page::head;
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

/// A table and its conclusion for each load.
pub(crate) fn tables(rows: &[&Row]) -> String {
    let mut loads: Vec<(&str, Vec<Kind>)> = Vec::new();
    for row in rows {
        let Some((name, load)) = row.subject.name.rsplit_once(": ") else { continue };
        let kind = Kind { name, threads: row.ours(Figure::Threads), cpu: row.ours(Figure::Cpu) };
        match loads.iter_mut().find(|(known, _)| *known == load) {
            Some((_, kinds)) => kinds.push(kind),
            None => loads.push((load, vec![kind])),
        }
    }
    loads.into_iter().map(|(load, kinds)| table(load, kinds)).collect()
}

fn table(load: &str, mut kinds: Vec<Kind>) -> String {
    kinds.sort_by(|one, other| one.limit().total_cmp(&other.limit()));
    let columns = ["threads", "CPU, µs/put", "estimated limit, puts/s"];
    let mut text = head(load, &columns.map(str::to_owned));
    for kind @ Kind { name, threads, cpu } in &kinds {
        let cpu = Figure::Cpu.show(*cpu);
        let limit = rounded(kind.limit());
        text += &if *name == POOL {
            format!("| {name} | one for each core | {cpu} | {limit} for each core |\n")
        } else {
            format!("| {name} | {threads} | {cpu} | {limit} |\n")
        };
    }
    let Some(fixed) = kinds.iter().find(|kind| kind.name != POOL) else { return text };
    let name = fixed.name;
    let limit = rounded(fixed.limit());
    text + &match kinds.first().filter(|first| first.name == POOL) {
        Some(pool) => format!(
            "\nEstimate: {POOL} saturates first, at {} puts/s or more, unless its work spreads over \
             {:.1} cores. Then {name} does, at {limit}.\n",
            rounded(pool.limit()),
            fixed.limit() / pool.limit()
        ),
        None => format!("\nEstimate: {name} saturates first, at {limit} puts/s.\n"),
    }
}

/// To two significant digits.
fn rounded(rate: f64) -> String {
    let unit = 10_f64.powf(rate.log10().floor() - 1.0).max(1.0);
    grouped(((rate / unit).round() * unit) as u64)
}
