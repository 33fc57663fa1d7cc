//! The proxy's flags and usage errors, its HTTP endpoints, TLS and shutdown.

use etcd::client::{Client, Options};
use etcd::config::Tls;
use etcd::proto::etcdserverpb::RangeRequest;

use crate::support::cluster::address;
use crate::support::http;
use crate::support::pki::Pki;
use crate::support::process::Process;
use crate::support::proxy::{self, Proxy, command};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::{comes_true, within};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_and_health_are_there() {
    for kind in Kind::available() {
        let mut server = Server::start(&kind);
        let metrics = address::reserve();
        let more = format!("--metrics-addr=http://{metrics}");
        let proxy = Proxy::start(server.address(), &[&more, "--enable-pprof"]);
        let get = |address: &str, path| http::request(address, "GET", path);
        for address in [proxy.address.as_str(), &metrics.to_string()] {
            assert!(get(address, "/metrics").body.contains("\netcd_server_has_leader 1"));
            assert!(
                get(address, "/proxy/metrics").body.contains("etcd_grpc_proxy_cache_hits_total 0")
            );
            for path in ["/health", "/proxy/health"] {
                // The proxy gives the cluster one second to respond.
                let healthy = async || Some(get(address, path)).filter(|it| it.status == 200);
                let health = comes_true(path, healthy).await;
                assert_eq!(health.body, "{\"health\":\"true\",\"reason\":\"\"}");
            }
            assert_eq!(get(address, "/version").status, 404);
        }
        assert_eq!(get(&proxy.address, "/debug/pprof/cmdline").status, 200);
        assert_eq!(get(&metrics.to_string(), "/debug/pprof/cmdline").status, 404);
        server.process.kill();
        let health = get(&proxy.address, "/health");
        assert_eq!(health.status, 503);
        assert!(health.body.starts_with("{\"health\":\"false\",\"reason\":\"GET ERROR:"));
        assert_eq!(get(&proxy.address, "/metrics").status, 500);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_speak_tls() {
    let pki = Pki::new();
    let file = |name: &str| pki.file(name).display().to_string();
    let tls = [
        format!("--cert-file={}", file("server.crt")),
        format!("--key-file={}", file("server.key")),
        format!("--trusted-ca-file={}", file("ca.crt")),
    ];
    let [cert, key, ca] = &tls;
    let server = Server::start_with(&Kind::Ours, "https", &[cert, key]);
    let upstream = format!("--cacert={}", file("ca.crt"));
    let proxy = Proxy::start(&server.url(), &[cert, key, ca, &upstream]);
    let options = |certificate: Option<&str>| Options {
        endpoints: vec![format!("https://{}", proxy.address)],
        tls: Some(Tls {
            trusted_ca_file: Some(pki.file("ca.crt")),
            cert_file: certificate.map(|name| pki.file(&format!("{name}.crt"))),
            key_file: certificate.map(|name| pki.file(&format!("{name}.key"))),
            ..Tls::default()
        }),
        ..Options::default()
    };
    let client = within("a connection", Client::connect(&options(Some("client")))).await.unwrap();
    client.kv().put(put_request("a", "b")).await.unwrap();
    let read = client.kv().range(RangeRequest { key: "a".into(), ..Default::default() }).await;
    assert_eq!(read.unwrap().into_inner().count, 1);
    for stranger in [None, Some("unknown")] {
        assert!(within("a refusal", Client::connect(&options(stranger))).await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_tls_creates_a_self_signed_certificate() {
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::start(server.address(), &["--auto-tls"]);
    let options = Options {
        endpoints: vec![format!("https://{}", proxy.address)],
        tls: Some(Tls::default()),
        insecure_skip_verify: true,
        ..Options::default()
    };
    let client = within("a connection", Client::connect(&options)).await.unwrap();
    client.kv().put(put_request("a", "b")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_limited_both_ways_unless_the_limit_is_zero() {
    let server = Server::start(&Kind::Ours);
    for (limit, passes) in [(0, true), (1000, false)] {
        let [send, receive] = ["send", "recv"].map(|way| format!("--max-{way}-bytes={limit}"));
        let proxy =
            Proxy::start(server.address(), &[&send, &receive, "--max-concurrent-streams=0"]);
        let mut kv = proxy.client().await.kv();
        within("a put", kv.put(put_request("small", "v"))).await.unwrap();
        assert_eq!(kv.put(put_request("large", &"v".repeat(2000))).await.is_ok(), passes);
        let read = kv.range(RangeRequest { key: "large".into(), ..Default::default() }).await;
        assert_eq!(read.is_ok(), passes);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_list_becomes_its_endpoints() {
    // The member advertises another server's address, so the data shows which endpoint the proxy
    // uses.
    let addr = address::reserve();
    let [listen, named] =
        ["listen", "advertise"].map(|it| format!("--{it}-client-urls=http://{addr}"));
    let other = Server::start_with(&Kind::Ours, "http", &[&listen, &named]);
    proxy::client(other.address()).await.kv().put(put_request("k", "v")).await.unwrap();
    let listed = Server::start_with(&Kind::Ours, "http", &[&named]);
    let proxy = Proxy::start(listed.address(), &["--endpoints-auto-sync-interval=50ms"]);
    let client = proxy.client().await;
    comes_true("an answer of the listed address", async || {
        let read = client.kv().range(RangeRequest { key: "k".into(), ..Default::default() }).await;
        read.ok().filter(|read| read.get_ref().count == 1)
    })
    .await;
}

#[test]
fn a_certificate_with_a_name_is_not_shown_to_the_cluster() {
    let pki = Pki::new();
    let flags = ["cert", "key"].map(|kind| {
        let end = if kind == "cert" { "crt" } else { "key" };
        format!("--{kind}={}", pki.file(&format!("client.{end}")).display())
    });
    let (mut command, _home) = command(&[&flags[0], &flags[1]]);
    let mut proxy = Process::start(&mut command);
    assert_eq!(proxy.wait_end().code(), Some(1));
    assert!(proxy.output().join("\n").contains("cert has non empty Common Name (client)"));
}

#[test]
fn what_has_no_effect_gets_a_warning() {
    let flags = ["--listen-addr=127.0.0.1:0", "--endpoints=http://127.0.0.1:0", "--cacert=ca.crt"];
    let (mut command, _home) = command(&flags);
    command.args(["--enable-pprof", "false"]).env("ETCD_TRUSTED_CA_FILE", "ca.crt");
    let mut proxy = Process::start(&mut command);
    proxy.wait_line("the proxy to serve", |line| line.contains("started gRPC proxy").then_some(()));
    let log = proxy.output().join("\n");
    for unused in ["--cacert changes", "ETCD_TRUSTED_CA_FILE changes", "not flags change"] {
        assert!(log.contains(&format!("{unused} nothing")), "{log}");
    }
    assert_eq!(log.matches(" nothing").count(), 3, "{log}");
}

#[test]
fn the_memory_limit_sizes_the_proxy() {
    let flags = ["--listen-addr=127.0.0.1:0", "--endpoints=http://127.0.0.1:0"];
    let (mut command, _home) = command(&flags);
    let mut proxy = Process::start(command.arg("--memory-limit=256MiB"));
    proxy.wait_line("the proxy to serve", |line| line.contains("started gRPC proxy").then_some(()));
    assert!(proxy.has_logged("response_cache=12MiB recent_events=24MiB"));
}

/// Reduces output to its flag names with their types and its error lines, without the descriptions.
fn flags_and_errors(text: &str) -> String {
    // This flag was added in etcd 3.6.
    let is_newer = |line: &&str| line.contains("--experimental-enable-grpc-logging");
    let is_ours = |line: &&str| {
        line.contains("--memory-limit") || line.contains("--insecure-allow-any-client")
    };
    let is_error = |line: &&str| {
        line.starts_with("Error") || line.starts_with("invalid") || line.starts_with("unknown")
    };
    let is_flag = |line: &&str| line.trim_start().starts_with('-');
    let lines = text.lines().filter(|line| !is_newer(line) && !is_ours(line));
    let kept = lines.filter(|line| is_error(line) || is_flag(line));
    kept.map(|line| line.trim_start().split("   ").next().unwrap_or_default().to_owned() + "\n")
        .collect()
}

#[test]
#[ignore = "needs real etcd"]
fn flags_and_usage_errors_match_etcd() {
    let dir = reference::patched();
    for words in [
        &[][..],
        &["--help"],
        &["bogus"],
        &["--bogus"],
        &["start", "--help"],
        &["start", "--bogus"],
        &["start", "--listen-addr"],
        &["start", "--resolver-ttl=x"],
        &["start", "--max-concurrent-streams=5000000000"],
        &["start", "--resolver-prefix=p"],
        &["start", "--resolver-ttl=4"],
        &["start", "--tls-min-version=TLS9"],
    ] {
        let response = [Kind::Reference(dir.clone()), Kind::Ours].map(|kind| {
            let mut command = std::process::Command::new(kind.program("etcd"));
            let ended = command.arg("grpc-proxy").args(words).output().unwrap();
            let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap().trim_end().to_owned();
            let [stdout, stderr] =
                [ended.stdout, ended.stderr].map(|it| flags_and_errors(&text(it)));
            (ended.status.code(), stdout, stderr)
        });
        assert_eq!(response[0], response[1], "{words:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_ends_it_at_once_though_clients_watch() {
    let server = Server::start(&Kind::Ours);
    let mut proxy = Proxy::before(&server);
    let client = proxy.client().await;
    let mut watch = WatchSession::over(&client);
    watch
        .send(opening(etcd::proto::etcdserverpb::WatchCreateRequest {
            key: "k".into(),
            ..Default::default()
        }))
        .await;
    assert!(watch.next().await.created);
    proxy.process.signal("TERM");
    let ended = within("the end of the watch", watch.receive()).await.unwrap_err();
    assert_eq!(ended.code(), tonic::Code::Unavailable, "{ended}");
    drop((watch, client));
    assert!(!proxy.process.wait_end().success());
}
