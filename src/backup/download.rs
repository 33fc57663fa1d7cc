//! Downloads a snapshot from a server into a file, and verifies its checksum.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use rustix::fs::{Advice, fadvise};
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::task::{JoinHandle, spawn_blocking};
use tonic::Status;

use crate::proto::etcdserverpb::SnapshotResponse;
use crate::transport::Sha256;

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
    #[error(
        "the snapshot does not have the checksum behind it: it was damaged on the way; try again"
    )]
    Damaged,
}

/// Writes a snapshot stream to `file`, verifies the trailing SHA-256, and syncs. Calls `progress`
/// with the bytes received and expected. Returns the size without the checksum.
pub async fn download(
    mut stream: impl Stream<Item = Result<SnapshotResponse, Status>> + Unpin,
    file: File,
    mut progress: impl FnMut(u64, u64),
) -> Result<u64, DownloadError> {
    let mut file = PacedFile::new(file).await?;
    let (mut sum, mut bytes) = (TrailingHash::default(), 0);
    let broken = |status| DownloadError::Call(Box::new(status));
    while let Some(chunk) = stream.try_next().await.map_err(broken)? {
        file.write(&chunk.blob).await?;
        sum.update(&chunk.blob);
        bytes += chunk.blob.len() as u64;
        progress(bytes, bytes + chunk.remaining_bytes);
    }
    let checksum = Sha256::BYTES as u64;
    if bytes % PAGE != checksum {
        return Err(DownloadError::NoChecksum(bytes));
    }
    if !sum.matches() {
        return Err(DownloadError::Damaged);
    }
    file.finish().await?;
    Ok(bytes - checksum)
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
        match self.syncing.take() {
            Some(syncing) => syncing.await.map_err(io::Error::other)?,
            None => Ok(()),
        }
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
    use crate::transport::sha256;

    #[tokio::test]
    async fn a_download_over_several_syncs_is_whole() {
        let mut whole: Vec<u8> = (0..2 * SYNC_BYTES + 512).map(|at| (at % 251) as u8).collect();
        whole.extend(sha256(&whole));
        let message =
            |blob: &[u8]| SnapshotResponse { blob: blob.to_vec().into(), ..Default::default() };
        let stream = futures::stream::iter(whole.chunks(30_000).map(message).map(Ok));
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes = download(stream, File::from_std(file.reopen().unwrap()), |_, _| {}).await;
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
