//! Finds the members of this machine: in units of any name, among the processes, and in the record.

use std::path::{Path, PathBuf};

use super::record::{self, Entry};
use super::{Place, Sight, ports, settings};
use crate::machine::takeover::old_member::OldMember;
use etcd_cluster::startup::{MemberData, stored_identity};
use etcd_config::Config;
use etcd_installation::Installation;
use etcd_lifecycle::Contents;
use etcd_pki::certs::Layout;
use etcd_storage::datadir::{inspect, is_same};

/// The parents that do not start a server again after it has ended.
const SHELLS: [&str; 8] = ["bash", "dash", "fish", "sh", "su", "sudo", "systemd", "zsh"];
/// The services in which a person's commands may run.
const SESSIONS: [&str; 4] = ["rc-local.service", "ssh.service", "sshd.service", "user@"];
/// A server that a shell has started on another port is somebody's experiment.
const CLIENT_PORT: u16 = 2379;

/// A member that has a store on this machine.
#[derive(Clone, Default)]
pub struct Found {
    pub name: String,
    pub data_dir: PathBuf,
    /// The unit that starts it.
    pub unit: Option<String>,
    /// `None` unless it is seen to run.
    pub process: Option<u32>,
    /// `None` if only the record knows of it.
    pub installation: Option<Installation>,
    /// What the record has, or would get, of a member that the package's unit does not run.
    pub(crate) entry: Option<Entry>,
    /// False for a store that has never served.
    pub(crate) has_served: bool,
    /// Whether it is the member that the command is about.
    pub(crate) is_own: bool,
    /// Whether it has the data directory that the command would set up.
    pub(crate) has_wanted_dir: bool,
    pub(crate) has_wanted_port: bool,
    pub(crate) has_issuer: bool,
    pub(crate) has_go_data: bool,
    /// Its ID, if etcd in Rust could run it under the package's unit.
    pub(crate) movable: Option<u64>,
    /// Why the daemon refuses its settings.
    pub(crate) invalid_settings: Option<String>,
}

/// How a member that has stopped was started.
pub enum Stopped<'a> {
    Unit(&'a str),
    Shell { command: String, user: Option<&'a str> },
}

impl Found {
    /// `None` if it runs, or if nothing is known of its start.
    pub fn stopped(&self) -> Option<Stopped<'_>> {
        match (&self.unit, &self.entry) {
            _ if self.process.is_some() => None,
            (Some(unit), _) => Some(Stopped::Unit(unit)),
            (None, entry) => {
                let entry = entry.as_ref().filter(|entry| !entry.before.is_empty())?;
                let user = entry.user.as_deref().filter(|user| *user != "root");
                Some(Stopped::Shell { command: entry.command(), user })
            }
        }
    }
}

pub(super) struct Search<'a> {
    pub(super) layout: &'a Layout,
    /// The settings of the member that the command is about, and those that it would get.
    pub(super) present: Option<&'a Config>,
    pub(super) wanted: &'a Config,
    pub(super) place: Place,
}

