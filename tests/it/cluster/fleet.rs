//! A service registry on etcd's Go client: many honest clients reach none of the server's limits.

use std::collections::BTreeMap;
use std::io::{PipeWriter, Write};
use std::process::Command;
use std::time::Instant;

use crate::support::cluster::{Cluster, Plan};
use crate::support::process::Process;
use crate::support::reference;
use crate::support::wait::{LIMIT, eventually_for};

/// The program in `tests/clients/go/fleet`, which prints a report at its start and after each
/// command.
struct Fleet {
    process: Process,
    commands: PipeWriter,
    reports: usize,
}

impl Fleet {
    fn start(cluster: &Cluster, flags: &[&str]) -> Self {
        let mut command = Command::new(reference::client("go-fleet"));
        command.arg(format!("--endpoints={}", cluster.options().endpoints.join(",")));
        command.args(cluster.application_flags()).args(flags);
        let (input, commands) = std::io::pipe().unwrap();
        let process = Process::start_on(&mut command, input.into());
        let mut fleet = Self { process, commands, reports: 0 };
        fleet.assert_served("start");
        fleet
    }

    fn run(&mut self, command: &str) {
        writeln!(self.commands, "{command}").unwrap();
        self.assert_served(command);
    }

    fn assert_served(&mut self, step: &str) {
        let start = Instant::now();
        // The cluster's network runs on this runtime.
        let line = tokio::task::block_in_place(|| {
            eventually_for(5 * LIMIT, step, || {
                assert!(!self.process.has_ended(), "{step}: the fleet has ended");
                self.process.printed().into_iter().nth(self.reports)
            })
        });
        self.reports += 1;
        println!("{step} took {:.1?}", start.elapsed());
        let faults: BTreeMap<String, u64> = serde_json::from_str(&line).unwrap();
        assert!(faults.values().all(|count| *count == 0), "{step}: {line}");
    }
}

/// All services log in at once from one address, and each connects to all three members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs this client, and the machine to itself"]
async fn a_registry_loses_no_login_lease_event_or_connection() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let mut fleet = Fleet::start(&cluster, &["--services=500", "--controllers=1", "--ttl=30"]);
    fleet.run("burst 500");
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.leader().await;
    cluster.restart(leader).await;
    fleet.run("restarted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs this client, and the machine to itself"]
async fn one_client_creates_and_cancels_50_000_watches() {
    let cluster = Cluster::start(Plan::production()).await;
    let alone = ["--services=0", "--controllers=1", "--controlled=1", "--ttl=60"];
    Fleet::start(&cluster, &alone).run("burst 50000");
}
