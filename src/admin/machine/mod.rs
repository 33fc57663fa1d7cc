//! Manages this machine: how its member is started, which settings it has, and how it joins, leaves,
//! rejoins and recovers a cluster.

pub(crate) mod applications;
pub(crate) mod awaited_recovery;
mod by_flags;
pub(crate) mod change;
pub(crate) mod client_renewal;
mod clone;
pub(crate) mod enrolment;
mod first_member;
pub(crate) mod first_start;
pub(crate) mod joined;
pub(crate) mod key_files;
pub(crate) mod leave;
pub(crate) mod local_member;
pub(crate) mod master_key;
pub(crate) mod member;
pub(crate) mod new_cluster;
pub(crate) mod plan;
pub(crate) mod policy;
pub(crate) mod prepare;
pub(crate) mod problems;
#[cfg(feature = "tools")]
pub(crate) mod recovery;
pub(crate) mod request;
pub(crate) mod run;
pub(crate) mod settings;
pub(crate) mod shadowed;
mod start_guard;
pub(crate) mod survey;
pub(crate) mod systemctl;
pub(crate) mod takeover;
pub(crate) mod voters;
mod waiting;

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::cert::context::{self, Context};
use crate::cert::machine_set;
use crate::error::CommandError;
use etcd_base::files::{Access, Replacement, parent, replace};
use etcd_cluster::startup::stored_identity;
use etcd_config::stack::Layer;
use etcd_config::{Config, Launch, Loaded, MemberFile};
use etcd_installation::{Advice, Certificates, Change, Edit, Installation, Syntax};
use etcd_pki::certs::{Action, CertError, Layout, Purpose, Side, Step, read};
use settings::{DATA_DIR, INITIAL_CLUSTER, NEAR_QUOTA, STANDBY, Settings};

pub(crate) struct Machine {
    pub(crate) layout: Layout,
    /// The configuration file, which need not exist.
    pub(crate) file: PathBuf,
    /// Whether `etcd.service` uses that file and the certificate directory.
    pub(crate) is_service: bool,
    pub(crate) installation: Installation,
    /// Whether the operator keeps the settings and certificates, so that none of ours are added.
    pub(crate) is_foreign: bool,
    /// Whether `installation` leaves `file` out, because that is to be set aside.
    has_invalid_file: bool,
}

/// `None` if `etcd.service` is not installed.
pub(crate) fn service(context: &Context) -> Result<Option<Installation>, CommandError> {
    Installation::of_service(context.variable("SYSTEMD_UNIT_PATH")).map_err(CommandError::Failed)
}

/// The installation that uses the certificates of `layout`, for which advice is rendered.
pub(crate) fn installation(layout: &Layout, context: &Context) -> Installation {
    let machine = Machine::find(layout.clone(), None, context);
    machine.map_or_else(|_| Installation::unknown(), |machine| machine.installation)
}

fn by_hand(flags: impl IntoIterator<Item = String>, context: &Context) -> Installation {
    let flags: Vec<OsString> = flags.into_iter().map(Into::into).collect();
    Installation::by_hand(Launch::new(&flags, context.env.iter().cloned()))
}

fn file_flag(file: &Path) -> String {
    format!("--config-file={}", file.display())
}

impl Machine {
    /// The member that uses the certificates of `layout`, and the configuration file `given` or
    /// the default one.
    pub(crate) fn find(
        layout: Layout,
        given: Option<&str>,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let beside = settings::config_path(None, &layout)?;
        let file = settings::config_path(given, &layout)?;
        // A user who may not read the service's files is not setting up the service.
        let service = service(context).ok().flatten();
        let service = service
            .filter(|it| it.launch.variable("ETCD_PKI_DIR").map(Path::new) == Some(layout.dir()));
        if let Some(installation) = service {
            let used = installation.launch.file().map_or(beside, PathBuf::from);
            if given.is_none() || used == file {
                return Ok(Self::new(layout, used, installation));
            }
        }
        let named = file.exists().then(|| file_flag(&file));
        let installation = by_hand(machine_set::flags(&layout).into_iter().chain(named), context);
        Ok(Self::new(layout, file, installation))
    }

    fn new(layout: Layout, file: PathBuf, installation: Installation) -> Self {
        let is_service = installation.unit().is_some();
        Self { layout, file, is_service, installation, is_foreign: false, has_invalid_file: false }
    }

