//! A member that has lost its leader.

use etcd::proto::etcdserverpb::{LeaseTimeToLiveRequest, MemberListRequest, PutRequest};
use tonic::{Code, Status};

use super::watches::{from, open};
use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{grant, local, one, put, refusal, rpc, value};
use crate::support::session::{self, WatchSession};
use crate::support::wait::{comes_true, within};

const NO_LEADER: &str = "etcdserver: no leader";

fn request(value: &str) -> PutRequest {
    session::put_request("silence", value)
}

/// Without a leader, linearizable requests time out and require-leader requests fail at once.
/// Serializable reads still work, and open watches resume under the next leader.
pub(super) async fn without_a_leader_members_say_so(cluster: &mut Cluster) {
    if cluster.members.len() == 1 {
        return;
    }
    let survivor = cluster.follower().await;
    let listed = cluster.list(survivor).await;
    let client = cluster.client(survivor);
    put(&client, "silence", "before").await;
    let lease = grant(&client, 300).await;
    let mut tolerant = open(&client, from("silence", 0)).await;
    let demanding = cluster.another_client(survivor).requiring_leader();
    let mut strict = open(&demanding, from("silence", 0)).await;
    let others: Vec<usize> =
        (0..cluster.members.len()).filter(|other| *other != survivor).collect();
    others.iter().for_each(|other| cluster.pause(*other));
    comes_true("the leader to be missed", async || {
        (cluster.status(survivor).await.leader == 0).then_some(())
    })
    .await;
    assert_eq!(cluster.status(survivor).await.errors, [NO_LEADER]);
    refuses(cluster, survivor, lease, &mut strict).await;
    assert_eq!(cluster.own_list(survivor).await, listed);
    others.iter().for_each(|other| cluster.resume(*other));
    cluster.leader().await;
    let revision = put(&client, "silence", "after").await;
    let event = tolerant.next().await.events.remove(0).kv.unwrap();
    assert_eq!((event.value.as_ref(), event.mod_revision), (b"after".as_slice(), revision));
}

async fn refuses(cluster: &Cluster, survivor: usize, lease: i64, strict: &mut WatchSession) {
    let client = cluster.client(survivor);
    let demanding = client.clone().requiring_leader();
    let at_once = (Code::Unavailable, NO_LEADER.to_owned());
    let refused = rpc(demanding.kv().put(request("never"))).await;
    assert_eq!(refusal(refused), at_once);
    let serializable =
        etcd::proto::etcdserverpb::RangeRequest { serializable: true, ..one("silence") };
    let refused = rpc(demanding.kv().range(serializable)).await;
    assert_eq!(refusal(refused), at_once);
    assert_eq!(value(&local(&client, one("silence")).await).as_deref(), Some("before"));

    let mut kv = client.kv();
    let mut reading = client.kv();
    let mut leases = client.lease();
    let mut listing = client.cluster();
    let time_to_live = LeaseTimeToLiveRequest { id: lease, keys: false };
    let (written, read, listed, left, watched) = tokio::join!(
        rpc(kv.put(request("never"))),
        rpc(reading.range(one("silence"))),
        rpc(listing.member_list(MemberListRequest { linearizable: true })),
        rpc(leases.lease_time_to_live(time_to_live)),
        within("the strict watch to end", ended(strict)),
    );
    let too_late = (Code::DeadlineExceeded, "context deadline exceeded".to_owned());
    assert_eq!(refusal(written), too_late);
    let unread = (Code::Unavailable, "etcdserver: request timed out".to_owned());
    assert_eq!(refusal(read), unread);
    assert_eq!(refusal(listed), unread);
    assert_eq!(refusal(left), at_once);
    assert_eq!((watched.code(), watched.message().to_owned()), at_once);
}

/// Waits for a watch to end without any further event, and returns its status.
async fn ended(watch: &mut WatchSession) -> Status {
    match watch.receive().await {
        Ok(response) => panic!("received {response:?} without a leader"),
        Err(status) => status,
    }
}
