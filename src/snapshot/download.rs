//! Downloads a snapshot from a server into a file, and verifies its checksum.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::task::{JoinHandle, spawn_blocking};
use tonic::Status;

use crate::encryption::Recipients;
use etcd_base::types::hash::Sha256;
use etcd_proto::etcdserverpb::SnapshotResponse;
use etcd_storage::scratch::ScratchFile;

/// A bbolt file's length is a multiple of this, so any remainder is the appended checksum.
const PAGE: u64 = 512;
/// Bytes that go to the file at once; each write changes threads.
const WRITE_BYTES: usize = 1 << 20;
/// Bytes after which the file is synced. A member on the same disk waits for that much whenever it
/// syncs its WAL.
const SYNC_BYTES: usize = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error("{0}")]
    Call(Box<Status>),
    #[error("{0}")]
    Write(#[from] io::Error),
    #[error("sha256 checksum not found [bytes: {0}]")]
    NoChecksum(u64),
    #[error("the snapshot does not match its checksum: it was damaged in transit; try again")]
    Damaged,
}

/// Writes a snapshot stream to `file`, encrypted if there are `recipients`, verifies the trailing
/// SHA-256, and syncs. Calls `progress` with the bytes received and expected. Returns the size
/// without the checksum.
pub async fn download(
    stream: impl Stream<Item = Result<SnapshotResponse, Status>> + Unpin,
    file: File,
    recipients: &Recipients,
    progress: impl FnMut(u64, u64),
) -> Result<u64, DownloadError> {
    let mut file = PacedFile::new(file).await?;
    let mut chunks = Chunks { stream, progress, sum: TrailingHash::default(), bytes: 0 };
    let output = Pending::default();
    let mut encrypting = recipients.encrypt(output.clone())?;
    while let Some(chunk) = chunks.next().await? {
        encrypting.write_all(&chunk)?;
        file.write(&output.take()).await?;
    }
    let bytes = chunks.verify()?;
    encrypting.finish()?;
    file.write(&output.take()).await?;
    file.finish().await?;
    Ok(bytes)
}

/// Like [`download`], into an empty scratch file.
pub(crate) async fn download_to_scratch(
    stream: impl Stream<Item = Result<SnapshotResponse, Status>> + Unpin,
    file: &ScratchFile,
    progress: impl FnMut(u64, u64),
) -> Result<u64, DownloadError> {
    let mut chunks = Chunks { stream, progress, sum: TrailingHash::default(), bytes: 0 };
    let mut syncing = None;
    let mut unsynced = 0;
    while let Some(chunk) = chunks.next().await? {
        file.append(&chunk)?;
        unsynced += chunk.len();
        if unsynced >= SYNC_BYTES {
            wait_for_sync(syncing.take()).await?;
            let file = file.clone();
            syncing = Some(spawn_blocking(move || file.write_back()));
            unsynced = 0;
        }
    }
    wait_for_sync(syncing).await?;
    chunks.verify()
}

async fn wait_for_sync(syncing: Option<JoinHandle<io::Result<()>>>) -> io::Result<()> {
    match syncing {
        Some(syncing) => syncing.await.map_err(io::Error::other)?,
        None => Ok(()),
    }
}

/// The chunks of a snapshot stream, counted and hashed as they arrive.
struct Chunks<S, P> {
    stream: S,
    progress: P,
    sum: TrailingHash,
    bytes: u64,
}

impl<S, P> Chunks<S, P>
where
    S: Stream<Item = Result<SnapshotResponse, Status>> + Unpin,
    P: FnMut(u64, u64),
{
    async fn next(&mut self) -> Result<Option<Bytes>, DownloadError> {
        let broken = |status| DownloadError::Call(Box::new(status));
        let Some(chunk) = self.stream.try_next().await.map_err(broken)? else { return Ok(None) };
        self.sum.update(&chunk.blob);
        self.bytes += chunk.blob.len() as u64;
        (self.progress)(self.bytes, self.bytes + chunk.remaining_bytes);
        Ok(Some(chunk.blob))
    }

    /// Compares the checksum at the end, and returns the size without it.
    fn verify(self) -> Result<u64, DownloadError> {
        let checksum = Sha256::BYTES as u64;
        if self.bytes % PAGE != checksum {
            return Err(DownloadError::NoChecksum(self.bytes));
        }
        if !self.sum.matches() {
            return Err(DownloadError::Damaged);
        }
        Ok(self.bytes - checksum)
    }
}

