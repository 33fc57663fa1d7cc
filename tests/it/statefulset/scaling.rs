//! Changes of `replicas`.

use crate::support::statefulset::set::StatefulSet;
use crate::support::writer::Writer;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn members_follow_the_replicas_up_and_down_also_on_old_volumes_and_with_a_dead_pod() {
    let mut set = StatefulSet::install(3).await;
    let mut writer = Writer::default();
    let client = set.client(0);
    let scaling = async {
        set.scale(5).await;
        let first = set.voters(5).await;
        set.scale(3).await;
        assert_eq!(set.voters(3).await, first[..3]);

        // The volumes of pods 3 and 4 hold the stores of removed members.
        set.scale(5).await;
        let second = set.voters(5).await;
        assert_eq!(second[..3], first[..3]);
        assert!(second[3..].iter().all(|id| !first.contains(id)), "{first:x?} {second:x?}");

        set.kill([4]);
        set.api.state().replicas = 3;
        set.delete([3]).await;
        assert_eq!(set.voters(3).await, first[..3]);
    };
    writer.during(client, scaling).await;
    writer.lost_nothing(&set, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn zero_replicas_keep_the_members_and_one_replica_keeps_the_data() {
    let mut set = StatefulSet::install(3).await;
    let ids = set.voters(3).await;
    set.write(2, "kept").await;
    set.api.state().replicas = 0;
    for ordinal in 0..3 {
        set.polls(ordinal, 1).await;
    }
    set.delete(0..3).await;
    set.scale(3).await;
    assert_eq!(set.voters(3).await, ids);

    set.scale(1).await;
    assert_eq!(set.voters(1).await, ids[..1]);
    set.delete([0]).await;
    set.create([0]);
    set.write(0, "alone").await;
    set.hold(1, &["kept", "alone"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_surplus_pod_that_waits_for_its_removal_lets_no_needed_voter_stop() {
    let mut set = StatefulSet::install(3).await;
    set.kill([0]);
    // With pod 0 down, the two that stay would have no quorum.
    set.write(2, "before").await;
    set.api.state().replicas = 2;
    set.kubelet.terminate(2);
    set.logs(2, &["keep serving until it can stop safely", "cannot remove the member at"]).await;
    set.kubelet.terminate(1);
    set.logs(1, &["keep serving until it can stop safely", "no quorum without this member"]).await;
}
