//! The users and roles of `--statefulset-auth-config-map`.

use etcd::proto::etcdserverpb::{AuthStatusRequest, AuthenticateRequest};
use tonic::{Code, Status};

use super::restoring::run_job;
use crate::support::session::put_request;
use crate::support::statefulset::api::{APP_SECRET, AUTH, LOGINS, RECORD};
use crate::support::statefulset::clients::attempt;
use crate::support::statefulset::set::{StatefulSet, until};
use crate::support::wait::LIMIT;

const FLAGS: [&str; 2] = ["--statefulset-auth-config-map=etcd-auth", "--bcrypt-cost=4"];
const WAITS: &str = "serves no client until";

/// Declares `users`, and a role `writer` for the prefix.
fn declare(set: &StatefulSet, prefix: &str, users: &str) {
    let roles = format!("{{writer: [{{prefix: {prefix}, access: write}}]}}");
    let file = format!("{{roles: {roles}, users: {{{users}}}}}");
    let passwords = r#"{"app": {"name": "logins", "key": "app"}}"#;
    set.api.patch(AUTH, &[("auth.json", Some(file.as_str())), ("passwords.json", Some(passwords))]);
}

/// Whether a call has succeeded or has got the `refusal`; `None` for any other end.
async fn verdict<T>(call: impl Future<Output = Result<T, Status>>, refusal: Code) -> Option<bool> {
    match tokio::time::timeout(LIMIT, call).await.ok()? {
        Ok(_) => Some(true),
        Err(status) => (status.code() == refusal).then_some(false),
    }
}

/// The first verdict that the user `app` gets.
async fn may_put(set: &StatefulSet, key: &str) -> bool {
    until("a verdict on a put", async || {
        set.api.get(APP_SECRET, "tls.crt")?;
        let client = set.client_with(0, set.mount(APP_SECRET));
        verdict(client.kv().put(put_request(key, "v")), Code::PermissionDenied).await
    })
    .await
}

async fn logs_in(set: &StatefulSet, name: &str, password: &str) -> bool {
    until("a verdict on a login", async || {
        let login = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        verdict(set.client(0).auth().authenticate(login), Code::InvalidArgument).await
    })
    .await
}

async fn auth_revision(set: &StatefulSet) -> u64 {
    let status = async || attempt(set.client(0).auth().auth_status(AuthStatusRequest {})).await;
    until("the auth revision", status).await.auth_revision
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_pod_serves_nobody_before_the_declared_users_hold_and_follows_their_changes() {
    let mut set = StatefulSet::declare(1);
    set.kubelet.flags.extend(FLAGS.map(str::to_owned));
    set.create([0]);
    set.logs(0, &[WAITS, "etcd-auth", "auth.json"]).await;
    assert_eq!(set.probe(0, "/readyz").await, Some(503));
    declare(&set, "a/", "app: [writer]");
    assert!(!may_put(&set, "b/").await);
    assert!(may_put(&set, "a/").await);
    assert!(!logs_in(&set, "app", "").await);
    set.api.patch(LOGINS, &[("app", Some("first\n"))]);
    until("the password", async || logs_in(&set, "app", "first").await.then_some(())).await;
    assert!(!logs_in(&set, "root", "").await);

    // A restart changes nothing, and does not depend on the ConfigMap.
    let revision = auth_revision(&set).await;
    for pruned in [vec![], vec![AUTH]] {
        set.api.state().pruned = pruned;
        set.kubelet.crash(0);
        assert_eq!(auth_revision(&set).await, revision);
    }

    // `auth apply` adds a user, and leaves the declared one alone.
    let file = set.dir.path().join("users.yaml");
    std::fs::write(&file, "users: {applied: []}").unwrap();
    set.ensure(0, &["auth", "apply", file.to_str().unwrap()]).await;
    assert!(may_put(&set, "a/").await);
    // The members of 1.0.2 mark a declared user as that command does.
    set.ensure(0, &["user", "grant-role", "app", "etcd:applied"]).await;
    set.ensure(0, &["user", "revoke-role", "app", "etcd:chart"]).await;

    declare(&set, "b/", "app: [writer]");
    set.api.patch(LOGINS, &[("app", Some("second"))]);
    set.api.state().pruned.clear();
    until("the new password", async || logs_in(&set, "app", "second").await.then_some(())).await;
    assert!(may_put(&set, "b/").await);
    assert!(!may_put(&set, "a/").await);
    let is_adopted =
        || set.exec(0, &["user", "get", "app"]).stdout.ends_with(b": etcd:chart writer\n");
    until("the chart's mark alone", async || is_adopted().then_some(())).await;

    declare(&set, "b/", "");
    until("the user's deletion", async || (!may_put(&set, "b/").await).then_some(())).await;
    set.ensure(0, &["user", "get", "applied"]).await;
    set.ensure(0, &["auth", "disable"]).await;
    until("authentication", async || (!may_put(&set, "b/").await).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn existing_and_restored_data_is_never_served_without_authentication() {
    let mut set = StatefulSet::install(1).await;
    set.ensure(0, &["user", "add", "app", "--no-password"]).await;
    let snapshot = set.dir.path().join("snapshot.db");
    set.ensure(0, &["snapshot", "save", snapshot.to_str().unwrap()]).await;
    set.kill([0]);
    set.kubelet.flags.extend(FLAGS.map(str::to_owned));
    set.kubelet.flags.push("--enable-v2".to_owned());
    set.create([0]);
    set.logs(0, &["API version 2 has no authentication"]).await;
    set.logs(0, &[WAITS]).await;
    assert!(!set.serves(0).await);
    set.api.patch(LOGINS, &[("app", Some("first"))]);
    declare(&set, "a/", "app: [writer]");
    assert!(!may_put(&set, "b/").await);
    assert!(may_put(&set, "a/unsaved").await);

    set.kill([0]);
    set.api.patch(RECORD, &[("restore", Some("one"))]);
    run_job(&set, &snapshot, "one");
    set.create([0]);
    assert!(!may_put(&set, "b/").await);
    assert!(logs_in(&set, "app", "first").await);
    set.hold(1, &[]).await;

    // A restored password does not stand in for one that cannot be read.
    let snapshot = set.dir.path().join("with-password.db");
    set.ensure(0, &["snapshot", "save", snapshot.to_str().unwrap()]).await;
    set.kill([0]);
    set.api.empty(LOGINS);
    set.api.patch(RECORD, &[("restore", Some("two"))]);
    run_job(&set, &snapshot, "two");
    set.create([0]);
    assert!(!logs_in(&set, "app", "first").await);

    // The pod restarts after the restore, before it has applied the users.
    set.kill([0]);
    set.api.empty(AUTH);
    set.api.patch(RECORD, &[("restore", Some("three"))]);
    run_job(&set, &snapshot, "three");
    set.create([0]);
    until("the restore", async || set.api.get(RECORD, "restored").filter(|id| id == "three")).await;
    set.kill([0]);
    declare(&set, "a/", "app: [writer]");
    set.create([0]);
    assert!(!logs_in(&set, "app", "first").await);
    let is_forgotten = || set.api.get(RECORD, "restored-users").is_none();
    until("the end of the backup's users", async || is_forgotten().then_some(())).await;

    // While the ID is set, a restarted pod cannot tell whether its users are those of the backup.
    set.kill([0]);
    set.api.empty(AUTH);
    set.create([0]);
    set.logs(0, &[WAITS]).await;
}
