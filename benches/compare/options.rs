//! The benchmark's command line.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::report::page::SECTIONS;
use crate::workloads::large::Action;
use crate::workloads::{Baseline, Set, Workload};

const USAGE: &str = "\
usage: cargo bench --bench compare -- [OPTIONS]
  --reference DIR    a folder with etcd and etcdctl to compare with: a release of the Go etcd, or an
                     earlier build of ours; may be given several times; else ETCD_REFERENCE_DIR,
                     if that is set
  --ours DIR         a folder with our etcd and etcdctl, in place of those built with the benchmark
  --also DIR         a folder with our etcd from `cargo build --release`, or of an earlier release,
                     which then takes its turn at small puts on one and on three members
  --kube-apiserver FILE
                     also measure what the writes of this Kubernetes API server cost
  --fleet FILE       go-fleet of tests/clients/build; without it the loads of etcd's Go client
                     are left out
  --seconds N        length of one measurement (4)
  --rounds N         how often etcd and ours take turns; the median counts (3)
  --periods N        measured periods of two minutes in the ordinary load (4)
  --sets NAME,NAME   ordinary: 100 puts a second, idle members, large values for ten seconds;
                     steady: the bytes that 100 puts a second write in six minutes and afterwards;
                     production: three members, near and distant, large values, a mutex; stages: the
                     CPU of each thread; small: puts and gets of 256 bytes, with the floor; heavy:
                     requests that touch many keys, handshakes; large: a store of gigabytes;
                     record: 47 GB on disk, within 2 GB of resident memory; archive, audit, activity,
                     encryption: ours with and without each; restore: an archive's snapshot and
                     restore; fairness: a modest client beside a flood; fleet: a service registry
                     through a rolling restart; moving: ours is started on the directories of the
                     first reference; aged: lists and gets by etcd's Go client, on a plain, an
                     encrypted and a tenfold store, and on two of manifests; other.
                     Default: all but record
  --only TEXT        only workloads with TEXT in `^NAME, N in flight`; may be given several times
  --keys N,N         sizes of the big loads (1000000,5000000)
  --clients N,N      sizes of the registry (3000,10000)
  --megabytes N      what each load of large values writes, and what the archive's snapshot and a
                     moved member hold (1000); a moved cluster holds at most 100
  --items N          events to catch up on, keys to list, leases to end; a third of the keys to
                     delete; 100 times the locks of the mutex (100000)
  --aged-keys N      keys of 1 KiB in the set aged (200000)
  --large-keys N     keys of 2 KiB in the set large (4000000)
  --record-keys N,N  those in the set record, on one member and on three; 0 leaves it out
                     (10000000,1000000)
  --steps NAME,NAME  what follows the load in both sets, of: restart, list, usage, snapshot,
                     join, compaction, defragmentation, delete
  --compare-large    run both sets on the references too
  --timeout N        seconds after which work of a fixed size has failed (600)
  --tls | --plain    only with mutual TLS, or only without; else both
  --brief            whether a change has helped, within five minutes beside one reference
  --figures          what docs/reference/benchmarks.md shows, within an hour beside one reference
  --proxy-apart      only the workloads of the proxy, which has one core to itself
  --perf FOLDER      keep samples of ours by `perf record` there, as WORKLOAD/IN-FLIGHT.data or
                     WORKLOAD/STEP.data
  --call-graph MODE  how perf finds callers (dwarf); fp is cheaper, but needs frame pointers
  --quick            everything once, short, small and by mutual TLS: that it runs, not how fast
  --markdown FILE    rewrite the sections of this page that the run measures, and its chart; the
                     full tables go to standard output
  --missed FILE      write the missed targets to this file, such as target/missed-targets.md
  --results FILE     append each result to this file as soon as it is known
  --replay FILE      measure nothing, and report the results in this file";

/// The workloads of `--brief`.
const BRIEF: [&str; 6] = [
    "put 256 B",
    "Kubernetes-like mix",
    "250,000 puts",
    "500000 keys",
    "three members: put 256 B",
    "three members: linearizable get",
];

