//! Tests of maintenance jobs on a single in-process member.

use tempfile::TempDir;

use super::{publish, raise_no_space};
use etcd_consensus::Settings;
use etcd_consensus::testing::{Running, put};
use etcd_proto::etcdserverpb::{AlarmType, DeleteRangeRequest};
use etcd_proto::internal::request::Op;

async fn propose(running: &Running, op: Op) {
    let outcome = running.node.proposer().propose(op).await.unwrap();
    assert!(outcome.result.is_ok(), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_for_lack_of_space_raises_the_alarm_once() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let entries = running.node.status().applied;
    let refused = async || {
        raise_no_space(&running.reader, &running.node.proposer(), running.node.id()).await;
    };
    refused().await;
    let raised = running.reader.alarms().list(AlarmType::Nospace);
    assert_eq!(raised[0].member_id, running.node.id().0);
    refused().await;
    let nothing = DeleteRangeRequest { key: "k".into(), ..Default::default() };
    propose(&running, Op::DeleteRange(nothing)).await;
    assert!(running.node.status().applied <= entries + 2, "the alarm was raised again");
    running.stop().await;
}

async fn decide(running: &Running) {
    let Running { node, reader, supervisor, .. } = running;
    let leadership = node.leadership();
    publish::cluster_version(node.proposer(), reader.clone(), leadership, supervisor)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_publishes_itself_and_the_cluster_version() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let proposer = running.node.proposer();
    let id = running.node.id();
    let urls = ["http://localhost:2379".to_owned()];
    publish::attributes(&proposer, &running.node.linear(), &running.reader, id, "default", &urls)
        .await
        .unwrap();
    decide(&running).await;
    let members = running.reader.members();
    assert_eq!(members.get(id).map(|one| one.name.as_str()), Some("default"));
    assert_eq!(members.cluster_version(), Some("3.5.0"));
    let applied = running.node.status().applied;
    decide(&running).await;
    assert_eq!(running.node.status().applied, applied, "decided once");
    let _ = proposer.propose(put("k", "v")).await.unwrap();
    running.stop().await;
}
