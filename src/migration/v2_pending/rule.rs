//! Which member writes the v2 nodes.

use crate::bootstrap::GoLogEnd;

/// What the store shows of a member that writes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    None,
    Active,
    Stalled,
    /// Nobody has, and clients have stored nodes: a majority had none to bring along.
    Overtaken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    Write,
    Wait,
    Serve,
}

/// Whether a majority has gone on without nodes. Fewer prove nothing: they may have joined with
/// empty stores, or have lagged when an earlier release converted them.
pub(super) fn is_settled(others: &[GoLogEnd], voters: usize) -> bool {
    2 * others.iter().filter(|end| end.is_blank()).count() > voters
}

/// `own` and `others` include a majority of the voters.
pub(super) fn duty(own: &GoLogEnd, others: &[GoLogEnd], claim: Claim) -> Duty {
    let newest =
        others.iter().chain([own]).max_by_key(|it| (it.position, it.has_v2)).unwrap_or(own);
    match claim {
        Claim::Overtaken => Duty::Serve,
        Claim::None if !newest.has_v2 => Duty::Serve,
        Claim::None | Claim::Stalled if newest == own => Duty::Write,
        Claim::None | Claim::Stalled | Claim::Active => Duty::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::identity::Identity;
    use crate::types::ids::{ClusterId, MemberId};

    #[test]
    fn only_a_majority_without_nodes_overrules_a_late_member() {
        let identity = Identity { member: MemberId(1), cluster: ClusterId(1) };
        let blank = GoLogEnd { identity, position: (0, 0), has_v2: false };
        let lagging = GoLogEnd { position: (1, 1), ..blank };
        assert!(is_settled(&[blank, blank], 3));
        assert!(!is_settled(&[blank, lagging], 3));
        assert!(!is_settled(&[blank, blank], 4));
    }

    #[test]
    fn in_any_majority_one_goes_on_and_none_without_an_acknowledged_write() {
        for seed in 0..500 {
            let mut random = fastrand::Rng::with_seed(seed);
            let size = random.u64(1..=5);
            let first_write = (random.u64(1..3), random.u64(1..5));
            let mut ends = Vec::from_iter((0..size).map(|id| {
                let identity = Identity { member: MemberId(id), cluster: ClusterId(1) };
                let position = (random.u64(1..3), random.u64(1..5));
                GoLogEnd { identity, position, has_v2: position >= first_write }
            }));
            ends.sort_by_key(|end| end.position);
            let acknowledged = ends[(ends.len() - 1) / 2];
            random.shuffle(&mut ends);
            ends.truncate(ends.len() / 2 + 1);
            for claim in [Claim::None, Claim::Stalled] {
                assert!(
                    ends.iter().any(|own| duty(own, &ends, claim) != Duty::Wait),
                    "seed {seed}"
                );
                for own in &ends {
                    let is_safe = match duty(own, &ends, claim) {
                        Duty::Write => own.position >= acknowledged.position,
                        Duty::Serve => !acknowledged.has_v2 && claim == Claim::None,
                        Duty::Wait => true,
                    };
                    assert!(
                        is_safe && duty(own, &ends, Claim::Active) == Duty::Wait,
                        "seed {seed}"
                    );
                }
            }
        }
    }
}
