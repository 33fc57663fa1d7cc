//! The `Maintenance` service: status, alarms, hashes, defragmentation and leadership transfer.

use std::sync::Arc;
use std::time::Instant;

use tokio::task::spawn_blocking;
use tonic::Status;

use crate::backend::Backend;
use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use crate::grpc::propose::{decide, mismatch};
use crate::{errors, header, role_for_alarm};
use etcd_base::types::clock::unix_time;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_base::types::ids::MemberId;
use etcd_base::types::version::is_downgrading;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, StatusRequest, StatusResponse,
};
use etcd_proto::internal::request::Op;
use etcd_proto::members::{
    EncryptionRequest, EncryptionResponse, RecordBackupRequest, RecordBackupResponse,
};
use etcd_state::membership::{LastBackup, backup_attributes};
use etcd_state::quota::reported_size;
use etcd_state::{Demand, Reader, Response};
use etcd_storage::disk_space::FreeSpace;

/// The most alarms that can be active. Clients choose the member ID of an alarm, so the number
/// needs a limit.
const MAX_ALARMS: usize = 1_024;
/// Enough for a host name and the longest path.
const MAX_LOCATION_BYTES: usize = 256 + 4096;

pub(crate) async fn status(
    shared: Arc<Shared>,
    _: CallCredentials,
    _: StatusRequest,
) -> Result<StatusResponse, Status> {
    let backend = &shared.backend;
    let revision = backend.reader.revision();
    let now = backend.node.status().reported_at(revision);
    let may_block = shared.reads_may_block(Instant::now());
    let sizes = if may_block { backend.reader.known_sizes() } else { backend.reader.sizes() };
    let level = backend.settings.emulated_version;
    let enabled = is_downgrading(backend.reader.members().cluster_version());
    let target_version = if enabled { level.previous().whole() } else { String::new() };
    Ok(StatusResponse {
        header: header::at(backend, revision),
        version: level.release().to_owned(),
        db_size: reported_size(sizes.allocated),
        db_size_in_use: reported_size(sizes.in_use),
        leader: now.leader.map_or(0, |leader| leader.0),
        raft_index: now.committed,
        raft_applied_index: now.applied,
        raft_term: now.term,
        errors: status_errors(backend, now.leader.is_none()),
        is_learner: now.is_learner,
        storage_version: level.cluster().to_owned(),
        db_size_quota: i64::try_from(backend.reader.quota()).unwrap_or(i64::MAX),
        downgrade_info: Some(DowngradeInfo { enabled, target_version }),
    })
}

pub(crate) async fn encryption(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    _: EncryptionRequest,
) -> Result<EncryptionResponse, Status> {
    let backend = &shared.backend;
    let backup_key = backend.backup_key.clone().unwrap_or_default();
    Ok(EncryptionResponse {
        header: header::at(backend, backend.reader.revision()),
        master_key_id: backend.master_key_id.clone().unwrap_or_default(),
        is_proxied: credentials.is_from_gateway,
        policy: backend.attachments.member_policy(backend.near_quota.is_some()).to_json(),
        backup_recipient: backup_key.recipient,
        sealed_backup_key: backup_key.sealed,
        archive_salt: archive_salt(backend).unwrap_or_default(),
    })
}

/// The lineage ID is the one random number that all members share.
fn archive_salt(backend: &Backend) -> Option<String> {
    let lineage = backend.node.lineage().history.id()?;
    Some(hex(&sha256(format!("etcd archive salt {lineage}").as_bytes())))
}

pub(crate) async fn record_backup(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    RecordBackupRequest { location }: RecordBackupRequest,
) -> Result<RecordBackupResponse, Status> {
    if location.len() > MAX_LOCATION_BYTES {
        return Err(errors::above_max(
            "the length of the location",
            location.len(),
            MAX_LOCATION_BYTES,
        ));
    }
    let backup = (!location.is_empty()).then(|| LastBackup {
        time: unix_time().as_secs().cast_signed(),
        member: shared.backend.member,
        // Doctor prints it on root's terminal.
        location: location.replace(char::is_control, "?"),
    });
    let op = Op::MemberAttributes(backup_attributes(backup));
    let (revision, _) = decide(&shared, &credentials, op).await?;
    let backend = Arc::clone(&shared.backend);
    let failure = spawn_blocking(move || backend.attachments.trust().err()).await;
    let failure = failure.map_err(|error| errors::internal(&error))?;
    Ok(RecordBackupResponse {
        header: header::at(&shared.backend, revision),
        trust_error: failure.map(|error| error.to_string()).unwrap_or_default(),
    })
}

