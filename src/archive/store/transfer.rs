//! Uploads and downloads large objects in parts. A blocking thread seals or unseals one part while
//! another is being transferred.

use std::io::{self, BufRead, Read, Write};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, MultipartUpload, ObjectStoreExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::{JoinError, spawn_blocking};

use super::{Backend, Cause, Store, s3};
use crate::{ArchiveError, seal};
use etcd_snapshot::encryption::{DecryptError, Identities, Recipients};
use etcd_storage::scratch::ScratchFile;

/// The smallest part that S3 takes. Three parts are in memory at a time.
pub(super) const PART_BYTES: u64 = 5 << 20;
/// S3 takes 10,000 parts; the rest is left for what sealing adds to data that does not compress.
const MAX_PARTS: u64 = 9_900;
const COPY_BYTES: usize = 256 << 10;
const CONCURRENT_READS: usize = 4;

type Chunks = BoxStream<'static, object_store::Result<Bytes>>;

impl Store {
    /// Seals `file` into the object `name`, and returns the object's size. Calls `progress` with the
    /// bytes of `file` that are done and its length. A failure leaves no object.
    pub async fn upload(
        &self,
        name: &str,
        file: ScratchFile,
        recipients: &Recipients,
        mut progress: impl FnMut(u64, u64) + Send,
    ) -> Result<u64, ArchiveError> {
        let length = file.len();
        let done = Arc::new(AtomicU64::new(0));
        let (sender, parts) = mpsc::channel(1);
        let recipients = recipients.clone();
        let count = Arc::clone(&done);
        let sealing = async {
            let sealed = spawn_blocking(move || {
                let plain = io::BufReader::with_capacity(COPY_BYTES, Counted(file.reader(), count));
                let output = Parts { sender, part: Vec::new(), size: part_bytes(length) };
                seal::seal_into(plain, length, output, &recipients)?.send()
            });
            let sealed = sealed.await.map_err(lost_thread)?;
            sealed.map_err(|source| ArchiveError::Io { what: "seal the snapshot", source })
        };
        self.write_parts(name, parts, sealing, || progress(done.load(Ordering::Relaxed), length))
            .await
    }

    /// Writes the object `name` from `head` and from other objects, which must still have the given
    /// sizes. A failure leaves no object.
    pub(crate) async fn concatenate(
        &self,
        name: &str,
        head: Vec<u8>,
        sources: &[(String, u64)],
    ) -> Result<(), ArchiveError> {
        let size = part_bytes(sources.iter().map(|(_, bytes)| bytes).sum());
        let (sender, parts) = mpsc::channel(1);
        let reading = async move {
            let read = futures::stream::iter(sources).map(|(source, bytes)| async move {
                let found = self.get(source).await?.filter(|found| found.len() as u64 == *bytes);
                let why =
                    "the archive object changed while the archive agent was merging it into a \
                     larger object"
                        .to_owned();
                found.ok_or_else(|| ArchiveError::Damaged { object: source.clone(), why })
            });
            let mut read = read.buffered(CONCURRENT_READS);
            let mut pending = BytesMut::from(&*head);
            // Sending fails only after the upload has, whose error is returned.
            while let Some(source) = read.try_next().await? {
                pending.extend_from_slice(&source);
                while pending.len() > size {
                    drop(sender.send(pending.split_to(size).freeze()).await);
                }
            }
            drop(sender.send(pending.freeze()).await);
            Ok(())
        };
        self.write_parts(name, parts, reading, || {}).await.map(drop)
    }

    /// Uploads the parts that `producing` sends, and completes the object if that succeeds. Returns
    /// the object's size.
    async fn write_parts(
        &self,
        name: &str,
        mut parts: Receiver<Bytes>,
        producing: impl Future<Output = Result<(), ArchiveError>>,
        mut progress: impl FnMut() + Send,
    ) -> Result<u64, ArchiveError> {
        let begin =
            async { Ok(self.client(name).await?.put_multipart(&Path::parse(name)?).await?) };
        let mut unfinished = Unfinished(None, self);
        let upload = unfinished.0.insert(self.request("write", name, begin).await?);
        let uploading = async {
            let mut size = 0;
            while let Some(part) = parts.recv().await {
                size += part.len() as u64;
                self.request("write", name, async {
                    self.check_room(name, part.len()).await?;
                    upload.put_part(part.into()).await?;
                    match &self.backend {
                        Backend::Directory(directory) => directory.sync_upload(name).await,
                        Backend::Bucket(_) => Ok(()),
                    }
                })
                .await?;
                progress();
            }
            Ok(size)
        };
        let (size, ()) = tokio::try_join!(uploading, producing)?;
        self.request("write", name, async { Ok(upload.complete().await?) }).await?;
        unfinished.0 = None;
        Ok(size)
    }

    /// Replaces the contents of `file` with the unsealed object `name`. Calls `progress` with the
    /// bytes of the object that have arrived and its size.
    pub async fn download(
        &self,
        name: &str,
        file: &ScratchFile,
        identities: &Identities,
        progress: impl FnMut(u64, u64) + Send,
    ) -> Result<(), ArchiveError> {
        let (sender, receiver) = mpsc::channel(1);
        let object = name.to_owned();
        let file = file.clone();
        let identities = identities.clone();
        let unsealing = spawn_blocking(move || {
            unseal_into(&object, Received { receiver, part: Bytes::new() }, &file, &identities)
        });
        let fetched = self.fetch(name, sender, progress).await;
        let unsealed = unsealing.await.map_err(lost_thread)?;
        // Prefer the download's error: the unsealing thread reports a failed request as a truncated
        // object.
        fetched.and(unsealed)
    }

