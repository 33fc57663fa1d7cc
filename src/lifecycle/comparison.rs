//! Whether two members hold the same data, and which of them must stop if they do not.

use etcd_base::types::ids::MemberId;

/// The hash of the keys, leases, users and roles that a member had when its running hash began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Baseline {
    Known(u64),
    /// A tool or an earlier release wrote the data, or the member stopped while it read them.
    Missing,
    Reading,
    Unreadable,
}

/// What a member says of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    pub applied: u64,
    /// The index of the baseline, after which the running hash begins.
    pub since: u64,
    pub baseline: Baseline,
    /// The running hash at the index of the comparison, if the member still has it.
    pub hash: Option<u64>,
}

/// What a comparison has shown, and at which index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    Same(u64),
    /// The members have applied the same entries, and hold different data.
    Differs(u64),
    /// The members have applied different entries.
    Forked(u64),
    /// The members have no common baseline yet.
    Pending,
    /// The other member lags far, or a store cannot be read.
    NotCompared,
}

impl Content {
    /// Compares two members whose logs have not forked, at `index`.
    pub fn compare(&self, other: &Self, index: u64) -> Finding {
        let hashes = self.hash.zip(other.hash);
        // The Go etcd may have stored the effect of an entry that is applied once more.
        let began_alike = self.since == other.since
            && ![self.baseline, other.baseline].contains(&Baseline::Missing);
        match (self.baseline, other.baseline) {
            _ if began_alike && hashes.is_some_and(|(own, theirs)| own != theirs) => {
                Finding::Differs(index)
            }
            (Baseline::Unreadable, _) | (_, Baseline::Unreadable) => Finding::NotCompared,
            (Baseline::Known(own), Baseline::Known(theirs)) if self.since == other.since => {
                match hashes {
                    _ if own != theirs => Finding::Differs(self.since),
                    Some(_) => Finding::Same(index),
                    None => Finding::NotCompared,
                }
            }
            _ => Finding::Pending,
        }
    }

    /// Whether only a new baseline can make the two comparable. Every member reads its store for one.
    pub fn needs_baseline_with(&self, other: &Self) -> bool {
        let both = [self.baseline, other.baseline];
        let has_caught_up = self.applied.min(other.applied) >= self.since.max(other.since);
        has_caught_up
            && !both.iter().any(|it| matches!(it, Baseline::Reading | Baseline::Unreadable))
            && (self.since != other.since || both.contains(&Baseline::Missing))
    }
}

impl Finding {
    /// The index at which the members differ, if they do.
    pub fn difference(self) -> Option<u64> {
        match self {
            Self::Differs(index) | Self::Forked(index) => Some(index),
            Self::Same(_) | Self::Pending | Self::NotCompared => None,
        }
    }

    /// What is still known once either member has another baseline. The item that differed may be
    /// gone by then, so an agreement on the new baseline does not say who was right.
    pub fn after_new_baseline(self) -> Self {
        if let Self::Forked(_) = self { self } else { Self::Pending }
    }

    /// What is known after a further comparison. A difference stands until it is disproved, since
    /// members that refuse each other soon cannot be compared any more.
    pub fn then(self, next: Self) -> Self {
        match (self, next) {
            (Self::Differs(index), Self::Same(later)) if later >= index => next,
            (Self::Differs(_), Self::Forked(_)) => next,
            (Self::Differs(_) | Self::Forked(_), _) => self,
            _ => next,
        }
    }
}

/// What this member knows of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub member: MemberId,
    pub finding: Finding,
    /// The members that the other one has found to be the same as itself, and at which index.
    pub agreed: Vec<(MemberId, u64)>,
    /// The voters that the other one lists.
    pub voters: Vec<MemberId>,
}

/// A majority of the voters that agree with each other, and not with this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outvoted {
    pub by: Vec<MemberId>,
    pub finding: Finding,
}

