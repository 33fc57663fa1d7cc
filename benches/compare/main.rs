//! Releases of the Go etcd and ours in turn, on this machine, with the same client: `cargo bench --bench compare`.
//!
//! Each workload runs on a fresh server of each kind, alternating, so that a machine whose speed
//! drifts hurts both alike. A ratio is the median of the rounds' ratios. The client works on one
//! thread, and what it takes of it is told too: a client that is busy all the time hides how fast
//! the server could be.

mod api_server;
mod big;
mod calls;
mod cores;
mod curves;
mod failover;
mod fanout;
mod figures;
mod floor;
mod identity;
mod idle;
mod keys;
mod kubernetes;
mod leases;
mod machine;
mod measure;
mod member;
mod options;
mod page;
mod plot;
mod process;
mod report;
mod requests;
mod scaling;
mod server;
mod small;
mod snapshot;
mod stall;
mod table;
mod targets;
mod tool;
mod unary;
mod watching;
mod wire;
mod workloads;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cores::Cores;
use crate::figures::Row;
use crate::identity::Identity;
use crate::options::Options;
use crate::server::{Program, Server};
use crate::workloads::{Beside, Workload, workloads};

/// The floor has the allocator of the programs, and the client is cheaper with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Error = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Error> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if words.first().is_some_and(|word| word == floor::WORD) {
        return floor::serve(&words);
    }
    let options = Options::read(words.into_iter())?;
    // Before the client's thread is there.
    let cores = options.proxy_apart.then(Cores::set_aside).transpose()?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(compare(&options, cores.as_ref()))
}

async fn compare(options: &Options, cores: Option<&Cores>) -> Result<(), Error> {
    // Ten thousand connections are as many files.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let rivals: Vec<Program> =
        options.references.iter().map(|folder| Program::rival(folder)).collect::<Result<_, _>>()?;
    let floor = Program::floor()?;
    let (mut rows, mut failed) = (Vec::new(), Vec::new());
    for plain in [false, true] {
        if if plain { !options.plain } else { !options.tls } {
            continue;
        }
        let identity = Identity::new(plain)?;
        let wanted = |workload: &&Workload| {
            options.wants(&workload.name, workload.in_flight)
                && (cores.is_none() || workload.is_of_a_proxy)
                && (!plain || !options.tls || workload.plain_too)
        };
        for workload in workloads(options).iter().filter(wanted) {
            let ours = Program::ours(options.perf.as_ref().map(|all| all.join(&workload.name)));
            let programs: Vec<&Program> = match workload.beside {
                Beside::Rivals => rivals.iter().chain([&ours]).collect(),
                Beside::Floor => vec![&floor, &ours],
                Beside::Nothing => vec![&ours],
            };
            match alternate(workload, &programs, &identity, options, cores).await {
                Ok(fresh) => {
                    fresh.iter().for_each(table::print);
                    rows.extend(fresh);
                }
                // The others are worth their time all the same.
                Err(error) => {
                    eprintln!("{error}");
                    failed.push(error.to_string());
                }
            }
        }
    }
    if rows.is_empty() && failed.is_empty() {
        let names: Vec<_> = workloads(options).into_iter().map(|workload| workload.name).collect();
        return Err(format!("nothing is called so; there are: {}", names.join(", ")).into());
    }
    report::Report { options, rivals: &rivals, rows: &rows }.finish()?;
    if failed.is_empty() { Ok(()) } else { Err(failed.join("\n").into()) }
}

/// Plays a workload on the programs in turn, as often as asked. Ours is the last of them.
async fn alternate(
    workload: &Workload,
    programs: &[&Program],
    identity: &Identity,
    options: &Options,
    cores: Option<&Cores>,
) -> Result<Vec<Row>, Error> {
    let mut rows: Vec<Row> = Vec::new();
    // Plaintext is a look aside unless it is all that is asked for.
    let once = workload.once || (options.tls && identity.is_plain());
    for _ in 0..if once { 1 } else { options.rounds } {
        for (column, program) in programs.iter().enumerate() {
            let is_aside = workload.is_of_a_tool() || workload.is_of_a_proxy;
            let host = programs.first().filter(|_| is_aside).unwrap_or(program);
            let mut server = Server::start(host, identity, workload.members)?;
            if workload.is_of_a_proxy {
                let start = || Server::proxy(program, identity, server);
                server = match cores {
                    Some(cores) => cores.of_proxy(start)?,
                    None => start()?,
                };
            }
            let played = workload.play(program, &mut server, identity, options).await;
            let played = played
                .map_err(|error| format!("{} on {}: {error}", workload.name, program.name))?;
            for (place, (name, in_flight, sample)) in played.into_iter().enumerate() {
                if place == rows.len() {
                    let (wire, beside) = (identity.name(), workload.beside);
                    let samples = vec![Vec::new(); programs.len()];
                    rows.push(Row { name, in_flight, wire, beside, samples });
                }
                rows[place].samples[column].push(sample);
            }
        }
    }
    Ok(rows)
}
