//! Whether the store of a cluster's only member has keys, which no other machine would have.

use std::time::Duration;

use crate::cert::context;
use crate::error::CommandError;
use etcd_cluster::startup::{Inquiry, is_sole_member, peer_credentials, stored_identity};
use etcd_config::Config;
use etcd_installation::{Advice, Installation};
use etcd_storage::StorageError;
use etcd_storage::datadir::StoppedMember;

/// The revision of a store that has never had a key.
const FIRST_REVISION: i64 = 1;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that has just started has yet to elect itself.
const MAX_ROUNDS: usize = 5;

/// Why giving up the store may lose keys. `None` if it is unused, or if there are other members.
pub(crate) fn loss(config: &Config, on: &Installation) -> Result<Option<String>, CommandError> {
    if !is_sole_member(config)? {
        return Ok(None);
    }
    let member = &config.member;
    let revision = match StoppedMember::open(&member.data_dir, member.wal_dir.as_deref()) {
        Ok(stopped) => stored_revision(config, &stopped),
        Err(StorageError::Locked { .. }) => context::block_on(served_revision(config))?,
        Err(error) => Err(error.to_string()),
    };
    let state = match revision {
        Ok(..=FIRST_REVISION) => return Ok(None),
        Ok(revision) => format!("has keys up to revision {revision}"),
        Err(why) => format!("may have keys ({why})"),
    };
    Ok(Some(format!(
        "{} is the only member of its cluster, and its data in {} {state}. To keep serving this \
         data, join the other machines to this machine's cluster instead. To save a copy of the \
         data, stop the member, and {}.",
        member.name,
        member.data_dir.display(),
        Advice::SaveStore { file: "former.db".to_owned() }.instruction(on)
    )))
}

async fn served_revision(config: &Config) -> Result<i64, String> {
    let credentials = peer_credentials(config).map_err(|error| error.to_string())?;
    let own = stored_identity(config).map(|own| (own.cluster.0, own.member.0));
    for _ in 0..MAX_ROUNDS {
        let views = Inquiry::all_standings(config, credentials.as_ref(), RESPONSE_TIMEOUT).await;
        let view =
            views.iter().find(|(_, it)| it.has_quorum && own == Some((it.cluster, it.member)));
        if let Some(position) = view.and_then(|(_, standing)| standing.position) {
            return Ok(position.revision);
        }
        tokio::time::sleep(config.member.election_timeout).await;
    }
    Err("the running member does not report its revision; stop the member so that its data can \
         be checked"
        .to_owned())
}

/// The newest writes may be only in the WAL, which is replayed on a copy.
#[cfg(feature = "tools")]
fn stored_revision(config: &Config, member: &StoppedMember) -> Result<i64, String> {
    use etcd_snapshot::stopped_member::MemberCopy;
    use etcd_storage::store_size::StoreSize;

    /// Far more than an unused store has. The temporary directory may be in memory.
    const MAX_COPY_BYTES: u64 = 256 << 20;

    let dirs = &config.member;
    let bytes = StoreSize::of(&dirs.data_dir.join("member"), dirs.wal_dir.as_deref()).on_disk();
    if bytes > MAX_COPY_BYTES {
        return Err(format!("the store holds {} MiB", bytes >> 20));
    }
    let keys = etcd_key_sources::load(&config.encryption).map_err(|error| error.to_string())?;
    let folder = std::env::temp_dir().join(format!("etcd-join-{:x}", fastrand::u64(..)));
    let copy = MemberCopy::new(member, &keys, &folder, false).map_err(|error| error.to_string())?;
    Ok(copy.reader.revision())
}

#[cfg(not(feature = "tools"))]
fn stored_revision(_: &Config, _: &StoppedMember) -> Result<i64, String> {
    Err("this etcd binary was built without the offline tools, so it cannot check whether a \
        stopped member holds data; start the member first"
        .to_owned())
}