/// Whether the member `own` must stop. Without such a majority nobody knows who is right.
///
/// A member whose log has forked never learns of later changes of the membership, so a majority of
/// the other one's voters counts too. They must list this member, and be no fewer than the voters that
/// it may have on its own side: those who have gone back to copies may be the ones with the old list.
pub fn outvoted(own: MemberId, voters: &[MemberId], reports: &[Report]) -> Option<Outvoted> {
    reports.iter().find_map(|report| {
        let index = report.finding.difference()?;
        // An agreement at an earlier index says nothing about the entry in question.
        let agrees = |id: &MemberId| report.agreed.iter().any(|(it, at)| it == id && *at >= index);
        let holds = |id: &MemberId| *id != own && (*id == report.member || agrees(id));
        let majority_of = |voters: &[MemberId]| {
            let by: Vec<MemberId> = voters.iter().copied().filter(holds).collect();
            (2 * by.len() > voters.len()).then_some(Outvoted { by, finding: report.finding })
        };
        let own_side = voters.iter().filter(|id| !holds(id)).count();
        let counts =
            |verdict: &Outvoted| report.voters.contains(&own) && verdict.by.len() >= own_side;
        majority_of(voters).or_else(|| majority_of(&report.voters).filter(counts))
    })
}

/// What a member that has started knows before it serves clients.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    pub own: MemberId,
    pub leader: Option<MemberId>,
    pub voters: &'a [MemberId],
    /// Whether a restore or a conversion has filled the store, which has had no baseline since.
    pub is_filled: bool,
}

