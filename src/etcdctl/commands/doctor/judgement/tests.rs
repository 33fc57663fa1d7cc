//! Judges random clusters whose true state is known.

use fastrand::Rng;

use super::super::hashes::{Hash, Hashes};
use super::super::probe::Port;
use super::*;
use etcd_base::telemetry::metrics::Metrics;
use etcd_base::types::url::Url;
use etcd_lifecycle::Standing;
use etcd_lifecycle::history::{History, Lineage};
use etcd_pki::certs::CertificateInfo;
use etcd_proto::etcdserverpb::{Member, ResponseHeader, StatusResponse};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Dead,
    Waits,
    CutOff,
    Full,
    Damaged,
    OtherHash,
    /// It is at a lower revision after the same entries.
    OtherRevision,
    HashFails,
    WrongClock,
    /// It and this member do not reach each other.
    Parted(u64),
}
use Fault::*;

#[derive(Debug)]
struct World {
    /// The machine of each member. IDs begin at 1.
    hosts: Vec<u64>,
    faults: Vec<(u64, Fault)>,
    is_ours: bool,
}

impl World {
    fn random(rng: &mut Rng) -> Self {
        let size = rng.u64(2..=6);
        let hosts = (1..=size).map(|id| if rng.u8(..6) == 0 { 1 } else { id }).collect();
        let faults = (0..rng.u8(..4)).map(|_| {
            let id = rng.u64(1..=size);
            let all = [
                Dead,
                Waits,
                CutOff,
                Full,
                Damaged,
                OtherHash,
                OtherRevision,
                HashFails,
                WrongClock,
                Parted(id % size + 1),
            ];
            (id, rng.choice(all).unwrap())
        });
        Self { hosts, faults: faults.collect(), is_ours: rng.bool() }
    }

    fn ids(&self) -> impl Iterator<Item = u64> + Clone {
        1..=self.hosts.len() as u64
    }

    fn has(&self, id: u64, faults: &[Fault]) -> bool {
        faults.iter().any(|fault| self.faults.contains(&(id, *fault)))
    }

    fn any(&self, faults: &[Fault]) -> bool {
        self.ids().any(|id| self.has(id, faults))
    }

    fn is_in(&self, id: u64) -> bool {
        !self.has(id, &[Dead, Waits, CutOff])
    }

    fn are_linked(&self, one: u64, other: u64) -> bool {
        let are_parted = self.has(one, &[Parted(other)]) || self.has(other, &[Parted(one)]);
        self.is_in(one) && self.is_in(other) && !are_parted
    }

    fn has_quorum(&self) -> bool {
        2 * self.ids().filter(|id| self.is_in(*id)).count() > self.hosts.len()
    }

    fn data(&self, id: u64) -> (i64, u32) {
        (if self.has(id, &[OtherRevision]) { 22 } else { 32 }, self.has(id, &[OtherHash]).into())
    }

    /// Whether a majority can store the same data once the machines in the bit set have failed.
    fn takes_writes(&self, failed: u32) -> bool {
        let stores = |id: &u64| {
            failed & (1 << self.hosts[*id as usize - 1]) == 0 && !self.has(*id, &[Full, Damaged])
        };
        self.ids().filter(stores).any(|leader| {
            let follows =
                |id: &u64| self.are_linked(leader, *id) && self.data(leader) == self.data(*id);
            2 * self.ids().filter(stores).filter(follows).count() > self.hosts.len()
        })
    }

    fn probe(&self, id: u64) -> Probe {
        let flag = |fault| u8::from(self.has(id, &[fault]));
        let mut lines = vec![
            "etcd_rs_disk_free_bytes 1".to_owned(),
            format!("etcd_rs_disk_space_low {}", flag(Full)),
            format!("etcd_rs_store_damaged {}", flag(Damaged)),
        ];
        lines.extend(self.is_ours.then(|| "etcd_rs_disk_slow 0".to_owned()));
        let linked = self.ids().filter(|other| self.are_linked(id, *other));
        lines.extend(
            linked.map(|other| format!("etcd_network_active_peers{{Remote=\"{other}\"}} 1")),
        );
        let (revision, value) = self.data(id);
        let index = 40 + if self.is_ours { revision.unsigned_abs() } else { 0 };
        let header = ResponseHeader { cluster_id: 1, member_id: id, revision, raft_term: 2 };
        let status = StatusResponse {
            header: Some(header),
            raft_index: index,
            raft_applied_index: index,
            ..StatusResponse::default()
        };
        let hash = Hash { revision, compacted: if revision > 28 { 28 } else { 0 }, value };
        let taken = Vec::from_iter((flag(HashFails) == 0).then_some(hash));
        Probe {
            status: Some(status.clone()),
            earlier_status: Some(status),
            metrics: Metrics::parse(&lines.join("\n")),
            earlier: Metrics::parse(&lines.join("\n")),
            hashes: Hashes { taken, failure: None },
            has_leader: self.is_in(id) && self.has_quorum(),
            clock_lead: Some(7200 * i64::from(flag(WrongClock))),
            ..Probe::default()
        }
    }

