//! `Load.Activity`: what a member counts while somebody views it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, TcpStream};

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{
    AuthStatusRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
    Compare, LeaseKeepAliveRequest, TxnRequest, WatchCreateRequest,
};
use etcd::proto::load::{ActivityRequest, ActivityResponse, NamedTraffic, Traffic};
use etcd::proto::v3lockpb::LockRequest;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::support::cluster::production::{APPLICATION, Login};
use crate::support::cluster::requests::{self, grant, put, put_op, refusal, rpc};
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::session::{self, WatchSession, opening};
use crate::support::wait::{LIMIT, comes_true, within};

const REQUEST: ActivityRequest =
    ActivityRequest { interval_ms: 100, limit: 1000, depth: 0, separator: bytes::Bytes::new() };

struct Viewer {
    client: Client,
    stream: Streaming<ActivityResponse>,
}

impl Viewer {
    async fn open(client: &Client, request: ActivityRequest) -> Result<Self, Status> {
        Ok(Self { client: client.clone(), stream: rpc(client.load().activity(request)).await? })
    }

    async fn next(&mut self) -> ActivityResponse {
        within("an activity response", self.stream.message()).await.unwrap().unwrap()
    }

    /// The responses that cover all that has happened so far, and one call of `AuthStatus`.
    async fn so_far(&mut self) -> Responses {
        // It is counted even if an election makes it fail.
        let _ = rpc(self.client.auth().auth_status(AuthStatusRequest {})).await;
        let mut responses = Responses(Vec::new());
        within("the marker to be counted", async {
            while !responses.sum(|response| &response.methods).contains_key("AuthStatus") {
                responses.0.push(self.next().await);
            }
        })
        .await;
        // An interval does not end at the same instant for all threads.
        responses.0.push(self.next().await);
        responses
    }

    /// Reads to the end of the stream, which must be an error.
    async fn end(mut self) -> Status {
        comes_true("the stream to end", async || match self.stream.message().await {
            Ok(response) => response.map_or_else(|| panic!("the stream ended with OK"), |_| None),
            Err(status) => Some(status),
        })
        .await
    }
}

struct Responses(Vec<ActivityResponse>);

impl Responses {
    fn sum(
        &self,
        list: impl Fn(&ActivityResponse) -> &Vec<NamedTraffic>,
    ) -> BTreeMap<String, Traffic> {
        let name = |entry: &NamedTraffic| String::from_utf8(entry.name.to_vec()).unwrap();
        sum(self.0.iter().flat_map(list).map(|entry| (name(entry), entry.traffic)))
    }

    /// By `user/certificate`.
    fn clients(&self) -> BTreeMap<String, Traffic> {
        sum(self.0.iter().flat_map(|response| &response.clients).map(|entry| {
            let client = entry.client.as_ref().unwrap();
            assert!(client.address.parse::<IpAddr>().unwrap().is_loopback());
            (format!("{}/{}", client.user, client.certificate), entry.traffic)
        }))
    }

    fn total(&self, number: impl Fn(&ActivityResponse) -> u64) -> u64 {
        self.0.iter().map(number).sum()
    }
}

fn sum(entries: impl Iterator<Item = (String, Option<Traffic>)>) -> BTreeMap<String, Traffic> {
    let mut sums = BTreeMap::<String, Traffic>::new();
    for (name, traffic) in entries {
        let sum = sums.entry(name).or_default();
        let traffic = traffic.unwrap();
        sum.requests += traffic.requests;
        sum.received_bytes += traffic.received_bytes;
        sum.sent_bytes += traffic.sent_bytes;
        sum.limited += traffic.limited;
    }
    sums
}

fn counts(sums: &BTreeMap<String, Traffic>) -> Vec<(&str, u64)> {
    sums.iter().map(|(name, traffic)| (name.as_str(), traffic.requests)).collect()
}

async fn watch(client: &Client, key: &'static str) -> WatchSession {
    let mut watch = WatchSession::over(client);
    watch.send(opening(WatchCreateRequest { key: key.into(), ..Default::default() })).await;
    assert!(watch.next().await.created);
    watch
}

