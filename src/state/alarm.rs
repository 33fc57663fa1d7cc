//! The cluster's active alarms, such as `NOSPACE` and `CORRUPT`, in the state machine.

use std::collections::BTreeSet;

use super::persistence::changes::Changes;
use etcd_base::types::ids::MemberId;
use etcd_proto::etcdserverpb::{AlarmMember, AlarmType};
use etcd_storage::engine::Space;

/// The set of raised alarms. Readers get an immutable copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alarms {
    /// Member ID and alarm type, ordered so that every member lists alarms in the same order.
    raised: BTreeSet<(u64, i32)>,
}

impl Alarms {
    /// Lists the alarms of one type, or all for [`AlarmType::None`], sorted by member ID.
    pub fn list(&self, kind: AlarmType) -> Vec<AlarmMember> {
        let wanted = |alarm: i32| kind == AlarmType::None || alarm == kind as i32;
        let raised = self.raised.iter().filter(|(_, alarm)| wanted(*alarm));
        raised.map(|(member, alarm)| message(*member, *alarm)).collect()
    }

    pub fn any(&self, kind: AlarmType) -> bool {
        self.raised.iter().any(|(_, alarm)| *alarm == kind as i32)
    }

    /// Whether `member` has raised an alarm of this type.
    pub fn is_raised(&self, member: u64, kind: AlarmType) -> bool {
        self.raised.contains(&(member, kind as i32))
    }

    /// Raises an alarm and stages it for storage. Idempotent.
    pub(crate) fn raise(
        &mut self,
        member: u64,
        kind: AlarmType,
        changes: &mut Changes,
    ) -> AlarmMember {
        if self.raised.insert((member, kind as i32)) {
            changes.put(Space::Alarms, &storage_key(member, kind as i32), b"");
            tracing::warn!(alarm = kind.as_str_name(), from = %MemberId(member), "alarm raised");
        }
        message(member, kind as i32)
    }

    /// Clears an alarm and stages the deletion. Returns `None` if it was not raised.
    pub(crate) fn clear(
        &mut self,
        member: u64,
        kind: AlarmType,
        changes: &mut Changes,
    ) -> Option<AlarmMember> {
        self.raised.remove(&(member, kind as i32)).then(|| {
            changes.delete(Space::Alarms, &storage_key(member, kind as i32));
            tracing::warn!(alarm = kind.as_str_name(), from = %MemberId(member), "alarm disarmed");
            message(member, kind as i32)
        })
    }

    /// Loads an alarm from its storage key. Returns `false` if the key is malformed.
    pub(crate) fn restore(&mut self, key: &[u8]) -> bool {
        let Some((member, kind)) = key.split_first_chunk::<8>() else { return false };
        let Ok(kind) = <[u8; 4]>::try_from(kind) else { return false };
        self.raised.insert((u64::from_be_bytes(*member), i32::from_be_bytes(kind)));
        true
    }
}

fn message(member: u64, alarm: i32) -> AlarmMember {
    AlarmMember { member_id: member, alarm }
}

fn storage_key(member: u64, kind: i32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&member.to_be_bytes());
    key[8..].copy_from_slice(&kind.to_be_bytes());
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_by_kind_in_member_order() {
        let mut alarms = Alarms::default();
        assert!(alarms.restore(&storage_key(9, 1)));
        assert!(alarms.restore(&storage_key(2, 1)));
        assert!(alarms.restore(&storage_key(5, 2)));
        assert!(!alarms.restore(b"short"));
        let members = |kind| alarms.list(kind).iter().map(|a| a.member_id).collect::<Vec<_>>();
        assert_eq!(members(AlarmType::None), [2, 5, 9]);
        assert_eq!(members(AlarmType::Nospace), [2, 9]);
        assert!(alarms.any(AlarmType::Corrupt));
        assert!(
            alarms.is_raised(5, AlarmType::Corrupt) && !alarms.is_raised(5, AlarmType::Nospace)
        );
    }
}