impl Arrival<'_> {
    /// Whether the leader or a majority is the same as this member, as far as that can be decided.
    /// Only a filled store waits for a baseline, which takes as long as reading the store.
    pub fn may_serve(&self, findings: &[(MemberId, Finding)]) -> bool {
        let accepts = |id: MemberId| {
            findings.iter().filter(|(member, _)| *member == id).any(|(_, finding)| match finding {
                Finding::Same(_) | Finding::NotCompared => true,
                Finding::Pending => !self.is_filled,
                Finding::Differs(_) | Finding::Forked(_) => false,
            })
        };
        let agreeing = self.voters.iter().filter(|id| **id == self.own || accepts(**id)).count();
        self.leader.is_some_and(accepts) || 2 * agreeing > self.voters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIVERGED_AT: u64 = 7;

    /// Member `n` holds `data[n]`. All were the same before [`DIVERGED_AT`], and the members
    /// in the bit set `stale` have compared nothing since.
    fn reports(own: usize, data: &[u32], stale: u32) -> Vec<Report> {
        let others = |member: usize| (0..data.len()).filter(move |other| *other != member);
        let agreed = |member: usize| {
            let is_stale = stale >> member & 1 == 1;
            let same = others(member).filter(|other| is_stale || data[*other] == data[member]);
            same.map(|other| (MemberId(other as u64), DIVERGED_AT - u64::from(is_stale))).collect()
        };
        let report = |other: usize| Report {
            member: MemberId(other as u64),
            finding: if data[other] == data[own] {
                Finding::Same(DIVERGED_AT)
            } else {
                Finding::Differs(DIVERGED_AT)
            },
            agreed: agreed(other),
            voters: Vec::new(),
        };
        others(own).map(report).collect()
    }

    #[test]
    fn a_member_stops_only_if_a_majority_of_the_voters_holds_other_data() {
        for (count, voters) in [(2_u32, 1), (2, 2), (3, 3), (4, 3), (4, 4), (5, 5)] {
            let ids: Vec<MemberId> = (0..voters as u64).map(MemberId).collect();
            for number in 0..3_u32.pow(count) {
                let data: Vec<u32> = (0..count).map(|it| number / 3_u32.pow(it) % 3).collect();
                let holders = |value| data[..voters].iter().filter(|it| **it == value).count();
                let right = (0..3).find(|value| 2 * holders(*value) > voters);
                for (own, held) in data.iter().enumerate() {
                    let is_wrong = right.is_some_and(|right| right != *held);
                    let stops = |stale| {
                        outvoted(MemberId(own as u64), &ids, &reports(own, &data, stale)).is_some()
                    };
                    assert_eq!(stops(0), is_wrong, "member {own} of {data:?}");
                    assert!(is_wrong || !(0..1 << count).any(stops), "member {own} of {data:?}");
                }
            }
        }
    }

    #[test]
    fn a_member_that_has_missed_a_replacement_stops_for_the_voters_that_list_it() {
        let stops = |theirs: &[u64]| {
            let report = Report {
                member: MemberId(2),
                finding: Finding::Forked(DIVERGED_AT),
                agreed: vec![(MemberId(4), DIVERGED_AT)],
                voters: theirs.iter().copied().map(MemberId).collect(),
            };
            outvoted(MemberId(1), &[1, 2, 3].map(MemberId), &[report]).is_some()
        };
        assert!(stops(&[1, 2, 4]));
        assert!(!stops(&[1, 2, 3]) && !stops(&[1, 2, 3, 4]) && !stops(&[2]) && !stops(&[]));
    }

    #[test]
    fn copies_from_before_a_cluster_grew_outvote_no_member_of_its_majority() {
        let stops = |own, voters: u64, others: &[u64], theirs: u64| {
            let report = Report {
                member: MemberId(others[0]),
                finding: Finding::Forked(DIVERGED_AT),
                agreed: others[1..].iter().map(|id| (MemberId(*id), DIVERGED_AT)).collect(),
                voters: (1..=theirs).map(MemberId).collect(),
            };
            outvoted(MemberId(own), &Vec::from_iter((1..=voters).map(MemberId)), &[report])
                .is_some()
        };
        assert!(!stops(3, 5, &[1, 2], 3));
        assert!(stops(1, 3, &[3, 4, 5], 5));
    }

    fn contents() -> Vec<Content> {
        let known = [Baseline::Known(1), Baseline::Known(2)];
        let baselines = [Baseline::Missing, Baseline::Reading, Baseline::Unreadable];
        let mut all = Vec::new();
        for baseline in known.into_iter().chain(baselines) {
            for (applied, since) in [(3, 3), (9, 3), (9, 5)] {
                let content = |hash| Content { applied, since, baseline, hash };
                all.extend([None, Some(1), Some(2)].map(content));
            }
        }
        all
    }

    #[test]
    fn only_hashes_of_the_same_entries_show_a_difference_and_only_whole_ones_show_none() {
        for (own, other) in
            contents().into_iter().flat_map(|own| contents().into_iter().map(move |it| (own, it)))
        {
            let finding = own.compare(&other, 6);
            assert_eq!(finding, other.compare(&own, 6));
            let is_known = matches!(own.baseline, Baseline::Known(_));
            let is_equal = Content { applied: own.applied, ..other } == own;
            assert_eq!(finding == Finding::Same(6), is_equal && is_known && own.hash.is_some());
            assert!(finding.difference().is_none() || own.since == other.since && !is_equal);
            assert!(finding.difference().is_none() || own.baseline != Baseline::Missing);
            // Whatever is pending ends by itself, or with a new baseline.
            let ends = [own, other].iter().any(|it| it.baseline == Baseline::Reading)
                || own.applied.min(other.applied) < own.since.max(other.since);
            if finding.difference().is_none() {
                assert_eq!(own.needs_baseline_with(&other), finding == Finding::Pending && !ends);
            }
        }
    }

    #[test]
    fn a_difference_stands_until_a_later_index_is_the_same() {
        let differs = Finding::Differs(7);
        for next in [Finding::Same(6), Finding::Pending, Finding::NotCompared, Finding::Differs(9)]
        {
            assert_eq!(differs.then(next), differs);
        }
        assert_eq!(differs.then(Finding::Same(7)), Finding::Same(7));
        assert_eq!(Finding::Forked(7).then(Finding::Same(9)), Finding::Forked(7));
        assert_eq!(Finding::Same(3).then(differs), differs);
        assert_eq!(differs.after_new_baseline().then(Finding::Pending), Finding::Pending);
        assert_eq!(Finding::Forked(7).after_new_baseline(), Finding::Forked(7));
    }

    #[test]
    fn a_member_serves_once_the_leader_or_a_majority_is_not_known_to_differ() {
        let voters = [1, 2, 3, 4, 5].map(MemberId);
        let serves = |leader, is_filled, findings: &[(u64, Finding)]| {
            let findings: Vec<_> = findings.iter().map(|(id, it)| (MemberId(*id), *it)).collect();
            let leader = Some(MemberId(leader));
            Arrival { own: MemberId(1), leader, voters: &voters, is_filled }.may_serve(&findings)
        };
        let same = Finding::Same(1);
        assert!(serves(2, true, &[(2, same)]) && serves(2, true, &[(2, Finding::NotCompared)]));
        assert!(!serves(1, false, &[(2, same), (6, same)]) && !serves(2, false, &[(3, same)]));
        assert!(serves(2, true, &[(2, Finding::Differs(1)), (3, same), (4, same)]));
        assert!(!serves(2, false, &[(2, Finding::Differs(1)), (3, same)]));
        assert!(serves(2, false, &[(2, Finding::Pending)]));
        assert!(!serves(2, true, &[(2, Finding::Pending)]));
    }
}