/// The workloads of the set `other` that `--figures` runs, as texts for `--only`.
const OTHER_FIGURES: [&str; 7] = [
    "^range of 1,000, 16 in",
    "^watch fan-out to 1000, 16 in",
    "^Kubernetes API server",
    "^500000 keys",
    "^three members: failover",
    "^proxy: cached get, 100 in",
    "^proxy: put 256 B",
];

/// Sizes of the workloads.
#[derive(Clone, Debug)]
pub(crate) struct Scale {
    /// Number of keys of each large-store workload.
    pub(crate) keys: Vec<u64>,
    /// Number of clients of each registry.
    pub(crate) clients: Vec<u64>,
    /// Puts into a small store.
    pub(crate) puts: u64,
    /// Watchers of one prefix.
    pub(crate) fan_out: usize,
    /// Watchers that never receive an event.
    pub(crate) idle: usize,
    /// Leases kept alive.
    pub(crate) leases: usize,
    /// How often the failover workload kills the leader.
    pub(crate) kills: usize,
    /// Keys loaded into the three-member cluster.
    pub(crate) cluster_keys: u64,
    /// Objects that a Kubernetes API server creates and updates.
    pub(crate) objects: u64,
    /// What each load of large values writes.
    pub(crate) megabytes: usize,
    /// What a sole member holds that is moved in.
    pub(crate) moved_megabytes: usize,
    /// Events to catch up on, keys to list, and leases that end together.
    pub(crate) items: u64,
    /// Keys of 1 KiB that the Go client reads.
    pub(crate) aged_keys: u64,
    /// Keys of 2 KiB in the large store, and in the record on one member and on three.
    pub(crate) large_keys: u64,
    pub(crate) record_keys: u64,
    pub(crate) record_cluster_keys: u64,
    /// Upper ends of the scaling curves.
    pub(crate) max_connections: u64,
    pub(crate) max_keys: u64,
    /// Time before each measurement during which requests are not counted.
    pub(crate) warm_up: Duration,
    pub(crate) length: Duration,
    /// How long large values overwrite their keys.
    pub(crate) sustained: Duration,
    /// The time between two compactions of the ordinary load, and how many are measured.
    pub(crate) period: Duration,
    pub(crate) periods: u64,
    /// How long the steady puts last, and how long the disk must then be quiet.
    pub(crate) steady: Duration,
    pub(crate) quiet: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) references: Vec<PathBuf>,
    pub(crate) ours: Option<PathBuf>,
    pub(crate) also: Option<PathBuf>,
    pub(crate) kube_apiserver: Option<PathBuf>,
    pub(crate) fleet: Option<PathBuf>,
    pub(crate) rounds: usize,
    pub(crate) quick: bool,
    pub(crate) tls: bool,
    pub(crate) plain: bool,
    /// Only the workloads of [`BRIEF`].
    brief: bool,
    /// Of the set `other`, only [`OTHER_FIGURES`].
    pub(crate) figures: bool,
    /// Run only the proxy's workloads, with the proxy on a core of its own.
    pub(crate) proxy_apart: bool,
    pub(crate) perf: Option<PathBuf>,
    pub(crate) call_graph: String,
    sets: Vec<Set>,
    only: Vec<String>,
    pub(crate) steps: Option<Vec<Action>>,
    pub(crate) compare_large: bool,
    pub(crate) timeout: Duration,
    pub(crate) results: Option<PathBuf>,
    pub(crate) replay: Option<PathBuf>,
    pub(crate) markdown: Option<PathBuf>,
    pub(crate) missed: Option<PathBuf>,
    pub(crate) scale: Scale,
    /// The options that change what is measured, for the command line in the report.
    pub(crate) given: Vec<String>,
}