    fn survey(&self) -> Survey {
        let url = |id: u64| Url::https(&format!("host{}", self.hosts[id as usize - 1]), 2380);
        let member = |id| Member {
            id,
            name: format!("m{id}"),
            peer_ur_ls: vec![url(id).to_string()],
            ..Member::default()
        };
        let standing = |member| Standing {
            cluster: 1,
            member,
            lineage: Lineage::of(History::Unnamed),
            origin: None,
            has_quorum: false,
            is_damaged: false,
            members: Vec::new(),
            removed: Vec::new(),
            promotions: Vec::new(),
            position: None,
        };
        let alive = self.ids().filter(|id| !self.has(*id, &[Dead]));
        let (waiting, serving): (Vec<_>, Vec<_>) = alive.partition(|id| self.has(*id, &[Waits]));
        Survey {
            probes: serving.into_iter().map(|id| self.probe(id)).collect(),
            standings: waiting.into_iter().map(|id| (url(id), standing(id))).collect(),
            members: self.ids().map(member).collect(),
            cluster: Some(1),
            ..Survey::default()
        }
    }
}

#[test]
fn a_report_promises_no_more_than_is_true_and_raises_no_false_alarm() {
    // `.ci/run seeds` sets more.
    let seeds = std::env::var("DOCTOR_WORLDS").map_or(500, |text| text.parse().unwrap());
    for seed in 0..seeds {
        let world = World::random(&mut Rng::with_seed(seed));
        let report = judge(&Facts { survey: world.survey(), ..Facts::default() });
        let text = report.text();
        let story = format!("seed {seed}: {world:?}\n{text}");
        let finds = |id| report.findings().any(|finding| finding.id == id);
        let checked =
            |what: &str| report.json()["checked"].as_array().unwrap().contains(&what.into());
        let (machines, members) = report.tolerance.unwrap();

        // Members that have all changed in the same way do not differ.
        let is_healthy =
            world.faults.iter().all(|(_, fault)| [OtherHash, OtherRevision].contains(fault))
                && world.ids().all(|id| world.data(id) == world.data(1));
        assert_eq!(report.exit_code() == 0, is_healthy, "{story}");
        assert_eq!(finds("no-quorum"), !world.has_quorum(), "{story}");
        assert_eq!(checked("disks"), !world.any(&[Dead, Waits]), "{story}");
        assert!(!checked("hashes") || !world.any(&[Dead, Waits, HashFails]), "{story}");
        let dead = world.ids().filter(|id| world.has(*id, &[Dead])).count();
        assert!(!text.contains("lost for good") || 2 * dead >= world.hosts.len(), "{story}");
        if world.faults.iter().all(|(_, fault)| [HashFails, WrongClock].contains(fault)) {
            assert_eq!(members, (world.hosts.len() - 1) / 2, "{story}");
        }
        // Other data cannot be seen without a hash.
        if world.any(&[HashFails]) && world.any(&[OtherHash]) {
            continue;
        }
        let mut shown =
            world.ids().filter(|id| !world.has(*id, &[Dead, Waits])).map(|id| world.data(id));
        let first = shown.next();
        assert_eq!(finds("data-differs"), shown.any(|data| Some(data) != first), "{story}");
        if let Some((before, _)) = text.split_once("Remove m") {
            assert!(before.contains("snapshot save"), "{story}");
        }
        for failed in (1..128_u32).filter(|set| set.count_ones() as usize <= machines) {
            assert!(world.takes_writes(failed), "{failed:b} fail; {story}");
        }
    }
}

#[test]
fn a_server_that_is_no_longer_listed_is_named() {
    let mut survey = World { hosts: vec![1, 2, 3, 4], faults: Vec::new(), is_ours: true }.survey();
    survey.members.pop();
    let report = judge(&Facts { survey, ..Facts::default() });
    let text = report.text();
    assert!(text.contains("WARNING not-a-member") && text.contains("as the member 4"), "{text}");
    let runbook = "/usr/share/doc/etcd/docs/runbooks/unexpected-member.md";
    assert!(text.contains(&format!("\n  Runbook: {runbook}\n")), "{text}");
    let json = report.json();
    assert!(json["findings"].as_array().unwrap().iter().any(|it| it["runbook"] == runbook));
}

