//! Validates downgrade requests by the rules of etcd 3.6.

use etcd_base::types::version::{Level, Minor, is_downgrading};
use etcd_proto::etcdserverpb::DowngradeRequest;
use etcd_proto::etcdserverpb::downgrade_request::DowngradeAction;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DowngradeError {
    #[error("the members have not agreed on a cluster version yet")]
    Undecided,
    #[error("the downgrade target is not a valid version")]
    Format,
    #[error("the downgrade target must be one minor version below the cluster version")]
    Target,
    #[error("a downgrade is under way")]
    UnderWay,
    #[error("the downgrade action is unknown")]
    Action,
}

/// Returns the cluster version to store for a downgrade request; `None` if unchanged. Requests name
/// versions as the emulated `level` shows them, while stored versions are always those of etcd 3.5.
pub fn decide(
    request: &DowngradeRequest,
    stored: Option<&str>,
    level: Level,
) -> Result<Option<Minor>, DowngradeError> {
    let action = DowngradeAction::try_from(request.action).map_err(|_| DowngradeError::Action)?;
    if action == DowngradeAction::Cancel {
        // Cancelling without a downgrade under way succeeds and changes nothing.
        return Ok(is_downgrading(stored).then_some(Level::V3_5.current()));
    }
    let target = Minor::read(&request.version).ok_or(DowngradeError::Format)?;
    let current = level.reported(stored).ok_or(DowngradeError::Undecided)?;
    if current.before() != Some(target) {
        return Err(DowngradeError::Target);
    }
    if is_downgrading(stored) {
        return Err(DowngradeError::UnderWay);
    }
    Ok((action == DowngradeAction::Enable).then_some(Level::V3_5.previous()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decide_at(
        action: DowngradeAction,
        version: &str,
        stored: &str,
        level: Level,
    ) -> Result<Option<String>, DowngradeError> {
        let request = DowngradeRequest { action: action.into(), version: version.into() };
        decide(&request, Some(stored), level).map(|version| version.map(Minor::whole))
    }

    #[test]
    fn a_cluster_goes_back_by_one_version_and_only_once() {
        use DowngradeAction::{Cancel, Enable, Validate};
        for (level, [own, target, older]) in
            [(Level::V3_5, ["3.5", "3.4", "3.3"]), (Level::V3_7, ["3.7", "3.6", "3.5"])]
        {
            let normal = "3.5.0";
            let downgrading = "3.4.0";
            assert_eq!(decide_at(Validate, target, normal, level), Ok(None));
            assert_eq!(decide_at(Enable, target, normal, level), Ok(Some("3.4.0".into())));
            assert_eq!(decide_at(Enable, own, normal, level), Err(DowngradeError::Target));
            assert_eq!(decide_at(Enable, older, normal, level), Err(DowngradeError::Target));
            assert_eq!(decide_at(Enable, target, downgrading, level), Err(DowngradeError::Target));
            assert_eq!(
                decide_at(Validate, older, downgrading, level),
                Err(DowngradeError::UnderWay)
            );
            assert_eq!(decide_at(Cancel, "", downgrading, level), Ok(Some("3.5.0".into())));
            assert_eq!(decide_at(Cancel, "", normal, level), Ok(None));
        }
        let unknown = DowngradeRequest { action: 7, version: "3.4".into() };
        assert_eq!(decide(&unknown, None, Level::V3_7), Err(DowngradeError::Action));
        let early = DowngradeRequest { action: 0, version: "3.4".into() };
        assert_eq!(decide(&early, None, Level::V3_7), Err(DowngradeError::Undecided));
    }
}
