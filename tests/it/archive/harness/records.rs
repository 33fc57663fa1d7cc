//! Reads change objects as docs/internals/archive-format.md describes them, to see what no
//! metric shows.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::path::Path;

use etcd::client::Client;
use etcd::proto::archive::Segment;
use etcd::proto::archive::record::Kind;
use etcd::proto::etcdserverpb::{AuthStatusRequest, LeaseLeasesRequest};
use etcd::proto::load::{Limit, LimitListRequest};
use prost::Message;

use super::Archive;
use super::state::History;
use crate::support::cluster::requests::rpc;
use crate::support::wait::{LIMIT, eventually_for};

/// What the agent finds by polling.
#[derive(Debug, Default, PartialEq)]
struct Polled {
    leases: BTreeSet<i64>,
    auth: (bool, u64),
    limits: Vec<Limit>,
    compacted: i64,
}

impl Archive {
    /// Waits until the newest timeline has the cluster's leases, users, roles, limits and
    /// compaction. An encrypted archive is opened with `archive.key`.
    pub(in crate::archive) async fn wait_polled(&self, client: &Client) {
        let leases = rpc(client.lease().lease_leases(LeaseLeasesRequest {})).await.unwrap().leases;
        let auth = rpc(client.auth().auth_status(AuthStatusRequest {})).await.unwrap();
        // The Go etcd has no such method.
        let limits = rpc(client.load().limit_list(LimitListRequest {})).await.unwrap_or_default();
        let expected = Polled {
            leases: leases.iter().map(|lease| lease.id).collect(),
            auth: (auth.enabled, auth.auth_revision),
            limits: limits.limits.into_iter().filter_map(|status| status.limit).collect(),
            compacted: History::of(client).await.compacted.max(0),
        };
        let mut segments = std::collections::BTreeMap::new();
        // After a slow poll the agent pauses for up to a minute.
        eventually_for(3 * LIMIT, &format!("the archive to have {expected:?}"), || {
            // After a clock was set back, the newest timeline does not have the last name.
            let mut timelines = self.timelines();
            timelines.retain(|timeline| !self.root.join(timeline).join("end.json").exists());
            for object in self.objects(&format!("{}/changes/", timelines.last()?)) {
                if !segments.contains_key(&object) {
                    // The S3 server may still be writing the file.
                    segments.insert(object.clone(), self.segment(&object)?);
                }
            }
            (polled(segments.values()) == expected).then_some(())
        });
    }

    fn segment(&self, object: &Path) -> Option<Segment> {
        let mut bytes = fs::read(object).ok()?;
        if object.extension()? == "age" {
            let file = fs::read(self.file("archive.key")).unwrap();
            let keys =
                age::IdentityFile::from_buffer(&file[..]).unwrap().into_identities().unwrap();
            let keys = keys.iter().map(|key| key.as_ref() as &dyn age::Identity);
            let sealed = std::mem::take(&mut bytes);
            let mut plain = age::Decryptor::new_buffered(&sealed[..]).ok()?.decrypt(keys).ok()?;
            plain.read_to_end(&mut bytes).ok()?;
        }
        let segment = Segment::decode(&zstd::decode_all(&bytes[..]).ok()?[..]).ok()?;
        (!segment.timeline.is_empty()).then_some(segment)
    }
}

fn polled<'a>(segments: impl Iterator<Item = &'a Segment>) -> Polled {
    let mut polled = Polled::default();
    for record in segments.flat_map(|segment| &segment.records) {
        match record.kind.as_ref().unwrap() {
            Kind::Leases(leases) => {
                polled.leases.retain(|id| !leases.complete && !leases.revoked.contains(id));
                polled.leases.extend(leases.granted.iter().map(|lease| lease.id));
            }
            Kind::Auth(auth) => {
                polled.auth = (auth.enabled, auth.revision);
                polled.limits = auth.limits.clone().unwrap_or_default().limits;
            }
            Kind::Compacted(revision) => polled.compacted = *revision,
            Kind::Revision(_) | Kind::Hash(_) => {}
        }
    }
    polled
}
