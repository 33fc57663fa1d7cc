//! Merges file, environment and flags, and turns the result into a validated [`Config`].

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::check::{self, Diagnostics};
use super::command_variables::CommandVariables;
use super::data_dir::{Inspect, UNINSPECTED};
use super::exit::{self, Exit};
use super::flags::CommandLine;
use super::settings::member::Member;
use super::settings::process::General;
use super::settings::{self, Config};
use super::stack::{Entry, Layer, Stack};
use super::{
    bitnami, default_data_dir, derive, discovery_service, env, file, flags, help, invisible,
    member_file, overrides, pki, transition,
};
use etcd_base::args::secret;
use etcd_base::types::phrase::Phrase;

/// A valid configuration, and the messages to log about it.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The effective settings.
    pub config: Config,
    /// Every setting with its value and origin, in the order of the help.
    pub provenance: Vec<Provenance>,
    /// Messages to log once as warnings.
    pub warnings: Vec<String>,
    /// Messages to log once as information: which sources were used, and what they override.
    pub notes: Vec<String>,
}

/// The value and origin of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// The name of the flag or feature gate.
    pub name: &'static str,
    /// The value in flag syntax; secrets are hidden.
    pub value: String,
    /// `default`, `file PATH:LINE`, `environment NAME`, `flag --NAME` or `follows from …`.
    pub origin: String,
    /// Whether the setting has an effect on this server.
    pub serves: bool,
}

impl Provenance {
    /// The kind of source that the value comes from; `None` for a default.
    #[doc(hidden)]
    pub fn layer(&self) -> Option<Layer> {
        Layer::of(&self.origin)
    }
}

/// The result of [`check_file`].
#[derive(Clone, Debug, Default)]
pub struct Checked {
    /// Reasons why a server would not start, and keys that it would ignore.
    pub errors: Vec<String>,
    /// The warnings that a server would log.
    pub warnings: Vec<String>,
    /// The configuration, if a server would start with it.
    pub config: Option<Config>,
}

/// Validates the file at `path` on its own, without opening any other file.
pub fn check_file(path: &str, inspect: Inspect) -> Checked {
    let file::Contents { entries, errors, warnings, ignored, .. } = file::read(path);
    match validate(
        settings::defaults(),
        &entries,
        Diagnostics::new(errors, warnings),
        None,
        inspect,
    ) {
        Ok(Loaded { config, warnings, .. }) => {
            Checked { errors: ignored, warnings, config: Some(config) }
        }
        Err(Diagnostics { errors, warnings, .. }) => {
            Checked { errors: [ignored, errors].concat(), warnings, config: None }
        }
    }
}

/// The arguments, environment and working directory that a server is started with.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// The arguments after the program's name.
    pub args: Vec<OsString>,
    pub variables: Vec<(String, String)>,
    /// `PATH:LINE` of each variable that a systemd unit or environment file sets.
    pub sources: BTreeMap<String, String>,
    /// The variables that the commands of a systemd unit use.
    pub command_variables: CommandVariables,
    /// Lines of environment files that systemd does not read as they were meant.
    pub warnings: Vec<String>,
    /// The server's working directory; empty for that of this process.
    pub directory: PathBuf,
}