    /// A member that exists, however it is installed. The first of these describes it: the server's
    /// `flags`, the file `given`, `etcd.service`, the file beside `layout`, the variables.
    pub(crate) fn to_repair(
        layout: Layout,
        given: Option<&str>,
        flags: &[String],
        context: &Context,
    ) -> Result<Self, CommandError> {
        let usual = Self::find(layout, given, context)?;
        let named = given.map(|_| file_flag(&usual.file));
        let unit = match given {
            _ if !flags.is_empty() => None,
            _ if usual.is_service => Some(usual.installation.clone()),
            Some(file) => service(context).ok().flatten().filter(|it| it.launch.reads(file)),
            None if context::is_default_dir(&usual.layout) => service(context)?,
            None => None,
        };
        let has_variables = context.variable("ETCD_DATA_DIR").is_some()
            || context.variable("ETCD_CONFIG_FILE").is_some();
        let installation = match unit {
            Some(unit) if unit.has_known_settings() => unit,
            Some(_) if given.is_none() => {
                return Err(CommandError::Usage(
                    "etcd.service does not run the etcd binary directly, so the \
                     member's settings are not known; \
                     stop the service, and pass the member's --config-file or its flags"
                        .to_owned(),
                ));
            }
            _ if !flags.is_empty() => {
                let flags = named.into_iter().chain(flags.iter().cloned());
                by_flags::member(by_hand(flags, context), context)?
            }
            _ if given.is_some() || usual.file.exists() => {
                by_hand([file_flag(&usual.file)], context)
            }
            _ if has_variables => by_flags::member(by_hand([], context), context)?,
            _ => return Ok(usual),
        };
        let file = installation.launch.file().map(PathBuf::from);
        let has_our_file = flags.is_empty() && (file.is_some() || usual.is_service);
        let (layout, is_foreign) = match installation.certificates() {
            Certificates::Ours(dir) => (Layout::of(&dir), !has_our_file),
            _ => (usual.layout, true),
        };
        Ok(Self { is_foreign, ..Self::new(layout, file.unwrap_or(usual.file), installation) })
    }

    /// Like [`Self::find`], for a command that writes the file. With `force`, a file with which no
    /// server would start counts as missing.
    pub(crate) fn to_configure(
        layout: Layout,
        given: Option<&str>,
        force: bool,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let mut machine = Self::find(layout, given, context)?;
        settings::check(&machine.file, force)?;
        if force && machine.file.exists() && machine.config().is_err() {
            machine.has_invalid_file = true;
            machine.installation.launch.args.push(file_flag("/dev/null".as_ref()).into());
        }
        Ok(machine)
    }

    /// The member as the process before its start sees it, whose user may not read the unit's files.
    fn starting(layout: Layout, launch: Launch) -> Self {
        Self {
            is_service: true,
            ..Self::new(layout, PathBuf::new(), Installation::by_hand(launch))
        }
    }

    fn has_file(&self) -> bool {
        !self.has_invalid_file && self.file.exists()
    }

    fn invalid_file(&self) -> Option<PathBuf> {
        self.has_invalid_file.then(|| self.file.clone())
    }

    fn set_file_aside(&mut self, context: &Context) -> Result<(), CommandError> {
        let aside = self.file.with_extension(format!("replaced-{}", context.now.as_secs()));
        std::fs::rename(&self.file, &aside).map_err(|error| cannot_write(&aside, &error))?;
        eprintln!("{} is not valid, and was moved to {}", self.file.display(), aside.display());
        *self = Self::find(self.layout.clone(), self.file.to_str(), context)?;
        Ok(())
    }

    fn load(&self) -> Result<Loaded, CommandError> {
        self.installation.load().map_err(CommandError::Ended)
    }

    pub(crate) fn config(&self) -> Result<Config, CommandError> {
        self.config_with([])
    }

    /// The configuration that the server would have with these flags added.
    pub(crate) fn config_with(
        &self,
        flags: impl IntoIterator<Item = String>,
    ) -> Result<Config, CommandError> {
        let mut installation = self.installation.clone();
        installation.launch.args.extend(flags.into_iter().map(Into::into));
        Ok(installation.load().map_err(CommandError::Ended)?.config)
    }

    /// Whether a store in the present data directory can be this member's. Otherwise that directory
    /// is only the default below wherever the command was run.
    pub(crate) fn is_set_up(&self) -> bool {
        self.is_service || self.is_foreign || self.has_file()
    }

    /// Sets the data directory for the member `name`. One that is configured or holds a store stays.
    pub(crate) fn choose_data_dir(
        &self,
        settings: &mut Settings,
        name: &str,
    ) -> Result<(), CommandError> {
        let config = self.config()?;
        let has_store = self.is_set_up() && stored_identity(&config).is_some();
        let dir = if has_store || names_data_dir(&config) {
            config.member.data_dir
        } else {
            self.usual_data_dir(name)
        };
        settings.set(DATA_DIR, dir.display().to_string());
        Ok(())
    }

