//! An archive and a scratch directory on a small disk that fills up.

use std::fs::{self, File};
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::harness::state::History;
use super::harness::{Archive, assert_mentions, endpoints, single, write};
use crate::durability::full::SmallDisk;
use crate::support::clock::ClockOffset;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_agent_leaves_a_reserve_of_bytes_and_of_inodes() {
    let Some((archive, disk)) = Archive::on_small_disk() else { return };
    let cluster = single().await;
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    let ballast = disk.data.join("ballast");
    for reserve in ["reserve of 42 MB", "reserve of 800 inodes"] {
        fs::create_dir(&ballast).unwrap();
        if reserve.ends_with("inodes") {
            (0..3300)
                .for_each(|number| drop(File::create(ballast.join(number.to_string())).unwrap()));
        } else {
            let file = File::create(ballast.join("large")).unwrap();
            fallocate(&file, FallocateFlags::empty(), 0, 170 << 20).unwrap();
        }
        let last = write(&client, "waits", 3).await;
        agent.wait_line(reserve);
        assert!(agent.metric("revision") < last as f64);
        assert!(statvfs(&disk.data).unwrap().f_favail > 600);
        fs::remove_dir_all(&ballast).unwrap();
        agent.wait_revision(last);
    }
    agent.stop();
    archive.assert_restores(&History::of(&client).await, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_prunes_a_disk_that_is_too_full_for_its_heartbeat() {
    let Some((mut archive, disk)) = Archive::on_small_disk() else { return };
    let cluster = single().await;
    let clock = ClockOffset::new();
    archive.environment.extend(clock.environment());
    for day in 0..4 {
        clock.set(Duration::from_secs(86_400 * day));
        let agent = archive.agent(&endpoints(&cluster), &[]);
        archive.wait_snapshots(day as usize + 1);
        agent.stop();
    }
    clock.set(Duration::from_secs(86_400 * 30));
    let ballast = disk.fill_at_once();
    let mut agent = archive.launch(&endpoints(&cluster), &[]);
    agent.wait_line("removed 2 snapshots");
    assert_mentions(&agent.wait_health(503), &["\"health\":\"false\""]);
    fs::remove_file(ballast).unwrap();
    agent.wait_timelines(1);
    agent.wait_health(200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_without_room_for_a_snapshot_ends_and_a_standby_takes_over() {
    let archive = Archive::new();
    let Some(disk) = SmallDisk::mount(archive.home()) else { return };
    let cluster = single().await;
    disk.fill_at_once();
    let scratch = format!("--scratch-dir={}", disk.data.display());
    let mut cramped = archive.launch(&endpoints(&cluster), &[&scratch]);
    cramped.wait_revision(write(&cluster.client(0), "value", 3).await);
    cramped.wait_health(503);
    assert_eq!(cramped.metric("last_success_timestamp_seconds"), 0.0);
    assert_mentions(&archive.fails(&["snapshot"]), &["--scratch-dir"]);
    let mut standby = archive.launch(&endpoints(&cluster), &[]);
    assert_mentions(&cramped.refusal(), &["--scratch-dir", "No space left"]);
    standby.wait_timelines(1);
    standby.stop();
    archive.assert_restores(&History::of(&cluster.client(0)).await, &[]).await;
}
