//! Restores to a revision or a time.

use std::time::Duration;

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{LeaseRevokeRequest, RangeRequest, TxnRequest};
use time::macros::{format_description, offset};
use time::{OffsetDateTime, UtcOffset};

use super::harness::state::{History, State, compact, connect, revision};
use super::harness::{Agent, Archive, assert_mentions, endpoints, single, write};
use crate::support::clock::ClockOffset;
use crate::support::cluster::requests::{delete, get, grant, one, put, put_held, put_op, rpc, txn};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{etcdctl, succeeds};

/// Runs `etcdctl` as root.
pub(super) fn as_root(url: &str, line: &str) -> String {
    succeeds(&mut etcdctl(url, &format!("--user=root:root-password {line}")))
}

/// Changes every kind of data while an agent runs. Returns the states in between, each at the
/// revision of a put that follows its other changes.
pub(super) async fn change_everything(
    url: &str,
    archive: &Archive,
    agent: &mut Agent,
) -> Vec<State> {
    let mut states = Vec::new();
    let mut checkpoint = async || {
        let client = connect(url).await;
        archive.wait_polled(&client).await;
        put(&client, "checkpoint", "x").await;
        states.push(State::of(&client).await);
        // A restore to a revision takes the leases and users up to the next one.
        let next = put(&client, "checkpoint", "y").await;
        agent.wait_revision(next);
    };
    let client = connect(url).await;
    let held = grant(&client, 5000).await;
    let revoked = grant(&client, 6000).await;
    grant(&client, 7000).await;
    put_held(&client, "held", held).await;
    put_held(&client, "revoked/1", revoked).await;
    put_held(&client, "revoked/2", revoked).await;
    let success = vec![put_op("b", "1"), put_op("a", "2")];
    txn(&client, TxnRequest { success, ..TxnRequest::default() }).await;
    as_root(url, "role add reader");
    as_root(url, "role grant-permission --prefix=true reader read key/");
    as_root(url, "user add someone:secret");
    as_root(url, "user add leaving:secret");
    checkpoint().await;

    rpc(client.lease().lease_revoke(LeaseRevokeRequest { id: revoked })).await.unwrap();
    assert!(delete(&client, "a").await);
    compact(&client, write(&client, "compacted", 6).await - 2).await;
    as_root(url, "user delete leaving");
    as_root(url, "user grant-role someone reader");
    checkpoint().await;

    as_root(url, "user add root:root-password");
    as_root(url, "user grant-role root root");
    as_root(url, "auth enable");
    checkpoint().await;
    states
}

