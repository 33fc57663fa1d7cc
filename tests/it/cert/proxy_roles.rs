//! The roles of a proxy's clients. Most members here listen in plaintext, so only the proxy can refuse.

use etcd::client::Client;
use etcd::proto::etcdserverpb::RangeRequest;
use etcd::types::certificate::CertificateRole::{self, Application, Monitor};
use etcd::types::method::Method;
use http::StatusCode;
use prost::Message;

use crate::cert::CertDir;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::cert::permissions::{
    check_alarms, check_pages, denial, json_path, least_role, request_of, status,
};
use crate::cert::revocation::{ctl, sees};
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::command::{CommandOutput, etcdctl, succeeds};
use crate::support::process::Process;
use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

/// Each client with the role that it has behind a proxy.
const CLIENTS: [(&str, CertificateRole); 4] =
    [("prometheus", Monitor), ("shop", Application), ("ops", Application), ("admin", Application)];

/// The certificates of [`CLIENTS`], and the flags with which a proxy requires them.
fn certificates() -> (CertDir, [String; 3]) {
    let certs = CertDir::new();
    certs.run(&["init", "--san", &address::host().to_string()]).good();
    for (name, role) in
        [("ops", "administrator"), ("shop", "application"), ("prometheus", "monitor")]
    {
        certs.run(&["issue", "client", name, "--role", role]).good();
    }
    let flags = [("cert", "server.crt"), ("key", "server.key"), ("trusted-ca", "client-ca.crt")]
        .map(|(flag, name)| format!("--{flag}-file={}", certs.path(name).display()));
    (certs, flags)
}

fn client(certs: &CertDir, address: &str, name: &str) -> Client {
    Client::lazy(&certs.client(vec![format!("https://{address}")], name)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_grpc_proxy_decides_every_method_by_the_role() {
    let (certs, flags) = certificates();
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    // An observer gets its first response only if the election has a leader.
    succeeds(&mut server.etcdctl("put k/1 leader"));
    let proxy = Proxy::start(&server.url(), &flags.each_ref().map(String::as_str));
    let client = |name| client(&certs, &proxy.address, name);
    for (name, role) in CLIENTS {
        let client = client(name);
        for &method in Method::ALL {
            let denial = denial(&client, method, &request_of(method).0).await;
            assert_eq!(
                denial.is_some(),
                role < least_role(method),
                "{method:?} {name}: {denial:?}"
            );
        }
        check_alarms(&client, role).await;
        assert_eq!(status(&client, "GET", "/proxy/metrics", "").await, StatusCode::OK);
    }
    let refusal = denial(&client("ops"), Method::MemberRemove, &[]).await.unwrap();
    assert!(refusal.contains("does not pass through a proxy"), "{refusal}");
    let words = ["endpoint", "health", "--command-timeout=1m"];
    CommandOutput::run(&mut ctl(&Kind::Ours, &certs, &proxy.address, "prometheus", &words)).good();

    let cached = RangeRequest { key: "k/1".into(), serializable: true, ..RangeRequest::default() };
    let [shop, monitor] = ["shop", "prometheus"].map(client);
    for _ in 0..3 {
        shop.kv().range(cached.clone()).await.unwrap();
        assert!(denial(&monitor, Method::Range, &cached.encode_to_vec()).await.is_some());
    }

    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        succeeds(&mut server.etcdctl(line));
    }
    let as_root = |name| {
        let words = ["role", "add", name, "--user=root:secret", "--command-timeout=1m"];
        CommandOutput::run(&mut ctl(&Kind::Ours, &certs, &proxy.address, name, &words))
    };
    as_root("shop").good();
    let refused = as_root("prometheus");
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    assert!(refused.stderr.contains("has the role monitor"), "{}", refused.stderr);
    for &method in Method::ALL.iter().filter(|method| least_role(**method) > Monitor) {
        let message = request_of(method).0;
        let of_monitor = denial(&monitor, method, &message).await.unwrap();
        assert!(of_monitor.contains("permission denied"), "{method:?}: {of_monitor}");
        if least_role(method) > Application {
            let of_shop = denial(&shop, method, &message).await.unwrap_or_default();
            assert!(!of_shop.contains("the certificate"), "{method:?}: {of_shop}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_in_proxy_mode_decides_json_and_v2_by_the_role() {
    let (certs, flags) = certificates();
    let cluster = Cluster::start(Plan::of(1).flags(&["--enable-v2"])).await;
    succeeds(&mut etcdctl(&cluster.members[0].client_url(), "put k/1 leader"));
    let at = address::reserve();
    let mut command = certs.home.program("etcd");
    command.args(["--proxy=on", "--listen-client-urls", &url(at)]).args(flags);
    let mut proxy = Process::start(command.args(["--initial-cluster", &cluster.entries([0])]));
    proxy.wait_line("the proxy", |line| line.contains("ready to serve").then_some(()));
    for (name, role) in CLIENTS {
        let client = client(&certs, &at.to_string(), name);
        let is_denied = async |path: &str, body| {
            status(&client, "POST", path, body).await == StatusCode::FORBIDDEN
        };
        for &method in Method::ALL {
            let Some(path) = json_path(method) else { continue };
            let denied = is_denied(&path, request_of(method).1).await;
            assert_eq!(denied, role < least_role(method), "{path} as {name}");
        }
        let alarm = "/v3/maintenance/alarm";
        assert!(is_denied(alarm, r#"{"action":"ACTIVATE"}"#).await, "{name}");
        assert_eq!(is_denied(alarm, r#"{"action":"DEACTIVATE"}"#).await, role == Monitor, "{name}");
        check_pages(&client, role).await;
    }
}

#[test]
fn a_machine_whose_member_has_left_loses_the_proxy_too() {
    let first = Machine::first();
    let mut second = Machine::new("m2");
    second.enter("cert join", &first.token("m2", &[])).good();
    second.start();
    let id = second.id_in(&first.wait_for_voters(2));
    first.etcd("cert issue client proxy --no-common-name").good();
    let flags = first.certs.client_flags("proxy");
    let proxy = Proxy::start(&url(first.at.0), &flags.each_ref().map(String::as_str));
    let of = |machine: &Machine, words: &[&str]| {
        ctl(&Kind::Ours, &machine.certs, &proxy.address, "admin", words)
    };
    let mut watcher = Process::start(&mut of(&second, &["--dial-timeout=1m", "watch", "k"]));
    sees(&first.certs, &proxy.address, &watcher, "before");

    let remove = format!("member remove {id}");
    eventually("the removal", || (first.as_admin(&remove).code == Some(0)).then_some(()));
    let reason = "belongs to a machine whose member is not in the cluster";
    watcher.wait_line("the end of the watch", |line| line.contains(reason).then_some(()));
    let read = ["get", "k", "--consistency=s", "--command-timeout=1m"];
    CommandOutput::run(&mut of(&first, &read)).good();
    assert_refused(&CommandOutput::run(&mut of(&second, &read)), reason);
}
