//! Benchmarks releases of the Go etcd and ours with the same client: `cargo bench --bench compare`.
//!
//! Each workload runs on fresh servers, alternating between the programs so that drift in the
//! machine's speed affects all alike. A ratio is the median of the rounds' ratios. The client runs
//! on one thread and its CPU use is reported too, because a saturated client hides how fast the
//! server could be.

mod client;
mod cores;
mod etcdctl;
mod feature;
mod figures;
mod floor;
mod identity;
mod member;
mod options;
mod process;
mod profile;
mod program;
mod relay;
mod report;
mod results;
mod server;
mod slow_disk;
mod workloads;

use std::cell::RefCell;
use std::time::Instant;

use futures::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cores::Cores;
use crate::figures::{Outcome, Row, Subject};
use crate::identity::Identity;
use crate::options::Options;
use crate::profile::Perf;
use crate::program::Program;
use crate::report::{machine, table};
use crate::results::{Results, Run};
use crate::server::{Layout, Server};
use crate::workloads::plan::workloads;
use crate::workloads::{Baseline, Set, Sink, Workload};

/// The floor server must use the same allocator as ours, and mimalloc makes the client cheaper too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The start of the name of a row that the build of `--also` has measured.
const ALSO: &str = "release build: ";

type Error = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Error> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.first().map(String::as_str) {
        Some(floor::SUBCOMMAND) => return floor::serve(&words),
        Some(slow_disk::SUBCOMMAND) => return slow_disk::print_sync_time(),
        _ => {}
    }
    let options = Options::read(words.into_iter())?;
    if let Some(file) = &options.replay {
        return Results::read(file)?.iter().try_for_each(|results| {
            results.rows.iter().for_each(table::print);
            report::finish(results, &options)
        });
    }
    // Set the affinity before the runtime starts, so that its thread inherits it.
    let cores = options.proxy_apart.then(Cores::set_aside).transpose()?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(compare(&options, cores.as_ref()))
}

async fn compare(options: &Options, cores: Option<&Cores>) -> Result<(), Error> {
    // The scaling workload needs a file descriptor for each of 10,000 connections.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let rivals: Vec<Program> =
        options.references.iter().map(|dir| Program::rival(dir)).collect::<Result<_, _>>()?;
    let floor = Program::floor()?;
    let plan = plan(options)?;
    let ours = Program::ours(options.ours.as_deref(), None);
    let also = options.also.as_deref().map(|dir| Program::ours(Some(dir), None));
    if let Some(also) = &also
        && std::fs::read(&also.path)? == std::fs::read(&ours.path)?
    {
        return Err(
            "--also names the same build as ours: `cargo bench` overwrites target/release, \
                    so build with another --target-dir"
                .into(),
        );
    }
    let run = Run {
        options: report::options(options, &rivals),
        release: ours.release()?,
        machine: machine::describe()?,
    };
    let mut results = Results::begin(run, options.results.as_deref())?;
    for plain in [false, true] {
        if if plain { !options.plain } else { !options.tls } {
            continue;
        }
        let bench = Bench { identity: Identity::new(plain)?, options, cores, also: also.as_ref() };
        for workload in plan.iter().filter(|workload| !plain || !options.tls || workload.plain_too)
        {
            let perf = options.perf.as_ref().map(|all| Perf {
                dir: all.join(&workload.name),
                call_graph: options.call_graph.clone(),
            });
            let ours = Program { perf, ..ours.clone() };
            let without = Program { name: "without".to_owned(), perf: None, ..ours.clone() };
            let with =
                Program { name: "with".to_owned(), feature: workload.feature, ..ours.clone() };
            let programs: Vec<&Program> = match workload.baseline {
                Baseline::Rivals => rivals.iter().chain([&ours]).collect(),
                Baseline::Floor => vec![&floor, &ours],
                Baseline::Without => vec![&without, &with],
                Baseline::Nothing => vec![&ours],
            };
            let known = results.rows.len();
            let start = Instant::now();
            bench.alternate(workload, &programs, &mut results).await;
            results.rows[known..].iter().for_each(table::print);
            println!("{} took {:.0?}\n", workload.name, start.elapsed());
        }
    }
    report::finish(&results, options)?;
    let failed = results.rows.iter().filter(|row| row.errors().iter().any(Option::is_some));
    let failed: Vec<String> = failed.map(Row::title).collect();
    if failed.is_empty() { Ok(()) } else { Err(format!("failed: {}", failed.join("; ")).into()) }
}