impl Options {
    fn new() -> Self {
        Self {
            references: Vec::new(),
            ours: None,
            also: None,
            kube_apiserver: None,
            fleet: None,
            rounds: 3,
            quick: false,
            tls: true,
            plain: true,
            brief: false,
            figures: false,
            proxy_apart: false,
            perf: None,
            call_graph: "dwarf".to_owned(),
            sets: Set::ALL.into_iter().filter(|set| *set != Set::Record).collect(),
            only: Vec::new(),
            steps: None,
            compare_large: false,
            timeout: Duration::from_secs(600),
            results: None,
            replay: None,
            markdown: None,
            missed: None,
            scale: Scale {
                keys: vec![1_000_000, 5_000_000],
                clients: vec![3_000, 10_000],
                puts: 250_000,
                fan_out: 1_000,
                idle: 10_000,
                leases: 10_000,
                kills: 7,
                cluster_keys: 1_000_000,
                objects: 20_000,
                megabytes: 1_000,
                moved_megabytes: 1_000,
                items: 100_000,
                aged_keys: 200_000,
                large_keys: 4_000_000,
                record_keys: 10_000_000,
                record_cluster_keys: 1_000_000,
                max_connections: 10_000,
                max_keys: 10_000_000,
                warm_up: Duration::from_millis(700),
                length: Duration::from_secs(4),
                sustained: Duration::from_secs(10),
                period: Duration::from_secs(120),
                periods: 4,
                steady: Duration::from_secs(360),
                quiet: Duration::from_secs(15),
            },
            given: Vec::new(),
        }
    }

