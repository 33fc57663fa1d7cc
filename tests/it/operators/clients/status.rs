//! Tests that the database sizes, which clients divide by, are never zero.

use etcd::proto::etcdserverpb::StatusRequest;

use crate::support::http;
use crate::support::server::{Kind, Server};
use crate::support::session::Session;

#[tokio::test]
async fn sizes_are_never_zero_in_an_empty_or_restarted_member() {
    let mut server = Server::start(&Kind::Ours);
    for is_restarted in [false, true] {
        if is_restarted {
            server.restart();
        }
        let metrics = http::request(server.address(), "GET", "/metrics").body;
        let metric = |name: &str| -> f64 {
            let value = metrics.lines().find_map(|line| line.strip_prefix(name));
            value.unwrap().trim().parse().unwrap()
        };
        let in_use = metric("etcd_mvcc_db_total_size_in_use_in_bytes");
        assert!(0.0 < in_use && in_use <= metric("etcd_mvcc_db_total_size_in_bytes"), "{in_use}");
        let mut session = Session::connect(&server.url()).await;
        let status = session.maintenance.status(StatusRequest {}).await.unwrap().into_inner();
        assert!(0 < status.db_size_in_use && status.db_size_in_use <= status.db_size, "{status:?}");
    }
}
