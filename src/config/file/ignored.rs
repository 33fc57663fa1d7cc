//! What etcd ignores in a file: unknown keys, all but the last of equal keys, and all behind the first document.

use super::protections::{self, Intent};
use super::{Walk, join};
use crate::config::invisible;
use crate::config::layers::Given;
use crate::config::table::Setting;
use crate::config::value;
use crate::config::yaml::{Content, Node};

/// An entry that etcd ignores.
pub(super) struct Ignored<'a> {
    pub(super) section: String,
    pub(super) key: &'a str,
    pub(super) line: usize,
    pub(super) node: &'a Node,
    /// Why, as a sentence that names it.
    pub(super) why: String,
}

impl Walk<'_> {
    /// Reports `entry` and honours the protections in it. Call it when all other keys are read.
    pub(super) fn ignore(&mut self, entry: &Ignored<'_>) {
        let Ignored { section, key, line, node, why } = entry;
        let mut applied = Vec::new();
        match self.protect(section, key, *line, node, &mut applied) {
            Err(reason) => self.fault(*line, &format!("{why} ({reason})")),
            Ok(()) if applied.is_empty() => self.mistake(*line, why),
            Ok(()) => {
                let applied = applied.join(" and ");
                self.mistake(
                    *line,
                    &format!("{why} (it asks for security, so it counts as {applied})"),
                );
            }
        }
    }

    /// Reports that the text is not read from `first` on.
    pub(super) fn ignore_rest(&mut self, text: &str, first: usize) {
        let why = "only the first YAML document counts, and it ends before this line";
        let mut rest = (1..).zip(text.lines()).skip(first.saturating_sub(1));
        match rest.find(|(_, line)| protections::is_asked_in(line)) {
            Some((line, _)) => {
                self.fault(first, &format!("{why}; line {line} asks for security: move it there"));
            }
            None => self.mistake(first, why),
        }
    }

    /// Applies what the entry asks for, and adds the keys that it stands for to `applied`.
    ///
    /// # Errors
    /// Why no server may start: the entry asks for a protection that the file lacks, and that cannot be applied.
    fn protect(
        &mut self,
        section: &str,
        key: &str,
        line: usize,
        node: &Node,
        applied: &mut Vec<&'static str>,
    ) -> Result<(), String> {
        if let Content::Map(entries) = &node.content {
            let section = join(section, key);
            return entries.iter().try_for_each(|(key, line, node)| {
                self.protect(&section, key, *line, node, applied)
            });
        }
        let Some(intent) = protections::intent(section, key) else { return Ok(()) };
        let Intent { setting, alternative, is_certain } = intent;
        let path = setting.paths().next().unwrap_or(setting.name);
        let given = self.given(setting, path, line, node);
        if given.as_ref().is_ok_and(|given| given.iter().all(is_default)) {
            return Ok(());
        }
        let is_on = |setting: &Setting| {
            let implied = protections::implied_by(setting.name).filter(|_| !is_certain);
            self.is_set(setting.name) || implied.is_some_and(|name| self.is_set(name))
        };
        if invisible::find(key).is_none() && (is_on(setting) || alternative.is_some_and(is_on)) {
            return Ok(());
        }
        if !is_certain {
            return Err(format!(
                "no server starts without the security it may ask for: write {path}"
            ));
        }
        self.contents
            .given
            .extend(given.map_err(|reason| format!("it stands for {path}: {reason}"))?);
        applied.push(path);
        Ok(())
    }

    /// Whether the file gives the setting another value than its default.
    fn is_set(&self, name: &str) -> bool {
        let given = self.contents.given.iter().rfind(|given| given.setting.name == name);
        given.is_some_and(|given| !is_default(given))
    }
}

fn is_default(given: &Given) -> bool {
    value::parse(given.setting.kind, given.setting.default).as_ref() == Ok(&given.value)
}
