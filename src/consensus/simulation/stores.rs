//! Exchanges the store of a machine whose member is down: for none, an old copy, a restored one or
//! a damaged one.

use std::path::PathBuf;

use bytes::Bytes;

use super::disk::SimDisk;
use super::member::{Log, Slot, engine_options};
use super::start::CLUSTER;
use super::state_dir;
use crate::raft::types::{Vote, encode_vote};
use crate::{Member, RestorePoint, term_after};
use etcd_base::types::identity::Identity;
use etcd_lifecycle::HistoryRecord;
use etcd_lifecycle::origin::Origin;
use etcd_state::{self as state, StateError, StateMetadata};
use etcd_storage::datadir::DataDir;
use etcd_storage::engine::Engine;
use etcd_storage::history_file::HistoryFile;
use etcd_storage::wal::LogPos;

/// A copy of a data directory and of its WAL's disk.
pub(super) struct StoreCopy {
    dir: PathBuf,
    disk: SimDisk,
}

impl Slot {
    /// Leaves the machine its flags, and nothing else.
    pub(super) fn discard_store(&mut self) {
        self.disk = SimDisk::new(&self.world, self.index);
        self.fatal_damage = None;
        self.lives += 1;
        self.dir = self.dir.with_file_name(format!("{}-{}", self.index, self.lives));
    }

    pub(super) fn copy_store(&self) -> StoreCopy {
        let dir = self.dir.with_file_name(format!("{}-{}-copy", self.index, self.lives));
        state_dir::copy(&self.dir, &dir);
        StoreCopy { dir, disk: self.disk.copy() }
    }

    pub(super) fn put_back(&mut self, copy: StoreCopy) {
        self.dir = copy.dir;
        self.disk = copy.disk;
    }

    /// Tables are left out, because fjall's threads write them outside simulated time.
    pub(super) fn flip_a_bit(&self) {
        let file = match self.world.below(8) {
            0 => Some(self.dir.join("member/format")),
            1 => Some(self.dir.join("member/history")),
            2 => Some(self.dir.join("member/state/CURRENT")),
            3 | 4 => state_dir::newest_journal(&DataDir::open(&self.dir, None).unwrap().state()),
            _ => None,
        };
        let Some(file) = file.filter(|file| file.exists()) else { return self.disk.flip_a_bit() };
        self.world.note(format_args!("{} has damage in {:?}", self.index, file.file_name()));
        let mut bytes = std::fs::read(&file).unwrap();
        self.world.flip_a_bit(&mut bytes);
        std::fs::write(file, bytes).unwrap();
    }

    /// Restores a snapshot from before the first write, under the same member and cluster IDs.
    pub(super) fn restore_store(&mut self, members: Vec<Member>) {
        self.discard_store();
        let point = RestorePoint::after(0, members);
        let metadata = StateMetadata {
            log_id: point.log_id(),
            applied: point.position,
            membership: point.membership().unwrap(),
            members: point.members.iter().map(|member| member.id).collect(),
            compacted: -1,
            swept: -1,
            ..StateMetadata::default()
        };
        let mut data = DataDir::open(&self.dir, None).unwrap();
        let engine = Engine::open(&data.state(), &engine_options()).unwrap();
        let records = std::iter::empty::<Result<(Bytes, Bytes), StateError>>();
        let revision = state::build(&engine, records, &metadata).unwrap().revision;
        drop(engine);
        let identity = Identity { member: self.id, cluster: CLUSTER };
        let record = HistoryRecord::filled(identity, Origin::Restored { revision });
        HistoryFile::of(&self.dir).write(&record).unwrap();
        data.mark_started(identity.to_text().as_bytes()).unwrap();
        self.begin_log(&point);
    }

    /// As [`RestorePoint::begin_log`], which needs a real disk and a thread.
    fn begin_log(&self, point: &RestorePoint) {
        let Log { wal, mut stepper, .. } = self.open_log().unwrap();
        wal.purge_to(LogPos { index: point.position - 1, id: point.log_id() }, Result::unwrap);
        let vote = Vote::new(term_after(point.term), self.id.0);
        wal.save_vote(encode_vote(&vote), Result::unwrap);
        while stepper.begin() {
            stepper.complete();
        }
    }
}
