//! What the command line asks for.

use std::path::{Path, PathBuf};
use std::time::Duration;

const USAGE: &str = "\
usage: cargo bench --bench compare -- [OPTIONS]
  --reference DIR    a folder with etcd and etcdctl to compare with: a release of the Go etcd, or an
                     earlier build of ours; may be given several times; else ETCD_REFERENCE_DIR
  --kube-apiserver FILE
                     also measure what the writes of this Kubernetes API server cost
  --seconds N        length of one measurement (4)
  --rounds N         how often etcd and ours take turns; the median counts (3)
  --only TEXT        only workloads with TEXT in `^NAME, N in flight`; may be given several times
  --keys N,N         sizes of the big loads (1000000,5000000)
  --tls | --plain    only with mutual TLS, or only without; else both
  --brief            whether a change has helped, within five minutes beside one reference
  --proxy-apart      only the workloads of the proxy, which has one core to itself
  --perf FOLDER      keep samples of ours by `perf record` there, as WORKLOAD/IN-FLIGHT.data
  --quick            everything once, short, small and by mutual TLS: that it runs, not how fast
  --markdown FILE    write a summary into the section \"Results\" of this page, and the plots beside
                     it; the full tables go to standard output";

/// The workloads of `--brief`.
const BRIEF: [&str; 6] = [
    "put 256 B",
    "Kubernetes-like mix",
    "250,000 puts",
    "500000 keys",
    "three members: put 256 B",
    "three members: linearizable get",
];

/// How large the parts are.
#[derive(Clone, Debug)]
pub(crate) struct Scale {
    /// Keys of each big load.
    pub(crate) keys: Vec<u64>,
    /// Puts into a small store.
    pub(crate) puts: u64,
    /// Watchers of one prefix.
    pub(crate) fan_out: usize,
    /// Watchers that see nothing.
    pub(crate) idle: usize,
    /// Leases kept alive.
    pub(crate) leases: usize,
    /// Deaths of a leader.
    pub(crate) kills: usize,
    /// Keys of the load of a cluster.
    pub(crate) cluster_keys: u64,
    /// Objects that a Kubernetes API server creates and updates.
    pub(crate) objects: u64,
    /// Where the curves end.
    pub(crate) most_connections: u64,
    pub(crate) most_keys: u64,
    /// What is not counted at the beginning of each measurement.
    pub(crate) warm_up: Duration,
    /// Length of one measurement.
    pub(crate) length: Duration,
}

/// The options of a run.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) references: Vec<PathBuf>,
    pub(crate) kube_apiserver: Option<PathBuf>,
    pub(crate) rounds: usize,
    pub(crate) quick: bool,
    /// With mutual TLS.
    pub(crate) tls: bool,
    /// In plaintext.
    pub(crate) plain: bool,
    /// Only the workloads of [`BRIEF`].
    brief: bool,
    /// Only those of the proxy, on a core of its own.
    pub(crate) proxy_apart: bool,
    pub(crate) perf: Option<PathBuf>,
    pub(crate) only: Vec<String>,
    pub(crate) markdown: Option<PathBuf>,
    pub(crate) scale: Scale,
    /// The options as they were given, without those that name other programs.
    pub(crate) given: Vec<String>,
}

impl Options {
    fn new() -> Self {
        Self {
            references: Vec::new(),
            kube_apiserver: None,
            rounds: 3,
            quick: false,
            tls: true,
            plain: true,
            brief: false,
            proxy_apart: false,
            perf: None,
            only: Vec::new(),
            markdown: None,
            scale: Scale {
                keys: vec![1_000_000, 5_000_000],
                puts: 250_000,
                fan_out: 1_000,
                idle: 10_000,
                leases: 10_000,
                kills: 7,
                cluster_keys: 1_000_000,
                objects: 20_000,
                most_connections: 10_000,
                most_keys: 10_000_000,
                warm_up: Duration::from_millis(700),
                length: Duration::from_secs(4),
            },
            given: Vec::new(),
        }
    }

    /// Reads the command line.
    ///
    /// # Errors
    /// An option is unknown, has no or a bad value, or real etcd is not where it should be.
    pub(crate) fn read(arguments: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut options = Self::new();
        let mut arguments = arguments.peekable();
        while let Some(argument) = arguments.next() {
            let mut given = vec![argument.clone()];
            let mut value = || {
                let next = arguments.next().ok_or(format!("{argument} needs a value\n{USAGE}"))?;
                given.push(next.clone());
                Ok::<_, String>(next)
            };
            match argument.as_str() {
                // cargo itself adds this one.
                "--bench" => continue,
                "--reference" => {
                    options.references.push(reference(&value()?)?);
                    continue;
                }
                "--kube-apiserver" => {
                    options.kube_apiserver = Some(absolute(&value()?)?);
                    continue;
                }
                "--seconds" => options.scale.length = Duration::from_secs(number(&value()?)?),
                "--rounds" => options.rounds = number::<usize>(&value()?)?.max(1),
                "--only" => options.only.push(value()?),
                "--keys" => {
                    options.scale.keys =
                        value()?.split(',').map(number).collect::<Result<_, _>>()?;
                }
                "--tls" => options.plain = false,
                "--plain" => options.tls = false,
                "--brief" => options.shorten(),
                "--proxy-apart" => options.proxy_apart = true,
                "--perf" => options.perf = Some(absolute(&value()?)?),
                "--quick" => options.shrink(),
                "--markdown" => options.markdown = Some(PathBuf::from(value()?)),
                other => return Err(format!("unknown option {other}\n{USAGE}")),
            }
            options.given.extend(given);
        }
        if options.references.is_empty() {
            let folder = std::env::var("ETCD_REFERENCE_DIR").unwrap_or_default();
            options.references.push(reference(&folder)?);
        }
        Ok(options)
    }

    fn shorten(&mut self) {
        (self.brief, self.plain) = (true, false);
        self.scale.keys = vec![500_000];
        self.scale.warm_up = Duration::from_millis(300);
        self.scale.length = Duration::from_secs(1);
    }

    fn shrink(&mut self) {
        self.quick = true;
        self.rounds = 1;
        self.scale = Scale {
            keys: vec![20_000],
            puts: 20_000,
            fan_out: 200,
            idle: 1_000,
            leases: 1_000,
            kills: 1,
            cluster_keys: 20_000,
            objects: 200,
            most_connections: 10,
            most_keys: 10_000,
            warm_up: Duration::from_millis(200),
            length: Duration::from_millis(800),
        };
    }

    /// Whether something of this name is asked for.
    pub(crate) fn wants(&self, name: &str, in_flight: usize) -> bool {
        let title = format!("^{name}, {in_flight} in flight");
        (!self.brief || BRIEF.contains(&name))
            && (self.only.is_empty() || self.only.iter().any(|text| title.contains(text.as_str())))
    }
}

fn reference(folder: &str) -> Result<PathBuf, String> {
    if !Path::new(folder).join("etcd").is_file() {
        return Err(format!("no etcd in {folder:?}: name the folder of real etcd\n{USAGE}"));
    }
    absolute(folder)
}

/// The servers run in folders of their own.
fn absolute(path: &str) -> Result<PathBuf, String> {
    std::path::absolute(path).map_err(|error| format!("{path:?}: {error}"))
}

fn number<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text:?} is not a number\n{USAGE}"))
}
