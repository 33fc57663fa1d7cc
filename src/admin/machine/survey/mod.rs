//! What is on this machine: members and their stores, certificates, a transition, and unfinished
//! commands. Taking a survey changes nothing, and calls no other machine.

mod members;
pub(crate) mod record;

use std::path::{Path, PathBuf};

pub use members::{Found, Stopped};

use super::takeover::saved::{Saved, Unfinished};
use super::{Machine, systemctl};
use crate::cert::context::{self, Context};
use crate::error::CommandError;
use etcd_base::types::hash::sha256;
use etcd_base::types::transition::directory;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{MemberData, is_sole_member};
use etcd_config::{Config, MemberFile, OldWays, awaited_recovery_file};
use etcd_installation::Installation;
use etcd_pki::certs::{ADMIN, Layout, certificates_in};
use etcd_pki::issuer::Token;
use etcd_storage::datadir::may_hold_data;

#[derive(Clone, Default)]
pub struct Survey {
    pub(crate) place: Place,
    pub(crate) own: Own,
    /// Every member with a store, including that of `own`. Each data directory appears once.
    pub members: Vec<Found>,
    /// Data that a new store in the usual place would hide, and that nothing is known to start.
    pub(crate) stray_data: Option<PathBuf>,
    /// Why there may be more members than were found.
    pub doubts: Vec<String>,
    pub(crate) certificates: Certificates,
    pub(crate) switch: Switch,
    /// The command whose drop-in keeps `etcd.service` from starting, and that drop-in.
    pub unfinished: Option<(Unfinished, PathBuf)>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Place {
    /// Whether the certificates are in the package's directory.
    pub(crate) is_default_dir: bool,
    /// Whether `etcd.service` uses those certificates and settings.
    pub(crate) is_service: bool,
    /// Whether the units are those of a systemd that runs.
    pub(crate) has_systemd: bool,
    pub(crate) is_root: bool,
}

/// The member that the command is about, which need not exist yet.
#[derive(Clone, Default)]
pub(crate) struct Own {
    /// Its present settings, if it has any.
    pub(crate) installation: Option<Installation>,
    /// True unless its data directory is known to hold no data.
    pub(crate) has_data: bool,
    /// Whether that data is of a cluster without other members.
    pub(crate) is_alone: bool,
    pub(crate) past: Option<Past>,
    pub(crate) awaits_recovery: bool,
    /// Whether the settings or the command line name a data directory.
    pub(crate) names_data_dir: bool,
    /// Its data directory if that has data, and otherwise one that does not exist. Advice names it.
    pub(crate) separate_dir: PathBuf,
}

/// What the member file says. One that cannot be read counts as that of a cluster.
#[derive(Clone, Copy)]
pub(crate) struct Past {
    pub(crate) member: u64,
    pub(crate) has_others: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Certificates {
    pub(crate) roots: Roots,
    pub(crate) has_ca_keys: bool,
    /// The IDs of the tokens whose join has finished here.
    pub(crate) joined: super::joined::Joined,
    /// Whether a takeover has begun to write into the directory.
    pub(crate) has_transition: bool,
    /// The files of certificates that were issued here for others, without their endings.
    pub(crate) issued: Vec<String>,
}

/// The root CAs that a certificate directory trusts.
#[derive(Clone, Default)]
pub(crate) struct Roots {
    /// The hashes of their keys. `None` without the file, and empty if it cannot be read.
    pub(crate) pins: Option<Vec<Vec<u8>>>,
    /// Whether another machine may have rotated them.
    pub(crate) follows_others: bool,
}

/// How the root of a token relates to those of a certificate directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Root {
    Missing,
    Same,
    /// The machine may only have missed a rotation, which the issuer's response will show.
    MaybeRotated,
    Other,
}

/// How far the member's unit and settings have been exchanged for the package's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Switch {
    #[default]
    None,
    /// Some files may be old, and some new.
    Interrupted,
    /// The new files are in place, and the member still accepts the old ways.
    InTransition,
    Finished,
}

/// What a survey can believe of its surroundings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sight {
    Whole,
    /// A unit's sandbox hides processes and directories, so only the record tells of other members.
    Sandbox,
}

impl Survey {
    /// `flags` are the server's flags for what a command would change of the member.
    pub(crate) fn take(
        machine: &Machine,
        flags: &[String],
        sight: Sight,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let layout = &machine.layout;
        let unit_path = context.variable("SYSTEMD_UNIT_PATH");
        let place = Place {
            is_default_dir: context::is_default_dir(layout),
            is_service: machine.is_service,
            has_systemd: unit_path.is_none() && systemctl::is_booted(),
            is_root: rustix::process::geteuid().is_root(),
        };
        let mut changed = machine.installation.clone();
        changed.launch.args.extend(flags.iter().map(Into::into));
        let wanted = settings(&changed);
        let present = machine.is_set_up().then(|| settings(&machine.installation));
        let mut survey = Self {
            place,
            own: Own::of(machine, present.as_ref(), &wanted),
            certificates: Certificates::read(layout, sight),
            ..Self::default()
        };
        // A machine can have any number of members that have directories of their own.
        if !place.is_service && !place.is_default_dir {
            return Ok(survey);
        }
        let search = members::Search { layout, present: present.as_ref(), wanted: &wanted, place };
        (survey.members, survey.doubts) = search.run(sight, unit_path);
        if sight == Sight::Sandbox {
            return Ok(survey);
        }
        survey.stray_data = stray_data(&machine.usual_data_dir(&wanted.member.name));
        if place.is_default_dir {
            survey.unfinished = Unfinished::find();
        }
        if place.can_take_over() {
            survey.switch = Switch::read(layout)?;
        }
        Ok(survey)
    }

