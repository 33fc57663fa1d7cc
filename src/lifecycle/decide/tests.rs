//! Every combination of facts, against what must never follow from them.

use super::*;
use crate::history::{History, HistoryId, Lineage};
use crate::{
    ClusterRecord, Damage, Doubt, Failure, Flags, Initial, ListedMember, PodFacts, PodStage,
    Recovery, Remembered, RestoreProgress, Standing, Store, Survey,
};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_base::types::url::Url;

const IDENTITY: Identity = Identity { member: MemberId(1), cluster: ClusterId(9) };

fn url(id: u64) -> Url {
    Url::parse(&format!("http://127.0.0.1:{id}")).unwrap()
}

fn members(have_served: bool) -> Vec<ListedMember> {
    let member = |id| ListedMember {
        id,
        peer_urls: vec![url(id).to_string()],
        name: format!("m{id}"),
        client_urls: have_served.then(String::new).into_iter().collect(),
        is_learner: false,
    };
    (1..=3).map(member).collect()
}

fn all_contents() -> Vec<Contents> {
    let store = |lineage, is_lost| {
        let lineage = Lineage::parse(lineage).unwrap();
        Contents::Member(Store {
            identity: IDENTITY,
            lineage,
            origin: None,
            is_lost,
            exclusion: None,
            departure: Default::default(),
            is_replaced: false,
            damage: None,
        })
    };
    let damaged = |lineage, fatal: Option<&str>| {
        let damage = Some(Damage { fatal: fatal.map(str::to_owned), ..Damage::default() });
        Contents::Member(Store { damage, ..store(lineage, false).store().unwrap().clone() })
    };
    vec![
        damaged("7 1=a", None),
        damaged("7 1=a", Some("a checksum does not match")),
        damaged("8 1=a", Some("a checksum does not match")),
        Contents::EMPTY,
        Contents::Empty(Remains { lost: Some(IDENTITY), ..Remains::default() }),
        Contents::Empty(Remains { has_log: true, ..Remains::default() }),
        store("blank 1=a", false),
        store("unnamed", false),
        store("7 1=a", false),
        store("7 1=a", true),
        store("8 1=a", false),
        Contents::GoEtcd,
        Contents::Converting,
        Contents::Proxy,
    ]
}

/// What members 2 and 3 may say, if they respond.
fn all_surveys() -> Vec<Survey<Standing>> {
    let silence = Failure::silence("silence".to_owned());
    let mut all = vec![Survey { views: Vec::new(), failures: vec![(url(2), silence)] }];
    for lineage in ["blank", "7 1=a", "7 1=f", "6 1=e"] {
        for (has_quorum, last) in [(false, 2), (true, 2), (true, 3)] {
            let standing = |member| Standing {
                cluster: IDENTITY.cluster.0,
                member,
                lineage: Lineage::parse(lineage).unwrap(),
                origin: None,
                has_quorum,
                is_damaged: false,
                members: members(lineage != "blank"),
                removed: Vec::new(),
                promotions: Vec::new(),
                position: None,
            };
            let views = (2..=last).map(|id| (url(id), standing(id))).collect();
            all.push(Survey { views, failures: Vec::new() });
        }
    }
    all
}

fn all_pods() -> Vec<Option<PodFacts>> {
    let record = ClusterRecord { replicas: 3, ..ClusterRecord::default() };
    let records = [
        ClusterRecord { empty: (0..3).collect(), ..record.clone() },
        ClusterRecord { history: Some(HistoryId(7)), ..record.clone() },
        ClusterRecord { request: Some(Recovery::Survivor("m1".to_owned())), ..record.clone() },
        record,
    ];
    let restore = RestoreProgress::NotWritten;
    let pod = |record| PodFacts {
        ordinal: 0,
        is_held: true,
        record: Ok(record),
        restore: restore.clone(),
        restored: None,
        stage: PodStage::Store,
    };
    records.into_iter().map(pod).map(Some).chain([None]).collect()
}

/// Facts of which nothing is left to find out, with each combination of eight switches.
fn all_facts(contents: &Contents, survey: &Survey<Standing>, pod: Option<&PodFacts>) -> Vec<Facts> {
    let file = Remembered {
        identity: IDENTITY,
        history: Some(HistoryId(7)),
        size: 3,
        others: 2,
        store_elsewhere: None,
        path: "member.json".into(),
        data_dir: "data".into(),
    };
    let views: Vec<_> = survey.views.iter().map(|(url, it)| (url.clone(), it.listed())).collect();
    let facts = |switches: u8| {
        let [joins, force_new, auto_rejoin, rejoins_on_damage, converts, has_file] =
            [1, 2, 4, 8, 16, 32].map(|bit| switches & bit != 0);
        let [is_relocated, is_called] = [64, 128].map(|bit| switches & bit != 0);
        let name = "m1".to_owned();
        let peer_urls = vec![url(1)];
        let flags = Flags {
            name,
            peer_urls,
            initial_size: 3,
            joins,
            force_new,
            auto_rejoin,
            rejoins_on_damage,
            converts,
            proxy: false,
            standby: false,
        };
        Facts {
            member_file: Ok(has_file.then(|| file.clone())),
            pod: pod.cloned(),
            initial: Some(if joins { Initial::Joiner } else { Initial::Founder(IDENTITY) }),
            lists: Some(Survey { views: views.clone(), failures: survey.failures.clone() }),
            standings: Some(survey.clone()),
            open: Some(OpenStore {
                identity: IDENTITY,
                is_log_empty: false,
                members: members(false),
            }),
            is_relocated,
            is_called: Some(is_called),
            ..Facts::new(flags, contents.clone())
        }
    };
    (0..=u8::MAX).map(facts).collect()
}

