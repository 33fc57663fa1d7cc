//! Keeps a cluster's changes on disk until they can be applied or uploaded, so that neither a delay
//! here nor a compaction there loses any.

use std::io;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;

use etcd_storage::scratch::ScratchFile;

/// Bytes of the length prefix before each message in the spool file.
const HEAD: usize = 8;

/// A queue of messages in an unlinked file, which is truncated whenever the queue is empty.
pub struct Spool {
    inner: Mutex<Inner>,
    grown: Notify,
}

struct Inner {
    file: ScratchFile,
    read: u64,
    written: u64,
}

impl Spool {
    pub fn new(file: ScratchFile) -> Self {
        Self { inner: Mutex::new(Inner { file, read: 0, written: 0 }), grown: Notify::new() }
    }

    pub fn add(&self, message: &impl Message) -> io::Result<()> {
        let mut bytes = vec![0; HEAD];
        message.encode(&mut bytes).map_err(io::Error::other)?;
        let length = (bytes.len() - HEAD) as u64;
        bytes[..HEAD].copy_from_slice(&length.to_le_bytes());
        let mut inner = self.inner.lock();
        inner.file.append(&bytes)?;
        inner.written += bytes.len() as u64;
        drop(inner);
        self.grown.notify_one();
        Ok(())
    }

    /// Takes the oldest messages, stopping once `enough` bytes have been read.
    pub fn take<M: Message + Default>(&self, enough: u64) -> io::Result<Vec<M>> {
        let mut inner = self.inner.lock();
        let begin = inner.read;
        let mut messages = Vec::new();
        while inner.read < inner.written && inner.read - begin < enough {
            let mut head = [0; HEAD];
            inner.file.read_exact_at(&mut head, inner.read)?;
            let length = u64::from_le_bytes(head);
            let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
            inner.file.read_exact_at(&mut bytes, inner.read + HEAD as u64)?;
            inner.read += HEAD as u64 + length;
            messages.push(M::decode(Bytes::from(bytes)).map_err(io::Error::other)?);
        }
        if inner.read == inner.written && inner.written > 0 {
            inner.file.clear()?;
            inner.read = 0;
            inner.written = 0;
        }
        Ok(messages)
    }

    /// Waits until a message has been added since the last call.
    pub async fn grown(&self) {
        self.grown.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::etcdserverpb::WatchResponse;

    #[test]
    fn responses_come_out_in_order_and_leave_no_bytes() {
        let spool = Spool::new(ScratchFile::create(&std::env::temp_dir()).unwrap());
        let response = |watch_id| WatchResponse { watch_id, ..WatchResponse::default() };
        for round in 0..3 {
            (0..10).for_each(|id| spool.add(&response(round + id)).unwrap());
            assert_eq!(spool.take::<WatchResponse>(1).unwrap(), [response(round)]);
            let rest: Vec<_> = (1..10).map(|id| response(round + id)).collect();
            assert_eq!(spool.take::<WatchResponse>(u64::MAX).unwrap(), rest);
            assert!(spool.take::<WatchResponse>(u64::MAX).unwrap().is_empty());
            assert_eq!(spool.inner.lock().file.len(), 0);
        }
    }
}
