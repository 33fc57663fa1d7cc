//! Manages this machine: how its member is started, which settings it has, and how it joins, leaves,
//! rejoins and recovers a cluster.

pub(crate) mod applications;
pub(crate) mod enrolment;
pub(crate) mod join;
pub(crate) mod leave;
pub(crate) mod member;
pub mod new_cluster;
#[cfg(feature = "tools")]
pub(crate) mod recovery;
pub mod rejoin;
pub(crate) mod settings;
pub(crate) mod systemctl;

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::cert::commands::init;
use crate::cert::context::{self, Context};
use crate::cert::execute;
use crate::cert::report::CommandError;
use crate::command::dispatch::finish;
use etcd_base::files::{Access, Replacement, parent, replace};
use etcd_base::types::shell::shell_path;
use etcd_cluster::startup::stored_identity;
use etcd_config::stack::Layer;
use etcd_config::{Config, Launch, Loaded, Service};
use etcd_pki::certs::{Action, Layout, Side, Step, read};
use settings::{DATA_DIR, NEAR_QUOTA, STANDBY, Settings};

/// Runs `etcd rejoin`, which shares the flags and most steps of `etcd cert join`.
pub fn rejoin(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> ExitCode {
    finish(execute("etcd rejoin", &rejoin::COMMAND, args, env))
}

/// Runs `etcd recover`.
#[cfg(feature = "tools")]
pub fn recover(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> ExitCode {
    finish(execute("etcd recover", &recovery::COMMAND, args, env))
}

pub(crate) struct Machine {
    pub(crate) layout: Layout,
    /// The configuration file, which need not exist.
    pub(crate) file: PathBuf,
    /// Whether `etcd.service` uses that file and the certificate directory.
    pub(crate) is_service: bool,
    launch: Launch,
}

/// How `etcd.service` starts the server; `None` if it is not installed.
pub(crate) fn service_launch(context: &Context) -> Result<Option<Launch>, CommandError> {
    let service = Service::find(context.variable("SYSTEMD_UNIT_PATH"));
    let launch = service.map(|service| service.launch()).transpose();
    Ok(launch.map_err(CommandError::Failed)?.map(|(launch, _)| launch))
}

/// Loads the configuration, and makes its directories absolute.
pub(crate) fn load(launch: &Launch) -> Result<Loaded, CommandError> {
    let mut loaded = launch.load().map_err(CommandError::Ended)?;
    let absolute =
        |path: &Path| context::absolute(&launch.directory.join(path).display().to_string());
    let member = &mut loaded.config.member;
    member.data_dir = absolute(&member.data_dir)?;
    member.wal_dir = member.wal_dir.as_deref().map(absolute).transpose()?;
    Ok(loaded)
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
        let service = service_launch(context).ok().flatten();
        let service = service
            .filter(|launch| launch.variable("ETCD_PKI_DIR").map(Path::new) == Some(layout.dir()));
        if let Some(launch) = service {
            let used = launch.file().map_or(beside, PathBuf::from);
            if given.is_none() || used == file {
                return Ok(Self { layout, file: used, is_service: true, launch });
            }
        }
        let named = file.exists().then(|| format!("--config-file={}", file.display()));
        let flags: Vec<_> = init::flags(&layout).into_iter().chain(named).map(Into::into).collect();
        let launch = Launch::new(&flags, context.env.iter().cloned());
        Ok(Self { layout, file, is_service: false, launch })
    }

    /// Like [`Self::find`], but also takes a service that uses no certificate directory.
    pub(crate) fn to_mend(
        layout: Layout,
        given: Option<&str>,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let machine = Self::find(layout, given, context)?;
        if machine.is_service || given.is_some() || !context::dir_flag(&machine.layout).is_empty() {
            return Ok(machine);
        }
        Ok(match service_launch(context)? {
            Some(launch) => Self {
                file: launch.file().map_or(machine.file, PathBuf::from),
                is_service: true,
                launch,
                ..machine
            },
            None => machine,
        })
    }

    /// Like [`Self::find`], for a command that writes the file. With `force`, a file with which no
    /// server would start is set aside.
    pub(crate) fn to_configure(
        layout: Layout,
        given: Option<&str>,
        force: bool,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let machine = Self::find(layout, given, context)?;
        settings::check(&machine.file, force)?;
        if !force || !machine.file.exists() || machine.config().is_ok() {
            return Ok(machine);
        }
        let aside = machine.file.with_extension(format!("replaced-{}", context.now.as_secs()));
        std::fs::rename(&machine.file, &aside).map_err(|error| cannot_write(&aside, &error))?;
        eprintln!("{} is not valid, and was moved to {}", machine.file.display(), aside.display());
        Self::find(machine.layout, given, context)
    }

    /// Without the service, takes the certificates from the file too, and not from the layout.
    pub(crate) fn by_file_alone(mut self) -> Self {
        if !self.is_service {
            self.launch.args = vec![format!("--config-file={}", self.file.display()).into()];
        }
        self
    }

    pub(crate) fn config(&self) -> Result<Config, CommandError> {
        self.config_with([])
    }

    /// The configuration that the server would have with these flags added.
    pub(crate) fn config_with(
        &self,
        flags: impl IntoIterator<Item = String>,
    ) -> Result<Config, CommandError> {
        let mut launch = self.launch.clone();
        launch.args.extend(flags.into_iter().map(Into::into));
        Ok(load(&launch)?.config)
    }

    /// Whether a store in the present data directory can be this member's. Otherwise that directory
    /// is only the default below wherever the command was run.
    pub(crate) fn is_set_up(&self) -> bool {
        self.is_service || self.file.exists()
    }

    /// Sets the data directory for the member `name`. One that is configured or holds a store stays.
    pub(crate) fn choose_data_dir(
        &self,
        settings: &mut Settings,
        name: &str,
    ) -> Result<(), CommandError> {
        let config = self.config()?;
        let has_store = self.is_set_up() && stored_identity(&config).is_some();
        let is_set = !config.member.data_dir_follows || config.member.default_data_dir.is_some();
        let dir = if has_store || is_set {
            config.member.data_dir
        } else if context::dir_flag(&self.layout).is_empty() {
            Path::new("/var/lib/etcd").join(name)
        } else {
            self.layout.dir().with_file_name(format!("{name}.etcd"))
        };
        settings.set(DATA_DIR, dir.display().to_string());
        Ok(())
    }

    /// Whether a flag, a variable or the configuration file sets `name`.
    pub(crate) fn sets(&self, name: &str) -> Result<bool, CommandError> {
        let is_given =
            |layer| matches!(layer, Some(Layer::Flag | Layer::Environment | Layer::File));
        let provenance = load(&self.launch)?.provenance;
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
    /// environment files that would override them.
    ///
    /// Certificates that the operator has configured stay, except those for peers if `force` is set.
    pub(crate) fn write(
        &self,
        settings: &Settings,
        command: &str,
        force: bool,
    ) -> Result<Vec<Step>, CommandError> {
        self.edits(settings, command, force)?
            .iter()
            .map(|(path, text)| write_keeping_access(path, text))
            .collect()
    }

    /// Removes a boolean setting from the configuration file, and makes it false in the service's
    /// environment files.
    pub(crate) fn switch_off(&self, key: &'static str) -> Result<(), CommandError> {
        let mut files =
            self.overriding_files(&Settings(vec![(key, "false".to_owned())]), &[key])?;
        let text = read(&self.file)?.and_then(|text| settings::without(&text, key));
        files.extend(text.map(|text| (self.file.clone(), text)));
        files.iter().try_for_each(|(path, text)| write_keeping_access(path, text).map(drop))
    }

    /// The new text of each file that [`Self::write`] writes.
    pub(crate) fn edits(
        &self,
        settings: &Settings,
        command: &str,
        force: bool,
    ) -> Result<Vec<(PathBuf, String)>, CommandError> {
        let changed = self.changed(settings)?;
        let config = self.config()?;
        if self.is_service && self.launch.file().is_none() && config.pki_dir.is_none() {
            let keys = changed.join(", ");
            return Err(CommandError::Failed(format!(
                "etcd.service reads no configuration file; set {keys} in /etc/etcd/etcd.conf"
            )));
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
        let mut files = self.overriding_files(settings, &changed)?;
        let existing = read(&self.file)?.unwrap_or_default();
        let merged = settings.merge(&existing, &changed, &self.layout, tls, command);
        if let Err(error) = etcd_config::yaml::parse(&merged) {
            return Err(CommandError::Failed(format!(
                "{} cannot be edited (line {}); write it with one key at the start of each line",
                self.file.display(),
                error.line
            )));
        }
        files.push((self.file.clone(), merged));
        Ok(files)
    }

    /// The new text of each environment file that sets one of the `changed` keys.
    fn overriding_files(
        &self,
        settings: &Settings,
        changed: &[&str],
    ) -> Result<Vec<(PathBuf, String)>, CommandError> {
        let mut files: Vec<(PathBuf, String)> = Vec::new();
        for setting in load(&self.launch)?.provenance {
            let overrides = matches!(setting.layer(), Some(Layer::Environment | Layer::Flag));
            if !self.is_service || !overrides || !changed.contains(&setting.name) {
                continue;
            }
            let variable = format!("ETCD_{}", setting.name.to_uppercase().replace('-', "_"));
            let value = settings.get(setting.name).unwrap_or_default();
            let refused = || {
                let name = setting.name;
                let origin = &setting.origin;
                CommandError::Failed(format!(
                    "{name} has to become {value}, but etcd.service sets it ({origin}); remove that \
                     (systemctl edit etcd), and repeat the command"
                ))
            };
            let source = self
                .launch
                .sources
                .get(&variable)
                .filter(|_| setting.layer() == Some(Layer::Environment));
            let (path, number) =
                source.and_then(|source| source.rsplit_once(':')).ok_or_else(refused)?;
            let edited = files.iter().position(|(known, _)| known == Path::new(path));
            let text = match edited {
                Some(at) => files.remove(at).1,
                None => read(Path::new(path))?.unwrap_or_default(),
            };
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            let line = number
                .parse::<usize>()
                .ok()
                .and_then(|number| lines.get_mut(number.checked_sub(1)?));
            let line = line
                .filter(|line| line.trim_start().starts_with(&variable) && !line.ends_with('\\'));
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
            *line.ok_or_else(refused)? = format!("{variable}=\"{escaped}\"");
            files.push((path.into(), lines.join("\n") + "\n"));
        }
        Ok(files)
    }

    /// The advice on how to start the member with its new settings.
    pub(crate) fn how_to_start(&self) -> String {
        match (self.is_service, self.is_service && systemctl::is_active()) {
            (true, true) => "systemctl restart etcd".to_owned(),
            (true, false) => "systemctl enable --now etcd".to_owned(),
            (false, _) => format!("etcd --config-file {}", shell_path(&self.file)),
        }
    }

    /// Whether the member is `etcd.service` under a running systemd.
    pub(crate) fn is_managed(&self) -> bool {
        self.is_service && systemctl::is_booted()
    }

    /// Whether the service is active, and was started after its settings were last changed.
    pub(crate) fn runs_with_present_settings(&self) -> bool {
        let Some(started) = systemctl::started_at() else { return false };
        let sources = self.launch.sources.values().filter_map(|source| source.rsplit_once(':'));
        let files = sources.map(|(path, _)| Path::new(path)).chain([self.file.as_path()]);
        files
            .filter_map(|path| path.metadata().ok()?.modified().ok())
            .all(|changed| changed < started)
    }

    /// Refuses `--now` where there is no service to start.
    pub(crate) fn check_now(&self, now: bool) -> Result<(), CommandError> {
        if now && !self.is_managed() {
            return Err(CommandError::Usage(format!(
                "--now starts etcd.service, and no such service runs under systemd with the certificates in {} \
                 and the settings in {}; leave the flag out",
                self.layout.dir().display(),
                self.file.display()
            )));
        }
        Ok(())
    }
}

fn cannot_write(path: &Path, error: &std::io::Error) -> CommandError {
    CommandError::Failed(format!("cannot write {}: {error}", path.display()))
}

/// Replaces a file, which keeps its mode and owner since it may hold secrets.
fn write_keeping_access(path: &Path, text: &str) -> Result<Step, CommandError> {
    let step = |action| Step {
        path: path.to_owned(),
        action,
        what: "the server's configuration".to_owned(),
    };
    if read(path)?.is_some_and(|existing| existing == text) {
        return Ok(step(Action::Kept));
    }
    std::fs::create_dir_all(parent(path)).map_err(|error| cannot_write(path, &error))?;
    let existing = std::fs::metadata(path).ok();
    let owner = existing.as_ref().filter(|_| rustix::process::geteuid().is_root());
    let access = Access::Exact {
        mode: existing.as_ref().map_or(0o644, |found| found.mode() & 0o777),
        owner: owner.map(|found| (found.uid(), found.gid())),
    };
    let file = Replacement {
        path,
        temporary: path.with_extension("tmp"),
        contents: text.as_bytes(),
        access,
    };
    replace(&[file], |_| {}).map_err(|error| cannot_write(path, &error.source))?;
    Ok(step(if existing.is_some() { Action::Replaced } else { Action::Made }))
}
