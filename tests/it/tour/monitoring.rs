//! Probes and Prometheus read a member's state over HTTP.

use crate::support::command::succeeds;
use crate::support::http::request;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

#[test]
fn a_serving_member_passes_its_probes_and_counts_its_writes() {
    let server = Server::start(&Kind::Ours);
    for path in ["/livez", "/readyz", "/health"] {
        eventually(path, || (request(server.address(), "GET", path).status == 200).then_some(()));
    }
    assert_eq!(server.metric("etcd_server_has_leader"), 1.0);

    assert_eq!(server.metric("etcd_mvcc_put_total"), 0.0);
    succeeds(&mut server.etcdctl("put colour blue"));
    eventually("the put to be counted", || {
        (server.metric("etcd_mvcc_put_total") == 1.0).then_some(())
    });
}