    /// The name, data directory and URLs of a first member. `config` includes the server's `flags`.
    pub(crate) fn first_settings(
        &self,
        config: &Config,
        flags: &[String],
        address: Option<&str>,
    ) -> Result<Settings, CommandError> {
        let mut settings = Settings::of(config).secured();
        if !names(flags, DATA_DIR) {
            self.choose_data_dir(&mut settings, &config.member.name)?;
        }
        if let Some(host) = address {
            settings.move_to(config, host);
        }
        if !names(flags, INITIAL_CLUSTER) && config.cluster.initial_members.len() == 1 {
            settings.list_self(config);
        }
        Ok(settings)
    }

    fn usual_data_dir(&self, name: &str) -> PathBuf {
        if context::is_default_dir(&self.layout) {
            Path::new("/var/lib/etcd").join(name)
        } else {
            self.layout.dir().with_file_name(format!("{name}.etcd"))
        }
    }

    /// Whether a flag, a variable or the configuration file sets `name`.
    pub(crate) fn sets(&self, name: &str) -> Result<bool, CommandError> {
        let is_given =
            |layer| matches!(layer, Some(Layer::Flag | Layer::Environment | Layer::File));
        let provenance = self.load()?.provenance;
        Ok(provenance.iter().any(|setting| setting.name == name && is_given(setting.layer())))
    }

    /// The keys of `settings` whose values are not the present ones.
    pub(crate) fn changed(&self, settings: &Settings) -> Result<Vec<&'static str>, CommandError> {
        let config = self.config()?;
        let mut present = Settings::of(&config);
        present.set(NEAR_QUOTA, config.compaction.near_quota.to_string());
        present.set(STANDBY, config.cluster.standby.to_string());
        let changed = settings.0.iter().filter(|(key, value)| present.get(key) != Some(value));
        Ok(changed.map(|(key, _)| *key).collect())
    }

    /// Writes the settings into the configuration file, and into the lines of the service's
    /// other files that would override them.
    ///
    /// Certificates that the operator has configured stay, except those for peers if `force` is set.
    pub(crate) fn write(
        &self,
        settings: &Settings,
        command: &str,
        force: bool,
    ) -> Result<Vec<Step>, CommandError> {
        let files = self.edits(settings, command, force)?;
        let steps = files.iter().map(|edit| write_keeping_access(&edit.path, &edit.contents()));
        let steps = steps.collect::<Result<_, _>>()?;
        if self.is_managed() && files.iter().any(|edit| edit.path != self.file) {
            systemctl::reload_units()?;
        }
        Ok(steps)
    }

    /// Removes a boolean setting from the files of the member.
    pub(crate) fn switch_off(&self, key: &'static str) -> Result<(), CommandError> {
        let change = |value| change::make(&self.installation, &[(key, value)]).map(drop);
        // A lower layer of the unit may have the setting too.
        change(None).or_else(|_| change(Some("false")))
    }

    /// The new text of each file that [`Self::write`] writes.
    pub(crate) fn edits(
        &self,
        settings: &Settings,
        command: &str,
        force: bool,
    ) -> Result<Vec<Edit>, CommandError> {
        let changed = self.changed(settings)?;
        let config = self.config()?;
        if self.is_foreign {
            return self.edits_in_place(settings, &changed);
        }
        let tls = |side, has_section: bool| {
            let used = if side == Side::Client { &config.client_tls } else { &config.peer_tls };
            (force && side == Side::Peer)
                || !(has_section
                    || used
                        .cert_file
                        .as_ref()
                        .is_some_and(|file| !file.starts_with(self.layout.dir())))
        };
        let mut overriding = self.load()?.provenance;
        overriding.retain(|it| matches!(it.layer(), Some(Layer::Environment | Layer::Flag)));
        let mut overridden = changed.clone();
        overridden.retain(|key| self.is_service && overriding.iter().any(|it| it.name == *key));
        let mut files = self.edits_in_place(settings, &overridden)?;
        let existing = read(&self.file)?.filter(|_| !self.has_invalid_file).unwrap_or_default();
        let merged = settings.merge(&existing, &changed, &self.layout, tls, command);
        let text = merged.map_err(|error| {
            CommandError::Failed(format!(
                "{} cannot be edited (line {}); reformat the file as block-style YAML, with one \
                 `key: value` per line",
                self.file.display(),
                error.line
            ))
        })?;
        files.push(Edit { path: self.file.clone(), syntax: Syntax::Yaml, text });
        Ok(files)
    }

    /// The new text of the files from which the member takes the settings `keys`.
    fn edits_in_place(
        &self,
        settings: &Settings,
        keys: &[&str],
    ) -> Result<Vec<Edit>, CommandError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let changes: Vec<Change<'_>> = keys.iter().map(|key| (*key, settings.get(key))).collect();
        self.installation.edits(&changes).map_err(|error| {
            let flags =
                changes.iter().map(|(key, it)| format!("--{key}={}", it.unwrap_or_default()));
            let flags = flags.collect::<Vec<_>>().join(" ");
            CommandError::Failed(format!(
                "the member needs {flags}, but {error}. Then repeat the command"
            ))
        })
    }

    /// How to start the member with its new settings: a command, or else an instruction.
    pub(crate) fn how_to_start(&self) -> String {
        let runs = self.is_service && systemctl::is_active();
        let advice = if runs { Advice::Restart } else { Advice::Start };
        let installation = self.as_written();
        advice.command(&installation).unwrap_or_else(|| advice.instruction(&installation))
    }

    /// The installation after [`Self::write`], from which on our file alone describes the member.
    pub(crate) fn as_written(&self) -> Installation {
        if self.is_service || self.is_foreign {
            return self.installation.clone();
        }
        Installation::by_hand(Launch::new(&[file_flag(&self.file).into()], []))
    }

    /// Whether the member is `etcd.service` under a running systemd.
    pub(crate) fn is_managed(&self) -> bool {
        self.is_service && systemctl::is_booted()
    }

    /// Whether the service is active, and was started after its settings were last changed.
    pub(crate) fn runs_with_present_settings(&self) -> bool {
        self.installation.read_again().is_ok_and(|now| change::needs_restart(&now) == Some(false))
    }

    /// Refuses `--now` where there is no service to start.
    pub(crate) fn check_now(&self, now: bool) -> Result<(), CommandError> {
        if now && !self.is_managed() {
            return Err(CommandError::Usage(format!(
                "--now starts etcd.service, but systemd has no such service that uses the \
                 certificates in {} and the settings in {}; leave --now out",
                self.layout.dir().display(),
                self.file.display()
            )));
        }
        Ok(())
    }
}

