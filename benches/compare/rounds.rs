//! Gives the programs their turns at a workload. One that writes gets a fresh server in every
//! round. Those that only read share one with an aged store, so the peak memory of a later one also
//! covers the earlier ones.

use std::cell::RefCell;
use std::time::Instant;

use futures::future::join_all;

use crate::Error;
use crate::cores::Cores;
use crate::figures::{Outcome, Subject};
use crate::identity::Identity;
use crate::options::Options;
use crate::profile::Perf;
use crate::program::Program;
use crate::report::{machine, table};
use crate::results::Results;
use crate::server::Server;
use crate::workloads::step::within;
use crate::workloads::{Baseline, Set, Sink, Workload};

/// What all workloads of one transport share.
pub(crate) struct Bench<'a> {
    pub(crate) identity: Identity,
    pub(crate) options: &'a Options,
    pub(crate) cores: Option<&'a Cores>,
    pub(crate) rivals: &'a [Program],
    pub(crate) floor: &'a Program,
    pub(crate) ours: &'a Program,
    pub(crate) also: Option<&'a Program>,
}

/// A server with an aged store, or why there is none.
type Shared = Result<Server, Error>;

struct Turn<'a> {
    column: usize,
    program: &'a Program,
    /// A result goes into one row for each of these starts of its name.
    prefixes: &'a [String],
    shared: Option<&'a mut Shared>,
}

impl Bench<'_> {
    /// Runs one workload, or several that [share their servers](Workload::shares_servers).
    pub(crate) async fn run(
        &self,
        group: &[&Workload],
        results: &mut Results,
    ) -> Result<(), Error> {
        let mut shared = Vec::new();
        if group[0].aged_store(&self.options.scale).is_some() {
            let start = Instant::now();
            let programs = self.programs(group[0]);
            let starts = programs.iter().map(|program| self.start(group[0], program, &programs[0]));
            shared = join_all(starts).await;
            machine::settle_disk(disk_bytes(&shared)?)?;
            println!("aging the stores took {:.0?}\n", start.elapsed());
        }
        for workload in group {
            let known = results.rows.len();
            let start = Instant::now();
            self.alternate(workload, &mut shared, results).await;
            results.rows[known..].iter().for_each(table::print);
            println!("{} took {:.0?}\n", workload.name, start.elapsed());
        }
        if shared.is_empty() {
            return Ok(());
        }
        let deleted = disk_bytes(&shared)?;
        drop(shared);
        machine::settle_disk(deleted)
    }

    /// Ours is the last.
    fn programs(&self, workload: &Workload) -> Vec<Program> {
        let perf = self.options.perf.as_ref().map(|all| Perf {
            dir: all.join(&workload.name),
            call_graph: self.options.call_graph.clone(),
        });
        let ours = Program { perf, feature: workload.feature, ..self.ours.clone() };
        match workload.baseline {
            Baseline::Rivals => self.rivals.iter().cloned().chain([ours]).collect(),
            Baseline::Floor => vec![self.floor.clone(), ours],
            Baseline::Without => vec![
                Program { name: "without".to_owned(), ..self.ours.clone() },
                Program { name: "with".to_owned(), ..ours },
            ],
            Baseline::Nothing => vec![ours],
        }
    }

    /// Runs a workload on each program in turn, `--rounds` times. A failure is a result, and stops
    /// nothing else. The build of `--also` has rows of its own, with the same rounds of the rivals.
    async fn alternate(&self, workload: &Workload, shared: &mut [Shared], results: &mut Results) {
        // Plaintext gets a single round, unless `--plain` selected it alone.
        let once = workload.once || (self.options.tls && self.identity.is_plain());
        let programs = self.programs(workload);
        let last = programs.len() - 1;
        let also = self.also.filter(|_| workload.both_builds);
        let mut prefixes = vec![String::new()];
        prefixes.extend(also.map(|also| format!("{}: ", also.name)));
        let mut shared = shared.iter_mut();
        let mut turns = Vec::new();
        for (column, program) in programs.iter().enumerate() {
            let prefixes = if column == last { &prefixes[..1] } else { &prefixes[..] };
            turns.push(Turn { column, program, prefixes, shared: shared.next() });
        }
        if let Some(program) = also {
            turns.push(Turn { column: last, program, prefixes: &prefixes[1..], shared: None });
        }
        let results = RefCell::new(results);
        let together = if workload.is_simultaneous() { turns.len() } else { 1 };
        for _ in 0..if once { 1 } else { self.options.rounds } {
            for turns in turns.chunks_mut(together) {
                let turns = turns.iter_mut();
                join_all(turns.map(|turn| self.take(turn, workload, &programs, &results))).await;
            }
        }
    }

    async fn take(
        &self,
        turn: &mut Turn<'_>,
        workload: &Workload,
        programs: &[Program],
        results: &RefCell<&mut Results>,
    ) {
        let Turn { column, program, prefixes, .. } = *turn;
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
        let played = match turn.shared.as_deref_mut() {
            Some(Ok(server)) => {
                // Each workload has its own folder for profiles.
                server.use_program(program);
                workload.play(program, server, &self.identity, self.options, &mut sink).await
            }
            Some(Err(error)) => Err(format!("the store was not aged: {error}").into()),
            None => self.on_fresh_server(workload, program, &programs[0], &mut sink).await,
        };
        if let Err(error) = played {
            sink(workload.name.clone(), workload.in_flight, error.into());
        }
    }

    async fn on_fresh_server(
        &self,
        workload: &Workload,
        program: &Program,
        first: &Program,
        sink: &mut Sink<'_>,
    ) -> Result<(), Error> {
        let mut server = self.start(workload, program, first).await?;
        workload.play(program, &mut server, &self.identity, self.options, sink).await?;
        let deleted = server.disk_bytes()?;
        drop(server);
        machine::settle_disk(deleted)
    }

    /// Every proxy and `etcdctl` talks to a server of `first`, and ours moves in from one.
    async fn start(
        &self,
        workload: &Workload,
        program: &Program,
        first: &Program,
    ) -> Result<Server, Error> {
        let identity = &self.identity;
        let moves_in = workload.set == Set::Moving && program.name == Program::OURS;
        let is_aside = workload.measures_etcdctl() || workload.measures_proxy || moves_in;
        let host = if is_aside { first } else { program };
        let mut server = Server::start(host, identity, workload.layout)?;
        if let Some(contents) = workload.aged_store(&self.options.scale) {
            within(self.options.timeout * 2, contents.age(&mut server, identity)).await?;
        }
        if !workload.measures_proxy {
            return Ok(server);
        }
        let start = || Server::proxy(program, identity, server);
        match self.cores {
            Some(cores) => cores.of_proxy(start),
            None => start(),
        }
    }
}

fn disk_bytes(shared: &[Shared]) -> Result<u64, Error> {
    shared.iter().flatten().map(Server::disk_bytes).sum()
}