/// Whether the facts permit the step.
fn is_safe(facts: &Facts, step: &Step) -> bool {
    let record = facts.pod.as_ref().and_then(|pod| pod.record.as_ref().ok());
    let mut others = facts.standings.iter().flat_map(|it| &it.views).map(|(_, other)| other);
    let own = facts.contents.store().map(|store| store.lineage.history);
    let is_called = facts.is_called == Some(true);
    let is_copy = facts.is_relocated && !is_called;
    match step {
        Step::Bootstrap { .. } => {
            // A stored refusal ends only once both other members have responded.
            let is_cleared = !facts.contents.holds_data() && others.clone().count() == 2;
            (facts.contents == Contents::EMPTY || facts.contents.lost().is_some() && is_cleared)
                && facts.remembered().is_none()
                && record.is_none_or(|record| record.history.is_none())
                && others.all(|other| !other.listed().exists())
        }
        Step::Join { cluster, .. } => {
            let joined = cluster.witness.as_ref().and_then(|it| it.lineage.history.id());
            let recorded = record.and_then(|record| record.history);
            !facts.contents.holds_data()
                && joined.zip(recorded).is_none_or(|(one, other)| one == other)
        }
        Step::SetAside => others.any(|other| other.has_quorum),
        Step::Repair(Repair::Rejoin { .. }) => others.any(|other| {
            let recorded = record.and_then(|record| record.history).map(History::Named);
            other.has_quorum
                && own.iter().chain(&recorded).all(|it| !it.differs_from(other.lineage.history))
        }),
        Step::ForceNew if facts.flags.force_new && is_copy => true,
        Step::ForceNew => {
            (facts.flags.force_new || record.is_some_and(|record| record.request.is_some()))
                && !others.any(|other| {
                    other.has_quorum
                        && own.and_then(History::id).is_some()
                        && own == Some(other.lineage.history)
                })
        }
        Step::Resume(Note::NotForced(_)) if facts.is_relocated || !is_called => false,
        Step::Resume(_) => own.is_some() && facts.contents.fatal_damage().is_none(),
        Step::OpenStore
        | Step::ReadInitialCluster
        | Step::ListMembers
        | Step::SurveyStandings
        | Step::AwaitCall => false,
        _ => true,
    }
}

#[test]
fn no_fact_that_shows_data_leads_to_a_bootstrap_and_no_store_is_given_up_without_a_quorum() {
    let mut taken = std::collections::BTreeSet::new();
    for contents in all_contents() {
        for survey in all_surveys() {
            for facts in
                all_pods().iter().flat_map(|pod| all_facts(&contents, &survey, pod.as_ref()))
            {
                let step = decide(&facts);
                assert!(is_safe(&facts, &step), "{step:?} follows from {facts:#?}");
                taken.insert(step.name());
            }
        }
    }
    let (rules, _) = include_str!("mod.rs").split_once("\n\n").unwrap();
    for name in ["bootstrap", "join", "set-aside", "repair", "force-new", "resume"] {
        assert!(taken.contains(name), "no facts lead to {name}");
    }
    for name in taken {
        assert!(rules.contains(&format!("`{name}`")), "the header of mod.rs lacks the step {name}");
    }
}

#[test]
fn a_forced_start_beside_a_majority_resumes_the_original_forces_a_copy_and_refuses_in_doubt() {
    let combinations = all_contents().into_iter().flat_map(|contents| {
        all_surveys().into_iter().flat_map(move |survey| all_facts(&contents, &survey, None))
    });
    let is_original = |facts: &Facts| matches!(decide(facts), Step::Resume(Note::NotForced(_)));
    let originals: Vec<Facts> = combinations.filter(is_original).collect();
    assert!(!originals.is_empty());
    let refusal = |doubt| Step::Refuse(Refusal::CopyOrOriginal { member: IDENTITY.member, doubt });
    for original in originals {
        for (is_relocated, is_called, expected) in [
            (false, None, Step::AwaitCall),
            (true, None, Step::AwaitCall),
            (true, Some(false), Step::ForceNew),
            (true, Some(true), refusal(Doubt::Relocated)),
            (false, Some(false), refusal(Doubt::NotCalled)),
        ] {
            let facts = Facts { is_relocated, is_called, ..original.clone() };
            assert_eq!(decide(&facts), expected, "{facts:#?}");
        }
    }
}