#[doc(hidden)]
impl Launch {
    pub fn new(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> Self {
        Self { args: args.to_vec(), variables: env.into_iter().collect(), ..Self::default() }
    }

    pub fn variable(&self, name: &str) -> Option<&str> {
        self.variables.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The first flag or, failing that, the first variable that sets a setting.
    pub fn first_setting(&self) -> Option<String> {
        let flag = self.args.first().map(|word| word.to_string_lossy().into_owned());
        let flag = flag.and_then(|word| word.split('=').next().map(str::to_owned));
        let sets = |(name, value): &&(String, String)| {
            let setting = settings::by_variable(name).filter(|_| !value.is_empty());
            setting.is_some_and(|(setting, _)| setting.name != General::VERSION.name)
        };
        flag.or_else(|| self.variables.iter().find(sets).map(|(name, _)| name.clone()))
    }

    /// Loads the server's configuration from these arguments and variables.
    pub fn load(&self, inspect: Inspect) -> Result<Loaded, Exit> {
        let service = discovery_service::flags(&self.args)?;
        let CommandLine { entries: flags, rest, help, warnings } =
            flags::parse(service.unwrap_or(&self.args)).map_err(|error| Exit::misuse(&error))?;
        if help {
            return Err(Exit::help(help::help()));
        }
        if let Some(word) = rest.first() {
            let error = format!("'{word}' is not a valid flag{}", invisible::hint(word));
            return Err(Exit::invalid(&Diagnostics::new(vec![error], Vec::new())));
        }
        let environment = self.environment();
        let mut notes = Vec::new();
        let path = self.file_path(&environment.entries, &flags);
        let file = path.as_deref().map(file::read).unwrap_or_default();
        notes.extend(path.map(|path| format!("{} {path}", Phrase::LoadedFile)));
        notes.extend(environment.notes());

        let mut defaults = settings::defaults();
        if service.is_some() {
            defaults.merge(discovery_service::defaults());
        }
        let entries = [file.entries, environment.entries, flags].concat();
        let all = defaults.with(&entries);
        if General::VERSION.get(&all) {
            let level = Member::extract(&all, &mut Vec::new()).emulated_version;
            return Err(Exit::success(exit::version(level)));
        }
        let diagnostics = Diagnostics::new(
            [file.errors, environment.errors].concat(),
            [self.warnings.clone(), file.ignored, file.warnings, environment.warnings, warnings]
                .concat(),
        );
        let mut loaded = validate(defaults, &entries, diagnostics, Some(self), inspect).map_err(
            |mut diagnostics| {
                diagnostics.errors.extend(self.warnings.iter().cloned());
                Exit::invalid(&diagnostics)
            },
        )?;
        let warning = transition::apply(&mut loaded.config, &self.directory)
            .map_err(|error| Exit::invalid(&Diagnostics::new(vec![error], Vec::new())))?;
        loaded.warnings.extend(warning);
        loaded.notes.splice(0..0, notes);
        loaded.config.member.discovery_only = service.is_some();
        // The clients of the discovery service cannot log in.
        loaded.config.auth.root_password =
            bitnami::root_password(self).filter(|_| service.is_none());
        Ok(loaded)
    }

    /// What is valid of a configuration that does not load. No server may start with it.
    pub fn load_unchecked(&self) -> Config {
        let mut stack = self.unchecked_stack();
        derive::derive(&mut stack, derive::default_host);
        Config::extract(&stack, UNINSPECTED, &mut Vec::new())
    }

    pub(super) fn unchecked_stack(&self) -> Stack {
        let file = self.file().as_deref().map(file::read).unwrap_or_default();
        settings::defaults()
            .with(&[file.entries, self.environment().entries, self.flags()].concat())
    }

    /// Those warnings of [`Self::load`] that name a key or a variable which does not exist.
    pub fn unknown_settings(&self) -> Vec<String> {
        let file = self.file().as_deref().map(file::read).unwrap_or_default();
        let environment = self.environment();
        let entries = [file.entries, environment.entries, self.flags()].concat();
        let of_rotation = check::unknown_rotation_keys(&settings::defaults().with(&entries));
        [file.unknown, environment.unknown, of_rotation].concat()
    }

    /// The configuration file that the server reads, if any.
    pub fn file(&self) -> Option<String> {
        self.file_path(&self.environment().entries, &self.flags())
    }

    /// Whether the server reads the configuration file at `path`.
    pub fn reads(&self, path: &str) -> bool {
        let used = self.file().and_then(|used| std::fs::canonicalize(used).ok());
        used.is_some() && used == std::fs::canonicalize(path).ok()
    }

    /// The errors of [`Self::load`] about variables that would weaken the TLS settings of the file
    /// at `path`, or point the server away from that file's data.
    pub fn risky_overrides(&self, path: &str, inspect: Inspect) -> Vec<String> {
        let entries = [file::read(path).entries, self.environment().entries, self.flags()].concat();
        let mut stack = settings::defaults().with(&entries);
        choose_data_dir(&mut stack, &self.directory, inspect, &mut Diagnostics::default());
        overrides::find(&entries, &stack, &self.directory, inspect)
    }

    fn environment(&self) -> env::Environment {
        env::parse(self)
    }

    fn flags(&self) -> Vec<Entry> {
        flags::parse(&self.args).unwrap_or_default().entries
    }

    /// The file that `--config-file` or its variable names, or else the one beside `--pki-dir`.
    fn file_path(&self, variables: &[Entry], flags: &[Entry]) -> Option<String> {
        let [variables, flags] = [variables, flags].map(|entries| Stack::default().with(entries));
        let named = [&flags, &variables].map(|stack| General::CONFIG_FILE.get(stack));
        let path = named.into_iter().find(|path| !path.is_empty()).or_else(|| {
            let stack = if General::PKI_DIR.is_set(&flags) { &flags } else { &variables };
            pki::config_file(&General::PKI_DIR.get(stack))
        })?;
        Some(self.directory.join(path).display().to_string())
    }
}

impl Config {
    /// The log outputs that are regular files.
    #[doc(hidden)]
    pub fn log_files(&self) -> Vec<PathBuf> {
        let names = ["default", "stderr", "stdout", "systemd/journal"];
        let outputs = self.log.outputs.iter().filter(|name| !names.contains(&name.as_str()));
        let is_device = |path: &PathBuf| path.starts_with("/dev") && !path.starts_with("/dev/shm");
        outputs.map(PathBuf::from).filter(|path| !is_device(path)).collect()
    }
}

impl Default for Config {
    fn default() -> Self {
        let mut stack = settings::defaults();
        derive::derive(&mut stack, || None);
        Self::extract(&stack, UNINSPECTED, &mut Vec::new())
    }
}

/// Merges the user's settings over the defaults in `stack`, derives the remaining values, and
/// extracts and checks the configuration. `diagnostics` holds what parsing the sources reported.
/// Without a `launch`, nothing is checked that depends on the server's machine or environment.
fn validate(
    mut stack: Stack,
    entries: &[Entry],
    mut diagnostics: Diagnostics,
    launch: Option<&Launch>,
    inspect: Inspect,
) -> Result<Loaded, Diagnostics> {
    let directory = launch.map(|launch| launch.directory.as_path());
    // Any later message could repeat such a value.
    let secrets = misplaced_secrets(entries, directory.unwrap_or(Path::new("")));
    if !secrets.is_empty() {
        return Err(Diagnostics::new(secrets, Vec::new()));
    }
    stack.merge(entries.iter().cloned());
    let mut notes = overridden(&stack);
    if let Some(directory) = directory {
        notes.extend(choose_data_dir(&mut stack, directory, inspect, &mut diagnostics));
        diagnostics.errors.extend(overrides::find(entries, &stack, directory, inspect));
    }
    notes.extend(derive::derive(&mut stack, derive::default_host));
    let config = Config::extract(&stack, inspect, &mut diagnostics.errors);
    check::check(&stack, &config, &mut diagnostics);
    if let Some(launch) = launch {
        diagnostics.errors.extend(bitnami::errors(launch, &stack, &config, inspect));
    }
    diagnostics.warnings.extend(settings::former::warnings(&stack, directory));
    diagnostics.errors.extend(check::alias_conflicts(entries));
    if !diagnostics.errors.is_empty() {
        return Err(diagnostics);
    }
    let values = stack.values();
    let listed = settings::all().filter(|setting| setting.name != General::VERSION.name);
    let provenance = listed.filter_map(|setting| {
        Some(Provenance {
            name: setting.name,
            value: settings::mask(setting, &setting.kind.display(values.get(setting.name)?)),
            origin: stack.describe(setting.name),
            serves: setting.no_effect.is_none(),
        })
    });
    Ok(Loaded { config, provenance: provenance.collect(), warnings: diagnostics.warnings, notes })
}

/// Sets the data directory from the member file or the image's default. Returns notes to log.
fn choose_data_dir(
    stack: &mut Stack,
    directory: &Path,
    inspect: Inspect,
    diagnostics: &mut Diagnostics,
) -> Vec<String> {
    let mut notes = Vec::from_iter(member_file::keep_data_dir(stack, directory, inspect));
    match default_data_dir::choose(stack, directory, inspect, &mut diagnostics.warnings) {
        Ok(note) => notes.extend(bitnami::choose_data_dir(stack, inspect).or(note)),
        Err(error) => diagnostics.errors.push(error),
    }
    notes
}

fn misplaced_secrets(entries: &[Entry], directory: &Path) -> Vec<String> {
    let error = |entry: &Entry| {
        let why = secret::check_in(directory, entry.key, &settings::display(entry)).err()?;
        Some(format!("{}: {why}", entry.origin))
    };
    entries.iter().filter_map(error).collect()
}

/// A note for each setting that is set in several layers.
pub(super) fn overridden(stack: &Stack) -> Vec<String> {
    let note = |name: &str| {
        let top = stack.origin(name).filter(|top| top.layer != Layer::Derived)?;
        let below = stack.origins(name).filter(|(_, origin)| origin.layer != top.layer);
        let below: Vec<String> = below.map(|(_, origin)| origin.to_string()).collect();
        (!below.is_empty())
            .then(|| format!("{name}: {top} takes precedence over {}", below.join(", ")))
    };
    settings::all().filter_map(|setting| note(setting.name)).collect()
}