/// The selected workloads. A store that does not fit is refused before anything is measured.
fn plan(options: &Options) -> Result<Vec<Workload>, Error> {
    let (mut plan, others): (Vec<_>, Vec<_>) =
        workloads(options).into_iter().partition(|workload| options.wants(workload));
    if plan.is_empty() {
        let name = |other: Workload| format!("{} ({})", other.name, other.set.name());
        let names: Vec<_> = others.into_iter().map(name).collect();
        return Err(format!("nothing is selected; there are: {}", names.join(", ")).into());
    }
    for store in plan.iter().filter_map(Workload::large_store) {
        store.check_space(options)?;
    }
    let is_distant = |workload: &Workload| workload.layout == Layout::Distant;
    if plan.iter().any(is_distant)
        && let Err(error) = slow_disk::sync_time()
    {
        eprintln!("distant members are left out, because their slow disks need strace: {error}");
        plan.retain(|workload| !is_distant(workload));
    }
    Ok(plan)
}

/// What all workloads of one transport share.
struct Bench<'a> {
    identity: Identity,
    options: &'a Options,
    cores: Option<&'a Cores>,
    also: Option<&'a Program>,
}

impl Bench<'_> {
    /// Runs a workload on each program in turn, `--rounds` times. Ours is the last program. A
    /// failure is a result, and stops nothing else. The build of `--also` has rows of its own, with
    /// the same rounds of the rivals.
    async fn alternate(&self, workload: &Workload, programs: &[&Program], results: &mut Results) {
        // Plaintext gets a single round, unless `--plain` selected it alone.
        let once = workload.once || (self.options.tls && self.identity.is_plain());
        let also = self.also.filter(|_| workload.both_builds);
        let last = programs.len() - 1;
        let of_rival: &[&str] = if also.is_some() { &["", ALSO] } else { &[""] };
        let mut turns: Vec<_> =
            (0..last).map(|column| (column, programs[column], of_rival)).collect();
        turns.push((last, programs[last], &[""]));
        turns.extend(also.map(|also| (last, also, &[ALSO][..])));
        let results = RefCell::new(results);
        let take_turn = async |&(column, program, prefixes): &(usize, &Program, &[&str])| {
            let mut sink = |name: String, in_flight: usize, outcome: Outcome| {
                if workload.large_store().is_some() || outcome.error.is_some() {
                    table::print_outcome(&name, &program.name, &outcome);
                }
                for prefix in prefixes {
                    let subject = Subject {
                        set: workload.set,
                        name: format!("{prefix}{name}"),
                        in_flight,
                        wire: self.identity.name().to_owned(),
                        baseline: workload.baseline,
                        programs: programs.iter().map(|program| program.name.clone()).collect(),
                    };
                    results.borrow_mut().add(subject, column, outcome.clone());
                }
            };
            if let Err(error) = self.round(workload, program, programs[0], &mut sink).await {
                sink(workload.name.clone(), workload.in_flight, error.into());
            }
        };
        let together = if workload.is_simultaneous() { turns.len() } else { 1 };
        for _ in 0..if once { 1 } else { self.options.rounds } {
            for turns in turns.chunks(together) {
                join_all(turns.iter().map(&take_turn)).await;
            }
        }
    }

    /// Runs a workload on a fresh server. Every proxy and `etcdctl` talks to a server of `first`,
    /// and ours moves in from one.
    async fn round(
        &self,
        workload: &Workload,
        program: &Program,
        first: &Program,
        sink: &mut Sink<'_>,
    ) -> Result<(), Error> {
        let identity = &self.identity;
        let moves_in = workload.set == Set::Moving && program.name == Program::OURS;
        let is_aside = workload.measures_etcdctl() || workload.measures_proxy || moves_in;
        let host = if is_aside { first } else { program };
        let mut server = Server::start(host, identity, workload.layout)?;
        if workload.measures_proxy {
            let start = || Server::proxy(program, identity, server);
            server = match self.cores {
                Some(cores) => cores.of_proxy(start)?,
                None => start()?,
            };
        }
        workload.play(program, &mut server, identity, self.options, sink).await?;
        let deleted = server.disk_bytes()?;
        drop(server);
        machine::settle_disk(deleted)
    }
}