/// Asserts that a restore gives each of the states, and that the newest knows the users' passwords.
pub(super) async fn assert_restores_all(archive: &Archive, states: &[State], flags: &[&str]) {
    for state in states {
        let revision = format!("--to-revision={}", state.history.revision);
        assert_eq!(archive.restored_state(&[&[&*revision], flags].concat()).await, *state);
    }
    let newest = archive.restore(flags).await;
    let user = Some(("someone".to_owned(), "secret".to_owned()));
    let options = Options { endpoints: vec![newest.server.url()], user, ..Options::default() };
    let someone = Client::lazy(&options).unwrap();
    someone.log_in().await.unwrap();
    assert_eq!(get(&someone, "key/1").await.unwrap(), "compacted-5");
    assert_mentions(
        someone.kv().range(one("held")).await.unwrap_err().message(),
        &["permission denied"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_has_the_keys_history_leases_users_and_roles_of_its_revision() {
    let cluster = single().await;
    let archive = Archive::new();
    write(&cluster.client(0), "before", 5).await;
    let first = State::of(&cluster.client(0)).await;
    let flags = [endpoints(&cluster), vec!["--user=root:root-password".to_owned()]].concat();
    let mut agent = archive.agent(&flags, &[]);
    agent.wait_revision(write(&cluster.client(0), "after", 1).await);
    let mut states = vec![first];
    states.extend(change_everything(&cluster.members[0].client_url(), &archive, &mut agent).await);
    agent.stop();
    assert_eq!(archive.objects("/snapshots/").len(), 1, "all of it comes from change objects");
    assert_restores_all(&archive, &states, &[]).await;
    archive.succeeds(&["verify"]);

    let newest = states.last().unwrap().history.revision + 1;
    let beyond = archive.refuses_restore(&[&format!("--to-revision={}", newest + 1)]);
    assert_mentions(&beyond, &[&format!("revision {}", newest + 1), &newest.to_string()]);
    assert_mentions(&archive.refuses_restore(&["--to-revision=2"]), &["revision 2", "6"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn times_are_taken_as_people_type_them() {
    const HOUR: Duration = Duration::from_secs(3600);
    let cluster = single().await;
    let mut archive = Archive::new();
    let clock = ClockOffset::new();
    archive.environment.extend(clock.environment());
    archive.set("TZ", "IST-5:30");
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    let began = OffsetDateTime::now_utc();
    let mut hourly = Vec::new();
    for hour in 0..3 {
        clock.set(HOUR * hour);
        let shifted = (began + HOUR * hour).unix_timestamp() as f64;
        agent.wait_metric("last_success_timestamp_seconds", |time| time >= shifted);
        agent.wait_revision(write(&client, &format!("hour-{hour}"), 3).await);
        hourly.push(History::of(&client).await);
    }
    agent.stop();

    let minute = |later: Duration, zone: UtcOffset| {
        let format = format_description!("[year]-[month]-[day]T[hour]:[minute]");
        (began + later).to_offset(zone).format(format).unwrap()
    };
    let early = HOUR / 2;
    let late = HOUR * 3 / 2;
    let understood = |later| format!("{}:00.000+05:30", minute(later, offset!(+5:30)));
    for (typed, hour, printed) in [
        (format!("{}:00Z", minute(early, UtcOffset::UTC)), 0, understood(early)),
        (minute(late, offset!(+5:30)).replace('T', " "), 1, understood(late)),
        ("90m ago".to_owned(), 0, "+05:30".to_owned()),
    ] {
        let restored = archive.restore(&["--to-time", &typed]).await;
        assert_eq!(History::of(&restored.client).await, hourly[hour], "{typed}");
        assert_mentions(
            &restored.printed,
            &[&printed, &format!("revision {}", hourly[hour].revision)],
        );
    }
    for outside in ["3h ago", &minute(HOUR * 3, offset!(+5:30))] {
        assert_mentions(&archive.refuses_restore(&["--to-time", outside]), &["+05:30"]);
    }
    assert_mentions(
        &archive.refuses_restore(&["--to-time=teatime"]),
        &["\"teatime\" is not a time"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_restored_to_one_revision_form_a_cluster() {
    let source = single().await;
    let archive = Archive::new();
    let agent = archive.agent(&endpoints(&source), &[]);
    let client = source.client(0);
    put_held(&client, "held", grant(&client, 5000).await).await;
    archive.wait_polled(&client).await;
    write(&client, "wanted", 10).await;
    let wanted = State::of(&client).await;
    write(&client, "unwanted", 10).await;
    agent.stop();

    let mut cluster = Cluster::found(Plan::of(3).paced(100, 5_000));
    for member in &cluster.members {
        archive.succeeds(&[
            "restore",
            &format!("--to-revision={}", wanted.history.revision),
            &format!("--data-dir={}", member.data().display()),
            &format!("--name={}", member.name),
            &format!("--initial-cluster={}", cluster.entries(0..3)),
            &format!("--initial-advertise-peer-urls={}", member.peer_url()),
        ]);
    }
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
        assert_eq!(State::of(&cluster.client(member)).await, wanted);
    }
    let request = crate::support::session::put_request("after", "x");
    let write = |client: Client| {
        let request = request.clone();
        async move { client.kv().put(request).await }
    };
    cluster.retrying_client(0).call(write).await.unwrap();
    assert!(cluster.same_everywhere().await.revision > wanted.history.revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_can_bump_the_revision_and_never_replaces_a_member() {
    let cluster = single().await;
    let archive = Archive::new();
    let agent = archive.agent(&endpoints(&cluster), &[]);
    let last = write(&cluster.client(0), "value", 4).await;
    agent.stop();

    let bumped = archive.restore(&["--bump-revision=1000", "--mark-compacted"]).await;
    assert_eq!(revision(&bumped.client).await, last + 1000);
    assert_eq!(History::of(&bumped.client).await.keys, History::of(&cluster.client(0)).await.keys);
    let old = bumped.client.kv().range(RangeRequest { revision: last, ..one("key/0") }).await;
    assert_mentions(old.unwrap_err().message(), &["compacted"]);

    let occupied = cluster.members[0].data().display().to_string();
    assert_mentions(&archive.fails(&["restore", "--data-dir", &occupied]), &[&occupied]);
    assert_eq!(revision(&cluster.client(0)).await, last);
}
