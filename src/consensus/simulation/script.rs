//! Scenarios written by hand: one step a line, while clients read and write.
//!
//! | step | what happens |
//! |---|---|
//! | `members 5` | the size of the cluster, in the first line; 3 if it is left out |
//! | `kill 2`, `unplug 2` | the process dies; the machine loses its power |
//! | `stop 2`, `start 2`, `start all` | as the service manager does |
//! | `cut 1 from 3` | no message between the two |
//! | `mute 1 to 3` | no message from the first to the second |
//! | `slow disk 2` | syncs take up to 0.9 s |
//! | `heal` | the network and all disks are well again |
//! | `move leader to 2` | leadership is transferred |
//! | `lock 1 at 2 for 100 ms` | the client with lease 1, 2 or 3 calls Lock at member 2, and gives up after that time |
//! | `expect lock 1 at 2` | it repeats the call until it is granted; two holders are a failure |
//! | `wait 500 ms` | |
//! | `expect leader`, `expect leader 2`, `expect no leader` | within ten election timeouts |
//!
//! Members count from 1; `leader` stands for the present one. After the last step the cluster is healed, all
//! members are started, and the same is checked as after a random seed.

use std::path::Path;
use std::time::Duration;

use super::locks::{LEASES, Lock};
use super::member::{Crash, DiskLatency, ELECTION};
use super::run::{Cluster, LEADER};

const SLOW: DiskLatency = DiskLatency { usual: (5, 60), stalls: 100, stall: (200, 900) };

pub(super) struct Script {
    pub(super) members: usize,
    /// Each step of the scenario, with its line number.
    steps: Vec<(usize, String)>,
}

impl Script {
    /// Reads the scenario that `SIMULATION_SCRIPT` names, if it is set.
    pub(super) fn given() -> Option<Self> {
        let path = std::env::var_os("SIMULATION_SCRIPT").filter(|path| !path.is_empty())?;
        let text = std::fs::read_to_string(Path::new(&path)).unwrap();
        let lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.trim().to_owned()));
        let mut steps: Vec<_> =
            lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).collect();
        let size = steps.first().and_then(|(_, line)| line.strip_prefix("members ")?.parse().ok());
        if size.is_some() {
            steps.remove(0);
        }
        Some(Self { members: size.unwrap_or(3), steps })
    }

    /// Runs all steps. Fails at an unknown step or an unmet expectation.
    pub(super) async fn play(&self, cluster: &mut Cluster, lock: &Lock) -> Result<(), String> {
        for (line, step) in &self.steps {
            cluster.world.note(format_args!("step: {step}"));
            let words: Vec<&str> = step.split_whitespace().collect();
            let played = cluster.step(&words, lock).await;
            played.map_err(|what| format!("line {line}, `{step}`: {what}"))?;
        }
        cluster.heal();
        cluster.start_all().await;
        cluster.has_leader().await
    }
}

fn millis(text: &str) -> Result<Duration, &'static str> {
    text.parse().map(Duration::from_millis).map_err(|_| "no number of milliseconds")
}

impl Cluster {
    async fn step(&mut self, words: &[&str], lock: &Lock) -> Result<(), String> {
        match words {
            ["kill", who] => self.crash(self.index(who)?, Crash::Process),
            ["unplug", who] => self.crash(self.index(who)?, Crash::Power),
            ["stop", who] => self.stop(self.index(who)?).await,
            ["start", "all"] => self.start_all().await,
            ["start", who] => self.start(self.index(who)?).await,
            ["cut", one, "from", other] => self.partition(self.index(one)?, self.index(other)?),
            ["mute", one, "to", other] => self.network.cut(self.index(one)?, self.index(other)?),
            ["slow", "disk", who] => *self.slots[&self.index(who)?].pace.lock() = SLOW,
            ["heal"] => self.heal(),
            ["move", "leader", "to", who] => {
                self.move_leader(self.index("leader")?, self.index(who)?).await;
            }
            ["wait", time, "ms"] => tokio::time::sleep(millis(time)?).await,
            ["lock", lease, "at", who, "for", time, "ms"] => {
                self.lock(lock, lease, who, millis(time)?).await?;
            }
            ["expect", "lock", lease, "at", who] => {
                let end = self.world.now() + LEADER;
                while !self.lock(lock, lease, who, ELECTION).await? {
                    if self.world.now() > end {
                        return Err(format!("not granted within {LEADER:?}"));
                    }
                }
            }
            ["expect", "leader"] => self.has_leader().await?,
            ["expect", "leader", who] => {
                let index = self.index(who)?;
                self.becomes(|leader| leader == Some(index)).await?;
            }
            ["expect", "no", "leader"] => self.becomes(|leader| leader.is_none()).await?,
            _ => return Err("no such step; script.rs lists them".to_owned()),
        }
        Ok(())
    }

    async fn lock(
        &self,
        lock: &Lock,
        lease: &str,
        who: &str,
        time: Duration,
    ) -> Result<bool, String> {
        let lease = lease.parse().ok().filter(|id| LEASES.contains(id)).ok_or("no such lease")?;
        let member = self.running(self.index(who)?).ok_or("the member does not run")?;
        Ok(lock.lock(member, lease, time).await)
    }

    fn index(&self, who: &str) -> Result<usize, String> {
        if who == "leader" {
            return self.leader().ok_or_else(|| "there is no leader".to_owned());
        }
        let index = who.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        index
            .filter(|index| self.slots.contains_key(index))
            .ok_or_else(|| format!("no member {who}"))
    }

    async fn becomes(&self, wanted: impl Fn(Option<usize>) -> bool) -> Result<(), String> {
        let found = async {
            while !wanted(self.leader()) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let found = tokio::time::timeout(LEADER, found).await;
        found.map_err(|_| format!("not within {LEADER:?}; the leader is {:?}", self.leader()))
    }
}
