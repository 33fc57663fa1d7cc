//! Compares the default level's versions, status fields and downgrade requests with etcd 3.7's.

use etcd::proto::etcdserverpb::downgrade_request::DowngradeAction::{Cancel, Validate};
use etcd::proto::etcdserverpb::{DowngradeRequest, SnapshotRequest, StatusRequest};

use crate::compat::{Kind, Server, Session, assert_same};
use crate::support::http::request;
use crate::support::reference;
use crate::support::wait::within;

async fn play(server: Server) -> Vec<String> {
    let version = request(server.address(), "GET", "/version").body;
    let mut session = Session::connect(&server.url()).await;
    session.note(version);
    let status = session.maintenance.status(StatusRequest {}).await.unwrap().into_inner();
    let version = status.version;
    let storage = status.storage_version;
    session
        .note(format!("{version} {storage} {} {:?}", status.db_size_quota, status.downgrade_info));
    let mut snapshot = session.maintenance.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
    session.note(within("a blob", snapshot.message()).await.unwrap().unwrap().version);
    let targets = ["3.8", "3.7", "3.6", "3.6.4", "3.5", "3.4", "three"];
    for (action, target) in
        targets.map(|target| (Validate, target)).into_iter().chain([(Cancel, "")])
    {
        let request = DowngradeRequest { action: action.into(), version: target.to_owned() };
        let result = session.maintenance.downgrade(request).await;
        let result = result.map(|response| response.into_inner().version);
        let result = result.map_err(|status| (status.code(), status.message().to_owned()));
        session.note(format!("{action:?} {target}: {result:?}"));
    }
    session.into_record()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn versions_and_downgrade_targets_match_etcd_3_7() {
    let expected = play(Server::start(&Kind::Reference(reference::newest()))).await;
    let ours = Server::start_with(&Kind::Ours, "http", &["--emulated-version=3.7"]);
    assert_same(&expected, &play(ours).await);
}
