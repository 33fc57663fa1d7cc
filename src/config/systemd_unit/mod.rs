//! How systemd starts `etcd.service`, read from the unit, its drop-ins and its environment files (systemd.exec(5)).
//! `systemctl show` would need a running systemd, and does not say which line set a variable.

mod directives;
pub mod last_start;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::command_variables::CommandVariables;
use super::environment_file;
use super::load::Launch;
pub use directives::Directives;
use directives::{Directive, words};
use etcd_base::types::go_formats::io_error;
use etcd_base::types::phrase::Phrase;

const UNIT: &str = "etcd.service";
/// Where systemd looks for units; the first directory has precedence.
const UNIT_PATH: &str = "/etc/systemd/system:/run/systemd/system:/run/systemd/generator:\
                         /usr/local/lib/systemd/system:/usr/lib/systemd/system:/lib/systemd/system";

/// An installed unit: `etcd.service`, unless another is named.
#[derive(Clone, Debug)]
pub struct Service {
    /// The path of the unit file.
    pub unit: PathBuf,
    directories: Vec<PathBuf>,
    /// Whether it was found where this machine's systemd looks.
    pub is_systems: bool,
}

/// What a unit says besides the server's arguments and environment.
#[derive(Clone, Debug)]
pub struct UnitSettings {
    /// The unit's files.
    pub service: Service,
    /// The user that runs the server.
    pub user: String,
    /// The environment files in rising precedence. An optional file may be missing.
    pub environment_files: Vec<PathBuf>,
    /// The unit or drop-in that has `ExecStart`.
    pub command_file: Option<PathBuf>,
    /// A warning if `ExecStart` runs another program, whose flags for etcd are not known.
    pub wrapper: Option<String>,
    /// All assignments, including those of the sandbox.
    pub directives: Directives,
}

impl Service {
    /// Finds the unit, unless it is missing or masked. `unit_path` is systemd's
    /// `SYSTEMD_UNIT_PATH`.
    pub fn find(unit_path: Option<&str>) -> Option<Self> {
        Self::find_unit(UNIT, unit_path)
    }

    /// Like [`Self::find`], for the unit `name`.
    pub fn find_unit(name: &str, unit_path: Option<&str>) -> Option<Self> {
        let directories = directories(unit_path);
        let unit =
            directories.iter().map(|directory| directory.join(name)).find(|unit| unit.exists())?;
        unit.is_file().then_some(Self { unit, directories, is_systems: unit_path.is_none() })
    }

    /// Every service that is not masked. `etcd.service` comes before its aliases.
    pub fn all(unit_path: Option<&str>) -> Vec<Self> {
        let entries = directories(unit_path).into_iter().flat_map(std::fs::read_dir).flatten();
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let others: BTreeSet<String> =
            names.filter(|name| name.ends_with(".service") && name != UNIT).collect();
        let names = std::iter::once(UNIT).chain(others.iter().map(String::as_str));
        names.filter_map(|name| Self::find_unit(name, unit_path)).collect()
    }

