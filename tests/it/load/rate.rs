//! Rate limits, and `etcdctl limit`.
//!
//! Most tests first put their client into a debt of many minutes, so that no result depends on the
//! speed of the machine. The arithmetic of the buckets is tested beside them.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{
    LeaseKeepAliveRequest, RangeRequest, StatusRequest, WatchCreateRequest,
};
use etcd::proto::health::HealthCheckRequest;
use etcd::proto::load::{Limit, LimitSetRequest, Subject, subject};
use futures::future::join_all;
use futures::stream;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::support::cluster::production::APPLICATION;
use crate::support::cluster::requests::{self, rpc};
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::pki::{Pki, valid};
use crate::support::server::{Kind, Server};
use crate::support::session::{self, WatchSession};
use crate::support::wait::{LIMIT, comes_true, eventually, within};
use crate::support::{http, reference};

const REFUSAL: &str = "etcdserver: rate limit exceeded for certificate client; \
                       the request was not executed, try again";
/// A rate at which [`large`] takes more than half an hour.
const TRICKLE: &str = "--bytes=100";

fn large() -> String {
    "x".repeat(200_000)
}

/// A member without authentication. Limits are set on the certificate `client`, never on `other`.
struct Member {
    pki: Pki,
    server: Server,
    metrics: String,
}

impl Member {
    fn start() -> Self {
        let pki = Pki::new();
        let metrics = address::reserve().to_string();
        pki.issue("other", etcd::certs::Purpose::Client, &[], valid());
        let mut flags = pki.server_flags();
        flags.push(format!("--listen-metrics-urls=http://{metrics}"));
        let flags = flags.iter().map(String::as_str);
        let flags: Vec<_> = flags.chain(["--enable-v2", "--audit-log-output=audit.log"]).collect();
        Self { server: Server::start_with(&Kind::Ours, "https", &flags), pki, metrics }
    }

    fn options(&self, name: &str) -> Options {
        let tls = Some(self.pki.client("ca.crt", Some(name)));
        Options {
            endpoints: vec![self.server.url()],
            tls,
            dial_timeout: LIMIT,
            ..Options::default()
        }
    }

    fn client(&self, name: &str) -> Client {
        Client::lazy(&self.options(name)).unwrap()
    }

    /// Runs an `etcdctl` with the certificate `client`.
    fn etcdctl(&self, kind: &Kind, words: &[&str]) -> Output {
        let mut command = kind.etcdctl(&self.server.url());
        command.args(self.pki.client_flags("client")).args(words).output().unwrap()
    }

    fn limit(&self, flags: &[&str]) {
        let words = [&["limit", "set", "certificate", "client"], flags].concat();
        printed(self.etcdctl(&Kind::Ours, &words));
    }

    fn lift(&self) {
        printed(self.etcdctl(&Kind::Ours, &["limit", "delete", "certificate", "client"]));
    }

    /// The HTTP status and the body of a response to the certificate `client`.
    fn curl(&self, path: &str, words: &[&str]) -> (u16, String) {
        let mut curl = Command::new("curl");
        curl.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        curl.args(["-sS", "-m", "60", "-w", "%{http_code}"]).args(self.pki.client_flags("client"));
        let text = printed(curl.args(words).arg(self.server.url() + path).output().unwrap());
        let (body, status) = text.split_at(text.len() - 3);
        (status.parse().unwrap(), body.to_owned())
    }

    /// The value of the first series whose line has all these parts.
    fn metric(&self, parts: &[&str]) -> Option<u64> {
        let page = http::request(&self.metrics, "GET", "/metrics").body;
        let line = page.lines().find(|line| parts.iter().all(|part| line.contains(part)))?;
        line.rsplit_once(' ')?.1.parse().ok()
    }

    fn exceeded(&self, action: &str) -> Option<u64> {
        let action = format!("action=\"{action}\"");
        self.metric(&["etcd_rs_limit_rate_exceeded_total{", "name=\"client\"", &action])
    }

