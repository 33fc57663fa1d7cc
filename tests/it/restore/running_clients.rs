//! What a running client sees after a restore or migration: term and index never decrease, and its
//! old token is refused at once.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use etcd::client::Client;
use etcd::proto::etcdserverpb::StatusRequest;
use futures::future::join_all;
use tempfile::TempDir;
use tokio::task::block_in_place;

use super::save;
use crate::auth::lifetimes::{add_user, begin, grant_role, login, stranger};
use crate::support::cluster::requests::{get, move_leader, put, refusal, rpc, try_get};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{err, etcdutl};
use crate::support::sample::{follow, references, run, start};
use crate::support::server::{Kind, Server, alone_flags};
use crate::support::wait::comes_true;
use crate::support::{http, reference};

/// How far Raft has come, as a member's status tells it.
#[derive(Clone, Copy, Debug)]
struct Position {
    term: u64,
    index: u64,
}

async fn term_and_index(client: &Client) -> Position {
    let status = rpc(client.maintenance().status(StatusRequest {})).await.unwrap();
    Position { term: status.raft_term, index: status.raft_index }
}

/// Raises a server's term and index above those of a new cluster, and returns them.
async fn age(server: &mut Server) -> Position {
    for _ in 0..2 {
        server.restart();
    }
    let client = stranger(&server.url());
    for _ in 0..20 {
        put(&client, "k", "old").await;
    }
    term_and_index(&client).await
}

async fn assert_above(server: &Server, before: Position) {
    let client = stranger(&server.url());
    assert!(get(&client, "k").await.is_some());
    let now = term_and_index(&client).await;
    assert!(now.term > before.term && now.index > before.index, "{now:?} after {before:?}");
}

