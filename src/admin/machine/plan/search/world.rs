//! A packaged machine, what a survey finds on it, and what the start of its unit does.

use crate::machine::plan::other_member::check_start;
use crate::machine::plan::{Facts, Halt};
use crate::machine::request::Request;
use crate::machine::survey::record::Entry;
use crate::machine::survey::{Certificates, Found, Own, Past, Place, Roots, Sight, Survey, Switch};
use crate::machine::takeover::saved::Unfinished;
use etcd_installation::Installation;

pub(super) const NAME: &str = "db";
pub(super) const TOKEN_ID: &str = "token";
pub(super) const CLUSTER_ROOT: [u8; 1] = [1];
const OLD_ID: u64 = 7;

macro_rules! states {
    ($($(#[$doc:meta])* enum $name:ident { $first:ident, $($other:ident),* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(super) enum $name { #[default] $first, $($other),* }
    )*};
}

states! {
    /// What has started a member whose data lies outside the package's directory.
    enum Old { None, Shell, Unit, Supervisor }
    enum Record { None, Kept, Dismissed }
    /// The store in the package's directory. `Unused` and `Keys` are of a member without others.
    enum Store { None, Unused, Keys, Cluster }
    enum MemberFile { None, Alone, Cluster, OfOld }
    /// `Cluster` is the CA of the token.
    enum Ca { None, Own, Cluster }
    enum Saved { None, Copied, Switched }
    /// Those of the package's unit.
    enum Settings { Default, First, Joining, OfOld }
    /// This machine's place in the member list of the token's cluster.
    enum Listed { No, Expected, Served }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct World {
    pub(super) old: Old,
    pub(super) old_runs: bool,
    pub(super) record: Record,
    pub(super) store: Store,
    pub(super) member_file: MemberFile,
    pub(super) ca: Ca,
    pub(super) has_transition: bool,
    pub(super) has_old_ways: bool,
    pub(super) has_joined: bool,
    pub(super) saved: Saved,
    pub(super) is_blocked: bool,
    pub(super) settings: Settings,
    pub(super) is_enabled: bool,
    pub(super) runs: bool,
    pub(super) listed: Listed,
    /// Whether the operator has asked for a member apart from the old one.
    pub(super) wants_separate: bool,
    /// These two must never become true.
    pub(super) has_hidden_data: bool,
    pub(super) has_dropped_data: bool,
}

impl World {
    pub(super) fn kinds() -> Vec<Self> {
        let new = Self::default();
        let alone = |store| Self { store, member_file: MemberFile::Alone, ca: Ca::Own, ..new };
        let member = Self {
            store: Store::Cluster,
            member_file: MemberFile::Cluster,
            ca: Ca::Cluster,
            settings: Settings::Joining,
            listed: Listed::Served,
            ..new
        };
        let wiped = Self { store: Store::None, ..member };
        let mut kinds = vec![new, alone(Store::Unused), alone(Store::Keys), member, wiped];
        // A member that is started after the installation is not in the record.
        for own in [new, alone(Store::Unused), alone(Store::Keys)] {
            for old in [Old::Shell, Old::Unit, Old::Supervisor] {
                let running = |record| Self { old, old_runs: true, record, ..own };
                kinds.extend([Record::None, Record::Kept].map(running));
            }
        }
        kinds
    }

    pub(super) fn is_taken_over(self) -> bool {
        self.settings == Settings::OfOld
    }

    pub(super) fn is_alone(self) -> bool {
        !self.is_taken_over() && matches!(self.store, Store::Unused | Store::Keys)
    }

    pub(super) fn has_store(self) -> bool {
        self.is_taken_over() || self.store != Store::None
    }

    /// Whether the package's member has keys, or has begun to join a cluster, while the old member was
    /// not known or not in its way. The operator then has two members, and must choose.
    pub(super) fn has_replaced_old(self) -> bool {
        let has_keys = self.store == Store::Keys && !self.old_runs;
        has_keys || self.listed != Listed::No || self.settings == Settings::Joining
    }

    fn shows_old(self) -> bool {
        self.old == Old::Unit || self.old_runs
    }

    /// Root's survey is written into the record.
    pub(super) fn record(&mut self) {
        if self.record == Record::None && self.shows_old() && !self.is_taken_over() {
            self.record = Record::Kept;
        }
    }

    pub(super) fn survey(self, sight: Sight, names_data_dir: bool) -> Survey {
        let past = |member, has_others| Some(Past { member, has_others });
        let own = Own {
            has_data: self.has_store(),
            is_alone: self.is_alone(),
            past: match self.member_file {
                MemberFile::None => None,
                MemberFile::Alone => past(1, false),
                MemberFile::Cluster => past(2, true),
                MemberFile::OfOld => past(OLD_ID, true),
            },
            names_data_dir: names_data_dir || self.settings != Settings::Default,
            separate_dir: "/var/lib/etcd/new1".into(),
            ..Own::default()
        };
        let root = if self.ca == Ca::Cluster { CLUSTER_ROOT } else { [0] };
        let mut certificates = Certificates {
            roots: Roots {
                pins: (self.ca != Ca::None).then(|| vec![root.into()]),
                follows_others: false,
            },
            has_ca_keys: self.ca != Ca::None,
            has_transition: self.has_transition,
            ..Certificates::default()
        };
        certificates.joined.tokens.extend(self.has_joined.then(|| TOKEN_ID.to_owned()));
        Survey {
            place: Place {
                is_default_dir: true,
                is_service: true,
                has_systemd: true,
                is_root: true,
            },
            own,
            members: [self.own_member(sight), self.old_member(sight)]
                .into_iter()
                .flatten()
                .collect(),
            certificates,
            switch: match self.saved {
                Saved::None => Switch::None,
                Saved::Copied => Switch::Interrupted,
                Saved::Switched if self.has_old_ways => Switch::InTransition,
                Saved::Switched => Switch::Finished,
            },
            unfinished: self.is_blocked.then(|| (Unfinished::TAKEOVER, "blocker".into())),
            ..Survey::default()
        }
    }

    fn own_member(self, sight: Sight) -> Option<Found> {
        let runs = self.runs || (self.is_taken_over() && self.old_runs);
        (self.has_store() && sight == Sight::Whole).then(|| Found {
            unit: Some("etcd.service".to_owned()),
            process: runs.then_some(1),
            installation: Some(Installation::unknown()),
            has_served: true,
            is_own: true,
            has_wanted_dir: true,
            has_wanted_port: true,
            has_issuer: true,
            movable: Some(if self.is_taken_over() { OLD_ID } else { 1 }),
            ..Found::default()
        })
    }

    fn old_member(self, sight: Sight) -> Option<Found> {
        let is_seen = sight == Sight::Whole && self.shows_old();
        if self.is_taken_over() || !(is_seen || self.record != Record::None) {
            return None;
        }
        let entry =
            Entry { before: "cd /opt && ".into(), program: "etcd".into(), ..Entry::default() };
        let is_dismissed = self.record == Record::Dismissed;
        Some(Found {
            name: NAME.to_owned(),
            data_dir: "/opt/etcd/data".into(),
            unit: (self.old == Old::Unit).then(|| "etcd3.service".to_owned()),
            process: (is_seen && self.old_runs).then_some(2),
            installation: is_seen.then(Installation::unknown),
            entry: Some(Entry { is_dismissed, ..entry }),
            has_served: true,
            has_wanted_port: true,
            movable: (is_seen && self.old != Old::Supervisor).then_some(OLD_ID),
            ..Found::default()
        })
    }

    pub(super) fn own_keys(self) -> Option<String> {
        (self.store == Store::Keys)
            .then(|| "it has keys. To keep serving them, leave it.".to_owned())
    }

    /// Fails with what the journal would advise.
    pub(super) fn start(&mut self) -> Result<(), String> {
        if self.runs {
            return Ok(());
        }
        if self.is_blocked {
            return Err(Unfinished::TAKEOVER.error().message());
        }
        self.record();
        let mut facts = Facts { survey: self.survey(Sight::Sandbox, false), ..Facts::default() };
        facts.answers.own_keys = Some(self.own_keys());
        if let Err(Halt::Refuse(refusal)) = check_start(&facts) {
            return Err(refusal.error(&Request::default(), &facts.survey).message());
        }
        if self.is_taken_over() {
            return self.serve_old();
        }
        let is_empty = matches!(self.store, Store::None | Store::Unused);
        if self.store == Store::None {
            self.create_store()?;
        }
        let is_in_place_of_old = self.record != Record::None && !self.wants_separate;
        self.has_hidden_data |= is_in_place_of_old && is_empty;
        if self.old_runs {
            return Err("the address is in use; stop that process".to_owned());
        }
        self.runs = true;
        Ok(())
    }

    fn serve_old(&mut self) -> Result<(), String> {
        let is_of_another = [MemberFile::Alone, MemberFile::Cluster].contains(&self.member_file);
        if self.old_runs || is_of_another || self.ca == Ca::None {
            return Err(String::new());
        }
        (self.runs, self.member_file) = (true, MemberFile::OfOld);
        Ok(())
    }

    /// The daemon's own guards: it begins no store where it has had one, and joins only if expected.
    fn create_store(&mut self) -> Result<(), String> {
        if self.listed == Listed::Expected
            && self.ca == Ca::Cluster
            && self.settings == Settings::Joining
        {
            (self.store, self.member_file) = (Store::Cluster, MemberFile::Cluster);
            self.listed = Listed::Served;
        } else if self.member_file != MemberFile::None || self.settings == Settings::Joining {
            return Err("run `etcd rejoin -`".to_owned());
        } else {
            (self.store, self.member_file) = (Store::Unused, MemberFile::Alone);
            self.ca = self.ca.max(Ca::Own);
        }
        Ok(())
    }
}
