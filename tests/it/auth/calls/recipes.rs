//! Calls to the Lock and Election services.

use etcd::proto::v3electionpb::election_client::ElectionClient;
use etcd::proto::v3electionpb::{CampaignRequest, LeaderRequest};
use etcd::proto::v3lockpb::lock_client::LockClient;
use etcd::proto::v3lockpb::{LockRequest, UnlockRequest};

use super::{Call, TokenChannel};
use crate::support::session::Session;

pub(super) async fn about_recipes(session: &mut Session, service: TokenChannel, call: Call) {
    let mut lock = LockClient::new(service.clone());
    let mut election = ElectionClient::new(service);
    match &call {
        Call::Lock(name, lease) => {
            keep!(session, lock.lock, call, LockRequest { name: (*name).into(), lease: *lease });
        }
        Call::Unlock(key) => {
            keep!(session, lock.unlock, call, UnlockRequest { key: (*key).into() });
        }
        Call::Campaign(name, lease) => {
            let request =
                CampaignRequest { name: (*name).into(), lease: *lease, value: "v".into() };
            keep!(session, election.campaign, call, request);
        }
        Call::Leader(name) => {
            keep!(session, election.leader, call, LeaderRequest { name: (*name).into() });
        }
        other => panic!("{other:?} belongs to another service"),
    }
}
