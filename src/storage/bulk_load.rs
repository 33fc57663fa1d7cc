//! Fills a new state database with records that arrive over time, on a thread of its own.
//!
//! The records go straight into tables, so each is written once, without journal or memtable.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, JoinHandle};

use bytes::Bytes;

use super::engine::{Engine, Options, Space};
use super::error::StorageError;
use etcd_base::failpoint::scaled;

/// Chunks that may wait for the thread: as many as arrive during one sync.
const QUEUED_CHUNKS: usize = 4;
/// Bytes after which the growing table is synced. fjall would sync 64 MiB at once, and the sync of
/// a WAL on the same disk would wait behind them.
const SYNC_BYTES: u64 = 4 << 20;

type Pair = (Bytes, Bytes);

enum Message {
    Records(Vec<Pair>),
    End,
}

/// A database that is being filled. Dropping it closes the database and leaves its files.
pub struct BulkLoad {
    /// `None` once the thread has been joined.
    running: Option<Running>,
    dir: PathBuf,
    options: Options,
}

struct Running {
    messages: SyncSender<Message>,
    thread: JoinHandle<Result<(), StorageError>>,
}

impl BulkLoad {
    /// Creates a database in the empty directory `dir`.
    pub fn start(dir: &Path, options: &Options) -> Result<Self, StorageError> {
        let engine = Engine::open(dir, options)?;
        engine.set_expendable(true);
        let (messages, queue) = mpsc::sync_channel(QUEUED_CHUNKS);
        let thread = thread::Builder::new()
            .name("bulk-load".to_owned())
            .spawn(move || load(&engine, &queue))
            .map_err(StorageError::io("start a thread to fill", dir))?;
        let running = Some(Running { messages, thread });
        Ok(Self { running, dir: dir.to_path_buf(), options: options.clone() })
    }

    /// Queues records whose keys ascend, and blocks while the disk lags behind. An error may stem
    /// from earlier records, and is final.
    pub fn add(&mut self, records: Vec<Pair>) -> Result<(), StorageError> {
        self.send(Message::Records(records))
    }

    /// Makes all records durable, and returns the database, which is
    /// [expendable](Engine::set_expendable).
    pub fn finish(mut self) -> Result<Engine, StorageError> {
        self.send(Message::End)?;
        self.join()?;
        // See `Engine::load` for why it is reopened.
        let engine = Engine::open(&self.dir, &self.options)?;
        engine.set_expendable(true);
        Ok(engine)
    }

    fn send(&mut self, message: Message) -> Result<(), StorageError> {
        if self.running.as_ref().is_some_and(|running| running.messages.send(message).is_ok()) {
            return Ok(());
        }
        self.join()?;
        Err(self.closed())
    }

    /// Closes the queue, and waits until the thread has closed the database.
    fn join(&mut self) -> Result<(), StorageError> {
        let Running { messages, thread } = self.running.take().ok_or_else(|| self.closed())?;
        drop(messages);
        thread.join().map_err(|_| self.closed())?
    }

    fn closed(&self) -> StorageError {
        StorageError::Closed { dir: self.dir.clone() }
    }
}

impl Drop for BulkLoad {
    fn drop(&mut self) {
        // An abandoned load always ends with an error.
        let _ = self.join();
    }
}

/// Writes the queued records. Fails, and registers no table, if the queue closes before its end.
fn load(engine: &Engine, queue: &Receiver<Message>) -> Result<(), StorageError> {
    let tables = engine.database()?.space(Space::Records).path().join("tables");
    let mut chunk = Vec::<Pair>::new().into_iter();
    let mut unsynced = 0;
    let mut next = || -> Result<Option<Pair>, StorageError> {
        while chunk.len() == 0 {
            if unsynced >= scaled(SYNC_BYTES) {
                sync_newest(&tables).map_err(StorageError::io("fsync", &tables))?;
                unsynced = 0;
            }
            match queue.recv().map_err(|_| engine.closed())? {
                Message::Records(records) => chunk = records.into_iter(),
                Message::End => return Ok(None),
            }
        }
        Ok(chunk.next().inspect(|(key, value)| unsynced += (key.len() + value.len()) as u64))
    };
    engine.load(Space::Records, std::iter::from_fn(|| next().transpose())).map(drop)
}

/// Syncs the file with the highest number in `folder`.
fn sync_newest(folder: &Path) -> io::Result<()> {
    let mut newest: Option<u64> = None;
    for entry in fs::read_dir(folder)? {
        newest = newest.max(entry?.file_name().to_str().and_then(|name| name.parse().ok()));
    }
    newest.map_or(Ok(()), |number| File::open(folder.join(number.to_string()))?.sync_data())
}

#[cfg(test)]
mod tests {
    use std::ops::{Bound, Range};

    use super::*;

    fn records(numbers: Range<u32>) -> Vec<Pair> {
        let record = |number: u32| {
            (Bytes::copy_from_slice(&number.to_be_bytes()), vec![number as u8; 10_000].into())
        };
        numbers.map(record).collect()
    }

    fn stored(engine: &Engine) -> Vec<Pair> {
        let all = engine.scan(Space::Records, Bound::Unbounded, Bound::Unbounded);
        all.map(Result::unwrap).collect()
    }

    #[test]
    fn loaded_records_stay_and_later_writes_override_them() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::default();
        let mut load = BulkLoad::start(dir.path(), &options).unwrap();
        for numbers in [0..300, 300..300, 300..500, 500..510] {
            load.add(records(numbers)).unwrap();
        }
        let engine = load.finish().unwrap();
        assert!(stored(&engine) == records(0..510));
        engine.delete_many(Space::Records, [0_u32.to_be_bytes()]).unwrap();
        assert!(stored(&engine) == records(1..510));
        drop(engine);
        assert!(stored(&Engine::open(dir.path(), &options).unwrap()) == records(1..510));
    }

    #[test]
    fn an_abandoned_load_closes_the_database_without_records() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::default();
        let mut load = BulkLoad::start(dir.path(), &options).unwrap();
        load.add(records(0..10)).unwrap();
        drop(load);
        assert!(stored(&Engine::open(dir.path(), &options).unwrap()).is_empty());
    }

    #[test]
    fn an_error_of_the_thread_is_reported_and_final() {
        let dir = tempfile::tempdir().unwrap();
        let mut load = BulkLoad::start(dir.path(), &Options::default()).unwrap();
        let error = std::iter::repeat_with(|| load.add(records(0..1))).find_map(Result::err);
        assert!(matches!(error, Some(StorageError::Unsorted { .. })), "{error:?}");
        assert!(load.finish().is_err());
    }
}
