//! `Maintenance.Snapshot`, the stream that `etcdctl snapshot save` writes to a file.
//!
//! A blocking thread reads the state at the client's pace. Compactions delete nothing meanwhile, so
//! the download of a client that is too slow is aborted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Status;

use crate::backend::Backend;
use crate::errors;
use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use etcd_base::failpoint::scaled;
use etcd_base::types::byte_size::byte_size;
use etcd_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use etcd_snapshot::export::{Blob, Export, ExportError};
use etcd_state::CompactionGuard;

/// Messages that change threads together: 512 KiB.
const BATCH: usize = 16;
/// How many batches of messages are read from disk ahead of the client.
const READ_AHEAD: usize = 2;
/// Size of a state from which the length of its snapshot is estimated, which spares reading it twice.
/// The estimate errs on the high side, so about 3% of the file's pages stay unused.
const ESTIMATED_FROM: u64 = 8 << 20;
/// How long a client may read nothing before its snapshot download is aborted.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// The lowest average download rate that is tolerated after the first minute.
const MIN_BYTES_PER_SECOND: u64 = 64 << 10;

/// What the export thread sends to the response stream.
enum Produced {
    Messages(Vec<SnapshotResponse>),
    End,
    Failed(Status),
}

pub(crate) async fn snapshot(
    shared: Arc<Shared>,
    _: CallCredentials,
    _: SnapshotRequest,
) -> Result<impl Stream<Item = Result<SnapshotResponse, Status>> + Send + Unpin, Status> {
    export(shared, true).await
}

pub(crate) async fn without_keys(
    shared: Arc<Shared>,
    _: CallCredentials,
    _: SnapshotRequest,
) -> Result<impl Stream<Item = Result<SnapshotResponse, Status>> + Send + Unpin, Status> {
    export(shared, false).await
}

async fn export(
    shared: Arc<Shared>,
    has_keys: bool,
) -> Result<impl Stream<Item = Result<SnapshotResponse, Status>> + Send + Unpin, Status> {
    let permit = Arc::clone(&shared.backend.snapshots).acquire_owned().await;
    let permit = permit.map_err(|_| errors::stopped())?;
    let guard = shared.backend.reader.keep().await;
    let version = shared.backend.settings.emulated_version.cluster();
    let (messages, produced) = mpsc::channel(READ_AHEAD);
    let client =
        Client { messages, version, has_keys, began: Instant::now(), sent: 0, batch: Vec::new() };
    spawn_blocking(move || {
        // Hold the download's permit until the export thread ends, even if the client cancels.
        let _permit = permit;
        client.serve(&shared, guard);
    });
    let batches = stream::unfold(Some(produced), |produced| async {
        let mut produced = produced?;
        match produced.recv().await {
            Some(Produced::Messages(batch)) => {
                Some((batch.into_iter().map(Ok).collect(), Some(produced)))
            }
            Some(Produced::End) => None,
            Some(Produced::Failed(status)) => Some((vec![Err(status)], None)),
            None => Some((vec![Err(errors::snapshot_not_read())], None)),
        }
    });
    Ok(batches.flat_map(stream::iter).boxed())
}

/// The snapshot export thread's end of the `Maintenance.Snapshot` response stream.
struct Client {
    messages: mpsc::Sender<Produced>,
    /// When the download began, after the snapshot's size was measured.
    began: Instant,
    sent: u64,
    has_keys: bool,
    batch: Vec<SnapshotResponse>,
    /// The storage version that is reported to the client. The file itself is always in the format of etcd 3.5.
    version: &'static str,
}

impl Client {
    fn serve(mut self, shared: &Shared, guard: CompactionGuard) {
        let backend = &shared.backend;
        let is_estimated = backend.reader.sizes().in_use >= scaled(ESTIMATED_FROM)
            && !backend.measures_snapshots.load(Ordering::Relaxed);
        let last = match self.send(backend, guard, is_estimated) {
            Ok(()) => Produced::End,
            Err(error) => {
                if matches!(error, ExportError::Length { .. }) {
                    backend.measures_snapshots.store(true, Ordering::Relaxed);
                }
                tracing::warn!(%error, "failed to send database snapshot to client");
                Produced::Failed(errors::of_export(&error))
            }
        };
        // If the final message cannot be queued, the download ends with the slow-client error.
        let _ = self.send_message(last);
    }

    fn send(
        &mut self,
        backend: &Backend,
        guard: CompactionGuard,
        is_estimated: bool,
    ) -> Result<(), ExportError> {
        let begun = Instant::now();
        let mut export = if !self.has_keys {
            Export::without_keys(guard)?
        } else if is_estimated {
            Export::estimate(guard)?
        } else {
            Export::measure(guard, || !self.messages.is_closed())?
        };
        if self.has_keys {
            let trust = backend.attachments.trust().unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot add the CA certificates and certificate revocation lists to the \
                     snapshot; sending the snapshot without them");
                None
            });
            export.attach(&backend.attachments.with_policy(trust, &backend.registry));
        }
        self.began = Instant::now();
        let total = export.bytes();
        let size = byte_size(total);
        tracing::info!("total-bytes" = total, size, "sending database snapshot to client");
        let sum = export.write(|Blob { bytes, remaining }| self.blob(bytes, remaining))?;
        tracing::info!(
            "total-bytes" = total,
            "checksum-size" = sum.len(),
            "sending database sha256 checksum to client"
        );
        self.blob(sum.into(), 0)?;
        self.flush()?;
        let took = Instant::now() - begun;
        tracing::info!(
            "total-bytes" = total,
            size,
            ?took,
            "successfully sent database snapshot to client"
        );
        Ok(())
    }

    fn blob(&mut self, blob: Bytes, remaining_bytes: u64) -> Result<(), ExportError> {
        self.sent += blob.len() as u64;
        let version = self.version.to_owned();
        self.batch.push(SnapshotResponse { header: None, remaining_bytes, blob, version });
        if self.batch.len() < BATCH { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> Result<(), ExportError> {
        let batch = std::mem::take(&mut self.batch);
        self.send_message(Produced::Messages(batch))
    }

    /// Queues a message, waiting no longer than the client's minimum read rate allows.
    fn send_message(&self, produced: Produced) -> Result<(), ExportError> {
        if self.messages.is_closed() {
            // Return before using tokio's timer, which may be gone while the process shuts down.
            return Err(ExportError::Unwanted);
        }
        let taken = Instant::now() - self.began;
        let due = SEND_TIMEOUT + Duration::from_secs(self.sent / MIN_BYTES_PER_SECOND);
        let limit = due.saturating_sub(taken).min(SEND_TIMEOUT);
        let sent = Handle::current().block_on(timeout(limit, self.messages.send(produced)));
        sent.ok().and_then(Result::ok).ok_or(ExportError::Unwanted)
    }
}