#[tokio::test]
async fn viewers_get_exact_counts_by_client_method_prefix_and_key() {
    let cluster = Cluster::start(Plan::of(1).with_mutual_tls()).await;
    let client = cluster.client(0);
    let id = cluster.id(0).await;
    put(&client, "/before", "v").await;
    let mut viewer = Viewer::open(&client, REQUEST).await.unwrap();
    let by_colon = ActivityRequest { depth: 1, separator: ":".into(), ..REQUEST };
    let mut other = Viewer::open(&client, by_colon).await.unwrap();
    for _ in 0..3 {
        put(&client, "/r/pods/a:1", "value").await;
    }
    let listed = requests::range(&client, requests::prefix("/r/pods/")).await;
    let txn = TxnRequest {
        compare: vec![Compare { key: "/r/nodes/n".into(), ..Compare::default() }],
        success: vec![put_op("/r/nodes/n", "v"), put_op("/r/nodes/m", "v")],
        failure: Vec::new(),
    };
    let revision = requests::txn(&client, txn).await.header.unwrap().revision;
    let lease = grant(&client, 3600).await;
    rpc(client.lock().lock(LockRequest { name: "/lock".into(), lease })).await.unwrap();

    let seen = viewer.so_far().await;
    let methods = seen.sum(|r| &r.methods);
    let keys = seen.sum(|r| &r.keys);
    assert_eq!(
        counts(&methods),
        [("AuthStatus", 1), ("LeaseGrant", 1), ("Lock", 1), ("Put", 3), ("Range", 1), ("Txn", 1)]
    );
    assert_eq!(counts(&seen.clients()), [("/client", 8)]);
    assert_eq!(seen.total(|response| response.total.unwrap().requests), 8);
    assert_eq!(
        counts(&keys),
        [("/lock", 1), ("/r/nodes/m", 1), ("/r/nodes/n", 1), ("/r/pods/", 1), ("/r/pods/a:1", 3)]
    );
    assert_eq!(counts(&seen.sum(|r| &r.prefixes)), [("/", 1), ("/r/nodes/", 1), ("/r/pods/", 4)]);
    assert_eq!(counts(&other.so_far().await.sum(|r| &r.prefixes)), [("", 3), ("/r/pods/a:", 3)]);
    let put_bytes = session::put_request("/r/pods/a:1", "value").encoded_len() as u64;
    assert_eq!(methods["Put"].received_bytes, 3 * put_bytes);
    // With the five bytes of its frame.
    assert_eq!(keys["/r/pods/"].sent_bytes, listed.encoded_len() as u64 + 5);

    let last = seen.0.last().unwrap();
    assert_eq!((last.name.as_str(), last.leader, last.is_learner), ("m0", id, false));
    assert!(last.header.is_some_and(|header| header.member_id == id && header.revision > revision));
    assert!(last.applied_index > 0 && last.committed_index > 0 && last.elapsed_us >= 100_000);
    assert!(seen.total(|response| response.sync_us) > 0);
    assert_eq!((last.leases, seen.total(|response| response.leases_granted)), (1, 1));
}

#[tokio::test]
async fn a_limit_takes_the_certificate_name_that_is_shown_and_its_hits_are_counted() {
    let cluster = Cluster::start(Plan::of(1).with_mutual_tls()).await;
    let client = cluster.client(0);
    let mut viewer = Viewer::open(&client, REQUEST).await.unwrap();
    let seen = viewer.so_far().await;
    let shown = seen.0.iter().find_map(|response| response.clients.first()?.client.clone());
    let name = shown.unwrap().certificate;
    cluster.etcdctl(0, &["limit", "set", "certificate", &name, "--requests=1", "--log-only"]);
    let mut seen = Responses(Vec::new());
    comes_true("a request over the limit", async || {
        for _ in 0..5 {
            requests::local(&client, requests::one("k")).await;
        }
        seen.0.extend(viewer.so_far().await.0);
        (seen.sum(|response| &response.keys)["k"].limited > 0).then_some(())
    })
    .await;
    let limited = seen.sum(|response| &response.keys)["k"].limited;
    assert_eq!(seen.sum(|response| &response.methods)["Range"].limited, limited);
    assert!(seen.clients()[&format!("/{name}")].limited >= limited);
}