impl Search<'_> {
    /// Returns the members, and why there may be more.
    pub(super) fn run(&self, sight: Sight, unit_path: Option<&str>) -> (Vec<Found>, Vec<String>) {
        let mut members = Vec::new();
        let mut doubts = Vec::new();
        if sight == Sight::Whole {
            for unit in Installation::of_units(unit_path).filter_map(|it| self.describe(it)) {
                add_unit(&mut members, unit);
            }
            doubts.extend(doubt_about_service(unit_path));
        }
        if !self.place.is_default_dir {
            return (members, doubts);
        }
        if sight == Sight::Whole {
            for process in Installation::running().into_iter().filter_map(|it| self.describe(it)) {
                add_process(&mut members, process);
            }
        }
        match record::read(sight) {
            Ok(entries) => entries.into_iter().for_each(|it| self.add_entry(&mut members, it)),
            Err(error) => doubts.push(error),
        }
        (members, doubts)
    }

    /// `None` for a server without a store.
    fn describe(&self, server: Installation) -> Option<Found> {
        let config = settings(&server);
        let dir = &config.member.data_dir;
        let has_served = MemberData::at(dir).is_some();
        if !has_served && stored_identity(&config).is_none() {
            return None;
        }
        let ports = ports(&config);
        let mut found = self.placed(&config.member.name, dir, &ports);
        found.has_served = has_served;
        found.unit = server.unit().map(|unit| unit.service.name());
        found.process = server.process();
        found.has_issuer = server.has_issuer();
        let contents = inspect(dir, config.member.wal_dir.as_deref());
        found.has_go_data = matches!(contents, Ok(Contents::GoEtcd));
        found.is_own |=
            found.has_wanted_dir && server.pki_dir().as_deref() == Some(self.layout.dir());
        let has_client_port =
            config.member.listen_client_urls.iter().any(|url| url.port() == Some(CLIENT_PORT));
        let is_by_hand = has_client_port && found.process.is_some_and(is_unsupervised);
        match OldMember::of(server.clone()) {
            Ok(old) if found.unit.is_some() || is_by_hand => {
                found.movable = old.map(|old| old.identity.member.0);
            }
            Ok(_) => {}
            Err(error) => found.invalid_settings = Some(error.message()),
        }
        let is_in_the_way = found.unit.is_some() || found.has_wanted_port;
        if has_served && is_in_the_way && !server.is_packaged() && !config.member.discovery_only {
            found.entry = Some(Entry::of(&server, &config));
        }
        Some(Found { installation: Some(server), ..found })
    }

    fn placed(&self, name: &str, dir: &Path, its_ports: &[u16]) -> Found {
        Found {
            name: name.to_owned(),
            data_dir: dir.to_owned(),
            is_own: self.present.is_some_and(|own| is_same(dir, &own.member.data_dir)),
            has_wanted_dir: is_same(dir, &self.wanted.member.data_dir),
            has_wanted_port: ports(self.wanted).iter().any(|port| its_ports.contains(port)),
            ..Found::default()
        }
    }

    fn add_entry(&self, members: &mut Vec<Found>, entry: Entry) {
        match members.iter_mut().find(|known| is_same(&known.data_dir, &entry.data_dir)) {
            Some(Found { entry: Some(newer), .. }) => newer.is_dismissed = entry.is_dismissed,
            Some(known) => known.entry = Some(entry),
            None => {
                let found = self.placed(&entry.name, &entry.data_dir, &entry.ports);
                let unit = entry.unit.clone();
                members.push(Found { unit, entry: Some(entry), has_served: true, ..found });
            }
        }
    }
}

/// An alias comes after its unit. A unit that was taken over has the data of the package's unit.
fn add_unit(members: &mut Vec<Found>, unit: Found) {
    match members.iter_mut().find(|known| is_same(&known.data_dir, &unit.data_dir)) {
        Some(known) if unit.has_issuer && !known.has_issuer => *known = unit,
        Some(_) => {}
        None => members.push(unit),
    }
}

fn add_process(members: &mut Vec<Found>, process: Found) {
    match members.iter_mut().find(|known| is_same(&known.data_dir, &process.data_dir)) {
        Some(known) => {
            known.process = process.process;
            known.has_wanted_port |= process.has_wanted_port;
        }
        None => members.push(process),
    }
}

fn doubt_about_service(unit_path: Option<&str>) -> Option<String> {
    match Installation::of_service(unit_path) {
        Ok(found) if found.as_ref().is_none_or(Installation::has_known_settings) => None,
        Ok(_) => Some("etcd.service runs another program, whose settings are not known".to_owned()),
        Err(error) => Some(format!("the settings of etcd.service are not known ({error})")),
    }
}

fn is_unsupervised(process: u32) -> bool {
    let read = |process: &str, file: &str| {
        std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default()
    };
    let status = read(&process.to_string(), "status");
    let parent =
        status.lines().find_map(|line| line.strip_prefix("PPid:")).unwrap_or_default().trim();
    let groups = read(&process.to_string(), "cgroup");
    let mut services = groups.split(['/', '\n']).filter(|name| name.ends_with(".service"));
    (parent == "1" || SHELLS.contains(&read(parent, "comm").trim()))
        && services.all(|name| SESSIONS.iter().any(|session| name.starts_with(session)))
}
