//! Finds a member that this machine has already, and that `etcd init` and `etcd join` do not manage.
//! They would set up an empty member in its place.

use std::path::{Path, PathBuf};

use super::{Machine, systemctl};
use crate::cert::context::{self, Context};
use crate::error::CommandError;
use etcd_base::types::shell::shell_path;
use etcd_base::types::url::Url;
use etcd_cluster::startup::MemberData;
use etcd_config::{Config, awaited_recovery_file};
use etcd_installation::Installation;
use etcd_pki::certs::Layout;
use etcd_storage::datadir::may_hold_data;

/// What a command is about to set up.
pub(crate) struct Setup<'a> {
    pub(crate) layout: &'a Layout,
    /// The configuration file, if one is given.
    pub(crate) file: Option<&'a str>,
    /// The server's flags for what the command line says of the member.
    pub(crate) flags: Vec<String>,
    /// A sentence on what else the operator may have meant, with a space at its end.
    pub(crate) alternative: &'a str,
}

enum Other {
    Unit {
        name: String,
        dir: PathBuf,
    },
    Process {
        id: u32,
        dir: PathBuf,
    },
    /// Data that no known unit starts.
    Data {
        dir: PathBuf,
    },
    /// An `etcd.service` that may run a member anywhere.
    Unknown {
        reason: String,
    },
}

impl Setup<'_> {
    /// Refuses if another member is in the way. It changes nothing.
    pub(crate) fn refuse_other_member(&self, context: &Context) -> Result<(), CommandError> {
        let machine = Machine::find(self.layout.clone(), self.file, context)?;
        // A machine can have any number of members that have directories of their own.
        if !machine.is_service && !context::is_default_dir(self.layout) {
            return Ok(());
        }
        let mut installation = machine.installation.clone();
        installation.launch.args.extend(self.flags.iter().map(Into::into));
        let wanted = settings(&installation);
        let own = machine.is_set_up().then(|| settings(&machine.installation).member.data_dir);
        let own = own.as_deref();
        let member_file = self.layout.member_file();
        // Whoever names the directory, or has a member here already, is not surprised by its data.
        let is_settled = super::names_data_dir(&wanted)
            || own.is_some_and(|own| may_hold_data(own) || member_file.exists())
            || awaited_recovery_file(&member_file).exists();
        let running = self.running(own, &wanted);
        let other = match running {
            Some(Other::Process { ref dir, .. }) => {
                unit(context, |its| is_same(its, dir)).or(running)
            }
            _ if is_settled => None,
            _ => unit(context, |its| !own.is_some_and(|own| is_same(its, own)))
                .or_else(|| data(&machine.usual_data_dir(&wanted.member.name)))
                .or_else(|| unknown_service(context)),
        };
        let Some(other) = other else { return Ok(()) };
        Err(CommandError::Failed(self.refusal(&other, &machine, is_settled)))
    }

    /// A server with data that has a port or the data directory of the `wanted` member.
    fn running(&self, own: Option<&Path>, wanted: &Config) -> Option<Other> {
        if !context::is_default_dir(self.layout) {
            return None;
        }
        Installation::running().into_iter().find_map(|server| {
            let config = settings(&server);
            let dir = MemberData::at(&config.member.data_dir)?.dir;
            let has_dir = is_same(&dir, &wanted.member.data_dir);
            let is_own = own.is_some_and(|own| is_same(&dir, own))
                || (has_dir && server.pki_dir().as_deref() == Some(self.layout.dir()));
            let has_port = ports(&config).any(|port| ports(wanted).any(|other| other == port));
            let id = server.process()?;
            (!is_own && (has_dir || has_port)).then_some(Other::Process { id, dir })
        })
    }

    fn refusal(&self, other: &Other, machine: &Machine, is_settled: bool) -> String {
        const HAS: &str = "this machine already has a member";
        let found = match other {
            Other::Unit { name, dir } => {
                format!("{HAS}, which {name} starts with the data in {}", dir.display())
            }
            Other::Process { id, dir } => {
                format!("{HAS}, which runs as process {id} with the data in {}", dir.display())
            }
            Other::Data { dir } => format!("{HAS}, whose data is in {}", dir.display()),
            Other::Unknown { reason } => {
                format!("this machine may have a member, because {reason}")
            }
        };
        let keep = match other {
            Other::Data { .. } => {
                "start the member with its previous unit, or with all of its previous settings: \
                 without its name, URLs and TLS settings, its clients and peers are locked out"
            }
            _ => "keep running the member with its present settings",
        };
        let stop = match other {
            Other::Unit { name, .. } => {
                format!("run `{}`, and ", systemctl::disable_command(name))
            }
            Other::Process { .. } => "stop that process, and ".to_owned(),
            Other::Data { .. } | Other::Unknown { .. } => String::new(),
        };
        let mut unused = (1..).map(|number| machine.usual_data_dir(&format!("new{number}")));
        let flag = unused.find(|dir| !dir.exists()).filter(|_| !is_settled);
        let flag = flag.map(|dir| format!(" with `--data-dir {}`", shell_path(&dir)));
        format!(
            "{found}. This command cannot take that member over, so nothing was changed: it takes \
             over only a member of etcd in Rust that systemd or a shell starts directly, and that has no \
             certificate issuer yet. To keep the data, {keep}. {}To set up a separate member without that data, {stop}repeat the \
             command{}",
            self.alternative,
            flag.unwrap_or_default()
        )
    }
}

/// The configuration, or what is valid of it: the Go etcd accepts settings that this server refuses.
fn settings(server: &Installation) -> Config {
    let loaded = server.load().map(|loaded| loaded.config);
    loaded.unwrap_or_else(|_| {
        let mut config = server.launch.load_unchecked();
        config.member.data_dir = server.absolute(&config.member.data_dir);
        config
    })
}

fn ports(Config { member, .. }: &Config) -> impl Iterator<Item = u16> {
    let urls = member.listen_client_urls.iter().chain(&member.listen_peer_urls);
    urls.filter_map(Url::port).filter(|port| *port != 0)
}

fn is_same(one: &Path, other: &Path) -> bool {
    one == other
        || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|it| it == one))
}

/// A unit of any name, running or not, whose member has data in a directory that `counts`.
fn unit(context: &Context, counts: impl Fn(&Path) -> bool) -> Option<Other> {
    Installation::of_units(context.variable("SYSTEMD_UNIT_PATH")).find_map(|server| {
        let dir = MemberData::at(&settings(&server).member.data_dir)?.dir;
        let name = server.unit()?.service.name();
        counts(&dir).then_some(Other::Unit { name, dir })
    })
}

/// The data near `usual`, where the new member's store would be.
fn data(usual: &Path) -> Option<Other> {
    match MemberData::at(usual) {
        // Debian's unit uses `default` for a member of any name.
        Some(found) if found.is_from_go_etcd || usual.ends_with("default") => Some(found),
        // The member of this name has lost only its settings, and keeps its data.
        Some(_) => None,
        None => MemberData::near(usual).next(),
    }
    .map(|found| Other::Data { dir: found.dir })
}

fn unknown_service(context: &Context) -> Option<Other> {
    let reason = match Installation::of_service(context.variable("SYSTEMD_UNIT_PATH")) {
        Ok(found) if found.as_ref().is_none_or(Installation::has_known_settings) => return None,
        Ok(_) => "etcd.service runs another program, whose settings are not known".to_owned(),
        Err(error) => format!("the settings of etcd.service are not known ({error})"),
    };
    Some(Other::Unknown { reason })
}