#[test]
fn the_members_own_comparison_stands_in_for_hashes_only_if_it_covers_all() {
    for (same, code) in [(2, 0), (1, 3)] {
        let world = World { hosts: vec![1, 2, 3], faults: vec![(3, HashFails)], is_ours: true };
        let mut survey = world.survey();
        let compared = Metrics::parse(&format!("etcd_rs_peers_with_same_data {same}"));
        survey.probes[0].metrics.0.extend(compared.0);
        assert_eq!(judge(&Facts { survey, ..Facts::default() }).exit_code(), code);
    }
}

#[test]
fn no_failure_is_allowed_on_the_strength_of_a_member_whose_disk_was_not_seen() {
    let world = World { hosts: vec![1, 2, 3], faults: vec![(3, Full)], is_ours: true };
    let mut survey = world.survey();
    survey.probes[2].metrics = Metrics::default();
    let report = judge(&Facts { survey, ..Facts::default() });
    assert_eq!((report.tolerance, report.exit_code()), (None, 3));
    assert!(report.headline.starts_with("It is not known"), "{}", report.headline);
}

#[test]
fn a_wrong_clock_is_named_and_the_issuer_is_not_blamed_for_it() {
    for (faults, id) in [(vec![(3, WrongClock)], "clock"), (Vec::new(), "issuer-down")] {
        let mut survey = World { hosts: vec![1, 2, 3], faults, is_ours: true }.survey();
        let poll = Metrics::parse("etcd_rs_tls_issuer_up{issuer=\"https://host1:2382\"} 0");
        survey.probes[2].metrics.0.extend(poll.0);
        let report = judge(&Facts { survey, ..Facts::default() });
        let mut found: Vec<_> = report.findings().map(|finding| finding.id).collect();
        found.retain(|id| *id != "sole-issuer");
        assert_eq!(found, [id]);
        assert_eq!(report.json()["checked"].to_string().contains("issuers"), id != "clock");
    }
}

#[test]
fn issuers_that_members_know_by_a_loopback_address_count_by_their_machines() {
    for (hosts, is_sole) in [
        (["localhost", "host1", "host1"], true),
        (["localhost", "localhost", "host1"], false),
        (["localhost", "localhost", "localhost"], false),
    ] {
        let mut survey = World { hosts: vec![1, 2, 3], faults: Vec::new(), is_ours: true }.survey();
        for (probe, host) in survey.probes.iter_mut().zip(hosts) {
            let poll = format!("etcd_rs_tls_issuer_up{{issuer=\"https://{host}:2382\"}} 1");
            probe.metrics.0.extend(Metrics::parse(&poll).0);
        }
        let report = judge(&Facts { survey, ..Facts::default() });
        assert_eq!(report.findings().any(|it| it.id == "sole-issuer"), is_sole, "{hosts:?}");
    }
}

#[test]
fn an_issuer_has_its_members_name_and_its_true_state_on_any_machine() {
    for (port, roots, other_is_up, id, state) in [
        (Port::Open, 2, 1, "issuer-waits", "is running, but is waiting"),
        (Port::Open, 2, 0, "issuer-down", "is running, but members"),
        (Port::Open, 1, 1, "issuer-down", "is running, but members"),
        (Port::Closed, 2, 1, "issuer-down", "is down"),
        (Port::Unknown, 2, 1, "issuer-down", "is unreachable"),
    ] {
        // Only the member's certificate shows that the second name is one of its machine.
        for issuer in ["https://host1:2382", "https://alias:2382"] {
            let world = World { hosts: vec![1, 2, 3], faults: Vec::new(), is_ours: true };
            let mut survey = world.survey();
            let hosts = vec!["alias".to_owned()];
            survey.probes[0].certificate =
                Some(CertificateInfo { hosts, ..CertificateInfo::default() });
            let polls = Metrics::parse(&format!(
                "etcd_rs_tls_issuer_up{{issuer=\"{issuer}\"}} 0\n\
                 etcd_rs_tls_issuer_up{{issuer=\"https://host2:2382\"}} {other_is_up}\n\
                 etcd_rs_tls_trusted_roots {roots}"
            ));
            survey.probes[2].metrics.0.extend(polls.0);
            survey.probes[2].issuers.push((issuer.to_owned(), port));
            let report = judge(&Facts { survey, ..Facts::default() });
            let summary = format!("The issuer on m1 {state}");
            let found = report.findings().find(|it| it.summary.starts_with(&summary));
            assert_eq!(found.map(|it| it.id), Some(id), "{}", report.text());
        }
    }
}