    /// The machine as the package's `etcd.service` would find it.
    pub(crate) fn for_package(sight: Sight, context: &Context) -> Result<Self, CommandError> {
        let layout = Layout::of(Path::new(etcd_base::types::pki_files::DEFAULT_DIR));
        Self::take(&Machine::find(layout, None, context)?, &[], sight, context)
    }

    /// The data directory that advice names for a separate member.
    pub fn separate_dir(&self) -> &Path {
        &self.own.separate_dir
    }

    /// Like `for_package`, for the tools that only look.
    pub fn of_this_machine(env: &[(String, String)]) -> Result<Self, String> {
        let context = Context { now: etcd_base::types::clock::unix_time(), env: env.to_vec() };
        Self::for_package(Sight::Whole, &context).map_err(|error| error.message())
    }
}

impl Place {
    pub(crate) fn can_take_over(self) -> bool {
        self.is_default_dir && self.has_systemd && self.is_root
    }
}

impl Own {
    fn of(machine: &Machine, present: Option<&Config>, wanted: &Config) -> Self {
        let file = machine.layout.member_file();
        let past = match MemberFile::read(&file) {
            Ok(found) => found.map(|file| Past {
                member: file.member,
                has_others: file.others().next().is_some(),
            }),
            Err(_) => Some(Past { member: 0, has_others: true }),
        };
        let has_data = present.is_some_and(|config| may_hold_data(&config.member.data_dir));
        let used = present.filter(|_| has_data).map(|config| config.member.data_dir.clone());
        let mut unused = (1..).map(|number| machine.usual_data_dir(&format!("new{number}")));
        Self {
            installation: present.map(|_| machine.installation.clone()),
            has_data,
            is_alone: has_data && present.is_some_and(|it| is_sole_member(it).unwrap_or(false)),
            past,
            awaits_recovery: awaited_recovery_file(&file).exists(),
            names_data_dir: super::names_data_dir(wanted),
            separate_dir: used.or_else(|| unused.find(|dir| !dir.exists())).unwrap_or_default(),
        }
    }

    /// Whether nothing shows that there has ever been such a member.
    pub(crate) fn is_blank(&self) -> bool {
        !self.has_data && self.past.is_none() && !self.awaits_recovery
    }

    /// Why giving up the store may lose keys, if it is of a cluster without other members.
    pub(crate) fn keys(&self) -> Result<Option<String>, CommandError> {
        let Some(on) = &self.installation else { return Ok(None) };
        super::member::sole_store::loss(&settings(on), on)
    }
}

impl Certificates {
    fn read(layout: &Layout, sight: Sight) -> Self {
        let leaves = if sight == Sight::Whole { layout.leaves() } else { Vec::new() };
        let is_for_others =
            |stem: &String| stem.contains('/') && *stem != format!("clients/{ADMIN}");
        Self {
            roots: Roots::read(layout),
            has_ca_keys: layout.has_ca(),
            joined: super::joined::Joined::read(layout),
            has_transition: directory(layout.dir()).exists(),
            issued: leaves.into_iter().map(|(stem, _)| stem).filter(is_for_others).collect(),
        }
    }
}

impl Roots {
    pub(crate) fn read(layout: &Layout) -> Self {
        let pins = || certificates_in(&layout.root()).iter().map(|it| sha256(&it.spki)).collect();
        let has_other_issuers = !layout.has_ca() || super::member_of_others(layout).is_some();
        Self {
            pins: layout.root().exists().then(pins),
            follows_others: layout.issuer().is_file() && has_other_issuers,
        }
    }

    pub(crate) fn compare(&self, token: &Token) -> Root {
        match &self.pins {
            None => Root::Missing,
            Some(pins) if pins.contains(&token.root) => Root::Same,
            Some(_) if self.follows_others => Root::MaybeRotated,
            Some(_) => Root::Other,
        }
    }
}

impl Root {
    pub(crate) fn of(token: &Token, layout: &Layout) -> Self {
        Roots::read(layout).compare(token)
    }

    pub(crate) fn has_no_other_ca(self) -> bool {
        matches!(self, Self::Same | Self::Missing)
    }
}

impl Switch {
    fn read(layout: &Layout) -> Result<Self, CommandError> {
        Ok(match Saved::read()? {
            None => Self::None,
            Some(saved) if !saved.is_switched => Self::Interrupted,
            Some(_) if OldWays::path(layout.dir()).exists() => Self::InTransition,
            Some(_) => Self::Finished,
        })
    }
}

/// The configuration, or what is valid of it: the Go etcd accepts settings that this server refuses.
pub(crate) fn settings(server: &Installation) -> Config {
    let loaded = server.load().map(|loaded| loaded.config);
    loaded.unwrap_or_else(|_| {
        let mut config = server.launch.load_unchecked();
        config.member.data_dir = server.absolute(&config.member.data_dir);
        config
    })
}

fn ports(Config { member, .. }: &Config) -> Vec<u16> {
    let urls = member.listen_client_urls.iter().chain(&member.listen_peer_urls);
    let mut ports = Vec::from_iter(urls.filter_map(Url::port).filter(|port| *port != 0));
    ports.sort_unstable();
    ports.dedup();
    ports
}

/// The data near `usual`, where the new member's store would be.
fn stray_data(usual: &Path) -> Option<PathBuf> {
    let found = match MemberData::at(usual) {
        // Debian's unit uses `default` for a member of any name.
        Some(found) if found.is_from_go_etcd || usual.ends_with("default") => Some(found),
        // The member of this name has lost only its settings, and keeps its data.
        Some(_) => None,
        None => MemberData::near(usual).next(),
    };
    found.map(|found| found.dir)
}
