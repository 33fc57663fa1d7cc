//! As pods of a StatefulSet, the members make their certificates and form a cluster by themselves.
//! Kubernetes is a mock here.

use crate::support::statefulset::set::StatefulSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pods_form_a_cluster_that_outlasts_a_deleted_pod() {
    let mut set = StatefulSet::install(3).await;
    let members = set.voters(3).await;
    set.write(0, "key").await;

    set.delete([2]).await;
    set.create([2]);
    assert_eq!(set.voters(3).await, members);
    set.hold(3, &["key"]).await;
}
