use std::sync::Arc;

use bytes::Bytes;

use super::sketch::KEPT;
use super::{Activity, ClientNames, Grouping, MAX_VIEWERS, Operation, Viewer};
use etcd_base::types::method::Method;
use etcd_proto::load::{NamedTraffic, Traffic};

const REQUEST: Traffic = Traffic { requests: 1, received_bytes: 60, sent_bytes: 30, limited: 0 };

fn grouping(depth: usize, separator: &'static str) -> Grouping {
    Grouping { depth, separator: Bytes::from(separator) }
}

fn viewed() -> (Arc<Activity>, Viewer) {
    let activity = Arc::new(Activity::default());
    let viewer = activity.view(grouping(1, "/")).unwrap();
    (activity, viewer)
}

fn count(activity: &Activity, user: &str, keys: &[&str], traffic: Traffic) {
    let client = ClientNames::new(Some(user), None);
    let txn = Operation::grpc(Method::Txn);
    activity.count(client, txn, traffic, Some(|| keys.iter().map(|key| key.as_bytes()).collect()));
}

fn requests(list: &[NamedTraffic]) -> Vec<(&str, u64)> {
    list.iter()
        .map(|entry| (std::str::from_utf8(&entry.name).unwrap(), entry.traffic.unwrap().requests))
        .collect()
}

#[test]
fn keys_are_grouped_by_whole_levels() {
    for (key, depth, separator, prefix) in [
        ("/registry/pods/default/a", 2, "/", "/registry/pods/"),
        ("/registry/pods/", 2, "/", "/registry/pods/"),
        ("/registry/health", 2, "/", "/registry/"),
        ("a/b/c/d", 2, "/", "a/b/"),
        ("/a", 2, "/", "/"),
        ("a", 2, "/", ""),
        ("", 2, "/", ""),
        ("a:b::c::d", 1, "::", "a:b::"),
    ] {
        assert_eq!(grouping(depth, separator).prefix(key.as_bytes()), prefix.as_bytes(), "{key}");
    }
}

#[test]
fn each_viewer_gets_what_came_since_its_last_response() {
    let (activity, first) = viewed();
    count(&activity, "u", &["/a/b/1"], REQUEST);
    let second = activity.view(grouping(2, "/")).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| count(&activity, "u", &["/a/b/1"], REQUEST));
        }
    });
    let response = first.take(10);
    assert_eq!(requests(&response.prefixes), [("/a/", 4)]);
    assert_eq!(requests(&response.methods), [("Txn", 4)]);
    count(&activity, "u", &["/a/c/1"], REQUEST);
    let response = second.take(10);
    assert_eq!(requests(&response.prefixes), [("/a/b/", 3), ("/a/c/", 1)]);
    assert_eq!(response.clients.len(), 1);
    assert_eq!(response.clients[0].traffic, response.total);
    assert_eq!(response.total.unwrap().requests, 4);
    assert_eq!(first.take(10).total, Some(REQUEST));
}

#[test]
fn a_transaction_counts_once_for_each_key_and_prefix() {
    let (activity, viewer) = viewed();
    count(&activity, "u", &["/a/1", "/b/1", "/a/1", "/a/2"], REQUEST);
    let response = viewer.take(10);
    let third = Traffic { received_bytes: 20, sent_bytes: 10, ..REQUEST };
    assert_eq!(Vec::from_iter(response.keys.iter().map(|key| key.traffic)), [Some(third); 3]);
    assert_eq!(requests(&response.prefixes), [("/a/", 1), ("/b/", 1)]);
    assert_eq!(response.prefixes[0].traffic.unwrap().received_bytes, 40);
}

#[test]
fn heavy_hitters_are_found_among_a_million_keys_and_clients() {
    let (activity, viewer) = viewed();
    for number in 0..1_000_000 {
        let name = number.to_string();
        count(&activity, &name, &[&name], REQUEST);
        // It comes only when the sketches have long been full.
        if number >= 500_000 && number % 50 == 0 {
            count(&activity, "busy", &["hot"], REQUEST);
        }
    }
    let large = Traffic { sent_bytes: 100 << 20, ..REQUEST };
    count(&activity, "lister", &["list"], large);
    let response = viewer.take(usize::MAX);
    assert_eq!(response.total.unwrap().requests, 1_010_001);
    assert!(response.keys.len() <= 2 * KEPT && response.clients.len() <= 2 * KEPT);
    assert_eq!(response.keys[0].traffic, Some(large));
    let (key, estimate) = requests(&response.keys)[1];
    assert_eq!(key, "hot");
    // More than ten standard deviations of the sample.
    assert!((5_000..15_000).contains(&estimate), "{estimate}");
    let busy = &response.clients[1];
    assert_eq!(busy.client.as_ref().unwrap().user, "busy");
    assert!((9_990..=10_000).contains(&busy.traffic.unwrap().requests), "{busy:?}");
}

#[test]
fn long_names_are_cut_but_counted_apart() {
    let (activity, viewer) = viewed();
    for end in ["a", "b"] {
        let name = "€".repeat(10_000) + end;
        count(&activity, &name, &[&name], REQUEST);
    }
    let response = viewer.take(10);
    let keys = response.keys.iter().map(|key| (key.name.len(), key.truncated));
    assert_eq!(Vec::from_iter(keys), [(512, true); 2]);
    let users = response.clients.iter().map(|entry| entry.client.as_ref().unwrap().user.len());
    assert_eq!(Vec::from_iter(users), [1023; 2]);
}

#[test]
fn counting_lasts_while_any_of_a_bounded_number_of_viewers_does() {
    let activity = Arc::new(Activity::default());
    let view = || activity.view(grouping(1, "/"));
    assert!(!activity.is_viewed());
    let mut viewers: Vec<Viewer> = (0..MAX_VIEWERS).map(|_| view().unwrap()).collect();
    assert!(view().is_none());
    viewers.truncate(1);
    assert!(activity.is_viewed());
    count(&activity, "u", &["k"], REQUEST);
    viewers.clear();
    assert!(!activity.is_viewed());
    assert_eq!(view().unwrap().take(10).total, Some(Traffic::default()));
}
