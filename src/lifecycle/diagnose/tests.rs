//! Tests of the repair that member 1 of three chooses.

use super::*;
use crate::history::{HistoryId, Lineage};
use crate::{Contents, Flags, Remembered};
use etcd_base::types::identity::Identity;

const OURS: &str = "7 1=a 2=b 3=c";
const THEIRS: &str = "8 2=e 3=f";

fn url(id: u64) -> Url {
    Url::parse(&format!("http://127.0.0.1:{id}")).unwrap()
}

fn listed(id: u64) -> ListedMember {
    let name = format!("m{id}");
    let peer_urls = vec![url(id).to_string()];
    ListedMember { id, client_urls: peer_urls.clone(), peer_urls, name, is_learner: false }
}

fn standing(member: u64, lineage: &str) -> Standing {
    Standing {
        cluster: 9,
        member,
        lineage: Lineage::parse(lineage).unwrap(),
        origin: None,
        has_quorum: true,
        is_damaged: false,
        members: (1..=3).map(listed).collect(),
        removed: Vec::new(),
        promotions: Vec::new(),
        position: None,
    }
}

/// A machine without a store or a member file.
fn new_machine() -> Facts {
    let flags = Flags { name: "m1".into(), peer_urls: vec![url(1)], ..Flags::default() };
    Facts::new(flags, Contents::EMPTY)
}

/// A machine with a member file, and with a store if it has a lineage.
fn machine(lineage: Option<&str>) -> Facts {
    let identity = Identity { member: MemberId(1), cluster: ClusterId(9) };
    let store = |text| Store {
        identity,
        lineage: Lineage::parse(text).unwrap(),
        origin: None,
        is_lost: false,
        exclusion: None,
        departure: Default::default(),
        is_replaced: false,
        damage: None,
    };
    let file = Remembered {
        identity,
        history: Some(HistoryId(7)),
        size: 3,
        others: 2,
        store_elsewhere: None,
        path: "/member.json".into(),
        data_dir: "/data".into(),
    };
    let contents = lineage.map(store).map_or(Contents::EMPTY, Contents::Member);
    Facts { contents, member_file: Ok(Some(file)), ..new_machine() }
}

/// The sentence of the repair or of the refusal.
fn outcome(facts: &Facts, standings: &[Standing]) -> String {
    let views = standings.iter().map(|one| (url(one.member + 10), one.clone())).collect();
    match diagnose(facts, &Survey { views, failures: Vec::new() }) {
        Ok(Repair::Nothing) => "accepted".to_owned(),
        Ok(repair) => repair.to_string(),
        Err(error) => error.to_string(),
    }
}

#[track_caller]
fn check(local: &Facts, standings: &[Standing], words: &str) {
    let outcome = outcome(local, standings);
    assert!(outcome.contains(words), "{outcome}");
}

#[test]
fn a_store_is_kept_if_its_own_history_accepts_it() {
    let intact = machine(Some(OURS));
    check(&intact, &[standing(2, OURS)], "accepted");
    check(&intact, &[standing(2, THEIRS), standing(3, OURS)], "accepted");
    check(&machine(Some("unnamed")), &[standing(2, "7 2=b")], "accepted");
    let alone = Standing { has_quorum: false, ..standing(3, OURS) };
    check(&intact, &[standing(2, THEIRS), alone], "is unreachable");
}

#[test]
fn another_history_wins_only_as_a_majority_or_a_continuation() {
    for local in [machine(Some(OURS)), machine(None)] {
        check(&local, &[standing(2, THEIRS)], "from this machine, possibly by accident");
        check(&local, &[standing(2, THEIRS), standing(3, THEIRS)], "replace member 1");
        let forced = Standing { members: vec![listed(2)], removed: vec![1], ..standing(2, THEIRS) };
        check(&local, &[forced], "be added");
    }
}

#[test]
fn the_old_self_is_found_by_id_name_or_peer_url() {
    check(&machine(None), &[standing(2, OURS)], "no data, so it will replace member 1");
    check(&machine(Some("7 1=f")), &[standing(2, OURS)], "has lost data");
    let mut cluster = standing(2, OURS);
    cluster.members[0].peer_urls.clear();
    check(&new_machine(), &[cluster.clone()], "replace member 1");
    cluster.members[0].name.clear();
    check(&new_machine(), &[cluster.clone()], "be added");
    check(&machine(None), &[cluster.clone()], "replace member 1");
    cluster.members[0].peer_urls = listed(1).peer_urls;
    check(&new_machine(), &[cluster], "replace member 1");
}

#[test]
fn an_interrupted_repair_is_completed() {
    let new = ListedMember { id: 4, client_urls: Vec::new(), is_learner: true, ..listed(1) };
    let members = vec![listed(2), listed(3), new];
    let mut cluster = Standing { members, removed: vec![1], ..standing(2, "7 2=b 3=c") };
    check(&machine(None), &[cluster.clone()], "join as member 4");
    cluster.promotions.push(4);
    check(
        &machine(Some(OURS)),
        &[cluster.clone()],
        "set-aside/ in the data directory, and the member will join as member 4",
    );
    check(&machine(None), &[cluster], "only need to start");
}

#[test]
fn what_would_endanger_the_quorum_or_data_is_refused() {
    let empty = machine(None);
    let cluster = standing(2, OURS);
    check(&empty, &[Standing { has_quorum: false, ..cluster.clone() }], "--force-new-cluster");
    check(&empty, &[Standing { cluster: 5, ..cluster.clone() }], "belongs to cluster 5");
    check(&empty, &[cluster.clone(), standing(1, OURS)], "still responds");
    check(&new_machine(), &[cluster, standing(3, THEIRS)], "belong to different clusters");
    check(&new_machine(), &[], "knows no other member");
    let mut alone = empty;
    alone.member_file.as_mut().unwrap().as_mut().unwrap().others = 0;
    check(&alone, &[], "the only member");
}