/// Takes the output of a synchronous writer, for a file that is written asynchronously.
#[derive(Clone, Default)]
struct Pending(Arc<Mutex<Vec<u8>>>);

impl Pending {
    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.lock())
    }
}

impl Write for Pending {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file that is written no faster than the disk takes it, so that dirty pages never pile up.
struct PacedFile {
    buffered: BufWriter<File>,
    /// A second handle, through which one part is synced while the next is written.
    shared: Arc<std::fs::File>,
    syncing: Option<JoinHandle<io::Result<()>>>,
    unsynced: usize,
}

impl PacedFile {
    async fn new(file: File) -> io::Result<Self> {
        let shared = Arc::new(file.try_clone().await?.into_std().await);
        let buffered = BufWriter::with_capacity(WRITE_BYTES, file);
        Ok(Self { buffered, shared, syncing: None, unsynced: 0 })
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffered.write_all(bytes).await?;
        self.unsynced += bytes.len();
        if self.unsynced < SYNC_BYTES {
            return Ok(());
        }
        self.flush().await?;
        self.unsynced = 0;
        let file = Arc::clone(&self.shared);
        self.syncing = Some(spawn_blocking(move || {
            file.sync_data()?;
            // Advice only: a backup should not push the member's tables out of the page cache.
            let _ = fadvise(&*file, 0, None, Advice::DontNeed);
            Ok(())
        }));
        Ok(())
    }

    /// Waits for the last write and the last sync. No later sync would report their errors.
    async fn flush(&mut self) -> io::Result<()> {
        self.buffered.flush().await?;
        wait_for_sync(self.syncing.take()).await
    }

    async fn finish(mut self) -> io::Result<()> {
        self.flush().await?;
        self.buffered.get_ref().sync_all().await
    }
}

/// Hashes a stream while holding back its last 32 bytes, which are the expected SHA-256.
#[derive(Default)]
struct TrailingHash {
    sum: Sha256,
    held: Vec<u8>,
}

impl TrailingHash {
    fn update(&mut self, chunk: &[u8]) {
        let (body, tail) = chunk.split_at(chunk.len().saturating_sub(Sha256::BYTES));
        let settled = (self.held.len() + tail.len()).saturating_sub(Sha256::BYTES);
        self.sum.update(self.held.drain(..settled).as_slice());
        self.sum.update(body);
        self.held.extend_from_slice(tail);
    }

    fn matches(self) -> bool {
        self.sum.finish() == self.held
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::hash::sha256;

    #[tokio::test]
    async fn a_download_over_several_syncs_is_whole() {
        let mut whole: Vec<u8> = (0..2 * SYNC_BYTES + 512).map(|at| (at % 251) as u8).collect();
        whole.extend(sha256(&whole));
        let message =
            |blob: &[u8]| SnapshotResponse { blob: blob.to_vec().into(), ..Default::default() };
        let stream = futures::stream::iter(whole.chunks(30_000).map(message).map(Ok));
        let file = tempfile::NamedTempFile::new().unwrap();
        let target = File::from_std(file.reopen().unwrap());
        let bytes = download(stream, target, &Recipients::default(), |_, _| {}).await;
        assert_eq!(bytes.unwrap() as usize, whole.len() - Sha256::BYTES);
        assert!(std::fs::read(file.path()).unwrap() == whole);
    }

    #[test]
    fn the_sum_behind_the_data_is_compared() {
        let mut whole = vec![7; 1000];
        whole.extend(sha256(&whole));
        for cut in [0, 1, 999, 1000, 1010, 1032] {
            let mut tail = TrailingHash::default();
            tail.update(&whole[..cut]);
            tail.update(&whole[cut..]);
            assert!(tail.matches(), "cut at {cut}");
        }
        whole[5] = 8;
        let mut tail = TrailingHash::default();
        tail.update(&whole);
        assert!(!tail.matches());
    }
}
