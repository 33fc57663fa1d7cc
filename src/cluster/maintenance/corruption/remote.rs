//! The peer service that returns this member's hashes for corruption checks.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};

use etcd_consensus::PeerService;
use etcd_proto::peer::checks_server;
use etcd_proto::peer::{AppliedHashAnswer, AppliedHashQuestion, KvHashAnswer, KvHashQuestion};
use etcd_state::{AppliedHash, Hash, ReadError, Reader};

pub struct CheckService {
    reader: Reader,
    peers: PeerService,
    /// Allows one `HashKV` computation at a time, since each occupies a thread and the disk.
    turn: Arc<Semaphore>,
}

impl CheckService {
    pub(super) fn new(reader: Reader, peers: PeerService) -> Self {
        Self { reader, peers, turn: Arc::new(Semaphore::new(1)) }
    }
}

#[tonic::async_trait]
impl checks_server::Checks for CheckService {
    async fn applied_hash(
        &self,
        request: Request<AppliedHashQuestion>,
    ) -> Result<Response<AppliedHashAnswer>, Status> {
        self.peers.admit_for_comparison(&request)?;
        let newest = self.reader.applied_hash();
        let known = match request.get_ref().index {
            0 => Some(newest),
            index => self.reader.applied_hash_at(index),
        };
        let AppliedHash { applied, since, hash } = known.unwrap_or(newest);
        Ok(Response::new(AppliedHashAnswer {
            unknown: known.is_none(),
            index: applied,
            since,
            hash,
            revision: self.reader.revision(),
        }))
    }

    async fn kv_hash(
        &self,
        request: Request<KvHashQuestion>,
    ) -> Result<Response<KvHashAnswer>, Status> {
        self.peers.admit_for_comparison(&request)?;
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let reader = self.reader.clone();
        let revision = request.get_ref().revision;
        let hashed = spawn_blocking(move || {
            // Hold the permit until the hash is done, even if the caller has timed out.
            let _turn = turn;
            reader.hash_kv(revision)
        });
        let unknown = KvHashAnswer { unknown: true, ..KvHashAnswer::default() };
        match hashed.await.map_err(|error| Status::internal(error.to_string()))? {
            Ok(hashed) => {
                let Hash { hash, compacted, v2_trimmed, .. } = hashed;
                Ok(Response::new(KvHashAnswer { unknown: false, hash, compacted, v2_trimmed }))
            }
            Err(ReadError::FutureRevision | ReadError::Compacted) => Ok(Response::new(unknown)),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }
}
