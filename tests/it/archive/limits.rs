//! Limits in an archive.

use etcd::proto::load::subject::Kind;
use etcd::proto::load::{Limit, LimitListRequest};

use super::harness::{Archive, endpoints, single, write};
use crate::support::cluster::requests::rpc;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_has_the_limits_of_its_revision() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let limit = |line: &str| cluster.etcdctl(0, &line.split(' ').collect::<Vec<_>>());
    limit("limit set prefix /first/ --quota=100");
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    let first = write(&client, "first", 1).await;
    agent.wait_revision(write(&client, "between", 1).await);
    limit("limit set prefix /second/ --quota=100");
    limit("limit delete prefix /first/");
    archive.wait_polled(&client).await;
    let second = write(&client, "second", 1).await;
    agent.wait_revision(second);
    agent.stop();
    assert_eq!(archive.objects("/snapshots/").len(), 1);

    for (revision, prefix) in [(first, "/first/"), (second, "/second/")] {
        let restored = archive.restore(&[&format!("--to-revision={revision}")]).await;
        let listed = rpc(restored.client.load().limit_list(LimitListRequest {})).await.unwrap();
        let kind = |limit: Option<Limit>| limit?.subject?.kind;
        let kinds: Vec<_> = listed.limits.into_iter().map(|status| kind(status.limit)).collect();
        assert_eq!(kinds, [Some(Kind::Prefix(prefix.into()))]);
    }
}