    async fn until_counted(&self, action: &str, count: u64) {
        comes_true(action, async || (self.exceeded(action)? >= count).then_some(())).await;
    }
}

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn complaint(output: Output) -> String {
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn assert_refused<T: std::fmt::Debug>(response: Result<T, Status>) {
    assert_eq!(requests::refusal(response), (Code::Unavailable, REFUSAL.to_owned()));
}

async fn renew(client: Client, id: i64) -> Result<tonic::Response<i64>, Status> {
    let renewals = stream::iter([LeaseKeepAliveRequest { id }]);
    let mut responses = client.lease().lease_keep_alive(renewals).await?.into_inner();
    Ok(tonic::Response::new(responses.message().await?.map_or(0, |response| response.ttl)))
}

async fn watch(client: &Client, prefix: &str) -> WatchSession {
    let RangeRequest { key, range_end, .. } = requests::prefix(prefix);
    let session = WatchSession::over(client);
    let create = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
    session.send(session::opening(create)).await;
    session
}

/// The revisions of the next `count` events.
async fn revisions(session: &mut WatchSession, count: usize) -> Vec<i64> {
    let mut seen = Vec::new();
    while seen.len() < count {
        let response = session.next().await;
        assert!(!response.canceled, "{response:?}");
        seen.extend(response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
    }
    seen
}

#[tokio::test]
async fn a_client_over_its_rate_is_slowed_then_refused_before_execution() {
    let member = Member::start();
    let client = member.client("client");
    let other = member.client("other");
    requests::put(&client, "connected", "before the limit").await;

    let began = Instant::now();
    member.limit(&["--requests=10"]);
    for _ in 0..15 {
        requests::get(&client, "connected").await;
    }
    assert!(began.elapsed() >= Duration::from_millis(499), "five are beyond the burst");

    let began = Instant::now();
    member.limit(&["--requests=1"]);
    let puts =
        (0..200).map(|n| requests::try_put(&client, session::put_request(&format!("k/{n}"), "v")));
    let (passed, refused): (Vec<_>, Vec<_>) =
        join_all(puts).await.into_iter().partition(Result::is_ok);
    let passed = passed.len() as u64;
    let count = refused.len() as u64;
    assert!((1..=1 + began.elapsed().as_secs()).contains(&passed), "{passed}");
    refused.into_iter().for_each(assert_refused);
    assert_eq!(requests::range(&other, requests::prefix("k/")).await.kvs.len() as u64, passed);

    assert_eq!(member.exceeded("refused"), Some(count));
    let handled = ["grpc_server_handled_total{", "\"Unavailable\"", "\"Put\""];
    assert_eq!(member.metric(&handled), Some(count));
    eventually("an audit line for each refusal", || {
        let log = std::fs::read_to_string(member.server.home().join("audit.log")).unwrap();
        (log.matches(REFUSAL).count() as u64 == count).then_some(())
    });
}

#[tokio::test]
async fn renewals_health_and_the_limit_commands_always_get_through() {
    let member = Member::start();
    let client = member.client("client");
    let other = member.client("other");
    let lease = requests::grant(&client, 3600).await;
    for key in ["large", "health", "/service/health"] {
        requests::put(&other, key, &large()).await;
    }
    member.limit(&[TRICKLE]);
    assert_eq!(requests::get(&client, "large").await, Some(large()), "larger than the bucket");

    assert_refused(rpc(client.maintenance().status(StatusRequest {})).await);
    assert_refused(rpc(client.kv().range_stream(requests::one("large"))).await);
    for request in [requests::one("/service/health"), requests::prefix("health")] {
        assert_refused(rpc(client.kv().range(request)).await);
    }
    assert_eq!(rpc(renew(client.clone(), lease)).await.unwrap(), 3600);
    rpc(client.health().check(HealthCheckRequest::default())).await.unwrap();
    assert_eq!(requests::get(&client, "/registry/health").await, None);
    printed(member.etcdctl(&Kind::Ours, &["endpoint", "health"]));
    printed(member.etcdctl(&Kind::Ours, &["member", "list"]));
    // One slow sync fails `/health` for ten seconds. The client's debt outlasts the wait.
    for path in ["/health", "/readyz", "/livez"] {
        eventually(path, || {
            let (status, body) = member.curl(path, &[]);
            assert!(!body.contains("rate limit"), "{path}: {body}");
            (status == 200).then_some(())
        });
    }
    assert_eq!(
        printed(member.etcdctl(&Kind::Ours, &["limit", "list"])),
        "certificate client: 100 B/s\n"
    );

    // Another limit does not forgive the debt, and our client repeats even a write.
    printed(member.etcdctl(&Kind::Ours, &["limit", "set", "user", "someone", "--requests=1"]));
    eventually("a put that is tried several times", || {
        let refusals = member.exceeded("refused").unwrap();
        assert!(complaint(member.etcdctl(&Kind::Ours, &["put", "k", "v"])).contains(REFUSAL));
        (member.exceeded("refused").unwrap() > refusals + 1).then_some(())
    });
    assert_eq!(requests::get(&other, "k").await, None);

    member.lift();
    requests::put(&client, "k", "v").await;
    assert_eq!(member.exceeded("refused"), None, "the series go with their limit");
}

#[tokio::test]
async fn a_limited_watch_is_slowed_and_loses_no_event() {
    let member = Member::start();
    let client = member.client("client");
    let other = member.client("other");
    let mut open = watch(&client, "w/").await;
    assert!(open.next().await.created);

    let began = Instant::now();
    member.limit(&["--bytes=400kB"]);
    for _ in 0..4 {
        let revision = requests::put(&other, "w/a", &large()).await;
        assert_eq!(revisions(&mut open, 1).await, [revision]);
    }
    assert!(began.elapsed() >= Duration::from_millis(499), "the last waits for 200 kB of debt");

    member.limit(&[TRICKLE]);
    let revision = requests::put(&other, "w/a", &large()).await;
    assert_eq!(revisions(&mut open, 1).await, [revision]);
    let slowed = member.exceeded("slowed").unwrap();
    let mut written = Vec::new();
    for _ in 0..20 {
        written.push(requests::put(&other, "w/b", &large()).await);
    }
    member.until_counted("slowed", slowed + 1).await;
    assert!(open.silent_for(Duration::from_millis(100)).await);
    assert_refused(rpc(client.kv().range(requests::one("w/a"))).await);
    let mut new = watch(&client, "w/").await;
    let lift = async {
        member.until_counted("slowed", slowed + 2).await;
        member.lift();
    };
    let (created, ()) = tokio::join!(new.next(), lift);
    assert!(created.created && !created.canceled, "{created:?}");
    assert_eq!(revisions(&mut open, written.len()).await, written);
}

#[tokio::test]
async fn log_only_counts_and_logs_and_holds_nothing_back() {
    let member = Member::start();
    let client = member.client("client");
    let mut open = watch(&client, "w/").await;
    assert!(open.next().await.created);
    let began = Instant::now();
    member.limit(&[TRICKLE, "--requests=1", "--log-only"]);
    for _ in 0..20 {
        let revision = requests::put(&client, "w/a", &large()).await;
        assert_eq!(revisions(&mut open, 1).await, [revision]);
    }
    assert!(member.exceeded("logged").unwrap() >= 19);
    assert_eq!([member.exceeded("slowed"), member.exceeded("refused")], [Some(0); 2]);
    let lines = eventually("a log line", || {
        let mut lines = member.server.process.output();
        lines.retain(|line| line.contains("client exceeds its rate limit"));
        (!lines.is_empty()).then_some(lines)
    });
    assert!(lines.len() as u64 <= 1 + began.elapsed().as_secs() / 10, "{lines:?}");
    let line: Value = serde_json::from_str(&lines[0]).unwrap();
    assert_eq!(
        [&line["kind"], &line["name"], &line["action"]],
        ["certificate", "client", "logged"]
    );
}

#[test]
fn json_and_api_version_2_are_limited() {
    let member = Member::start();
    let value = format!("value={}", "x".repeat(50_000));
    let put = |form: &str| member.curl("/v2/keys/a", &["-X", "PUT", "-d", form]);
    assert_eq!(put(&value).0, 201);
    let range =
        |more: &[&str]| member.curl("/v3/kv/range", &[&["-d", r#"{"key":"YQ=="}"#], more].concat());
    // A response, and the event of a long poll.
    for path in ["/v2/keys/a", "/v2/keys/a?wait=true&waitIndex=1"] {
        member.limit(&["--bytes=11"]);
        assert_eq!(range(&[]).0, 200);
        member.limit(&["--bytes=10"]);
        assert!(member.curl(path, &[]).1.len() > 50_000, "{path}");
        let (status, body) = put("value=refused");
        assert_eq!((status, body.contains(REFUSAL)), (503, true), "{path}: {body}");
    }
    // A request from another origin does not log in by its certificate, but is still its load.
    for headers in [&[][..], &["-H", "Origin: https://elsewhere.test"]] {
        let (status, body) = range(headers);
        let body: Value = serde_json::from_str(&body).unwrap();
        assert_eq!((status, &body["code"], &body["message"]), (503, &json!(14), &json!(REFUSAL)));
    }
    let (status, body) = put("refresh=true&ttl=3600");
    assert_eq!((status, body.contains("refused")), (200, false), "a renewal");
}

#[tokio::test]
async fn in_production_a_user_is_limited_on_each_member_and_root_is_not() {
    let cluster = Cluster::start(Plan::production()).await;
    let root = cluster.client(0);
    let mut app = cluster.retrying_client(0).with_timeout(LIMIT);
    let lease = app.grant(3600).await;
    app.switch_to(0);
    let first = app.attempt(|client| async { Ok(tonic::Response::new(client)) }).await.unwrap();
    let mut open = watch(&first, "k").await;
    assert!(open.next().await.created);
    let user = subject::Kind::User(APPLICATION.name.to_owned());
    for kind in [subject::Kind::Certificate("root".to_owned()), user] {
        let subject = Some(Subject { kind: Some(kind) });
        let limit = Some(Limit { subject, bytes_per_second: 100, ..Limit::default() });
        let set =
            async || rpc(root.load().limit_set(LimitSetRequest { limit: limit.clone() })).await;
        comes_true("a limit", async || set().await.ok()).await;
    }
    let put =
        |client: Client| async move { client.kv().put(session::put_request("k", &large())).await };
    let refusal = comes_true("a refusal", async || {
        app.switch_to(0);
        app.attempt(put).await.err().filter(|status| status.message().contains("rate limit"))
    })
    .await;
    assert_eq!(refusal.code(), Code::Unavailable);
    assert!(refusal.message().contains("exceeded for user app;"), "{refusal}");
    comes_true("a renewal at the same member", async || {
        app.switch_to(0);
        let renewed = app.attempt(|client| renew(client, lease)).await;
        assert!(!format!("{renewed:?}").contains("rate limit"));
        renewed.ok().filter(|ttl| *ttl == 3600)
    })
    .await;
    for _ in 0..2 {
        comes_true("a put as root", async || rpc(put(root.clone())).await.ok()).await;
    }
    let slowed = r#"etcd_rs_limit_rate_exceeded_total{action="slowed",kind="user",name="app"}"#;
    comes_true("a slowed watch", async || (cluster.metric(0, slowed)? > 0.0).then_some(())).await;

    // The read makes the next member apply the limits. Its bucket is still full.
    comes_true("a read", async || requests::try_get(&cluster.client(1), "x").await.ok()).await;
    let local = |client: Client| async move {
        client.kv().range(RangeRequest { serializable: true, ..requests::one("k") }).await
    };
    let mut at_second = async || {
        within("a response or a refusal", async {
            loop {
                app.switch_to(1);
                match app.attempt(local).await {
                    Err(status) if !status.message().contains("rate limit") => {}
                    response => return response,
                }
            }
        })
        .await
    };
    assert_eq!(at_second().await.unwrap().kvs.len(), 1);
    at_second().await.unwrap_err();
}

#[test]
fn limits_are_set_listed_and_deleted() {
    let server = Server::start(&Kind::Ours);
    let run = |line: &str| server.etcdctl(line).output().unwrap();
    assert_eq!(printed(run("limit list")), "");
    printed(run("put /a/k 123456"));
    assert_eq!(
        printed(run("limit set user alice --requests 100 --bytes 1.5GiB --log-only")),
        "Limit set for user alice: 100 requests/s, 1536 MiB/s, log only\n"
    );
    printed(run("limit set prefix /a/ --quota 100"));
    printed(run("limit set certificate a\u{1b}[2J --bytes 10MB"));
    let list = printed(run("limit list"));
    assert!(list.contains("prefix /a/: quota 100 B, used 10 B (10%), history 0 B\n"), "{list}");
    let table = printed(run("limit list -w table"));
    assert!(table.contains("REQUESTS/S") && table.contains(" 10 MB |"), "{table}");
    assert!(!(list + &table).contains('\u{1b}'));
    let list: Value = serde_json::from_str(&printed(run("limit list -w json"))).unwrap();
    let quota = json!({"prefix": "L2Ev", "quota_bytes": 100, "used_bytes": 10, "history_bytes": 0, "log_only": false});
    assert!(list["limits"].as_array().unwrap().contains(&quota), "{list}");
    assert_eq!(printed(run("limit delete user alice")), "Limit deleted for user alice\n");

    for (line, error) in [
        ("limit delete user alice", "user alice has no limit"),
        ("limit set --user alice --requests 1", "needs two arguments"),
        ("limit set address ::1 --requests 1", "needs two arguments"),
        ("limit set user alice", "needs --requests, --bytes or both"),
        ("limit set user alice --requests 1 --quota 1", "--quota applies only to prefixes"),
        ("limit set prefix /a/ --quota 1 --bytes 1", "--requests and --bytes apply only to users"),
        ("limit set user alice --requests 0", "--requests must be at least 1"),
        ("limit set user alice --bytes 0MB", "--bytes must be at least 1"),
        ("limit set prefix /a/ --quota lots", "--quota: \"lots\" is not a size"),
        ("limit set user root --requests 1", "root"),
        ("limit set user alice --requests 1 -w fields", "fields not supported"),
    ] {
        let complaint = complaint(run(line));
        assert!(complaint.contains(error), "{line}: {complaint}");
    }
    assert_eq!(printed(run("limit list")).lines().count(), 2);
}

#[tokio::test]
#[ignore = "needs real etcd"]
async fn the_go_client_retries_a_refused_read_and_a_go_etcd_has_no_limits() {
    let go = Kind::Reference(reference::folder());
    let member = Member::start();
    member.limit(&[TRICKLE]);
    requests::put(&member.client("client"), "large", &large()).await;
    assert!(complaint(member.etcdctl(&go, &["put", "k", "v"])).contains(REFUSAL));
    assert_eq!(member.exceeded("refused"), Some(1), "it repeats no write");
    assert!(complaint(member.etcdctl(&go, &["get", "k"])).contains(REFUSAL));
    assert!(member.exceeded("refused").unwrap() > 2);
    printed(member.etcdctl(&go, &["endpoint", "health"]));

    let complaint = complaint(Server::start(&go).etcdctl("limit list").output().unwrap());
    assert!(
        complaint.contains("this server does not support limits: it is a Go etcd"),
        "{complaint}"
    );
}
