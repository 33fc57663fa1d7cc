//! How systemd starts `etcd.service`, read from the unit, its drop-ins and its environment files (systemd.exec(5)).
//! `systemctl show` would need a running systemd, and does not say which line set a variable.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::environment_file::{self, is_comment, with_unix_line_ends};
use super::load::Launch;
use etcd_base::types::go_formats::io_error;
use etcd_base::types::phrase::Phrase;

const UNIT: &str = "etcd.service";
/// Where systemd looks for units; the first directory has precedence.
const UNIT_PATH: &str = "/etc/systemd/system:/run/systemd/system:/usr/local/lib/systemd/system:\
                         /usr/lib/systemd/system:/lib/systemd/system";

/// An installed unit: `etcd.service`, unless another is named.
#[derive(Clone, Debug)]
pub struct Service {
    /// The path of the unit file.
    pub unit: PathBuf,
    directories: Vec<PathBuf>,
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
}

/// An assignment in the section `[Service]`, and its `PATH:LINE`.
struct Directive {
    key: String,
    value: String,
    source: String,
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
        unit.is_file().then_some(Self { unit, directories })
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
        Some(Self { unit, directories: self.directories.clone() })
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
        Ok(self.settings(&self.directives()?, &mut launch.clone()))
    }

    /// Reads the unit, its drop-ins and its environment files.
    pub fn read(&self) -> Result<(Launch, UnitSettings), String> {
        let directives = self.directives()?;
        let list = |key: &str| list(&directives, key);
        let mut launch = Launch::default();
        for Directive { value, source, .. } in list("Environment") {
            for word in words(value) {
                set(&mut launch, &word, source);
            }
        }
        for Directive { value, .. } in list("EnvironmentFile") {
            for path in environment_file::matching(value.trim_start_matches('-')) {
                let file = environment_file::parse(&read(&path, value.starts_with('-'))?);
                let path = path.display();
                for (line, assignment) in file.assignments {
                    set(&mut launch, &assignment, &format!("{path}:{line}"));
                }
                launch.warnings.extend(
                    file.warnings.iter().map(|(line, text)| format!("{path}:{line}: {text}")),
                );
            }
        }
        let directory = list("WorkingDirectory").pop();
        launch.directory = directory.map_or("/", |one| one.value.trim_start_matches('-')).into();
        let settings = self.settings(&directives, &mut launch);
        Ok((launch, settings))
    }

    /// The destinations of `BindPaths=`; `None` unless the unit has a private `/tmp`.
    pub fn bound_beside_private_tmp(&self) -> Option<Vec<PathBuf>> {
        let directives = self.directives().unwrap_or_default();
        let is_on = |it: &Directive| {
            let on = ["1", "yes", "y", "true", "t", "on", "disconnected"];
            on.iter().any(|word| it.value.eq_ignore_ascii_case(word))
        };
        list(&directives, "PrivateTmp").pop().filter(|it| is_on(it))?;
        // Each is SOURCE[:DESTINATION[:OPTIONS]].
        let binds = list(&directives, "BindPaths").into_iter().flat_map(|it| words(&it.value));
        let bound = binds.filter_map(|bind| {
            Some(bind.trim_start_matches('-').split(':').take(2).last()?.into())
        });
        Some(bound.collect())
    }

    fn directives(&self) -> Result<Vec<Directive>, String> {
        let mut directives = Vec::new();
        for path in std::iter::once(self.unit.clone()).chain(self.drop_ins()) {
            directives.extend(directives_of(&self.name(), &path, &read(&path, false)?));
        }
        Ok(directives)
    }

    /// Also gives `launch` the arguments of `ExecStart`.
    fn settings(&self, directives: &[Directive], launch: &mut Launch) -> UnitSettings {
        let files = list(directives, "EnvironmentFile").into_iter();
        let files =
            files.flat_map(|it| environment_file::matching(it.value.trim_start_matches('-')));
        let mut settings = UnitSettings {
            service: self.clone(),
            user: list(directives, "User").pop().map_or("root", |it| &it.value).to_owned(),
            environment_files: files.collect(),
            command_file: None,
            wrapper: None,
        };
        let Some(command) = list(directives, "ExecStart").pop() else { return settings };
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
        settings
    }

    /// The drop-in files sorted by name. Of two with the same name, the earlier directory wins.
    fn drop_ins(&self) -> Vec<PathBuf> {
        let mut found = BTreeMap::new();
        let name = self.unit.file_name().unwrap_or_default().display();
        for directory in self.directories.iter().rev() {
            let entries = std::fs::read_dir(directory.join(format!("{name}.d")));
            for entry in entries.into_iter().flatten().flatten() {
                found.insert(entry.file_name(), entry.path());
            }
        }
        found
            .into_values()
            .filter(|path| path.extension().is_some_and(|end| end == "conf"))
            .collect()
    }
}

