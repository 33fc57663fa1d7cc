//! Tests the alarm and watch metrics of etcd 3.6 and 3.7.

use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{
    AlarmRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
};

use crate::support::http::request;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, opening, put_request};
use crate::support::wait::eventually;

/// The value of a series; zero if it is absent.
pub(super) fn value(server: &Server, series: &str) -> f64 {
    let metrics = request(server.address(), "GET", "/metrics").body;
    let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.map_or(0.0, |value| value.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_alarm_gauge_follows_activation_and_deactivation() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    let series = r#"etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="ab"}"#;
    for (action, expected) in [(1, 1.0), (2, 0.0)] {
        session
            .maintenance
            .alarm(AlarmRequest { action, member_id: 0xab, alarm: 1 })
            .await
            .unwrap();
        eventually("the gauge", || (value(&server, series) == expected).then_some(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_watch_response_has_its_histogram() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    let counts = || {
        [
            "control_stream_duration",
            "watch_stream_duration",
            "watch_stream_duration_per_event",
            "progress_duration",
        ]
        .map(|name| {
            value(&server, &format!("etcd_debugging_server_watch_send_loop_{name}_seconds_count"))
        })
    };
    let mut watch = session.watch();
    watch.send(opening(WatchCreateRequest { key: "k".into(), ..Default::default() })).await;
    assert!(watch.next().await.created);
    assert_eq!(counts(), [1.0, 0.0, 0.0, 0.0]);
    session.kv.put(put_request("k", "v")).await.unwrap();
    assert_eq!(watch.next().await.events.len(), 1);
    assert_eq!(counts(), [1.0, 1.0, 1.0, 0.0]);
    let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
    watch.send(WatchRequest { request_union: Some(progress) }).await;
    assert!(watch.next().await.events.is_empty());
    assert_eq!(counts(), [1.0, 1.0, 1.0, 1.0]);
}
