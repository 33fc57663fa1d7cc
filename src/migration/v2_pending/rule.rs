//! Which member writes the v2 nodes.

use etcd_cluster::startup::GoLogEnd;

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

/// Whether a majority has gone on without nodes, as after a conversion by a release before 0.11.0.
/// Fewer prove nothing: they may have joined with empty stores, or have lagged at their conversion.
///
/// `None` if that depends on the `silent` voters, which have run this program and do not respond.
pub(super) fn is_settled(others: &[GoLogEnd], silent: usize, voters: usize) -> Option<bool> {
    let blank = others.iter().filter(|end| end.is_blank()).count();
    let is_majority = 2 * blank > voters;
    (is_majority || 2 * (blank + silent) <= voters).then_some(is_majority)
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
    use etcd_base::types::identity::Identity;
    use etcd_base::types::ids::{ClusterId, MemberId};

    #[test]
    fn only_a_majority_without_nodes_overrules_a_late_member() {
        let identity = Identity { member: MemberId(1), cluster: ClusterId(1) };
        let blank = GoLogEnd { identity, position: (0, 0), has_v2: false };
        let lagging = GoLogEnd { position: (1, 1), ..blank };
        assert_eq!(is_settled(&[blank, blank], 0, 3), Some(true));
        assert_eq!(is_settled(&[blank, lagging], 0, 3), Some(false));
        assert_eq!(is_settled(&[blank, blank], 0, 4), Some(false));
        for voters in 2..=7 {
            for (are_blank, respond) in (0..64).flat_map(|one| (0..64).map(move |two| (one, two))) {
                let end = |id: usize| if are_blank >> id & 1 == 1 { blank } else { lagging };
                let all = Vec::from_iter((0..voters - 1).map(end));
                let heard =
                    Vec::from_iter((0..voters - 1).filter(|id| respond >> id & 1 == 1).map(end));
                let found = is_settled(&heard, all.len() - heard.len(), voters);
                let informed = 1 + heard.iter().filter(|end| !end.is_blank()).count();
                match found {
                    Some(_) => assert_eq!(found, is_settled(&all, 0, voters)),
                    None => assert!(heard != all && 2 * informed <= voters),
                }
            }
        }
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