fn directories(unit_path: Option<&str>) -> Vec<PathBuf> {
    let path = match unit_path {
        Some(path) if !path.ends_with(':') => path.to_owned(),
        first => format!("{}{UNIT_PATH}", first.unwrap_or_default()),
    };
    path.split(':').filter(|directory| !directory.is_empty()).map(PathBuf::from).collect()
}

/// The assignments to `key`. In a unit file, an empty assignment resets a list.
fn list<'a>(directives: &'a [Directive], key: &str) -> Vec<&'a Directive> {
    let all: Vec<&Directive> = directives.iter().filter(|one| one.key == key).collect();
    all.rsplit(|one| one.value.is_empty()).next().unwrap_or_default().to_vec()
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

fn read(path: &Path, is_optional: bool) -> Result<String, String> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if is_optional && error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => {
            let hint =
                if error.kind() == ErrorKind::PermissionDenied { "; run this as root" } else { "" };
            Err(format!(
                "cannot read {}, a file of {UNIT}: {}{hint}",
                path.display(),
                io_error(&error)
            ))
        }
    }
}

fn set(launch: &mut Launch, assignment: &str, source: &str) {
    if let Some((name, value)) = assignment.split_once('=') {
        launch.variables.retain(|(known, _)| known != name);
        launch.variables.push((name.to_owned(), value.to_owned()));
        launch.sources.insert(name.to_owned(), source.to_owned());
    }
}

fn directives_of(unit: &str, path: &Path, text: &str) -> Vec<Directive> {
    let mut directives = Vec::new();
    let mut in_service = false;
    let text = with_unix_line_ends(text.trim_start_matches('\u{feff}'));
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !is_comment(line));
    while let Some((number, line)) = lines.next() {
        let mut line = line.trim().to_owned();
        while let Some(head) = line.strip_suffix('\\') {
            line = format!("{head} {}", lines.next().map_or("", |(_, next)| next.trim()));
        }
        if line.starts_with('[') {
            in_service = line == "[Service]";
        } else if let Some((key, value)) = line.split_once('=').filter(|_| in_service) {
            let key = key.trim().to_owned();
            let value = specifiers(unit, value.trim());
            directives.push(Directive {
                key,
                value,
                source: format!("{}:{number}", path.display()),
            });
        }
    }
    directives
}

/// Expands the `%` specifiers that etcd's units commonly use, and leaves the others.
fn specifiers(unit: &str, text: &str) -> String {
    let stem = unit.trim_end_matches(".service");
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    let machine = || std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let parts = text.split("%%").map(|part| {
        let part =
            part.replace("%H", &host).replace("%l", host.split('.').next().unwrap_or_default());
        let part = part.replace("%p", stem).replace("%N", stem).replace("%n", unit);
        if part.contains("%m") { part.replace("%m", machine().trim()) } else { part }
    });
    parts.collect::<Vec<_>>().join("%")
}

/// Splits at blanks outside quotes, and removes quotes and backslashes.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (_, '\\') => word.get_or_insert_default().extend(characters.next()),
            (None, ' ' | '\t') => words.extend(word.take()),
            (None, '"' | '\'') => {
                quote = Some(character);
                word = Some(word.unwrap_or_default());
            }
            _ if quote == Some(character) => quote = None,
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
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
