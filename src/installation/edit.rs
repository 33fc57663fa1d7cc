//! Changes a setting in the file that the member takes it from, in that file's syntax.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::{Installation, YamlLines, YamlValue, raw_text};
use etcd_base::files::FileText;
use etcd_config::{NOT_UTF_8, UnitSettings, yaml_value};

/// The flag name of a setting, and its new value. `None` restores the default.
pub type Change<'a> = (&'a str, Option<&'a str>);

/// The new text of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    pub path: PathBuf,
    pub syntax: Syntax,
    /// It may have stand-ins for bytes that are not UTF-8; write [`Self::contents`].
    pub text: String,
}

impl Edit {
    pub fn contents(&self) -> Vec<u8> {
        raw_text::encode(&self.text)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Yaml,
    Environment,
    /// A unit or a drop-in, which counts only after `systemctl daemon-reload`.
    Unit,
}

#[derive(Debug, thiserror::Error)]
pub enum EditError {
    #[error("the member's settings are not known; change them in the script that starts etcd")]
    Unknown,
    #[error("no file has the member's setting {0}; change it in the command that starts etcd")]
    CommandLine(String),
    #[error("{name} cannot be changed safely in {}; edit that file by hand", path.display())]
    ByHand { name: String, path: PathBuf },
    #[error("systemd ignores {}: {NOT_UTF_8}", .0.display())]
    NotUtf8(PathBuf),
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
}

impl Installation {
    /// The files that make these changes. Nothing is written.
    pub fn edits(&self, changes: &[Change<'_>]) -> Result<Vec<Edit>, EditError> {
        if !self.has_known_settings() {
            return Err(EditError::Unknown);
        }
        let mut editor = Editor { installation: self, edits: Vec::new() };
        changes.iter().try_for_each(|change| editor.change(*change))?;
        Ok(editor.edits)
    }
}

struct Editor<'a> {
    installation: &'a Installation,
    edits: Vec<Edit>,
}

impl Editor<'_> {
    /// A value goes into the highest layer that has the setting. A removal affects all layers.
    fn change(&mut self, change @ (name, value): Change<'_>) -> Result<(), EditError> {
        let installation = self.installation;
        let launch = &installation.launch;
        let unit = || installation.unit().ok_or_else(|| EditError::CommandLine(name.to_owned()));
        if launch.args.iter().any(|word| is_flag(&word.to_string_lossy(), name)) {
            self.flag(unit()?, change)?;
            if value.is_some() {
                return Ok(());
            }
        }
        if launch.variable(&variable_name(name)).is_some_and(|text| !text.is_empty()) {
            self.variable(unit()?, change)?;
            // Both the unit and `etcd init` require TLS, and a variable may not weaken the file.
            if value.is_some() && !(name == "require-tls" && self.file_has(name)?) {
                return Ok(());
            }
        }
        if let Some(file) = launch.file().map(PathBuf::from) {
            // The package's operators keep their settings in its environment file.
            let prefers_variable =
                installation.is_packaged() && self.environment_file(unit()?).is_some();
            if self.file_has(name)? || (value.is_some() && !prefers_variable) {
                return self.rewrite(&file, Syntax::Yaml, name, |text| with_key(text, change));
            }
        }
        if value.is_some() { self.variable(unit()?, change) } else { Ok(()) }
    }

    fn file_has(&self, name: &str) -> Result<bool, EditError> {
        let Some(file) = self.installation.launch.file() else { return Ok(false) };
        Ok(YamlLines::of(&self.read(&PathBuf::from(file), Syntax::Yaml)?).has(name))
    }

    fn flag(
        &mut self,
        unit: &UnitSettings,
        change @ (name, _): Change<'_>,
    ) -> Result<(), EditError> {
        let path = unit.command_file.as_ref().unwrap_or(&unit.service.unit);
        // The unit of CentOS passes variables on as flags.
        if self.read(path, Syntax::Unit)?.contains(&format!("${{{}}}", variable_name(name))) {
            let by_hand = || EditError::ByHand { name: name.to_owned(), path: path.clone() };
            return self.variable(unit, (name, Some(change.1.ok_or_else(by_hand)?)));
        }
        // The next update of its package would revert a change of such a unit.
        let is_vendors = path.starts_with("/usr/lib") || path.starts_with("/lib");
        self.rewrite(path, Syntax::Unit, name, |text| {
            with_flag(text, change).filter(|_| !is_vendors)
        })
    }

    fn variable(
        &mut self,
        unit: &UnitSettings,
        (name, value): Change<'_>,
    ) -> Result<(), EditError> {
        let variable = variable_name(name);
        let source = self.installation.launch.sources.get(&variable);
        let source =
            source.and_then(|source| source.rsplit_once(':')).map(|(path, _)| Path::new(path));
        let source = source.filter(|path| unit.environment_files.iter().any(|file| file == path));
        // An empty variable overrides that of the unit, and counts as unset.
        let escaped = value.unwrap_or_default().replace('\\', "\\\\").replace('"', "\\\"");
        match source.or_else(|| self.environment_file(unit)) {
            Some(path) => {
                let is_removed = value.is_none() && source.is_some();
                let line = (!is_removed).then(|| format!("{variable}=\"{escaped}\""));
                self.rewrite(path, Syntax::Environment, name, |text| {
                    with_line(text, &variable, line)
                })
            }
            None => {
                let start = format!("Environment=\"{variable}");
                let line = format!("{start}={}\"", escaped.replace('%', "%%"));
                self.rewrite(&unit.service.drop_in("settings.conf"), Syntax::Unit, name, |text| {
                    with_line(if text.is_empty() { "[Service]" } else { text }, &start, Some(line))
                })
            }
        }
    }

