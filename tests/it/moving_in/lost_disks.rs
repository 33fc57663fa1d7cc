//! Members that come back empty during a move never cost a store of the Go etcd its data.

use super::assert_says;
use super::clusters::{import, plan, set_aside};
use super::exchange::{WAITING, go_cluster, launch_by, refusal, wait_log, write};
use crate::support::cluster::Cluster;
use crate::support::reference;
use crate::support::wait::eventually;

const LISTENING: &str = "now serving peer/client/metrics";
const ELECTED: &str = "elected leader";
const LOST: &str = "has lost data";
const OTHER_HISTORY: &str = "a peer has another history";

/// Member 0 runs alone, on a store of ours that has never had a leader. The key `acknowledged` is
/// only with member 1, which is down, since member 2 has lost its disk.
async fn lagging_member_runs_alone(is_imported: bool) -> Cluster {
    let mut cluster = go_cluster(&reference::patched(), plan()).await;
    write(&mut cluster.retrying_client(0), "before").await;
    cluster.same_everywhere().await;
    cluster.stop(0);
    if is_imported {
        import(&cluster, 0, &set_aside(&cluster, 0));
    }
    cluster.launch(0);
    wait_log(&mut cluster.members[0], &[if is_imported { LISTENING } else { WAITING }]);
    write(&mut cluster.retrying_client(1), "acknowledged").await;
    (1..3).for_each(|member| cluster.kill(member));
    cluster.members[2].wipe();
    if !is_imported {
        // It completes the majority for the conversion, and never gets as far as Raft.
        launch_by(&mut cluster, 1, &["env", "FAIL_STALL=exchange:1"]);
        wait_log(&mut cluster.members[0], &[LISTENING]);
        cluster.kill(1);
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_converted_or_imported_store_refuses_an_empty_member_that_has_served() {
    for is_imported in [false, true] {
        let mut cluster = lagging_member_runs_alone(is_imported).await;
        for (state, words) in [("new", "has already been bootstrapped"), ("existing", LOST)] {
            cluster.launch_with(2, &[&format!("--initial-cluster-state={state}")]);
            assert_says(&refusal(&mut cluster.members[2]), words);
            // The next start must not find the mark of this one.
            cluster.members[2].wipe();
        }
        assert!(!cluster.members[0].has_logged(ELECTED));

        cluster.kill(0);
        cluster.launch(2);
        wait_log(&mut cluster.members[2], &[LISTENING]);
        cluster.launch(0);
        assert_says(&refusal(&mut cluster.members[2]), LOST);
        assert!(!cluster.members[0].has_logged(ELECTED));

        if is_imported {
            import(&cluster, 1, &set_aside(&cluster, 1));
        }
        cluster.restart(1).await;
        cluster.wait_ready(0).await;
        for member in 0..2 {
            assert!(cluster.has_key(member, "acknowledged").await, "imported: {is_imported}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_converted_member_stays_apart_from_two_that_began_empty() {
    for flag in ["--auto-rejoin=false", "--auto-rejoin"] {
        let mut cluster = go_cluster(&reference::patched(), plan()).await;
        write(&mut cluster.retrying_client(2), "old").await;
        cluster.same_everywhere().await;
        (0..3).for_each(|member| cluster.kill(member));
        for member in 0..2 {
            cluster.members[member].wipe();
            cluster.launch_with(member, &[flag]);
        }
        for member in 0..2 {
            cluster.wait_ready(member).await;
        }
        let mut client = cluster.retrying_client(0);
        write(&mut client, "before").await;

        cluster.launch_with(2, &[flag]);
        wait_log(&mut cluster.members[2], &[OTHER_HISTORY]);
        eventually("one of the two to meet the third", || {
            cluster.members[..2].iter().find(|member| member.has_logged(OTHER_HISTORY))
        });
        write(&mut client, "after").await;
        for member in 0..2 {
            for (key, is_there) in [("before", true), ("after", true), ("old", false)] {
                assert_eq!(cluster.has_key(member, key).await, is_there, "{key} with {flag}");
            }
        }
        assert!(!cluster.members.iter().any(|member| member.has_logged(LOST)), "{flag}");
        let third = &mut cluster.members[2];
        assert!(!third.process.as_mut().unwrap().has_ended(), "{flag}");
        assert!(!third.has_logged(ELECTED), "{flag}");
        let kept = third.data().join("set-aside").read_dir().unwrap().count();
        assert_eq!(kept, 1, "only the files of the Go etcd are set aside, with {flag}");

        cluster.kill(2);
        cluster.launch_with(2, &[flag, "--force-new-cluster"]);
        cluster.wait_ready(2).await;
        assert!(cluster.has_key(2, "old").await, "{flag}");
        assert!(!cluster.has_key(2, "before").await, "{flag}");
    }
}