    /// The unit's name, such as `etcd.service`.
    pub fn name(&self) -> String {
        self.unit.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Whether a target wants the unit `name`, as after `systemctl enable`.
    pub fn is_enabled(&self, name: &str) -> bool {
        let wants = ["multi-user.target.wants", "timers.target.wants"];
        self.directories.iter().any(|at| wants.iter().any(|of| at.join(of).join(name).exists()))
    }

    /// Whether the unit `name` is installed too, and is not masked.
    pub fn has_sibling(&self, name: &str) -> bool {
        self.sibling(name).is_some()
    }

    /// The unit `name`, unless it is missing or masked.
    pub fn sibling(&self, name: &str) -> Option<Self> {
        let mut units = self.directories.iter().map(|directory| directory.join(name));
        let unit = units.find(|unit| unit.exists()).filter(|unit| unit.is_file())?;
        Some(Self { unit, ..self.clone() })
    }

    /// The path for an administrator's drop-in.
    pub fn drop_in(&self, name: &str) -> PathBuf {
        let unit = self.unit.file_name().unwrap_or_default().display();
        self.directories.first().cloned().unwrap_or_default().join(format!("{unit}.d/{name}"))
    }

    /// The server's arguments and environment, with a warning if `ExecStart` runs another program.
    pub fn launch(&self) -> Result<(Launch, Option<String>), String> {
        self.read().map(|(launch, unit)| (launch, unit.wrapper))
    }

    /// The unit's settings for a server that has its variables already. Reads no environment file.
    pub fn settings_for(&self, launch: &Launch) -> Result<UnitSettings, String> {
        self.complete(&mut launch.clone())
    }

    /// Like [`Self::settings_for`], and gives `launch` the arguments of `ExecStart`.
    pub fn complete(&self, launch: &mut Launch) -> Result<UnitSettings, String> {
        let directives = self.directives().or_else(|error| self.last_start(&error).map(|it| it.0));
        Ok(self.settings(&directives?, launch))
    }

    /// Reads the unit, its drop-ins and its environment files.
    pub fn read(&self) -> Result<(Launch, UnitSettings), String> {
        let (directives, mut launch) = self.read_files().or_else(|error| {
            let (directives, mut launch) = self.last_start(&error)?;
            launch.warnings.push(format!("{error}; these are the settings of the last start"));
            Ok::<_, String>((directives, launch))
        })?;
        let directory = directives.value("WorkingDirectory").unwrap_or("/");
        launch.directory = directory.trim_start_matches('-').into();
        let settings = self.settings(&directives, &mut launch);
        Ok((launch, settings))
    }

    /// Lets the user `uid` know the member's present settings, whoever may read their files. No
    /// process needs those of another unit.
    pub fn publish(&self, uid: u32) -> Result<(), String> {
        if self.name() != UNIT {
            return Ok(());
        }
        let (directives, launch) = self.read_files().map_err(|error| error.to_string())?;
        last_start::write_settings(&self.name(), directives, launch, uid)
    }

    fn last_start(&self, error: &Unreadable) -> Result<(Directives, Launch), String> {
        let applies = error.is_denied() && self.is_systems && self.name() == UNIT;
        let found = applies.then(|| last_start::read_settings(UNIT)).flatten();
        found.ok_or_else(|| error.to_string())
    }

    fn read_files(&self) -> Result<(Directives, Launch), Unreadable> {
        let directives = self.directives()?;
        let mut launch = Launch::default();
        for Directive { value, source, .. } in directives.list(&["Environment"]) {
            for word in words(value) {
                set(&mut launch, &word, source);
            }
        }
        for Directive { value, .. } in directives.list(&["EnvironmentFile"]) {
            for path in environment_file::matching(value.trim_start_matches('-')) {
                let file = environment_file::parse(&self.text(&path, value.starts_with('-'))?);
                let path = path.display();
                for (line, assignment) in file.assignments {
                    set(&mut launch, &assignment, &format!("{path}:{line}"));
                }
                launch.warnings.extend(
                    file.warnings.iter().map(|(line, text)| format!("{path}:{line}: {text}")),
                );
            }
        }
        Ok((directives, launch))
    }

    fn directives(&self) -> Result<Directives, Unreadable> {
        let mut directives = Directives::default();
        for path in std::iter::once(self.unit.clone()).chain(self.drop_ins()?) {
            directives.add(&self.name(), &path, &self.text(&path, false)?);
        }
        Ok(directives)
    }

    /// Not `FileText`: systemd does not read UTF-16, and takes a byte order mark in an environment
    /// file for part of a name.
    fn text(&self, path: &Path, is_optional: bool) -> Result<String, Unreadable> {
        match std::fs::read(path) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) if is_optional && error.kind() == ErrorKind::NotFound => Ok(String::new()),
            Err(error) => Err(Unreadable { unit: self.name(), path: path.to_owned(), error }),
        }
    }

    /// The drop-in files sorted by name. Of two with the same name, the earlier directory wins.
    fn drop_ins(&self) -> Result<Vec<PathBuf>, Unreadable> {
        let mut found = BTreeMap::new();
        for directory in self.directories.iter().rev() {
            let path = directory.join(format!("{}.d", self.name()));
            match std::fs::read_dir(&path) {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    return Err(Unreadable { unit: self.name(), path, error });
                }
                entries => found.extend(
                    entries.into_iter().flatten().flatten().map(|it| (it.file_name(), it.path())),
                ),
            }
        }
        let is_read = |path: &PathBuf| path.extension().is_some_and(|end| end == "conf");
        Ok(found.into_values().filter(is_read).collect())
    }

    /// Also gives `launch` the arguments of `ExecStart`.
    fn settings(&self, directives: &Directives, launch: &mut Launch) -> UnitSettings {
        let files = directives.list(&["EnvironmentFile"]).into_iter();
        let files =
            files.flat_map(|it| environment_file::matching(it.value.trim_start_matches('-')));
        let mut settings = UnitSettings {
            service: self.clone(),
            user: directives.value("User").unwrap_or("root").to_owned(),
            environment_files: files.collect(),
            command_file: None,
            wrapper: None,
            directives: directives.clone(),
        };
        let Some(command) = directives.list(&["ExecStart"]).pop() else { return settings };
        settings.command_file = command.source.rsplit_once(':').map(|(path, _)| path.into());
        let mut words = words(&command.value).into_iter();
        let program = words.next().unwrap_or_default();
        let args = words.flat_map(|word| expand(&word, launch)).collect();
        match server_arguments(&program, args) {
            Some(args) => launch.args = args.into_iter().map(Into::into).collect(),
            None => {
                settings.wrapper = Some(format!(
                    "{}: {}; flags that this program passes to etcd are not shown",
                    command.source,
                    Phrase::AnotherProgram
                ));
            }
        }
        launch.command_variables = CommandVariables::of(directives, settings.wrapper.is_some());
        settings
    }
}