fn restore(kind: &Kind, file: &Path, flags: &[&str]) -> Server {
    let home = TempDir::new().unwrap();
    let data = format!("--data-dir={}", home.path().join("data").display());
    let [cluster, urls] = alone_flags();
    let words = ["snapshot", "restore", file.to_str().unwrap(), &data, &cluster, &urls];
    let restored = run(kind, "etcdutl", &words);
    assert!(restored.status.success(), "{}", err(&restored));
    Server::start_on(kind, home, flags)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn term_and_index_do_not_fall_after_a_restore() {
    for kind in reference::available().into_iter().map(Kind::Reference).chain([Kind::Ours]) {
        let mut source = start(&kind);
        let file = source.home().join("s.db");
        put(&stranger(&source.url()), "k", "saved").await;
        save(&Kind::Ours, source.address(), &file);
        // Advance the source, so that clients have seen a higher term and index than the snapshot
        // has.
        let seen = age(&mut source).await;
        let mut restored = restore(&Kind::Ours, &file, &[]);
        assert_above(&restored, seen).await;

        // Repeat with a snapshot of the restored cluster, which real etcd must restore too.
        save(&Kind::Ours, restored.address(), &file);
        let saved = term_and_index(&stranger(&restored.url())).await;
        restored.process.kill();
        assert_above(&restore(&Kind::Ours, &file, &[]), saved).await;
        let back = restore(&kind, &file, &[]);
        assert_eq!(get(&stranger(&back.url()), "k").await.as_deref(), Some("saved"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn term_and_index_do_not_fall_after_follow_or_import() {
    for real in references() {
        let mut source = start(&real);
        age(&mut source).await;
        let client = stranger(&source.url());
        // Adding users advances the Raft index without creating revisions.
        for number in 0..20 {
            add_user(&client, &format!("user{number}"), "pw").await.unwrap();
        }
        let home = TempDir::new().unwrap();
        let mut follower =
            follow(source.address(), home.path(), &alone_flags().each_ref().map(|s| &**s));
        follower.wait_line("the same history", |line| line.contains("hands over").then_some(()));
        let freeze = run(&Kind::Ours, "etcdctl", &["freeze", "--endpoints", source.address()]);
        assert!(freeze.status.success(), "{}", err(&freeze));
        assert!(follower.wait_end().success(), "{}", follower.output().join("\n"));
        assert_above(&Server::start_on(&Kind::Ours, home, &[]), term_and_index(&client).await)
            .await;

        let disarm = ["alarm", "disarm", "--endpoints", source.address()];
        assert!(run(&Kind::Ours, "etcdctl", &disarm).status.success());
        let Position { term, index } = term_and_index(&client).await;
        source.process.kill();
        let home = TempDir::new().unwrap();
        let from = source.home().join("data");
        let words = ["import", "--from", from.to_str().unwrap(), "--data-dir=data"];
        let imported = etcdutl(home.path(), &words);
        assert!(imported.status.success(), "{}", err(&imported));
        // Allow for elections among the remaining members, which the first stopped member's
        // directory does not show.
        let elected = Position { term: term + 3, index };
        assert_above(&Server::start_on(&Kind::Ours, home, &[]), elected).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_term_does_not_fall_when_a_member_that_lagged_is_forced_into_a_new_cluster() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    cluster.kill(0);
    let term = cluster.term().await + 3;
    comes_true("three elections", async || {
        let leader = cluster.leader().await;
        let _ = move_leader(&cluster.client(leader), cluster.id(3 - leader).await).await;
        (cluster.term().await >= term).then_some(())
    })
    .await;
    let seen = cluster.term().await;
    (1..3).for_each(|member| cluster.kill(member));
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    assert!(cluster.term().await > seen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_restored_last_from_a_later_snapshot_keeps_what_the_others_wrote() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let file = |member: usize| cluster.members[member].home().join("s.db").display().to_string();
    let files = [0, 1, 2].map(file);
    for (member, file) in files.iter().enumerate() {
        // Log in, so that each snapshot has a different index but the same keys.
        comes_true("a login", async || cluster.retrying_client(member).attempt(status).await.ok())
            .await;
        block_in_place(|| cluster.etcdctl(member, &["snapshot", "save", file]));
    }
    let seen = cluster.term().await;
    (0..3).for_each(|member| cluster.kill(member));
    let everybody = format!("--initial-cluster={}", cluster.entries(0..3));
    for index in 0..3 {
        let member = &cluster.members[index];
        fs::remove_dir_all(member.data()).unwrap();
        let name = format!("--name={}", member.name);
        let urls = format!("--initial-advertise-peer-urls={}", member.peer_url());
        let own = [&*everybody, "--initial-cluster-token=test-cluster", &name, &urls];
        let words = [&["snapshot", "restore", "s.db", "--data-dir=data"][..], &own].concat();
        let restored = block_in_place(|| etcdutl(member.home(), &words));
        assert!(restored.status.success(), "{}", err(&restored));
        cluster.launch(index);
        if index == 1 {
            cluster.wait_ready(index).await;
            put(&cluster.client(index), "k", "new").await;
        }
    }
    cluster.wait_ready(2).await;
    let read = comes_true("a read", async || try_get(&cluster.client(2), "k").await.ok()).await;
    assert_eq!(read.as_deref(), Some("new"));
    assert!(cluster.term().await > seen);
}

/// Waits until all members have applied everything and report the same index, and returns it.
async fn common_index(cluster: &Cluster) -> u64 {
    comes_true("equal indexes", async || {
        let all = join_all(cluster.running().into_iter().map(|one| cluster.status(one))).await;
        let index = all[0].raft_index;
        all.iter()
            .all(|one| [one.raft_index, one.raft_applied_index] == [index; 2])
            .then_some(index)
    })
    .await
}

/// OpenShift derives `--bump-revision` from the last Raft index that it has seen.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bump_by_the_raft_index_uses_no_revision_twice() {
    let mut cluster = Cluster::start(Plan::production().steady()).await;
    let client = cluster.client(0);
    let home = TempDir::new().unwrap();
    let first = put(&client, "k", "saved").await;
    let file = home.path().join("s.db").display().to_string();
    block_in_place(|| cluster.etcdctl(0, &["snapshot", "save", &file]));
    let before = common_index(&cluster).await;
    let revisions = join_all((0..300).map(|_| put(&client, "k", "lost"))).await;
    let last = revisions.into_iter().max().unwrap();
    let index = common_index(&cluster).await;
    assert!(index - before >= last.abs_diff(first), "{before} to {index} for {first} to {last}");

    let follower = cluster.follower().await;
    cluster.kill(follower);
    cluster.restart(follower).await;
    assert!(cluster.status(follower).await.raft_applied_index >= index);
    let index = common_index(&cluster).await;

    (0..3).for_each(|member| cluster.kill(member));
    let member = &cluster.members[0];
    let everybody = cluster.entries(0..1);
    fs::remove_dir_all(member.data()).unwrap();
    let words = format!(
        "snapshot restore {file} --data-dir=data --bump-revision={index} --mark-compacted \
         --name={} --initial-advertise-peer-urls={} --initial-cluster={everybody}",
        member.name,
        member.peer_url()
    );
    let restored = block_in_place(|| etcdutl(member.home(), &words.split(' ').collect::<Vec<_>>()));
    assert!(restored.status.success(), "{}", err(&restored));
    // The member may have a WAL directory that the restore was not told of.
    let wal = format!("--wal-dir={}", home.path().join("wal").display());
    cluster.launch_with(0, &[&wal]);
    cluster.wait_ready(0).await;
    assert!(put(&cluster.client(0), "k", "new").await > last);
    assert!(common_index(&cluster).await > index);
}

async fn status(client: Client) -> Result<tonic::Response<()>, tonic::Status> {
    Ok(client.maintenance().status(StatusRequest {}).await?.map(drop))
}

/// Repeats a request until it ends well before the request timeout of seven seconds. A busy machine
/// only needs more attempts, while a server that waits for the timeout does so in each.
async fn ends_before_its_timeout(request: impl AsyncFn()) {
    comes_true("a refusal before the request timeout", async || {
        let began = Instant::now();
        request().await;
        (began.elapsed() < Duration::from_secs(5)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_ends_in_an_index_beyond_the_log_is_refused_at_once() {
    let cluster = Cluster::start(Plan::production()).await;
    for member in 0..3 {
        ends_before_its_timeout(async || {
            let mut request = tonic::Request::new(crate::support::cluster::requests::one("k"));
            request.metadata_mut().insert("token", "abcdefghijklmnop.999999".parse().unwrap());
            let refused = refusal(rpc(cluster.client(member).kv().range(request)).await);
            assert_eq!(refused.1, "etcdserver: invalid auth token");
        })
        .await;
    }
    let server = start(&Kind::Ours);
    begin(&stranger(&server.url())).await;
    ends_before_its_timeout(async || {
        let token = [("authorization", "abcdefghijklmnop.999999")];
        let refused = http::post(server.address(), "/v3/kv/range", &token, r#"{"key":"aw=="}"#);
        assert_eq!(refused.status, 401);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_from_before_a_restore_is_not_that_of_a_new_user_with_the_same_name() {
    let folder = TempDir::new().unwrap();
    let key = folder.path().join("jwt.key");
    let file = folder.path().join("s.db");
    fs::write(&key, "a secret").unwrap();
    fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let signed = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    for tokens in [&*signed, "--auth-token=simple"] {
        let flags = ["--bcrypt-cost=4", tokens];
        let add_bob = async |server: &Server, password| {
            let root = login(&server.url(), "root", "rootpw").await;
            add_user(&root, "bob", password).await.unwrap();
            grant_role(&root, "bob", "a").await.unwrap();
            login(&server.url(), "bob", password).await
        };
        let source = Server::start_with(&Kind::Ours, "http", &flags);
        begin(&stranger(&source.url())).await;
        let words =
            ["snapshot", "save", file.to_str().unwrap(), "--user=root:rootpw", "--endpoints"];
        let saved = run(&Kind::Ours, "etcdctl", &[&words[..], &[source.address()]].concat());
        assert!(saved.status.success(), "{}", err(&saved));
        let old = add_bob(&source, "old").await;

        let restored = restore(&Kind::Ours, &file, &flags);
        put(&add_bob(&restored, "new").await, "a", "private").await;
        let old = stranger(&restored.url()).with_token_of(&old);
        assert_eq!(refusal(try_get(&old, "a").await).1, "etcdserver: invalid auth token");
    }
}
