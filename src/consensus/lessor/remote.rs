//! Forwards lease renewals and TTL queries from followers to the leader.

use std::iter::once;

use tonic::{Request, Response, Status};

use super::{Lessor, LessorError, TimeLeft};
use crate::{PeerChannel, PeerService, ReadError};
use etcd_base::types::ids::LeaseId;
use etcd_proto::peer::lessor_client::LessorClient;
use etcd_proto::peer::lessor_server;
use etcd_proto::peer::{LeaseAnswer, LeaseQuestion};

/// Forwards [`Lessor::renew`] to the leader.
pub(super) async fn renew(leader: PeerChannel, ids: &[LeaseId]) -> Result<Vec<i64>, LessorError> {
    let Some((first, more)) = ids.split_first() else { return Ok(Vec::new()) };
    let request = LeaseQuestion { id: first.0, more_ids: more.iter().map(|id| id.0).collect() };
    let response = LessorClient::new(leader).renew(request).await;
    let mut response = response.map_err(|status| lost(&status))?.into_inner();
    let more = std::mem::take(&mut response.more_seconds);
    Ok(once(read(&response)?.map_or(0, |left| left.seconds)).chain(more).collect())
}

/// Forwards [`Lessor::remaining`] to the leader.
pub(super) async fn remaining(
    leader: PeerChannel,
    id: LeaseId,
) -> Result<Option<TimeLeft>, LessorError> {
    let request = LeaseQuestion { id: id.0, more_ids: Vec::new() };
    let result = LessorClient::new(leader).time_left(request).await;
    read(result.map_err(|status| lost(&status))?.get_ref())
}

/// Reports an unreachable leader as no leader, so that the caller retries with the next one.
fn lost(status: &Status) -> LessorError {
    tracing::debug!(code = ?status.code(), error = status.message(), "the leader did not respond");
    LessorError::NotLeader
}

fn read(response: &LeaseAnswer) -> Result<Option<TimeLeft>, LessorError> {
    if response.not_leader {
        return Err(LessorError::NotLeader);
    }
    if response.unconfirmed {
        return Err(LessorError::Unconfirmed(ReadError::Timeout));
    }
    let left = TimeLeft { seconds: response.seconds, granted: response.granted };
    Ok((!response.unknown).then_some(left))
}

fn write(result: Result<Option<TimeLeft>, LessorError>) -> LeaseAnswer {
    let none = LeaseAnswer::default();
    match result {
        Ok(Some(TimeLeft { seconds, granted })) => LeaseAnswer { seconds, granted, ..none },
        Ok(None) => LeaseAnswer { unknown: true, ..none },
        Err(LessorError::NotLeader) => LeaseAnswer { not_leader: true, ..none },
        Err(LessorError::Unconfirmed(_)) => LeaseAnswer { unconfirmed: true, ..none },
    }
}

pub struct LeaseService {
    pub(super) lessor: Lessor,
    pub(super) peers: PeerService,
}

#[tonic::async_trait]
impl lessor_server::Lessor for LeaseService {
    async fn renew(
        &self,
        request: Request<LeaseQuestion>,
    ) -> Result<Response<LeaseAnswer>, Status> {
        self.peers.admit(&request)?;
        let LeaseQuestion { id, more_ids } = request.into_inner();
        let ids: Vec<LeaseId> = once(id).chain(more_ids).map(LeaseId).collect();
        let mut ttls = match self.lessor.renew_as_leader(&ids).await {
            Ok(ttls) => ttls.into_iter(),
            Err(error) => return Ok(Response::new(write(Err(error)))),
        };
        let first = ttls.next().filter(|seconds| *seconds > 0);
        let first = write(Ok(first.map(|seconds| TimeLeft { seconds, granted: seconds })));
        Ok(Response::new(LeaseAnswer { more_seconds: ttls.collect(), ..first }))
    }

    async fn time_left(
        &self,
        request: Request<LeaseQuestion>,
    ) -> Result<Response<LeaseAnswer>, Status> {
        self.peers.admit(&request)?;
        let left = self.lessor.remaining_as_leader(LeaseId(request.get_ref().id)).await;
        Ok(Response::new(write(left)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_responses_round_trip() {
        let left = TimeLeft { seconds: 0, granted: 9 };
        for response in [
            Ok(Some(left)),
            Ok(None),
            Err(LessorError::NotLeader),
            Err(LessorError::Unconfirmed(ReadError::Timeout)),
        ] {
            assert_eq!(read(&write(response)), response);
        }
    }
}
