//! Gives two of three members a fault each, compares the report on every machine with what is true,
//! and follows the advice until the cluster is healthy.

use std::fs;
use std::time::{Duration, Instant};

use fastrand::Rng;
use serde_json::Value;

use super::{Operator, SERVING, advised, finding};
use crate::durability::damage::flip_all;
use crate::support::clock::ClockOffset;
use crate::support::cluster::requests::{rpc_briefly, try_get};
use crate::support::cluster::{Cluster, Plan};
use crate::support::process::Process;
use crate::support::session;
use crate::support::shim;
use crate::support::wait::{LIMIT, comes_true, eventually, eventually_for};

const ALL: [usize; 3] = [0, 1, 2];
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Dead,
    Hung,
    Rebooted,
    Full,
    CutOff,
    Wiped,
    Damaged,
    Copied,
    WrongClock,
}
use Fault::*;

const FAULTS: [Fault; 9] = [Dead, Hung, Rebooted, Full, CutOff, Wiped, Damaged, Copied, WrongClock];

struct Trial {
    cluster: Cluster,
    operators: [Operator; 3],
    clocks: [ClockOffset; 3],
    /// The faults that have not been mended, and have not passed by themselves.
    faults: [Option<Fault>; 3],
    /// How many keys the cluster has acknowledged.
    written: usize,
    /// Whether a new cluster was forced, in which the machines with faults are no members.
    is_forced: bool,
}

impl Trial {
    async fn start() -> Self {
        let plan = Plan::of(3)
            .on_a_network()
            .flags(&["--scrub-interval=500ms", "--strict-reconfig-check=false"])
            .variable("STORAGE_SCALE", "256")
            .variable("SHIM_ROOT", "{home}/data")
            .variable("SHIM_RULES", "{home}/rules");
        let mut cluster = Cluster::found(plan);
        let clocks = ALL.map(|_| ClockOffset::new());
        let operators = ALL.map(|machine| {
            let [(preload, library), (offset, file)] = clocks[machine].environment();
            let member = &mut cluster.members[machine];
            let libraries = format!("{preload}={library}:{}", shim::library().display());
            member.by = vec!["/usr/bin/env".to_owned(), libraries, format!("{offset}={file}")];
            member.bootstrap.push(format!("--member-file={}/member.json", member.home().display()));
            cluster.launch(machine);
            let mut operator = Operator::beside(&cluster, machine);
            operator.set(&preload, &library);
            operator.set(&offset, &file);
            operator.set("ETCDCTL_COMMAND_TIMEOUT", &format!("{TIMEOUT:?}"));
            operator
        });
        for machine in ALL {
            cluster.wait_ready(machine).await;
        }
        Self { cluster, operators, clocks, faults: [None; 3], written: 0, is_forced: false }
    }

    async fn write(&mut self, through: usize) {
        let client = self.cluster.client(through);
        let put = session::put_request(&format!("key{}", self.written), "value");
        comes_true("a write", async || rpc_briefly(client.kv().put(put.clone())).await.ok()).await;
        self.written += 1;
    }

    /// Runs a command on a machine. To the network, the shell of machine N is the node N + 3.
    fn spawn(&self, machine: usize, line: &str) -> Process {
        let process = Process::start(&mut self.operators[machine].shell(&format!("exec {line}")));
        self.cluster.network().runs_as(machine + 3, process.pid());
        process
    }

    async fn take_copy(&mut self, machine: usize) {
        self.cluster.stop(machine);
        let data = self.cluster.members[machine].data();
        self.operators[machine].succeed(&format!("cp -a {0} {0}.copy", data.display()));
        self.cluster.restart(machine).await;
    }