#[tokio::test]
async fn streams_from_before_the_viewer_count_for_their_user() {
    let cluster = Cluster::start(Plan::production().members(1)).await;
    let root = cluster.client(0);
    let app = log_in(&cluster, APPLICATION).await;
    let mut watcher = watch(&app, "k").await;
    let renewal = LeaseKeepAliveRequest { id: grant(&app, 3600).await };
    let (renewals, receiver) = mpsc::channel(4);
    renewals.send(renewal).await.unwrap();
    let mut renewed =
        rpc(app.lease().lease_keep_alive(ReceiverStream::new(receiver))).await.unwrap();
    within("a renewal", renewed.message()).await.unwrap().unwrap();

    let mut viewer = Viewer::open(&root, REQUEST).await.unwrap();
    put(&root, "k", &"v".repeat(10_000)).await;
    let mut sent = watcher.next().await.encoded_len();
    for _ in 0..2 {
        renewals.send(renewal).await.unwrap();
        sent += within("a renewal", renewed.message()).await.unwrap().unwrap().encoded_len();
    }
    let seen = viewer.so_far().await;
    let received_bytes = 2 * renewal.encoded_len() as u64;
    let sent_bytes = sent as u64;
    let expected = Traffic { requests: 2, received_bytes, sent_bytes, limited: 0 };
    assert_eq!(seen.clients()["app/root"], expected);
    assert_eq!(counts(&seen.clients()), [("app/root", 2), ("root/root", 2)]);
    assert!(seen.sum(|response| &response.methods)["Watch"].sent_bytes > 10_000);
    assert_eq!(seen.total(|response| response.leases_renewed), 2);
    assert_eq!(seen.0.last().unwrap().watchers, 1);

    grant(&root, 1).await;
    comes_true("an expiry", async || (viewer.next().await.leases_expired == 1).then_some(())).await;
}

/// A client with a token, and with root's certificate.
async fn log_in(cluster: &Cluster, Login { name, password }: Login) -> Client {
    let user = Some((name.to_owned(), password.to_owned()));
    let options = Options { user, dial_timeout: LIMIT, ..cluster.options() };
    let client = Client::lazy(&options).unwrap();
    assert!(within("a login", client.log_in()).await.unwrap().is_none());
    client
}