/// Whether the words of a command line have this flag.
pub(crate) fn names(words: &[String], flag: &str) -> bool {
    let mut flags = words.iter().filter(|word| word.starts_with('-'));
    flags.any(|word| word.trim_start_matches('-').split('=').next() == Some(flag))
}

/// Says so if the directory is that of a member of a cluster with others.
pub(crate) fn member_of_others(layout: &Layout) -> Option<String> {
    let file = MemberFile::read(&layout.member_file()).ok()??;
    let is_needed = file.members.len() > 1 && layout.pair(Purpose::Peer, "").key.exists();
    is_needed.then(|| {
        format!(
            "the member {} and its backups need the CA that is installed now. Choose another \
             --pki-dir for the client's certificate.",
            file.name
        )
    })
}

/// A process shows only the ID of its user.
fn user_name(user: &str) -> String {
    let known = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let named = known.lines().find(|line| line.split(':').nth(2) == Some(user));
    named.and_then(|line| line.split(':').next()).unwrap_or(user).to_owned()
}

fn names_data_dir(config: &Config) -> bool {
    !config.member.data_dir_follows || config.member.default_data_dir.is_some()
}

fn cannot_write(path: &Path, error: &std::io::Error) -> CommandError {
    CommandError::Failed(format!("cannot write {}: {error}", path.display()))
}

/// The bytes of a file with settings, whose comments may be in any encoding; `None` if it is missing.
pub(crate) fn read_settings(path: &Path) -> Result<Option<Vec<u8>>, CommandError> {
    match etcd_base::files::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(CertError::Read { path: path.to_owned(), source }.into()),
    }
}

/// Replaces a file, which keeps its mode and owner since it may hold secrets.
pub(crate) fn write_keeping_access(path: &Path, contents: &[u8]) -> Result<Step, CommandError> {
    let step = |action| Step {
        path: path.to_owned(),
        action,
        what: "the server's configuration".to_owned(),
    };
    if read_settings(path)?.is_some_and(|existing| existing == contents) {
        return Ok(step(Action::Kept));
    }
    std::fs::create_dir_all(parent(path)).map_err(|error| cannot_write(path, &error))?;
    let existing = std::fs::metadata(path).ok();
    let owner = existing.as_ref().filter(|_| rustix::process::geteuid().is_root());
    let access = Access::Exact {
        mode: existing.as_ref().map_or(0o644, |found| found.mode() & 0o777),
        owner: owner.map(|found| (found.uid(), found.gid())),
    };
    let file = Replacement { path, temporary: path.with_extension("tmp"), contents, access };
    replace(&[file], |_| {}).map_err(|error| cannot_write(path, &error.source))?;
    Ok(step(if existing.is_some() { Action::Replaced } else { Action::Made }))
}
