//! `etcdctl du` and `ls`, `etcdutl du`, and who may call the `Load` service.

use std::io::Read;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{CompactionRequest, PutRequest, TxnRequest};
use etcd::proto::load::{
    ActivityRequest, LimitDeleteRequest, LimitListRequest, LimitSetRequest, ListRequest,
    UsageRequest,
};
use serde_json::{Value, json};
use tonic::Code;

use crate::audit;
use crate::support::cluster::requests::{self, put, put_op, refusal};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{etcdctl, stdout_of};
use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::wait::{LIMIT, comes_true, within};
use crate::support::{reference, session};

const DEFINITIONS: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/";

fn etcdutl(server: &Server, words: &str) -> Command {
    let mut command = Kind::Ours.command("etcdutl");
    command.current_dir(server.home()).args(words.split(' '));
    command
}

fn error(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert!(!output.status.success() && output.stdout.is_empty(), "{command:?}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Runs `etcdctl` in the server's directory.
fn run(server: &Server, words: &str) -> String {
    stdout_of(etcdctl(server.address(), words).current_dir(server.home()))
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

async fn connect(address: &str, user: Option<&str>) -> Client {
    let user = user.map(|name| (name.to_owned(), "secret".to_owned()));
    let endpoints = vec![address.to_owned()];
    let options = Options { endpoints, user, dial_timeout: LIMIT, ..Options::default() };
    within("a connection", Client::connect(&options)).await.unwrap()
}

/// Keys as Kubernetes has them, with history, deletions and a compaction.
async fn write_kubernetes_keys(server: &Server) {
    let client = connect(server.address(), None).await;
    put(&client, "/registry/pods/default/gone", "compacted").await;
    requests::delete(&client, "/registry/pods/default/gone").await;
    put(&client, "compact_rev_key", "1").await;
    let revision = put(&client, "compact_rev_key", "2").await;
    let compaction = CompactionRequest { revision, physical: true };
    requests::rpc(client.kv().compact(compaction)).await.unwrap();
    put(&client, &format!("{DEFINITIONS}a"), &"d".repeat(9000)).await;
    for namespace in 0..30 {
        put(&client, &format!("/registry/pods/n{namespace:02}/a"), &"p".repeat(100)).await;
    }
    for value in ["1", "22", "333"] {
        put(&client, "/registry/leases/a", value).await;
    }
    put(&client, "/registry/events/a", "event").await;
    requests::delete(&client, "/registry/events/a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn du_shows_the_largest_resource_type_and_counts_history() {
    let server = Server::start(&Kind::Ours);
    write_kubernetes_keys(&server).await;
    let text = run(&server, "du");
    let names: Vec<&str> = text.lines().filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(names[2..5], ["/registry/", DEFINITIONS, "/registry/pods/"], "{text}");
    assert!(text.contains("(the rest, with 20 prefixes)"), "{text}");
    assert!(text.contains("/registry/events/a (deleted)"), "{text}");

    let space = |prefix: &str| {
        let root = &parsed(&run(&server, &format!("du {prefix} -w json")))["root"];
        ["keys", "live_bytes", "history_bytes", "revisions"]
            .map(|name| root[name].as_u64().unwrap())
    };
    assert_eq!(space("/registry/leases/"), [1, 18 + 3, 2 * 18 + 3, 3]);
    assert_eq!(space("/registry/events/"), [0, 0, 2 * 18 + 5, 2]);
    assert_eq!(space("/registry/pods/"), [30, 30 * 120, 0, 30]);
    assert_eq!(space("compact"), [1, 16, 0, 1]);
    assert_eq!(space("absent"), [0; 4]);

    let all = parsed(&run(&server, "du /registry/ --depth=1 --limit=2 --consistency=s -w json"));
    let root = &all["root"];
    let largest = &all["root"]["children"][0];
    assert_eq!((root["children"].as_array().unwrap().len(), &root["omitted"]), (2, &json!(2)));
    assert_eq!(largest["prefix"], STANDARD.encode("/registry/apiextensions.k8s.io/"));
    assert_eq!(largest["children"], json!([]));
    assert_eq!(all["largest"][0]["key"], STANDARD.encode(format!("{DEFINITIONS}a")));
    assert_eq!(all["most_revisions"][0]["key"], STANDARD.encode("/registry/leases/a"));
    assert!(run(&server, "du --separator=_").contains("─ compact_rev_\n"));
}

/// Compares `etcdutl du` of `file` with `etcdctl du` of `live`.
fn assert_same_usage(live: &Server, holder: &Server, file: &str) {
    for flags in ["-w simple", "/registry/p --depth=1 --limit=25", "--separator=e", "-w json"] {
        let online = run(live, &format!("du {flags}"));
        let offline = stdout_of(&mut etcdutl(holder, &format!("du {file} {flags}")));
        if flags == "-w json" {
            let mut online = parsed(&online);
            online["header"] = json!({"revision": online["header"]["revision"]});
            assert_eq!(parsed(&offline), online);
        } else {
            assert_eq!(offline, online, "{file} {flags}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_file_has_the_usage_of_its_cluster() {
    let server = Server::start(&Kind::Ours);
    write_kubernetes_keys(&server).await;
    run(&server, "snapshot save plain.db");
    assert_same_usage(&server, &server, "plain.db");
    let keygen = run(&server, "archive keygen identity");
    let recipient = keygen.split_whitespace().find(|word| word.starts_with("age1")).unwrap();
    run(&server, &format!("snapshot save sealed.age --encrypt-to={recipient}"));
    assert_same_usage(&server, &server, "sealed.age --identity=identity");
    for (words, expected) in [
        ("du sealed.age", "is encrypted"),
        ("du absent.db", "absent.db: no such file"),
        ("du", "takes a snapshot file"),
        ("du plain.db --limit=0", "--limit must be between 1 and 1000"),
    ] {
        let error = error(etcdutl(&server, words));
        assert!(error.contains(expected), "{words}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_go_etcd_is_listed_and_its_snapshot_is_measured() {
    let real = Server::start_with(&Kind::Reference(reference::folder()), "http", &[LARGE_TXNS]);
    let real = real.with_versions();
    let ours = Server::start(&Kind::Ours);
    write_kubernetes_keys(&real).await;
    write_kubernetes_keys(&ours).await;
    assert!(error(etcdctl(real.address(), "du")).contains("then `etcdutl du FILE`"));
    run(&real, "snapshot save go.db");
    assert_same_usage(&ours, &real, "go.db");
    for words in ["ls", "ls /registry/", "ls /registry/ --rev=6", "ls --separator=s/", "ls x"] {
        assert_eq!(run(&real, words), run(&ours, words), "{words}");
    }
    assert_pages_have_one_revision(&real).await;
}

const LARGE_TXNS: &str = "--max-txn-ops=6000";

/// The listing takes two pages, and the first page of keys ends within a prefix.
async fn assert_pages_have_one_revision(server: &Server) {
    let client = connect(server.address(), None).await;
    let flat = (0..4998).map(|number| format!("p/{number:040}"));
    let mut names: Vec<String> = flat.chain(["p/e", "p/f", "p/g"].map(String::from)).collect();
    let nested = (0..10).map(|number| format!("p/d/{number}"));
    let success = names.iter().cloned().chain(nested).map(|key| put_op(&key, "v")).collect();
    requests::txn(&client, TxnRequest { success, ..TxnRequest::default() }).await;
    names.insert(4998, "p/d/".to_owned());
    let entries = &parsed(&run(server, "ls p/ -w json"))["entries"];
    assert_eq!(entries.as_array().unwrap().len(), names.len());
    assert_eq!(entries[4998], json!({"name": STANDARD.encode("p/d/"), "is_prefix": true}));

    // The first page does not fit into the pipe, so the second is requested after the deletion.
    let mut child = etcdctl(server.address(), "ls p/").stdout(Stdio::piped()).spawn().unwrap();
    let mut listed = vec![0];
    let begun = child.stdout.as_mut().unwrap().read_exact(&mut listed);
    requests::delete(&client, "p/g").await;
    let output = child.wait_with_output().unwrap();
    assert!(begun.is_ok() && output.status.success());
    listed.extend(output.stdout);
    assert_eq!(String::from_utf8(listed).unwrap().lines().collect::<Vec<_>>(), names);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ls_lists_one_level_at_one_revision() {
    let server = Server::start_with(&Kind::Ours, "http", &[LARGE_TXNS]);
    write_kubernetes_keys(&server).await;
    assert_eq!(run(&server, "ls"), "/\ncompact_rev_key\n");
    let types = "/registry/apiextensions.k8s.io/\n/registry/leases/\n/registry/pods/\n";
    assert_eq!(run(&server, "ls /registry/"), types);
    assert_eq!(run(&server, "ls /registry/ --rev=6"), "/registry/apiextensions.k8s.io/\n");
    assert_eq!(run(&server, "ls c --separator=_ --consistency=s"), "compact_\n");
    assert_eq!(parsed(&run(&server, "ls absent -w json"))["entries"], json!([]));
    assert!(error(etcdctl(server.address(), "ls --rev=2")).contains("has been compacted"));
    assert_pages_have_one_revision(&server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_escaped_and_bad_requests_are_explained() {
    let server = Server::start(&Kind::Ours);
    let client = connect(server.address(), None).await;
    let prefix = ["\x1b[2J\x7f\u{9b}\u{202e}\n".as_bytes(), b"\xff/"].concat();
    let key = [&prefix[..], b"\r"].concat();
    let request = PutRequest { key: key.clone().into(), ..PutRequest::default() };
    requests::try_put(&client, request).await.unwrap();
    let escaped = r"\x1b[2J\x7f\u009b\u202e\n\xff/";
    assert_eq!(run(&server, "ls"), format!("{escaped}\n"));
    assert!(run(&server, "ls --hex").starts_with(r"\x1b\x5b\x32"));
    let text = run(&server, "du");
    assert!(text.contains(&format!("{escaped}\n")) && text.contains(&format!("{escaped}\\r\n")));
    assert_eq!(parsed(&run(&server, "ls -w json"))["entries"][0]["name"], STANDARD.encode(prefix));
    assert_eq!(parsed(&run(&server, "du -w json"))["largest"][0]["key"], STANDARD.encode(key));

    for (words, expected) in [
        ("du a b", "du takes at most one prefix"),
        ("du --depth=33", "--depth must be between 0 and 32, not 33"),
        ("du --limit=1001", "--limit must be between 1 and 1000, not 1001"),
        ("du --consistency=x", "unknown consistency flag"),
        ("du -w fields", "fields not supported"),
        ("ls --separator=", "--separator must have 1 to 64 bytes, not 0"),
        ("ls --rev=-1", "--rev must not be negative"),
    ] {
        let error = error(etcdctl(server.address(), words));
        assert!(error.contains(expected), "{words}: {error}");
    }
    for request in [
        UsageRequest { depth: 33, ..UsageRequest::default() },
        UsageRequest { limit: 1001, ..UsageRequest::default() },
        UsageRequest { separator: vec![b'/'; 65].into(), ..UsageRequest::default() },
    ] {
        assert_eq!(refusal(client.load().usage(request).await).0, Code::InvalidArgument);
    }
}

async fn assert_administration_is_denied(client: &Client) {
    let refusals = [
        refusal(client.load().activity(ActivityRequest::default()).await),
        refusal(client.load().limit_set(LimitSetRequest::default()).await),
        refusal(client.load().limit_delete(LimitDeleteRequest::default()).await),
        refusal(client.load().limit_list(LimitListRequest::default()).await),
    ];
    assert!(refusals.iter().all(|(code, _)| *code == Code::PermissionDenied), "{refusals:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_see_only_what_they_may_read_and_calls_are_audited() {
    let flags = ["--bcrypt-cost=4", "--audit-log-output=audit/audit.log"];
    let server = Server::start_with(&Kind::Ours, "http", &flags);
    let anonymous = connect(server.address(), None).await;
    for key in ["a/open/1", "a/open/2", "a/secret/1", "b/one", "b/secret", "secret/1"] {
        put(&anonymous, key, "v").await;
    }
    for words in [
        "role add reader",
        "role grant-permission reader read a/open/ --prefix",
        "role grant-permission reader read b/one",
        "role grant-permission reader write secret/ --prefix",
        "user add reader:secret",
        "user grant-role reader reader",
        "user add nobody:secret",
        "user add root:secret",
        "auth enable",
    ] {
        run(&server, words);
    }
    let by = |user: &str, words: &str| run(&server, &format!("--user={user}:secret {words}"));
    let keys = |user| parsed(&by(user, "du -w json"))["root"]["keys"].as_u64().unwrap();
    assert_eq!(["root", "reader", "nobody"].map(keys), [6, 3, 0]);
    let text = by("reader", "du");
    assert!(text.contains("a/open/2") && text.contains("b/one") && !text.contains("secret"));
    let listed = ["ls", "ls a/", "ls b/", "ls secret/"].map(|words| by("reader", words));
    assert_eq!(listed, ["a/\nb/\n", "a/open/\n", "b/one\n", ""]);
    assert_eq!(by("nobody", "ls"), "");
    for words in ["du", "ls"] {
        assert!(error(etcdctl(server.address(), words)).contains("user name is empty"));
    }
    assert_administration_is_denied(&connect(server.address(), Some("reader")).await).await;

    by("root", "limit set user reader --requests=1000");
    let log = server.home().join("audit/audit.log");
    let keys = json!([{"op": "list", "key": "a/", "range_end": "a0"}]);
    for wanted in [
        json!({"method": "List", "kind": "read", "user": "reader", "keys": keys}),
        json!({"method": "Usage", "user": "nobody", "result": "OK"}),
        json!({"method": "Activity", "user": "reader", "result": "PermissionDenied"}),
        json!({"method": "LimitSet", "kind": "admin", "target_user": "reader",
               "requests_per_second": 1000, "result": "OK"}),
    ] {
        audit::line(&log, &wanted);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_with_a_namespace_shows_only_that_namespace() {
    let server = Server::start(&Kind::Ours);
    let direct = connect(server.address(), None).await;
    for key in ["other/a/1", "tenant/a/1", "tenant/a/2", "tenant/b", "tenant0"] {
        put(&direct, key, "v").await;
    }
    let proxy = Proxy::start(server.address(), &["--namespace=tenant/"]);
    assert_eq!(stdout_of(&mut etcdctl(&proxy.address, "ls")), "a/\nb\n");
    let text = stdout_of(&mut etcdctl(&proxy.address, "du"));
    assert!(text.contains(" 3  (all keys)\n") && text.contains("─ a/\n"), "{text}");
    assert!(text.contains("  a/2\n") && !text.contains("tenant") && !text.contains("other"));
    let client = connect(&proxy.address, None).await;
    let next = ListRequest { after: "a/".into(), ..ListRequest::default() };
    let entries = requests::rpc(client.load().list(next)).await.unwrap().entries;
    assert_eq!(entries.iter().map(|entry| &entry.name).collect::<Vec<_>>(), ["b"]);
    assert_administration_is_denied(&client).await;

    let whole = Proxy::start(server.address(), &[]);
    assert_eq!(stdout_of(&mut etcdctl(&whole.address, "du")), run(&server, "du"));
    let client = connect(&whole.address, None).await;
    requests::rpc(client.load().limit_list(LimitListRequest::default())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_of_a_production_cluster_counts_an_acknowledged_write() {
    let cluster = Cluster::start(Plan::production()).await;
    let root = cluster.client(0);
    let mut application = cluster.retrying_client(0);
    for member in 0..3 {
        let write = session::put_request(&format!("app/{member}/key"), "v");
        comes_true("a put", async || requests::try_put(&root, write.clone()).await.ok()).await;
        application.switch_to(member);
        let usage =
            |client: Client| async move { client.load().usage(UsageRequest::default()).await };
        let space = application.call(usage).await.unwrap().root.unwrap().space.unwrap();
        let keys = member as u64 + 1;
        assert_eq!((space.keys, space.live_bytes), (keys, keys * 10));
    }
    assert_eq!(cluster.etcdctl(1, &["ls", "app/"]), "app/0/\napp/1/\napp/2/\n");
    assert!(cluster.etcdctl(1, &["du"]).contains("─ app/2/\n"));
}