    pub(crate) fn read(mut arguments: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut options = Self::new();
        let mut sets = None;
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or(format!("{argument} needs a value\n{USAGE}"));
            match argument.as_str() {
                // `cargo bench` passes this flag itself.
                "--bench" => {}
                "--reference" => options.references.push(programs(&value()?)?),
                "--ours" => options.ours = Some(programs(&value()?)?),
                "--also" => options.also = Some(programs(&value()?)?),
                "--kube-apiserver" => options.kube_apiserver = Some(absolute(&value()?)?),
                "--fleet" => options.fleet = Some(absolute(&value()?)?),
                "--perf" => options.perf = Some(absolute(&value()?)?),
                "--markdown" => options.markdown = Some(absolute(&value()?)?),
                "--missed" => options.missed = Some(absolute(&value()?)?),
                "--results" => options.results = Some(absolute(&value()?)?),
                "--replay" => options.replay = Some(absolute(&value()?)?),
                "--call-graph" => options.call_graph = value()?,
                "--timeout" => options.timeout = Duration::from_secs(number(&value()?)?),
                "--sets" => {
                    let names = value()?;
                    sets = Some(list(&names, set)?);
                    options.given.extend([argument, names]);
                }
                other => {
                    options.given.push(other.to_owned());
                    let mut given = None;
                    options.take(other, || Ok(given.insert(value()?).clone()))?;
                    options.given.extend(given.map(quoted));
                }
            }
        }
        options.sets = sets.unwrap_or(options.sets);
        let dir = std::env::var("ETCD_REFERENCE_DIR").unwrap_or_default();
        if options.references.is_empty() && !dir.is_empty() {
            options.references.push(programs(&dir)?);
        }
        if options.figures && (options.fleet.is_none() || options.references.is_empty()) {
            return Err(format!("--figures needs --reference and --fleet\n{USAGE}"));
        }
        Ok(options)
    }

    /// Takes an option that changes what is measured.
    fn take(
        &mut self,
        option: &str,
        mut value: impl FnMut() -> Result<String, String>,
    ) -> Result<(), String> {
        match option {
            "--seconds" => self.scale.length = Duration::from_secs(number(&value()?)?),
            "--rounds" => self.rounds = number::<usize>(&value()?)?.max(1),
            "--periods" => self.scale.periods = number::<u64>(&value()?)?.max(1),
            "--only" => self.only.push(value()?),
            "--keys" => self.scale.keys = list(&value()?, number)?,
            "--clients" => self.scale.clients = list(&value()?, number)?,
            "--megabytes" => {
                self.scale.megabytes = number(&value()?)?;
                self.scale.moved_megabytes = self.scale.megabytes;
            }
            "--items" => self.scale.items = number(&value()?)?,
            "--aged-keys" => self.scale.aged_keys = number(&value()?)?,
            "--large-keys" => self.scale.large_keys = number(&value()?)?,
            "--record-keys" => {
                let [one, three] = list(&value()?, number::<u64>)?[..] else {
                    return Err(format!("--record-keys needs two numbers\n{USAGE}"));
                };
                self.scale.record_keys = one;
                self.scale.record_cluster_keys = three;
            }
            "--steps" => self.steps = Some(list(&value()?, str::parse::<Action>)?),
            "--compare-large" => self.compare_large = true,
            "--tls" => self.plain = false,
            "--plain" => self.tls = false,
            "--brief" => self.shorten(),
            "--figures" => self.select_figures(),
            "--proxy-apart" => self.proxy_apart = true,
            "--quick" => self.shrink(),
            other => return Err(format!("unknown option {other}\n{USAGE}")),
        }
        Ok(())
    }

    fn shorten(&mut self) {
        self.brief = true;
        self.plain = false;
        self.scale.keys = vec![500_000];
        self.scale.warm_up = Duration::from_millis(300);
        self.scale.length = Duration::from_secs(1);
    }

    fn select_figures(&mut self) {
        self.figures = true;
        self.plain = false;
        self.sets = SECTIONS.map(|(set, ..)| set).to_vec();
        self.scale = Scale {
            keys: vec![500_000],
            clients: vec![3_000],
            kills: 5,
            objects: 2_000,
            megabytes: 200,
            large_keys: 2_000_000,
            warm_up: Duration::from_millis(500),
            length: Duration::from_secs(2),
            periods: 2,
            ..self.scale.clone()
        };
    }

    fn shrink(&mut self) {
        self.quick = true;
        self.rounds = 1;
        self.sets = Set::ALL.to_vec();
        self.scale = Scale {
            keys: vec![20_000],
            clients: vec![100],
            puts: 20_000,
            fan_out: 200,
            idle: 1_000,
            leases: 1_000,
            kills: 1,
            cluster_keys: 20_000,
            objects: 200,
            megabytes: 2,
            moved_megabytes: 2,
            items: 1_000,
            aged_keys: 200,
            large_keys: 1_000,
            record_keys: 2_000,
            record_cluster_keys: 1_000,
            max_connections: 10,
            max_keys: 10_000,
            warm_up: Duration::from_millis(200),
            length: Duration::from_millis(600),
            sustained: Duration::from_millis(600),
            period: Duration::from_secs(6),
            periods: 1,
            steady: Duration::from_millis(600),
            quiet: Duration::from_millis(200),
        };
    }

    /// Whether the options select this workload.
    pub(crate) fn wants(&self, workload: &Workload) -> bool {
        let title = format!("^{}, {} in flight", workload.name, workload.in_flight);
        let is_shown = match workload.set {
            Set::Other => OTHER_FIGURES.iter().any(|text| title.contains(text)),
            _ => workload.baseline != Baseline::Floor,
        };
        self.sets.contains(&workload.set)
            && (!self.figures || is_shown)
            && (!self.proxy_apart || workload.measures_proxy)
            && (!self.brief || BRIEF.contains(&workload.name.as_str()))
            && (self.only.is_empty() || self.only.iter().any(|text| title.contains(text.as_str())))
    }
}

fn programs(dir: &str) -> Result<PathBuf, String> {
    if !Path::new(dir).join("etcd").is_file() {
        return Err(format!("no etcd in {dir:?}\n{USAGE}"));
    }
    absolute(dir)
}

fn set(name: &str) -> Result<Set, String> {
    Set::ALL.into_iter().find(|set| set.name() == name).ok_or(format!("no set is {name:?}"))
}

fn list<T>(text: &str, item: impl Fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    text.split(',').map(item).collect()
}

/// The word as a shell needs it.
fn quoted(word: String) -> String {
    if word.contains([' ', '^']) { format!("'{word}'") } else { word }
}

/// Paths must be absolute because the servers run in other working directories.
fn absolute(path: &str) -> Result<PathBuf, String> {
    std::path::absolute(path).map_err(|error| format!("{path:?}: {error}"))
}

fn number<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text:?} is not a number\n{USAGE}"))
}
