//! A single member inside a test's process, with a real WAL and state database.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use super::{Bootstrap, Member, Node, Parts, PeerIdentity, Settings};
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_proto::etcdserverpb::{PutRequest, RangeRequest};
use etcd_proto::internal::request::Op;
use etcd_state::{Machine, Options, Reader};
use etcd_storage::applied_mark::AppliedMark;
use etcd_storage::datadir::DataDir;
use etcd_storage::engine::{self, Engine};
use etcd_storage::history_file::HistoryFile;
use etcd_storage::wal::{Wal, WalOptions};

pub(crate) const LONG: Duration = Duration::from_secs(20);

/// A running test member and the components it runs on.
pub struct Running {
    pub node: Node,
    pub reader: Reader,
    pub supervisor: Supervisor,
    pub registry: Registry,
    pub wal: Wal,
    pub data: DataDir,
}

impl Running {
    pub async fn start(dir: &Path, settings: Settings) -> Self {
        let running = Self::start_unready(dir, settings).await;
        running.node.ready(LONG).await.unwrap();
        running
    }

    pub(crate) async fn start_unready(dir: &Path, settings: Settings) -> Self {
        let (parts, (reader, data)) = Self::parts(dir, settings);
        Self::run(parts, reader, data).await
    }

    pub async fn run(parts: Parts, reader: Reader, data: DataDir) -> Self {
        let supervisor = parts.supervisor.clone();
        let registry = parts.registry.clone();
        let wal = parts.wal.clone();
        let node = Node::start(parts).await.unwrap();
        Self { node, reader, supervisor, registry, wal, data }
    }

    pub fn parts(dir: &Path, settings: Settings) -> (Parts, (Reader, DataDir)) {
        let supervisor = Supervisor::new();
        let registry = Registry::new();
        let options = WalOptions { segment_bytes: 1 << 20, ..WalOptions::default() };
        let mut data = DataDir::open(dir, None).unwrap();
        data.mark_started(b"test").unwrap();
        let (wal, recovered) = Wal::open(&data.wal(), options).unwrap();
        let engine = Engine::open(&data.state(), &engine::Options::default()).unwrap();
        let (machine, reader) = Machine::open(engine, &Options::default(), &registry).unwrap();
        let id = MemberId(0x8e9e_05c5_2164_694d);
        let me = Member {
            id,
            name: "default".into(),
            peer_urls: vec!["http://localhost:2380".into()],
            is_learner: false,
        };
        let identity = PeerIdentity::new(ClusterId(1), id, None, settings.election);
        let bootstrap = Bootstrap::Found(vec![me]);
        let parts = Parts {
            identity,
            bootstrap,
            history: HistoryFile::of(dir),
            applied: AppliedMark::of(dir),
            wal,
            recovered,
            machine,
            reader: reader.clone(),
            settings,
            supervisor,
            registry,
        };
        (parts, (reader, data))
    }

    pub async fn stop(self) {
        let overrun = self.supervisor.shutdown(LONG).await;
        assert!(overrun.is_empty(), "did not stop: {overrun:?}");
    }

    pub fn get(&self, key: &'static str) -> Option<Bytes> {
        let request = RangeRequest { key: key.into(), ..Default::default() };
        let response = self.reader.range(&request).unwrap();
        response.kvs.into_iter().next().map(|kv| kv.value)
    }
}

pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Op {
    Op::Put(PutRequest { key: key.into(), value: value.into(), ..Default::default() })
}