    /// Returns once the fault has taken effect.
    async fn inflict(&mut self, machine: usize, fault: Fault, sound: usize) {
        self.faults[machine] = Some(fault);
        let cluster = &mut self.cluster;
        let data = cluster.members[machine].data();
        let shows = |cluster: &Cluster, name, value| {
            cluster.metric(machine, name).filter(|it| *it == value)
        };
        match fault {
            Dead => cluster.kill(machine),
            Hung => cluster.pause(machine),
            WrongClock => self.clocks[machine].set(Duration::from_secs(7200)),
            Full => {
                fs::write(data.with_file_name("rules"), "write spare.tmp 28").unwrap();
                let client = cluster.client(sound);
                comes_true("a full disk", async || {
                    let put = session::put_request("ballast", &"v".repeat(10_000));
                    let _refused = rpc_briefly(client.kv().put(put)).await;
                    shows(cluster, "etcd_rs_disk_space_low", 1.0)
                })
                .await;
            }
            CutOff => {
                let others: Vec<usize> = (0..6).filter(|node| node % 3 != machine).collect();
                cluster.network().part(&[machine, machine + 3], &others);
                eventually("no leader", || shows(cluster, "etcd_server_has_leader", 0.0));
            }
            Damaged => {
                flip_all(&data, "state/CURRENT");
                eventually("the damage", || shows(cluster, "etcd_rs_store_damaged", 1.0));
            }
            Rebooted | Wiped | Copied => {
                cluster.kill(machine);
                if fault != Rebooted {
                    fs::remove_dir_all(&data).unwrap();
                }
                if fault == Copied {
                    fs::rename(data.with_extension("copy"), &data).unwrap();
                }
                cluster.launch(machine);
                // A copy is refused, or after an election catches up.
                let client = cluster.client(machine);
                let member = &mut cluster.members[machine];
                let ends = async || match member.has_ended() {
                    true => Some(Some(fault)),
                    false => try_get(&client, "key0").await.ok().map(|_| None),
                };
                self.faults[machine] = comes_true("the end of the start", ends).await;
            }
        }
    }

    /// The report of each machine. None may promise more than is true.
    fn reports(&mut self) -> [Value; 3] {
        let begun = Instant::now();
        let running = ALL.map(|machine| {
            let has_ended = self.cluster.members[machine].has_ended();
            self.operators[machine]
                .write("state", if has_ended { "ActiveState=failed" } else { SERVING });
            (machine, self.spawn(machine, "etcdctl doctor -w json"))
        });
        running.map(|(machine, mut doctor)| {
            let code = doctor.wait_end().code();
            assert!(begun.elapsed() < 3 * TIMEOUT, "it took {:?}", begun.elapsed());
            assert_eq!(doctor.output(), doctor.printed());
            let report: Value = serde_json::from_str(&doctor.printed().concat()).unwrap();
            eprintln!("{:?}: {report}", self.faults);
            let is_sound =
                self.faults == [None; 3] || self.is_forced && self.faults[machine].is_none();
            assert!(code != Some(0) || is_sound);
            let is_whole = report["checked"].as_array().unwrap().contains(&"disks".into());
            assert!(!is_whole || self.is_forced || self.count(&[Dead, Hung, Wiped, Copied]) == 0);
            assert!(report["members_may_fail"] != 1 || self.tolerates_a_failure());
            report
        })
    }

    fn count(&self, kinds: &[Fault]) -> usize {
        self.faults.iter().flatten().filter(|fault| kinds.contains(fault)).count()
    }

    fn tolerates_a_failure(&self) -> bool {
        self.count(&FAULTS) == self.count(&[WrongClock])
    }

    async fn stop_each_in_turn(&mut self) {
        for machine in ALL {
            self.cluster.kill(machine);
            self.write((machine + 1) % 3).await;
            self.cluster.restart(machine).await;
        }
    }

    /// Runs advice for systemd, and restarts the member with the settings of that moment.
    fn restart(&mut self, machine: usize, finding: &Value, words: &str) {
        let operator = &self.operators[machine];
        operator.follow_to_systemd(finding, words, "restart etcd");
        let settings = fs::read_to_string(operator.path("loaded")).unwrap();
        let usual = self.cluster.members[machine].by.clone();
        self.cluster.members[machine].by.extend(settings.lines().map(String::from));
        self.cluster.kill(machine);
        self.cluster.launch(machine);
        self.cluster.members[machine].by = usual;
    }