#[tokio::test]
async fn a_watcher_that_does_not_read_is_among_the_slowest() {
    let cluster = Cluster::start(Plan::of(1).with_mutual_tls()).await;
    let client = cluster.client(0);
    let narrow = Options { stream_window: 64 << 10, dial_timeout: LIMIT, ..cluster.options() };
    let narrow = Client::lazy(&narrow).unwrap();
    let stalled = watch(&narrow, "large").await;
    let _idle = watch(&client, "other").await;
    let mut viewer = Viewer::open(&client, REQUEST).await.unwrap();
    let value = "v".repeat(1 << 20);
    let response = comes_true("a slow watcher", async || {
        put(&client, "large", &value).await;
        viewer.so_far().await.0.pop().filter(|response| response.slow_watchers > 0)
    })
    .await;
    assert_eq!((response.watchers, response.slow_watchers, response.slowest.len()), (2, 1, 1));
    let slowest = &response.slowest[0];
    assert_eq!((&slowest.key[..], &slowest.range_end[..]), (&b"large"[..], &b""[..]));
    assert_eq!(slowest.client.as_ref().unwrap().certificate, "client");
    assert!(slowest.revisions_behind > 0);
    drop(stalled);
    comes_true("the watcher to be gone", async || {
        let response = viewer.next().await;
        (response.watchers == 1 && response.slowest.is_empty()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_json_gateway_and_version_2_are_counted() {
    let cluster = Cluster::start(Plan::of(1).flags(&["--enable-v2"])).await;
    let address = cluster.members[0].client_address();
    let mut poll = TcpStream::connect(&address).unwrap();
    poll.set_read_timeout(Some(LIMIT)).unwrap();
    poll.write_all(b"GET /v2/keys/dir/k?wait=true HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    let mut lines = BufReader::new(poll).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "HTTP/1.1 200 OK");
    let mut viewer = Viewer::open(&cluster.client(0), REQUEST).await.unwrap();
    assert_eq!(http::post(&address, "/v3/kv/put", &[], r#"{"key":"anNvbg=="}"#).status, 200);
    let created = http::send_form(&address, "PUT", "/v2/keys/dir/k", "value=1");
    assert_eq!(created.status, 201);
    assert!(lines.any(|line| line.contains(r#""action":"set""#)));
    let seen = viewer.so_far().await;
    let methods = seen.sum(|response| &response.methods);
    assert_eq!(counts(&methods), [("AuthStatus", 1), ("Put", 1), ("v2 GET", 0), ("v2 PUT", 1)]);
    assert_eq!(methods["v2 PUT"].sent_bytes, created.body.len() as u64);
    assert!(methods["v2 GET"].sent_bytes > 0);
    assert_eq!(counts(&seen.sum(|r| &r.keys)), [("/_etcd/v2/dir/k", 1), ("json", 1)]);
    assert_eq!(counts(&seen.clients()), [("/", 3)]);
}

#[tokio::test]
async fn bad_requests_and_too_many_viewers_are_refused_and_a_stop_ends_the_rest() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(0);
    let refused = async |request| refusal(Viewer::open(&client, request).await.map(drop));
    for (request, text) in [
        (ActivityRequest { interval_ms: 99, ..REQUEST }, "is 99; use 100 to 60000"),
        (ActivityRequest { interval_ms: u32::MAX, ..REQUEST }, "interval_ms"),
        (ActivityRequest { limit: 1001, ..REQUEST }, "limit"),
        (ActivityRequest { depth: 17, ..REQUEST }, "depth"),
        (ActivityRequest { separator: vec![b'/'; 17].into(), ..REQUEST }, "separator"),
    ] {
        let (code, message) = refused(request).await;
        assert!(code == Code::InvalidArgument && message.contains(text), "{message}");
    }
    let rare = ActivityRequest { interval_ms: 60_000, ..REQUEST };
    let mut viewers = Vec::new();
    for _ in 0..16 {
        viewers.push(Viewer::open(&client, rare.clone()).await.unwrap());
    }
    assert_eq!(refused(REQUEST).await.0, Code::ResourceExhausted);
    viewers.pop();
    let last = comes_true("a free slot", async || Viewer::open(&client, rare.clone()).await.ok());
    let last = last.await;
    cluster.members[0].signal("TERM");
    let status = last.end().await;
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: server stopped")
    );
}

#[tokio::test]
async fn a_stream_ends_when_its_user_loses_the_root_role() {
    let cluster = Cluster::start(Plan::production().members(1)).await;
    let root = cluster.client(0);
    let user =
        AuthUserAddRequest { name: "ops".into(), password: "pw".into(), ..Default::default() };
    rpc(root.auth().user_add(user)).await.unwrap();
    let grant = AuthUserGrantRoleRequest { user: "ops".into(), role: "root".into() };
    rpc(root.auth().user_grant_role(grant)).await.unwrap();
    let ops = log_in(&cluster, Login { name: "ops", password: "pw" }).await;
    let mut viewer = Viewer::open(&ops, REQUEST).await.unwrap();
    viewer.next().await;
    let revoke = AuthUserRevokeRoleRequest { name: "ops".into(), role: "root".into() };
    rpc(root.auth().user_revoke_role(revoke)).await.unwrap();
    assert_eq!(viewer.end().await.code(), Code::PermissionDenied);
    assert_eq!(refusal(Viewer::open(&ops, REQUEST).await.map(drop)).0, Code::PermissionDenied);
}

#[tokio::test]
async fn in_production_each_member_counts_its_own_clients() {
    let cluster = Cluster::start(Plan::production()).await;
    let mut viewers = Vec::new();
    for member in cluster.running() {
        viewers.push(Viewer::open(&cluster.client(member), REQUEST).await.unwrap());
    }
    let mut app = cluster.retrying_client(1).with_timeout(LIMIT);
    for _ in 0..5 {
        let put = |client: Client| async move {
            client.kv().put(session::put_request("/a/b/c", "v")).await
        };
        app.call(put).await.unwrap();
    }
    let mut puts = 0;
    let mut of_app = 0;
    let mut of_prefix = 0;
    for viewer in &mut viewers {
        let seen = viewer.so_far().await;
        let requests = |sums: BTreeMap<String, Traffic>, name: &str| {
            sums.get(name).map_or(0, |traffic| traffic.requests)
        };
        puts += requests(seen.sum(|response| &response.methods), "Put");
        of_prefix += requests(seen.sum(|response| &response.prefixes), "/a/b/");
        of_app += requests(seen.clients(), "app/anonymous");
    }
    // An election makes the client repeat a put, but no member counts one that it only applies.
    assert!((5..15).contains(&puts), "{puts}");
    assert_eq!(of_prefix, puts);
    assert!(of_app >= 5, "{of_app}");
}
