//! Members whose disks are slow or full.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use super::{Trial, hold_for, others, rounds};
use crate::support::allowed::{own_disk, skip};
use crate::support::cluster::requests::{put, rpc_briefly, try_put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::session::put_request;
use crate::support::shim;
use crate::support::wait::{comes_true, eventually};

/// Adds the preloaded disk shim to a plan; it reads faults from the file `rules` in each member's
/// directory. `None` if the daemon does not sync through libc, so that the shim cannot intercept
/// it.
pub(super) fn on_slow_disks(plan: Plan) -> Option<Plan> {
    if !syncs_by_name(&std::fs::read(Kind::Ours.program("etcd")).unwrap()) {
        skip("slow disks; this daemon does without the C library");
        return None;
    }
    let plan = plan.variable("LD_PRELOAD", shim::library().to_str().unwrap());
    Some(plan.variable("SHIM_ROOT", "{home}/data").variable("SHIM_RULES", "{home}/rules"))
}

/// Whether a program imports `fdatasync` from libc, instead of making system calls directly as Go
/// does.
fn syncs_by_name(program: &[u8]) -> bool {
    let name = b"\0fdatasync\0";
    program.windows(name.len()).any(|window| window == name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn slow_disks_lose_nothing() {
    let Some(plan) = on_slow_disks(Plan::of(3)) else { return };
    let mut trial = Trial::start(plan).await;
    let kinds = [("slow-leader", true), ("slow-follower", false)];
    for (name, leads) in kinds.into_iter().cycle().take(2 * rounds()) {
        trial
            .run_fault(name, async |cluster, workload, random| {
                let leader = cluster.leader().await;
                let slow = if leads { leader } else { cluster.follower().await };
                let rules = cluster.members[slow].home().join("rules");
                std::fs::write(&rules, format!("sync .wal slow {}", 50 + random.u64(..400)))
                    .unwrap();
                workload.progress(30).await;
                std::fs::remove_file(&rules).unwrap();
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_leader_whose_disk_stalls_is_replaced_and_says_so() {
    let Some(plan) = on_slow_disks(Plan::of(3)) else { return };
    let mut trial = Trial::start(plan).await;
    for _ in 0..rounds() {
        trial
            .run_fault("stalled-leader", async |cluster, workload, _| {
                let slow = cluster.leader().await;
                let member = &cluster.members[slow];
                let rules = member.home().join("rules");
                let stall = 3 * cluster.election_timeout().as_millis();
                std::fs::write(&rules, format!("sync .wal slow {stall}")).unwrap();
                let rest = others(cluster, slow);
                cluster.leader_of(&rest).await;
                workload.progress(40).await;
                assert_eq!(cluster.metric(slow, "etcd_rs_disk_slow"), Some(1.0));
                std::fs::remove_file(&rules).unwrap();
            })
            .await;
    }
}

/// The Go etcd keeps serving there too, without an election. A leader that hangs is still replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn on_storage_that_is_slow_for_all_the_leader_stays_and_every_write_succeeds() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let before = cluster.leadership().await;
    let rule = format!("sync .wal slow {}", 6 * cluster.election_timeout().as_millis() / 5);
    for member in &cluster.members {
        std::fs::write(member.home().join("rules"), &rule).unwrap();
    }
    for number in 0..9 {
        put(&cluster.client(number % 3), "slow", &number.to_string()).await;
    }
    assert_eq!(cluster.metric(before.1, "etcd_rs_disk_slow_total"), Some(1.0));
    assert_eq!(cluster.leadership().await, before);
    for member in &cluster.members {
        assert_eq!(http::request(&member.http_address(), "GET", "/health").status, 200);
    }

    let stuck = before.1;
    let rules = cluster.members[stuck].home().join("rules");
    std::fs::write(rules, format!("sync .wal slow {FOR_GOOD}")).unwrap();
    let rest = others(&cluster, stuck);
    // This write begins the sync that hangs, so it need not succeed.
    let _ = rpc_briefly(cluster.client(rest[0]).kv().put(put_request("slow", "hangs"))).await;
    let successor = cluster.leader_of(&rest).await;
    put(&cluster.client(successor), "slow", "after").await;
    cluster.kill(stuck);
}

/// A sync duration in milliseconds that outlasts the test.
const FOR_GOOD: u32 = 3_600_000;

/// The other disks still count as slow, but they are better than one that hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_leader_whose_disk_hangs_after_all_disks_were_slow_is_replaced() {
    let mut trial = Trial::start(Plan::production()).await;
    trial
        .run_fault("slow-then-hanging", async |cluster, workload, _| {
            let rules: Vec<_> = cluster.members.iter().map(|m| m.home().join("rules")).collect();
            let slow = format!("sync .wal slow {}", 3 * cluster.election_timeout().as_millis() / 2);
            rules.iter().for_each(|file| std::fs::write(file, &slow).unwrap());
            for member in 0..3 {
                eventually("a slow disk to be noticed", || {
                    cluster.metric(member, "etcd_rs_disk_slow_total").filter(|count| *count > 0.0)
                });
            }
            rules.iter().for_each(|file| std::fs::remove_file(file).unwrap());
            workload.progress(20).await;
            let stuck = cluster.leader().await;
            std::fs::write(&rules[stuck], format!("sync .wal slow {FOR_GOOD}")).unwrap();
            cluster.leader_of(&others(cluster, stuck)).await;
            workload.progress(20).await;
            cluster.kill(stuck);
            std::fs::remove_file(&rules[stuck]).unwrap();
            cluster.restart(stuck).await;
        })
        .await;
}

/// The followers never get a response to the proposals that they had forwarded to the hung leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_leader_whose_disk_hangs_holds_up_nobody_else() {
    let Some(plan) = on_slow_disks(Plan::of(3)) else { return };
    let mut trial = Trial::start(plan).await;
    for _ in 0..rounds() {
        trial
            .run_fault("hanging-leader", async |cluster, workload, _| {
                let stuck = cluster.leader().await;
                let rules = cluster.members[stuck].home().join("rules");
                std::fs::write(&rules, format!("sync .wal slow {FOR_GOOD}")).unwrap();
                let rest = others(cluster, stuck);
                cluster.leader_of(&rest).await;
                for member in rest {
                    put(&cluster.members[member].client, "after", "1").await;
                }
                workload.progress(40).await;
                cluster.kill(stuck);
                std::fs::remove_file(&rules).unwrap();
                cluster.restart(stuck).await;
            })
            .await;
    }
}

/// The follower still responds to pings, so its replication stream does not break by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_whose_disk_hangs_does_not_fill_the_disk_of_the_leader() {
    let mut cluster = Cluster::start(Plan::production().variable("STORAGE_SCALE", "256")).await;
    let leader = cluster.leader().await;
    let stuck = cluster.follower().await;
    let rules = cluster.members[stuck].home().join("rules");
    std::fs::write(&rules, format!("sync .wal slow {FOR_GOOD}")).unwrap();
    let value = "v".repeat(20_000);
    let write = async || {
        let _ = try_put(&cluster.client(leader), put_request("key", &value)).await;
    };
    let wal = cluster.members[leader].data().join("member/wal");
    let segments = || {
        let files = std::fs::read_dir(&wal).unwrap().map(|entry| entry.unwrap().path());
        Vec::from_iter(files.filter(|path| path.extension().is_some_and(|it| it == "wal")))
    };
    for _ in 0..50 {
        write().await;
    }
    let lacked = segments().into_iter().max().unwrap();
    comes_true("the leader to delete entries that the follower lacks", async || {
        write().await;
        (!lacked.exists()).then_some(())
    })
    .await;
    cluster.kill(stuck);
    std::fs::remove_file(&rules).unwrap();
    cluster.restart(stuck).await;
    cluster.same_everywhere().await;
}

/// The followers still respond to heartbeats, but nothing commits. The health checker judges the
/// result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn no_member_is_healthy_while_the_disks_of_all_followers_hang() {
    const STALL: u64 = 9_000;
    // A leader that stepped down soon would be unhealthy for that reason alone.
    let mut trial = Trial::checked(Plan::production().paced(100, 5_000)).await;
    for _ in 0..rounds() {
        trial
            .run_fault("hanging-followers", async |cluster, _, _| {
                let followers = others(cluster, cluster.leader().await);
                let rules = || followers.iter().map(|m| cluster.members[*m].home().join("rules"));
                let rule = format!("sync .wal slow {STALL}");
                rules().for_each(|file| std::fs::write(file, &rule).unwrap());
                hold_for(STALL - 1_000).await;
                rules().for_each(|file| std::fs::remove_file(file).unwrap());
            })
            .await;
    }
    trial.finish().await;
}

/// A small tmpfs at a member's data directory, in a mount namespace that lives as long as this
/// value.
struct SmallDisk {
    _holder: Process,
    data: PathBuf,
}

impl SmallDisk {
    /// Mounts the tmpfs; `None` if the system does not allow it.
    fn mount(cluster: &mut Cluster, node: usize) -> Option<Self> {
        if !own_disk() {
            return None;
        }
        let member = &mut cluster.members[node];
        std::fs::create_dir(member.data()).unwrap();
        let script = "mount -t tmpfs -o size=200m,mode=700 small data && echo mounted && \
                      exec sleep infinity";
        let mut command = Command::new("unshare");
        command.current_dir(member.home()).args(["--mount", "sh", "-c", script]);
        let mut holder = Process::start(&mut command);
        holder.wait_line("the small disk", |line| (line == "mounted").then_some(()));
        let pid = holder.pid().to_string();
        let data = PathBuf::from(format!("/proc/{pid}/root"))
            .join(member.data().strip_prefix("/").unwrap());
        let enter = ["nsenter", "-t", &pid, "-m", "--"];
        member.by = enter.iter().map(ToString::to_string).collect();
        Some(Self { _holder: holder, data })
    }

    /// Fills the disk with a file and returns its path.
    fn use_up(&self) -> PathBuf {
        let path = self.data.join("ballast");
        let mut file = File::create(&path).unwrap();
        let mut size = 1 << 20;
        while size > 0 {
            if file.write_all(&vec![1; size]).is_err() {
                size /= 2;
            }
        }
        path
    }
}

/// The member may exit or wait for space; the others keep serving, and it catches up afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_full_disk_of_one_member_stops_nobody_else() {
    let plan = Plan::of(3).variable("STORAGE_SCALE", "16");
    let mut cluster = Cluster::found(plan);
    let Some(disk) = SmallDisk::mount(&mut cluster, 2) else { return };
    (0..3).for_each(|node| cluster.launch(node));
    for node in 0..3 {
        cluster.wait_ready(node).await;
    }
    let mut trial = Trial::of(cluster);
    for _ in 0..rounds() {
        trial
            .run_fault("full-disk", async |cluster, workload, _| {
                let ballast = disk.use_up();
                workload.progress(60).await;
                std::fs::remove_file(ballast).unwrap();
                if cluster.members[2].process.as_mut().unwrap().has_ended() {
                    cluster.restart(2).await;
                }
            })
            .await;
    }
}