    /// Mends a machine, if its own report says how.
    fn mend(&mut self, machine: usize, report: &Value) -> Option<()> {
        let about = |id| finding(report, id, &format!(" m{machine} "));
        match self.faults[machine] {
            None if self.count(&[Wiped, Copied]) == 2 && !self.is_forced => {
                let command = advised(&finding(report, "no-quorum", "etcd recover")?, "recover");
                self.cluster.kill(machine);
                let mut recover = self.spawn(machine, &format!("{command} --yes"));
                assert!(recover.wait_end().success(), "{:?}", recover.output());
                self.cluster.launch(machine);
                self.is_forced = true;
            }
            None | Some(Rebooted) => return None,
            Some(Dead | Hung) => self.restart(machine, &about("member-down")?, "systemctl"),
            Some(WrongClock) => {
                // Two wrong clocks outvote the right one, but the difference is found.
                finding(report, "clock", "is 2h")?;
                self.clocks[machine].set(Duration::ZERO);
            }
            Some(Full) => {
                about("disk-full")?;
                fs::remove_file(self.cluster.members[machine].home().join("rules")).unwrap();
            }
            Some(CutOff) => {
                about("member-cut-off").or(finding(report, "link-down", ""))?;
                self.cluster.network().heal();
                self.faults = self.faults.map(|fault| fault.filter(|it| *it != CutOff));
            }
            Some(Wiped | Copied | Damaged) => {
                // The advice for damage holds while the other members run.
                let damage = about("damaged")
                    .filter(|_| self.count(&[Dead, Hung, Wiped, Copied, CutOff, Full]) == 0);
                let advice = damage.or(finding(report, "service", "if you run `etcd rejoin`"))?;
                self.cluster.kill(machine);
                self.operators[machine].write("state", SERVING);
                let mut rejoin = self.spawn(machine, &advised(&advice, "rejoin"));
                let is_done = rejoin.wait_end().success();
                eprintln!("{:?}", rejoin.output());
                is_done.then(|| self.cluster.launch(machine))?;
            }
        }
        self.faults[machine] = None;
        Some(())
    }
}

/// Whether one member may fail, and all that is left to say is that a store was replaced.
fn is_healthy(report: &Value) -> bool {
    let mut findings = report["findings"].as_array().unwrap().iter();
    report["members_may_fail"] == 1
        && report["status"] != "unknown"
        && findings.all(|it| it["severity"] == "note" || it["id"] == "repaired")
}

/// 81 seeds in a row have every pair of faults.
async fn play(seed: usize) {
    let mut machines = ALL;
    Rng::with_seed(seed as u64).shuffle(&mut machines);
    let [first, second, sound] = machines;
    let faults = [(first, FAULTS[seed % 9]), (second, FAULTS[seed / 9 % 9])];
    eprintln!("DOCTOR_FIRST={seed} DOCTOR_SEEDS=1 replays {faults:?}");
    let mut trial = Trial::start().await;
    for (machine, _) in faults.into_iter().filter(|(_, fault)| *fault == Copied) {
        trial.take_copy(machine).await;
    }
    trial.write(sound).await;
    trial.cluster.same_everywhere().await;
    for (machine, fault) in faults {
        trial.inflict(machine, fault, sound).await;
    }
    if trial.tolerates_a_failure() {
        eventually("a failure to be allowed", || {
            trial.reports().iter().all(|it| it["members_may_fail"] == 1).then_some(())
        });
        trial.stop_each_in_turn().await;
    }
    eventually_for(2 * LIMIT, "the advice to mend the cluster", || {
        let reports = trial.reports();
        ALL.into_iter().find_map(|machine| trial.mend(machine, &reports[machine]));
        reports.iter().all(is_healthy).then_some(())
    });
    assert_eq!(trial.faults, [None; 3]);
    trial.cluster.same_everywhere().await;
    let client = trial.cluster.client(first);
    for key in (0..trial.written).map(|number| format!("key{number}")) {
        let value = comes_true("a read", async || try_get(&client, &key).await.ok()).await;
        assert_eq!(value.as_deref(), Some("value"), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pairs_of_faults_are_reported_truly_and_mended_as_advised() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<usize>().unwrap());
    let first = number("DOCTOR_FIRST").unwrap_or_default();
    // By default: full and rebooted, a wrong clock and rebooted, wiped twice, wiped and cut off.
    let seeds = number("DOCTOR_SEEDS")
        .map_or(vec![21, 26, 50, 41], |count| (first..first + count).collect());
    for seed in seeds {
        play(seed).await;
    }
}
