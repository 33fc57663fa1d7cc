//! The description of one member's installation.

use std::path::{Path, PathBuf};

use crate::process::starts_server;
use etcd_base::types::pki_files::{CLIENT_PORT, DEFAULT_DIR, PEER_PORT};
use etcd_config::{Config, Exit, Launch, Loaded, Service, UnitSettings};
use etcd_storage::datadir;

#[derive(Clone, Debug)]
pub struct Installation {
    pub starter: Starter,
    /// The flags and variables, which are complete only if [`Self::has_known_settings`].
    pub launch: Launch,
    /// The name or ID of the user that runs the member.
    pub user: Option<String>,
}

/// What starts the member.
#[derive(Clone, Debug)]
pub enum Starter {
    /// `etcd.service`, which need not be the unit of our package.
    Unit(Box<UnitSettings>),
    /// A person or an unknown supervisor. `process` is the member, if it was found running.
    Hand {
        process: Option<u32>,
    },
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificates {
    /// The member has no certificate files.
    None,
    /// `etcd cert` keeps them in this directory.
    Ours(PathBuf),
    Foreign,
    Unknown,
}

impl Installation {
    /// `None` if `etcd.service` is not installed. `unit_path` is systemd's `SYSTEMD_UNIT_PATH`.
    pub fn of_service(unit_path: Option<&str>) -> Result<Option<Self>, String> {
        Service::find(unit_path).as_ref().map(Self::of_found).transpose()
    }

    /// The units of any name that start a server directly, and whose settings can be read.
    pub fn of_units(unit_path: Option<&str>) -> impl Iterator<Item = Self> {
        // This leaves the environment files of other programs unread.
        let runs_etcd = |service: &Service| {
            let unit = service.settings_for(&Launch::default());
            unit.is_ok_and(|unit| unit.command_file.is_some() && unit.wrapper.is_none())
        };
        let units = Service::all(unit_path).into_iter().filter(runs_etcd);
        let units = units.filter_map(|service| service.read().ok());
        units
            .filter(|(launch, unit)| unit.wrapper.is_none() && starts_server(&launch.args))
            .map(|(launch, unit)| Self::of_unit(launch, unit))
    }

    pub(crate) fn of_unit(launch: Launch, unit: UnitSettings) -> Self {
        Self { user: Some(unit.user.clone()), starter: Starter::Unit(Box::new(unit)), launch }
    }

    /// The unit `name` beside this one, unless it is missing or masked.
    pub fn sibling(&self, name: &str) -> Option<Result<Self, String>> {
        Some(Self::of_found(&self.unit()?.service.sibling(name)?))
    }

    pub fn of_found(service: &Service) -> Result<Self, String> {
        service.read().map(|(launch, unit)| Self::of_unit(launch, unit))
    }

    /// The installation as its unit describes it now.
    pub fn read_again(&self) -> Result<Self, String> {
        let Some(unit) = self.unit() else { return Ok(self.clone()) };
        Self::of_found(&unit.service)
    }

    pub fn by_hand(launch: Launch) -> Self {
        Self { starter: Starter::Hand { process: None }, launch, user: None }
    }

    pub fn unknown() -> Self {
        Self { starter: Starter::Unknown, launch: Launch::default(), user: None }
    }

    /// What holds for the other members if they are installed alike. Commands find a unit's settings
    /// on each machine, whereas flags and paths differ from member to member.
    pub fn for_other_machines(&self) -> Self {
        if self.unit().is_some() { self.clone() } else { Self::unknown() }
    }

    pub fn unit(&self) -> Option<&UnitSettings> {
        match &self.starter {
            Starter::Unit(unit) => Some(unit),
            Starter::Hand { .. } | Starter::Unknown => None,
        }
    }

    /// The unit's name as it is typed after `systemctl`.
    pub(crate) fn unit_name(&self) -> Option<&'static str> {
        self.unit().map(|_| "etcd")
    }

    pub fn process(&self) -> Option<u32> {
        match self.starter {
            Starter::Hand { process } => process,
            Starter::Unit(_) | Starter::Unknown => None,
        }
    }

    /// Whether the unit is our package's, which always has this variable.
    pub fn is_packaged(&self) -> bool {
        self.unit().is_some() && self.launch.variable("ETCD_PKI_DIR").is_some()
    }

    /// Whether a unit such as `etcd-backup.service` is installed beside the member's unit.
    pub fn has_unit(&self, name: &str) -> bool {
        self.unit().is_some_and(|unit| unit.service.has_sibling(name))
    }

    /// False also where the unit runs a script, which may add any flag.
    pub fn has_known_settings(&self) -> bool {
        match &self.starter {
            Starter::Unit(unit) => unit.wrapper.is_none(),
            Starter::Hand { .. } => true,
            Starter::Unknown => false,
        }
    }

    /// Loads the configuration. Its directories, member file and TLS files are made absolute.
    pub fn load(&self) -> Result<Loaded, Exit> {
        let mut loaded = self.launch.load(datadir::contents)?;
        let Config { member, client_tls, peer_tls, .. } = &mut loaded.config;
        let tls_files = [client_tls, peer_tls].into_iter().flat_map(|tls| {
            [
                &mut tls.cert_file,
                &mut tls.key_file,
                &mut tls.client_cert_file,
                &mut tls.client_key_file,
                &mut tls.trusted_ca_file,
                &mut tls.crl_file,
            ]
        });
        let optional = tls_files.chain([&mut member.wal_dir, &mut member.member_file]).flatten();
        for path in optional.chain([&mut member.data_dir]) {
            *path = self.absolute(path);
        }
        Ok(loaded)
    }

    /// Where a path of the member's settings leads.
    pub fn absolute(&self, path: &Path) -> PathBuf {
        let path = self.launch.directory.join(path);
        std::path::absolute(&path).unwrap_or(path)
    }

    /// Whether the member has certificates of the built-in CAs where those get renewed.
    pub fn has_issuer(&self) -> bool {
        let Certificates::Ours(dir) = self.certificates() else { return false };
        dir == Path::new(DEFAULT_DIR) || dir.join("issuer.json").exists()
    }

    pub fn certificates(&self) -> Certificates {
        if !self.has_known_settings() {
            return Certificates::Unknown;
        }
        let config = self.launch.load_unchecked();
        let (file, port) = match (&config.peer_tls.cert_file, &config.client_tls.cert_file) {
            (Some(file), _) => (self.absolute(file), PEER_PORT),
            (None, Some(file)) => (self.absolute(file), CLIENT_PORT),
            (None, None) => return Certificates::None,
        };
        // kubeadm has the same names for its certificates, but has no CA and no CRL for each port.
        let is_ours = |dir: &&Path| {
            config.pki_dir.as_ref().is_some_and(|named| self.absolute(named) == *dir)
                || [port.ca, port.revocations].iter().all(|name| dir.join(name).exists())
        };
        match file.parent().filter(is_ours) {
            Some(dir) if file.ends_with(port.certificate) => Certificates::Ours(dir.to_owned()),
            _ => Certificates::Foreign,
        }
    }
}
