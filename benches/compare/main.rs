//! Benchmarks releases of the Go etcd and ours with the same client: `cargo bench --bench compare`.
//!
//! Each workload alternates between the programs, so that drift in the machine's speed affects all
//! alike. A ratio is the median of the rounds' ratios. The client runs on one thread and its CPU
//! use is reported too, because a saturated client hides how fast the server could be.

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
mod rounds;
mod server;
mod slow_disk;
mod workloads;

use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cores::Cores;
use crate::figures::Row;
use crate::identity::Identity;
use crate::options::Options;
use crate::program::Program;
use crate::report::{machine, table};
use crate::results::{Results, Run};
use crate::rounds::Bench;
use crate::server::Layout;
use crate::workloads::Workload;
use crate::workloads::plan::workloads;

/// The floor server must use the same allocator as ours, and mimalloc makes the client cheaper too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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
    let also = options.also.as_deref().map(|dir| second_build(dir, &ours)).transpose()?;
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
        let bench = Bench {
            identity: Identity::new(plain)?,
            options,
            cores,
            rivals: &rivals,
            floor: &floor,
            ours: &ours,
            also: also.as_ref(),
        };
        let plan: Vec<&Workload> =
            plan.iter().filter(|workload| !plain || !options.tls || workload.plain_too).collect();
        for group in plan.chunk_by(|one, next| one.shares_servers(next, &options.scale)) {
            bench.run(group, &mut results).await?;
        }
    }
    report::finish(&results, options)?;
    let failed = results.rows.iter().filter(|row| row.errors().iter().any(Option::is_some));
    let failed: Vec<String> = failed.map(Row::title).collect();
    if failed.is_empty() { Ok(()) } else { Err(format!("failed: {}", failed.join("; ")).into()) }
}

/// The program of `--also`. Its name starts those of its rows.
fn second_build(dir: &Path, ours: &Program) -> Result<Program, Error> {
    let also = Program::ours(Some(dir), None);
    if std::fs::read(&also.path)? == std::fs::read(&ours.path)? {
        return Err(
            "--also names the same build as ours: `cargo bench` overwrites target/release, \
                    so build with another --target-dir"
                .into(),
        );
    }
    let release = also.release()?;
    let is_same = release == ours.release()?;
    let name = if is_same { "release build".to_owned() } else { format!("ours {release}") };
    Ok(Program { name, ..also })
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
