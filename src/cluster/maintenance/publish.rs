//! Publishes this member's name and client URLs through Raft, and sets the initial cluster version.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::MemberId;
use etcd_base::types::version;
use etcd_consensus::{Leadership, LinearReader, Node, ProposeError, Proposer, ReadError};
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ClusterVersion, MemberAttributes};
use etcd_state::Reader;
use etcd_state::logins::FirstAuthRevision;
use etcd_state::membership::{LEVEL, Published, auth_revision_attributes};

/// Pause before a failed proposal is retried; proposals themselves wait for seconds.
const RETRY: Duration = Duration::from_millis(100);
/// How often a follower checks whether the leader has set the cluster version.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until a joining member has the data. Its publication says that it has served, after which
/// it cannot begin again with an empty directory. Fails only when the member stops.
pub async fn catch_up_if_joining(node: &Node, reader: &Reader) -> Result<(), ProposeError> {
    let is_founder = node.members().iter().any(|it| it.id == node.id() && !it.name.is_empty());
    while !is_founder && reader.members().get(node.id()).is_none() {
        // Without a leader, the read would count as failed in the metrics.
        let _ = node.leadership().wait_for(|now| now.leader.is_some()).await;
        match node.linear().read_index().await {
            Ok(()) => break,
            Err(ReadError::Stopped) => return Err(ProposeError::Stopped),
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
    Ok(())
}

/// Gives a converted cluster this member's auth revision, unless it has one. Call it before
/// [`attributes`]. Fails only when the member stops.
pub async fn auth_revision(
    proposer: &Proposer,
    linear: &LinearReader,
    reader: &Reader,
) -> Result<(), ProposeError> {
    while reader.members().accepts_auth_revision() {
        // The end of the Go etcd's log may change users, so it is applied first.
        match linear.read_index().await {
            Ok(()) if !reader.members().accepts_auth_revision() => {}
            Ok(()) => {
                let attributes = auth_revision_attributes(FirstAuthRevision {
                    revision: reader.auth().revision(),
                    time: unix_time().as_secs(),
                });
                return retry(proposer, Op::MemberAttributes(attributes), "the auth revision")
                    .await;
            }
            Err(ReadError::Stopped) => return Err(ProposeError::Stopped),
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
    Ok(())
}

/// Publishes a member's name and client URLs, retrying until they are applied. On return, this
/// member has applied everything that was committed before the call. Fails only when the member
/// stops.
pub async fn attributes(
    proposer: &Proposer,
    linear: &LinearReader,
    reader: &Reader,
    member: MemberId,
    name: &str,
    client_urls: &[String],
) -> Result<(), ProposeError> {
    let attributes = MemberAttributes {
        member_id: member.0,
        name: name.to_owned(),
        client_urls: client_urls.to_vec(),
        level: LEVEL,
    };
    let published = Published {
        name: attributes.name.clone(),
        client_urls: attributes.client_urls.clone(),
        level: attributes.level,
    };
    let is_known = || reader.members().get(member) == Some(&published);
    // A joining member may receive its own name and client URLs inside a snapshot, and then its
    // proposal gets no outcome. They may also be replayed from its own log while it lags, so a read
    // index must confirm that it has caught up.
    let is_new = !is_known();
    let become_known = async {
        while !is_known() || linear.read_index().await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
    };
    tokio::select! {
        taken = retry(proposer, Op::MemberAttributes(attributes), "member attributes") => taken?,
        () = become_known, if is_new => {}
    }
    tracing::info!(
        "local-member-id" = %member,
        "local-member-name" = name,
        "client-urls" = ?client_urls,
        "published local member to cluster through raft"
    );
    Ok(())
}

/// Sets the cluster version if there is none: at once on the leader, otherwise in a task that waits
/// until it is set or this member leads. It is always [`version::CLUSTER`], whatever
/// `--emulated-version` says, so that members of 1.0.2 can join and nothing looks like a downgrade.
pub async fn cluster_version(
    proposer: Proposer,
    reader: Reader,
    mut leadership: watch::Receiver<Leadership>,
    supervisor: &Supervisor,
) -> Result<(), ProposeError> {
    if reader.members().cluster_version().is_some() {
        return Ok(());
    }
    if leadership.borrow_and_update().is_leader {
        return decide_version(&proposer).await;
    }
    supervisor.spawn_until_stop("cluster-version", Stage::Maintenance, async move {
        let decided = async {
            while reader.members().cluster_version().is_none() {
                if leadership.borrow_and_update().is_leader {
                    return decide_version(&proposer).await;
                }
                // Poll as well: another leader may set the version without any change of
                // leadership.
                let _ = timeout(POLL_INTERVAL, leadership.changed()).await;
            }
            Ok(())
        };
        // Setting the cluster version fails only if the member stops, so ignore the result.
        let _ = decided.await;
    });
    Ok(())
}

async fn decide_version(proposer: &Proposer) -> Result<(), ProposeError> {
    tracing::info!("cluster-version" = version::CLUSTER, "setting up initial cluster version");
    let decided = ClusterVersion { version: version::CLUSTER.to_owned() };
    retry(proposer, Op::ClusterVersion(decided), "cluster version").await?;
    tracing::info!("cluster-version" = version::CLUSTER, "set initial cluster version");
    Ok(())
}

async fn retry(proposer: &Proposer, op: Op, what: &str) -> Result<(), ProposeError> {
    loop {
        match proposer.propose(op.clone()).await {
            Ok(outcome) => {
                if let Err(error) = outcome.result {
                    // A refusal by the state machine is final, so do not retry.
                    tracing::error!(%error, "the cluster refused to record {what}");
                }
                return Ok(());
            }
            Err(ProposeError::Stopped) => return Err(ProposeError::Stopped),
            // A snapshot from the leader covered the request, which is never refused: it succeeded.
            Err(ProposeError::OutcomeUnknown) => return Ok(()),
            Err(error) => tracing::warn!(%error, "failed to publish {what}; trying again"),
        }
        tokio::time::sleep(RETRY).await;
    }
}