    /// Some units name their YAML file as an environment file too, which systemd tolerates.
    fn environment_file<'a>(&self, unit: &'a UnitSettings) -> Option<&'a Path> {
        let launch = &self.installation.launch;
        let files = unit.environment_files.iter().map(PathBuf::as_path);
        files.rev().find(|path| path.is_file() && !launch.reads(&path.to_string_lossy()))
    }

    /// A YAML file in UTF-16 becomes UTF-8. Every other file keeps its bytes: to convert one of
    /// systemd's would put all its settings into effect.
    fn read(&self, path: &Path, syntax: Syntax) -> Result<String, EditError> {
        if let Some(edit) = self.edits.iter().find(|edit| edit.path == path) {
            return Ok(edit.text.clone());
        }
        match etcd_base::files::read(path) {
            Ok(bytes) if syntax != Syntax::Yaml && bytes.contains(&0) => {
                Err(EditError::NotUtf8(path.to_owned()))
            }
            Ok(bytes) => Ok(match (syntax, FileText::decode(&bytes).strict()) {
                (Syntax::Yaml, Ok(text)) => raw_text::decode(text.as_bytes()),
                _ => raw_text::decode(&bytes),
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            Err(source) => Err(EditError::Read { path: path.to_owned(), source }),
        }
    }

    fn rewrite(
        &mut self,
        path: &Path,
        syntax: Syntax,
        name: &str,
        new_text: impl FnOnce(&str) -> Option<String>,
    ) -> Result<(), EditError> {
        let by_hand = || EditError::ByHand { name: name.to_owned(), path: path.to_owned() };
        let text = new_text(&self.read(path, syntax)?).ok_or_else(by_hand)?;
        // A new file would replace the link, and leave the operator's file as it is.
        if path.is_symlink() {
            return Err(by_hand());
        }
        self.edits.retain(|edit| edit.path != path);
        self.edits.push(Edit { path: path.to_owned(), syntax, text });
        Ok(())
    }
}

fn variable_name(name: &str) -> String {
    format!("ETCD_{}", name.to_uppercase().replace('-', "_"))
}

fn is_flag(word: &str, name: &str) -> bool {
    word.starts_with('-') && word.trim_start_matches('-').split('=').next() == Some(name)
}

fn with_key(text: &str, (name, value): Change<'_>) -> Option<String> {
    let mut file = YamlLines::of(text);
    match value {
        Some(value) => file.set(name, YamlValue::Bare(&yaml_value(name, value))),
        None => file.remove(name),
    }
    file.text().ok()
}

/// Replaces the lines that begin with `start` and `=`. `None` if such a line is continued.
fn with_line(text: &str, start: &str, mut new: Option<String>) -> Option<String> {
    let mut lines = Vec::new();
    for line in text.lines() {
        let rest = line.trim_start().strip_prefix(start);
        if !rest.is_some_and(|rest| rest.trim_start().starts_with('=')) {
            lines.push(line.to_owned());
        } else if line.ends_with('\\') {
            return None;
        } else {
            lines.extend(new.take());
        }
    }
    lines.extend(new);
    Some(lines.join("\n") + "\n")
}

/// `None` unless the unit has the flag once, and neither value needs quotes.
fn with_flag(text: &str, (name, value): Change<'_>) -> Option<String> {
    let words = command_words(text);
    let word = |at: usize| words.get(at).map(|range| &text[range.clone()]);
    let mut found = (0..words.len()).filter(|at| word(*at).is_some_and(|it| is_flag(it, name)));
    let first = found.next().filter(|_| found.next().is_none())?;
    let is_value_apart =
        !word(first)?.contains('=') && word(first + 1).is_some_and(|next| !next.starts_with('-'));
    let start = words.get(first)?.start;
    let old = &text[start..words.get(first + usize::from(is_value_apart))?.end];
    // A single quote at the end closes the script of `bash -c`.
    let is_quote = |letter: char| letter == '"' || letter == '\'';
    let old =
        if old.matches(is_quote).count() % 2 == 1 { old.strip_suffix(is_quote)? } else { old };
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.:/@,=+".contains(letter);
    if old.contains('$') || !value.unwrap_or_default().chars().all(is_plain) {
        return None;
    }
    let new = value.map(|value| format!("--{name}={value}")).unwrap_or_default();
    Some([&text[..start], &new, &text[start + old.len()..]].concat())
}

/// The positions of the words of the last `ExecStart`, without the backslashes that continue it.
fn command_words(text: &str) -> Vec<Range<usize>> {
    let mut words = Vec::new();
    let mut is_in_command = false;
    let mut next_line = 0;
    for line in text.split_inclusive('\n') {
        let mut at = next_line;
        next_line += line.len();
        if line.split_once('=').is_some_and(|(key, _)| key.trim() == "ExecStart") {
            words.clear();
            is_in_command = true;
        }
        if !is_in_command || line.trim_start().starts_with(['#', ';']) {
            continue;
        }
        is_in_command = line.trim_end().ends_with('\\');
        for word in line.trim_end().trim_end_matches('\\').split([' ', '\t']) {
            words.extend((!word.is_empty()).then_some(at..at + word.len()));
            at += word.len() + 1;
        }
    }
    words
}
