//! One member: what goes back, what is refused, and interruptions.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::proto::etcdserverpb::{AuthenticateRequest, MemberRemoveRequest, RangeRequest};
use prost::encoding::{bytes, uint64};

use super::super::documented::documented;
use super::super::{assert_says, etcdctl_ok, run, try_etcdctl};
use super::{Log, command, launch_go, releases, revert};
use crate::durability::full::SmallDisk;
use crate::durability::power::walk;
use crate::support::cluster::requests::{get, grant, one, put, put_held, range, rpc, time_to_live};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::succeeds;
use crate::support::server::Kind;
use crate::support::wait::eventually;
use crate::support::{hardened, http, reference};

/// Gives the only member history, a lease, a learner, a removed member and users. Returns the lease
/// and the removed member's ID.
async fn add_every_kind_of_state(cluster: &mut Cluster) -> (i64, u64) {
    let client = cluster.client(0);
    for value in ["compacted", "old", "new"] {
        put(&client, "k", value).await;
    }
    let lease = grant(&client, 5000).await;
    put_held(&client, "held", lease).await;
    let id = cluster.add(0, true).await.id;
    rpc(client.cluster().member_remove(MemberRemoveRequest { id })).await.unwrap();
    cluster.add(0, true).await;
    for line in ["compact 3", "role add r", "user add root:pw", "user grant-role root root"] {
        etcdctl_ok(&cluster.members[0].client_address(), line);
    }
    (lease, id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn every_release_goes_on_with_the_same_data_and_ids() {
    for release in releases() {
        let mut cluster = Cluster::start(Plan::of(1).flags(&["--bcrypt-cost=4"])).await;
        let client = cluster.client(0);
        let address = cluster.members[0].client_address();
        let (lease, removed) = add_every_kind_of_state(&mut cluster).await;
        let members = cluster.list(0).await;
        let hash = cluster.hash(0, 0).await;
        let before = cluster.status(0).await;
        etcdctl_ok(&address, "auth enable");
        let login = AuthenticateRequest { name: "root".into(), password: "pw".into() };
        let token = rpc(client.auth().authenticate(login)).await.unwrap().token;
        cluster.kill(0);

        let folders = [("/var/lib/etcd/default", "data")];
        let mut block = documented("go-back.md", "etcdutl revert", &folders);
        let said = succeeds(block.command.current_dir(cluster.members[0].home()));
        block.assert_shows(&said);
        assert_says(&said, "revision 5 at entry ");
        assert_says(&said, "is kept in data/set-aside/");
        let snap = cluster.members[0].data().join("member/snap");
        let listed = hardened::files_with(&[&format!("{removed:x}")], &snap);
        assert_eq!(listed.len(), 2, "the database and the .snap file list removed members");
        launch_go(&mut cluster, 0, &release);
        eventually("the Go etcd to serve", || {
            try_etcdctl(&address, "get k --user=root:pw").0.then_some(())
        });
        // On this error a client with a password logs in again.
        let mut request = tonic::Request::new(one("k"));
        request.metadata_mut().insert("token", token.parse().unwrap());
        let refused = rpc(cluster.another_client(0).kv().range(request)).await.unwrap_err();
        assert_eq!(refused.message(), "etcdserver: invalid auth token");
        assert_eq!(etcdctl_ok(&address, "role list --user=root:pw"), "r\n");
        etcdctl_ok(&address, "auth disable --user=root:pw");

        let client = cluster.another_client(0);
        cluster.members[0].client = client.clone();
        let after = cluster.status(0).await;
        let ids = |header: Option<_>| {
            header
                .map(|it: etcd::proto::etcdserverpb::ResponseHeader| (it.cluster_id, it.member_id))
        };
        assert_eq!(ids(after.header), ids(before.header));
        assert!(after.raft_term > before.raft_term && after.raft_index > before.raft_index);
        assert_eq!((cluster.list(0).await, cluster.hash(0, 0).await), (members, hash));
        let old = range(&client, RangeRequest { revision: 3, ..one("k") }).await;
        assert_eq!(old.kvs[0].value, "old");
        let held = time_to_live(&client, lease).await;
        assert_eq!((held.granted_ttl, held.keys), (5000, vec!["held".into()]));

        put(&client, "k", "from Go").await;
        cluster.kill(0);
        cluster.members[0].by.clear();
        cluster.restart(0).await;
        assert_eq!(get(&client, "k").await.as_deref(), Some("from Go"));
    }
}

/// The paths below a directory, sorted.
fn paths(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = walk(folder).into_iter().map(|(path, _)| path).collect();
    paths.sort();
    paths
}

/// Whether the Go etcd or else this program serves the member's key. It must otherwise exit.
fn serves(cluster: &mut Cluster, release: Option<&Path>) -> bool {
    cluster.members[0].by.clear();
    match release {
        Some(release) => launch_go(cluster, 0, release),
        None => cluster.launch(0),
    }
    let address = cluster.members[0].client_address();
    let process = cluster.members[0].process.as_mut().unwrap();
    let is_serving = eventually("the member to serve or to exit", || {
        let is_serving = process.output().iter().any(|line| line.contains("serving client"));
        (is_serving || process.has_ended()).then_some(is_serving)
    });
    if is_serving {
        assert_eq!(etcdctl_ok(&address, "get k"), "k\nv\n");
    } else {
        assert!(!process.wait_end().success());
    }
    cluster.kill(0);
    is_serving
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn after_a_kill_at_any_step_one_program_at_most_starts_and_a_second_run_completes() {
    for (flags, release) in
        [(&[][..], reference::folder()), (&["--wal-dir=log"], reference::newest())]
    {
        let mut cluster = Cluster::start(Plan::of(1).flags(flags)).await;
        put(&cluster.client(0), "k", "v").await;
        cluster.kill(0);
        let kill_at = |cluster: &Cluster, step: u32| {
            let mut command = command(&cluster.members[0], flags);
            let output = command.env("FAIL_POINT", format!("exchange:{step}")).output().unwrap();
            let said = String::from_utf8(output.stderr).unwrap();
            assert_says(&said, "fail point exchange reached");
        };
        kill_at(&cluster, 1);
        assert!(!serves(&mut cluster, Some(&release)) && serves(&mut cluster, None));
        kill_at(&cluster, 2);
        let mut steps = 0;
        while !serves(&mut cluster, Some(&release)) {
            assert!(!serves(&mut cluster, None));
            assert_says(
                &cluster.members[0].output().join("\n"),
                "`etcdutl revert` has not finished",
            );
            kill_at(&cluster, 1);
            steps += 1;
        }
        assert!(steps >= 9, "{steps} steps");

        let said = revert(&cluster.members[0], flags);
        assert_eq!(said.contains("and its log in log/set-aside/"), !flags.is_empty(), "{said}");
        assert_says(&revert(&cluster.members[0], flags), "is already a data directory of the Go");
        assert!(serves(&mut cluster, Some(&release)));
        let kept = said.split([' ', ',', ':']).filter(|word| word.contains("/set-aside/"));
        let kept: Vec<String> = ["data", "wal"]
            .iter()
            .zip(kept)
            .map(|(flag, it)| format!("--{flag}-dir={it}"))
            .collect();
        cluster.members[0].by.clear();
        cluster.launch_with(0, &kept.iter().map(String::as_str).collect::<Vec<_>>());
        cluster.wait_ready(0).await;
        assert_eq!(get(&cluster.client(0), "k").await.as_deref(), Some("v"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn the_output_names_what_the_go_etcd_treats_differently() {
    let keys = tempfile::tempdir().unwrap();
    let key = hardened::key_file(keys.path(), 1);
    let plan = Plan::of(1).variable(hardened::KEY, &key).variable("ETCD_ENABLE_V2", "true");
    let mut cluster = Cluster::start(plan).await;
    let address = cluster.members[0].client_address();
    http::request(&address, "PUT", "/v2/keys/old?value=1");
    for line in ["put k v", "limit set user alice --requests 100", "freeze"] {
        etcdctl_ok(&address, line);
    }
    cluster.stop(0);
    let data = cluster.members[0].data();
    if rustix::process::geteuid().is_root() {
        assert!(run(Command::new("/bin/chown").args(["-R", "4711:4712"]).arg(&data)).0);
    }
    let (is_done, said) = run(&mut command(&cluster.members[0], &[]));
    assert!(!is_done && said.contains("is encrypted, and no key is given"), "{said}");

    let said = revert(&cluster.members[0], &["--encryption-key", &key]);
    for note in
        ["are plaintext", "version 2 are not reverted (1)", "limits are not reverted", "frozen"]
    {
        assert_says(&said, note);
    }
    let owner = |path: &Path| fs::metadata(path).map(|it| (it.uid(), it.gid())).unwrap();
    assert!(paths(&data).iter().all(|path| owner(path) == owner(&data)));
    assert!(serves(&mut cluster, Some(&reference::patched())));
    cluster.restart(0).await;
    assert!(!try_etcdctl(&address, "put k w").0);
    etcdctl_ok(&address, "alarm disarm");
    etcdctl_ok(&address, "put k w");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn an_interrupted_conversion_is_undone() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    put(&cluster.client(0), "k", "v").await;
    cluster.kill(0);
    revert(&cluster.members[0], &[]);
    let segment = "member/wal/0000000000000000-0000000000000000.wal";
    let segment = cluster.members[0].data().join(segment);
    for step in 1.. {
        cluster.members[0].by = vec!["env".into(), format!("FAIL_POINT=exchange:{step}")];
        cluster.launch(0);
        cluster.members[0].wait_end();
        let has_left = !segment.exists();
        assert_says(&revert(&cluster.members[0], &[]), "is already a data directory of the Go");
        if has_left {
            break;
        }
    }
    assert!(serves(&mut cluster, Some(&reference::folder())));
}

/// A log entry with a joint membership: `id` alone, and `id` with one more voter.
fn joint_membership(id: u64) -> Vec<u8> {
    let mut entry = vec![2];
    for (field, ids) in [(2, &[id][..]), (2, &[id, 1]), (3, &[id]), (3, &[1])] {
        let mut record = Vec::new();
        uint64::encode_repeated(1, ids, &mut record);
        bytes::encode(field, &record, &mut entry);
    }
    entry
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_member_a_missing_log_and_a_change_of_members_are_refused() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let id = cluster.id(0).await;
    let refusal = |cluster: &Cluster, flags: &[&str]| {
        let (is_done, said) = run(&mut command(&cluster.members[0], flags));
        assert!(!is_done, "{said}");
        said
    };
    assert_says(&refusal(&cluster, &[]), "data is in use: stop its member first");
    cluster.stop(0);
    assert_says(&refusal(&cluster, &["--wal-dir=log"]), "holds no log");
    Log::open(&cluster.members[0]).append(joint_membership(id));
    for is_committed in [false, true] {
        if is_committed {
            Log::open(&cluster.members[0]).commit_all();
        }
        let before = paths(cluster.members[0].home());
        assert_says(&refusal(&cluster, &[]), "stopped during a membership change");
        assert_eq!(paths(cluster.members[0].home()), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_little_space_is_refused() {
    let mut cluster = Cluster::found(Plan::of(1).variable("STORAGE_SCALE", "16"));
    let home = cluster.members[0].home().to_owned();
    let Some(disk) = SmallDisk::mount(&home) else { return };
    let enter = disk.enter(&home);
    cluster.members[0].by.clone_from(&enter);
    cluster.restart(0).await;
    cluster.stop(0);
    let attempt = || {
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).arg(Kind::Ours.program("etcdutl"));
        command.args(["revert", "--data-dir=data"]).output().unwrap()
    };
    let ballast = disk.fill_at_once();
    let before = paths(&disk.data);
    let refused = attempt();
    assert!(!refused.status.success());
    assert_says(&String::from_utf8(refused.stderr).unwrap(), "free some space");
    assert_eq!(paths(&disk.data), before);
    fs::remove_file(ballast).unwrap();
    // A process that another test is starting may still have the file open.
    eventually("the space of the ballast", || (disk.free() > 0).then_some(()));
    let done = attempt();
    assert!(done.status.success(), "{done:?}");
}