/// A file of a unit that cannot be read.
struct Unreadable {
    unit: String,
    path: PathBuf,
    error: std::io::Error,
}

impl Unreadable {
    fn is_denied(&self) -> bool {
        self.error.kind() == ErrorKind::PermissionDenied
    }
}

impl fmt::Display for Unreadable {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { unit, path, error } = self;
        let hint = if self.is_denied() { "; run this as root" } else { "" };
        write!(out, "cannot read {}, a file of {unit}: {}{hint}", path.display(), io_error(error))
    }
}

fn directories(unit_path: Option<&str>) -> Vec<PathBuf> {
    let path = match unit_path {
        Some(path) if !path.ends_with(':') => path.to_owned(),
        first => format!("{}{UNIT_PATH}", first.unwrap_or_default()),
    };
    path.split(':').filter(|directory| !directory.is_empty()).map(PathBuf::from).collect()
}

/// The arguments that `program` gives to etcd, if it is etcd, a program that sets its priority, or a
/// shell that only runs etcd, as in the unit of CentOS.
fn server_arguments(program: &str, args: Vec<String>) -> Option<Vec<String>> {
    let is = |program: &str, name: &str| Path::new(program).ends_with(name);
    if is(program, "etcd") {
        return Some(args);
    }
    if ["chrt", "ionice", "nice", "numactl", "taskset"].iter().any(|name| is(program, name)) {
        let is_option =
            |word: &String| word.starts_with(|first: char| first == '-' || first.is_ascii_digit());
        let mut words = args.into_iter().skip_while(is_option);
        return server_arguments(&words.next()?, words.collect());
    }
    let [option, script] = args.as_slice() else { return None };
    if option != "-c" || !(is(program, "sh") || is(program, "bash")) {
        return None;
    }
    let is_prefix = |word: &String| word == "exec" || word.starts_with("GOMAXPROCS=");
    let mut words = words(script).into_iter().skip_while(is_prefix);
    let program = words.next()?;
    let args = words.collect::<Vec<_>>();
    let is_literal = |word: &String| !word.contains(['$', '`', ';', '|', '&', '<', '>']);
    (is(&program, "etcd") && args.iter().all(is_literal)).then_some(args)
}

fn set(launch: &mut Launch, assignment: &str, source: &str) {
    if let Some((name, value)) = assignment.split_once('=') {
        launch.variables.retain(|(known, _)| known != name);
        launch.variables.push((name.to_owned(), value.to_owned()));
        launch.sources.insert(name.to_owned(), source.to_owned());
    }
}

/// The arguments that a word of `ExecStart` stands for: `$NAME` is split into words, `${NAME}` is not.
fn expand(word: &str, launch: &Launch) -> Vec<String> {
    let value = |name: &str| launch.variable(name).unwrap_or_default();
    if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with(['{', '$'])) {
        return words(value(name));
    }
    let mut expanded = String::new();
    let mut rest = word;
    while let Some((head, tail)) = rest.split_once("${")
        && let Some((name, tail)) = tail.split_once('}')
    {
        expanded.extend([head, value(name)]);
        rest = tail;
    }
    vec![expanded + rest]
}