    /// Reads parts of an object; `None` if it does not exist.
    pub(crate) async fn get_ranges(
        &self,
        name: &str,
        ranges: &[Range<u64>],
    ) -> Result<Option<Vec<Bytes>>, ArchiveError> {
        self.request("read", name, async {
            match self.client(name).await?.get_ranges(&Path::parse(name)?, ranges).await {
                Err(error) if s3::is_missing_object(&error) => Ok(None),
                // Not every compatible server responds to a range as object_store demands.
                Err(error) if error.to_string().contains("non-partial response") => {
                    Ok(Some(pick(self.read_from(name, 0).await?.1, ranges).await?))
                }
                found => Ok(Some(found?)),
            }
        })
        .await
    }

    /// Downloads an object, and resumes after an error for as long as each attempt receives data.
    /// object_store itself resumes only for a limited time after the request.
    async fn fetch(
        &self,
        name: &str,
        parts: Sender<Bytes>,
        mut progress: impl FnMut(u64, u64) + Send,
    ) -> Result<(), ArchiveError> {
        let (size, mut stream) = self.request("read", name, self.read_from(name, 0)).await?;
        let mut start = 0;
        let mut done = 0;
        while done < size {
            match self.request("read", name, async { Ok(stream.try_next().await?) }).await {
                Ok(Some(part)) => {
                    done += part.len() as u64;
                    if parts.send(part).await.is_err() {
                        break;
                    }
                    progress(done, size);
                }
                Ok(None) => break,
                Err(error) if done == start => return Err(error),
                Err(error) => {
                    start = done;
                    let resumed = self.request("read", name, self.read_from(name, start)).await;
                    (_, stream) = resumed.map_err(|_| error)?;
                }
            }
        }
        Ok(())
    }

    /// An object's size, and its bytes from `start` on.
    async fn read_from(&self, name: &str, start: u64) -> Result<(u64, Chunks), Cause> {
        let client = self.client(name).await?;
        let path = Path::parse(name)?;
        // Not every compatible server responds to a range as object_store demands.
        let range = (start > 0).then_some(GetRange::Offset(start));
        let found = client.get_opts(&path, GetOptions { range, ..GetOptions::default() }).await?;
        let size = found.meta.size;
        if let Backend::Bucket(_) = self.backend {
            return Ok((size, found.into_stream()));
        }
        // object_store's stream of a file switches threads every 8 KiB.
        let starts = futures::stream::iter((start..size).step_by(PART_BYTES as usize));
        let chunks = starts.then(move |start| {
            let client = Arc::clone(&client);
            let path = path.clone();
            async move { client.get_range(&path, start..size.min(start + PART_BYTES)).await }
        });
        Ok((size, chunks.boxed()))
    }
}

/// Reads an object from its start until it has all of `ranges`.
async fn pick(mut chunks: Chunks, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, Cause> {
    let mut parts = vec![Vec::new(); ranges.len()];
    let mut at = 0;
    while ranges.iter().any(|range| range.end > at) {
        let chunk = chunks.try_next().await?.ok_or("the object is truncated")?;
        let position = |offset: u64| offset.saturating_sub(at).min(chunk.len() as u64) as usize;
        for (part, range) in parts.iter_mut().zip(ranges) {
            part.extend_from_slice(&chunk[position(range.start)..position(range.end)]);
        }
        at += chunk.len() as u64;
    }
    Ok(parts.into_iter().map(Bytes::from).collect())
}

/// The size of the parts of an object that has about `length` bytes.
fn part_bytes(length: u64) -> usize {
    usize::try_from(PART_BYTES.max(length / MAX_PARTS)).unwrap_or(usize::MAX)
}

fn unseal_into(
    name: &str,
    sealed: Received,
    file: &ScratchFile,
    identities: &Identities,
) -> Result<(), ArchiveError> {
    let unwritable = |source| ArchiveError::Io { what: "write a scratch file", source };
    file.clear().map_err(unwritable)?;
    let mut plain = seal::unsealing(name, sealed, identities)?;
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        match plain.read(&mut buffer).map_err(|error| DecryptError::damaged(name, &error))? {
            0 => return Ok(()),
            read => file.append(&buffer[..read]).map_err(unwritable)?,
        };
    }
}

fn lost_thread(error: JoinError) -> ArchiveError {
    ArchiveError::Io { what: "transfer a snapshot", source: io::Error::other(error) }
}

/// Aborts an upload that failed or was dropped: S3 keeps its parts, and charges for them.
struct Unfinished<'a>(Option<Box<dyn MultipartUpload>>, &'a Store);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let (Some(mut upload), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            // The abort is not awaited, since the object store may be unreachable.
            let store = self.1.clone();
            runtime.spawn(async move {
                store.request("abort", "", async { Ok(upload.abort().await?) }).await
            });
        }
    }
}

struct Counted<R>(R, Arc<AtomicU64>);

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer)?;
        self.1.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}

/// Cuts what is written into parts of exactly `size` bytes, as some servers demand.
struct Parts {
    sender: Sender<Bytes>,
    part: Vec<u8>,
    size: usize,
}

impl Parts {
    fn send(&mut self) -> io::Result<()> {
        let part = std::mem::take(&mut self.part).into();
        self.sender.blocking_send(part).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Parts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == self.size {
            self.send()?;
        }
        let room = self.size - self.part.len();
        self.part.reserve_exact(room);
        self.part.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads the parts of a download as one stream.
struct Received {
    receiver: Receiver<Bytes>,
    part: Bytes,
}

impl BufRead for Received {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.part.is_empty() {
            self.part = self.receiver.blocking_recv().unwrap_or_default();
        }
        Ok(&self.part)
    }

    fn consume(&mut self, amount: usize) {
        self.part.advance(amount);
    }
}

impl Read for Received {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}
