//! A Watch stream with several watchers.

use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use etcd::proto::mvccpb::Event;

use crate::Error;
use crate::client::calls::WATCH;
use crate::client::wire::{Exchange, Wire};

/// Dropping the stream cancels its watchers.
pub(crate) struct Watching {
    stream: Exchange<WatchRequest, WatchResponse>,
}

impl Watching {
    /// Opens a stream, creates the watchers and waits until all are confirmed.
    pub(crate) async fn open(wire: &Wire, wanted: Vec<WatchCreateRequest>) -> Result<Self, Error> {
        let count = wanted.len();
        let Self { mut stream } = Self::request(wire, wanted).await?;
        for _ in 0..count {
            let response = stream.next().await?;
            if !response.created || response.canceled {
                return Err(format!("a watcher was refused: {:?}", response.cancel_reason).into());
            }
        }
        Ok(Self { stream })
    }

    /// Like [`Self::open`], without waiting: confirmations come as responses without events.
    pub(crate) async fn request(
        wire: &Wire,
        wanted: Vec<WatchCreateRequest>,
    ) -> Result<Self, Error> {
        let mut stream = wire.open(WATCH).await?;
        for create in wanted {
            let request_union = Some(RequestUnion::CreateRequest(create));
            stream.send(&WatchRequest { request_union })?;
        }
        Ok(Self { stream })
    }

    pub(crate) async fn next(&mut self) -> Result<Vec<Event>, Error> {
        let response = self.stream.next().await?;
        if response.canceled {
            return Err(format!("a watcher was ended: {:?}", response.cancel_reason).into());
        }
        Ok(response.events)
    }
}