/// The `errors` of a status response, in etcd's wording.
fn status_errors(backend: &Backend, leaderless: bool) -> Vec<String> {
    let no_leader = leaderless.then(|| errors::no_leader().message().to_owned());
    let mut alarms = backend.reader.alarms().list(AlarmType::None);
    let full = AlarmMember { member_id: backend.member.0, alarm: AlarmType::Nospace as i32 };
    if backend.disk.room() < FreeSpace::Ample && !alarms.contains(&full) {
        alarms.push(full);
    }
    no_leader.into_iter().chain(alarms.iter().map(alarm_text)).collect()
}

/// An alarm in protobuf text format, with the space that etcd leaves after each field.
fn alarm_text(alarm: &AlarmMember) -> String {
    let mut text = String::new();
    if alarm.member_id != 0 {
        text.push_str(&format!("memberID:{} ", alarm.member_id));
    }
    match AlarmType::try_from(alarm.alarm) {
        Ok(AlarmType::None) => {}
        Ok(kind) => text.push_str(&format!("alarm:{} ", kind.as_str_name())),
        Err(_) => text.push_str(&format!("alarm:{} ", alarm.alarm)),
    }
    text
}

pub(crate) async fn alarm(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: AlarmRequest,
) -> Result<AlarmResponse, Status> {
    if AlarmAction::try_from(request.action).is_err() {
        return Err(errors::unknown_alarm_action(request.action));
    }
    let raises = request.action == AlarmAction::Activate as i32;
    if request.action != AlarmAction::Get as i32 {
        credentials.holder().check(&shared.backend, role_for_alarm(&request))?;
        credentials.admit(&shared, Demand::Administer).await?.recheck(&shared.backend)?;
    }
    if raises && shared.backend.reader.alarms().list(AlarmType::None).len() >= MAX_ALARMS {
        return Err(errors::too_many_alarms(MAX_ALARMS));
    }
    match decide(&shared, &credentials, Op::Alarm(request)).await? {
        (revision, Response::Alarm(mut response)) => {
            response.header = header::at(&shared.backend, revision);
            Ok(response)
        }
        _ => Err(mismatch()),
    }
}

pub(crate) async fn defragment(
    shared: Arc<Shared>,
    _: CallCredentials,
    _: DefragmentRequest,
) -> Result<DefragmentResponse, Status> {
    shared.backend.defragmenter.run().await.map_err(errors::of_defragment)?;
    Ok(DefragmentResponse { header: None })
}

pub(crate) async fn hash_kv(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: HashKvRequest,
) -> Result<HashKvResponse, Status> {
    let hashed = shared.backend.hash(move |reader| reader.report_hash(request.revision)).await?;
    Ok(HashKvResponse {
        header: header::at(&shared.backend, hashed.current),
        hash: hashed.hash,
        compact_revision: hashed.compacted,
        hash_revision: hashed.revision,
    })
}

pub(crate) async fn hash(
    shared: Arc<Shared>,
    _: CallCredentials,
    _: HashRequest,
) -> Result<HashResponse, Status> {
    let hashed = shared.backend.hash(Reader::hash).await?;
    // Clients treat a hash of zero as missing.
    Ok(HashResponse {
        header: header::at(&shared.backend, hashed.current),
        hash: hashed.hash.max(1),
    })
}

pub(crate) async fn move_leader(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: MoveLeaderRequest,
) -> Result<MoveLeaderResponse, Status> {
    let node = &shared.backend.node;
    node.move_leader(MemberId(request.target_id)).await.map_err(errors::of_move)?;
    Ok(MoveLeaderResponse { header: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_read_as_etcdctl_prints_them() {
        let alarm = |member_id, alarm| alarm_text(&AlarmMember { member_id, alarm });
        assert_eq!(alarm(123, 1), "memberID:123 alarm:NOSPACE ");
        assert_eq!(alarm(0, 2), "alarm:CORRUPT ");
    }
}
