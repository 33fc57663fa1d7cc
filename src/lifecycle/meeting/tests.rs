//! Tests of the rule for two members that meet.

use super::*;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::ClusterId;

const OTHER: Option<Conflict> = Some(Conflict::OtherHistory);
const LOST: Option<Conflict> = Some(Conflict::LostData(MemberId(1)));
const SUSPECTED: Option<Conflict> = Some(Conflict::Suspected(MemberId(1)));

/// What one side of a conflict brings along.
#[derive(Clone, Copy)]
struct Knowledge<'a> {
    lineage: &'a str,
    /// The members that it has seen serve.
    served: &'a [u64],
}

fn knows<'a>(lineage: &'a str, served: &'a [u64]) -> Knowledge<'a> {
    Knowledge { lineage, served }
}

/// The conflict of members 1 and 2.
fn conflict(first: Knowledge<'_>, second: Knowledge<'_>) -> Option<Conflict> {
    let lineages = [first.lineage, second.lineage].map(|text| Lineage::parse(text).unwrap());
    let party = |id: u64, lineage, served: &[u64]| Party {
        member: MemberId(id),
        lineage,
        origin: None,
        has_published: served.contains(&id),
        saw_other_publish: served.contains(&(3 - id)),
    };
    let one = party(1, &lineages[0], first.served);
    let two = party(2, &lineages[1], second.served);
    assert_eq!(one.conflict_with(two), two.conflict_with(one));
    one.conflict_with(two)
}

#[test]
fn founders_latecomers_and_upgraded_members_work_together() {
    assert_eq!(conflict(knows("blank 1=a", &[]), knows("blank 2=b", &[])), None);
    assert_eq!(conflict(knows("blank 1=a", &[]), knows("7 2=b 3=c", &[2, 3])), None);
    assert_eq!(
        conflict(knows("unnamed 1=a", &[]), knows("7 2=b 3=c", &[2, 3])),
        None,
        "restored late"
    );
    assert_eq!(conflict(knows("unnamed 1=a", &[1, 2]), knows("7 2=b", &[1, 2])), None);
    assert_eq!(conflict(knows("7 1=a 2=b", &[]), knows("7 1=a 2=b", &[1, 2])), None);
}

#[test]
fn a_member_with_a_new_store_has_lost_data() {
    assert_eq!(conflict(knows("blank 1=f", &[]), knows("7 1=a 2=b", &[])), LOST);
    assert_eq!(conflict(knows("7 1=f", &[]), knows("7 1=a 2=b", &[])), LOST);
    assert_eq!(conflict(knows("blank 1=f", &[]), knows("unnamed 2=b", &[1, 2])), SUSPECTED);
}

#[test]
fn a_second_founding_or_a_restore_is_another_history() {
    assert_eq!(conflict(knows("8 1=f", &[1]), knows("7 1=a 2=b", &[1, 2])), OTHER);
    assert_eq!(conflict(knows("8 1=f", &[1]), knows("unnamed 2=b", &[1, 2])), OTHER);
    assert_eq!(conflict(knows("unnamed 1=f", &[]), knows("7 1=a 2=b", &[1, 2])), OTHER);
    assert_eq!(conflict(knows("unnamed 1=f", &[]), knows("unnamed 2=b", &[1, 2])), OTHER);
}

/// What member 1 makes of a call from member 2, neither of which has heard of the other's store.
fn meet(
    own: Knowledge<'_>,
    origin: &str,
    theirs: Knowledge<'_>,
    their_origin: &str,
) -> Option<Conflict> {
    let identity = Identity { member: MemberId(1), cluster: ClusterId(9) };
    let record = HistoryRecord {
        lineage: Lineage::parse(own.lineage).unwrap(),
        origin: Origin::parse(origin),
        ..HistoryRecord::new(identity, History::Blank)
    };
    let lineage = Lineage::parse(theirs.lineage).unwrap();
    let caller = Caller {
        member: MemberId(2),
        store: Witness { lineage, origin: Origin::parse(their_origin) },
        has_published: theirs.served.contains(&2),
        saw_receiver_publish: theirs.served.contains(&1),
    };
    let roster = Roster {
        has_published: own.served.contains(&1),
        saw_caller_publish: own.served.contains(&2),
        has_removed_caller: false,
        is_alone: false,
    };
    record.conflict_with(&caller, roster)
}

#[test]
fn a_filled_store_takes_only_a_history_of_its_origin_or_of_an_earlier_release() {
    let filled = knows("unnamed 1=a", &[]);
    let running = knows("7 2=b 3=c", &[2, 3]);
    for origin in ["restored 5", "converted 9 1 2 3"] {
        assert_eq!(meet(filled, origin, running, origin), None);
        assert_eq!(meet(filled, origin, running, ""), None);
        assert_eq!(meet(filled, "", running, origin), None);
        assert_eq!(meet(filled, origin, running, "bootstrapped"), OTHER);
    }
    assert_eq!(meet(filled, "restored 5", running, "converted 9"), OTHER);
    assert_eq!(meet(filled, "converted 8", running, "converted 9"), OTHER);
}

#[test]
fn a_blank_store_has_lost_data_if_its_member_had_served_before_the_conversion() {
    let converted = knows("unnamed 2=b", &[]);
    assert_eq!(meet(knows("blank 1=f", &[]), "", converted, "converted 9 1 2"), LOST);
    assert_eq!(meet(knows("blank 1=f", &[]), "", converted, "converted 9 2 3"), None);
}
