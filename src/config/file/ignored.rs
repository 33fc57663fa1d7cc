//! Handles what etcd silently ignores in a file: unknown keys, all but the last of repeated keys,
//! and everything after the first YAML document.

use super::protections::{self, Intent};
use super::{Parser, join};
use crate::invisible;
use crate::schema::Setting;
use crate::settings::is_default;
use crate::yaml::{Content, Node};

/// An entry of the configuration file that etcd ignores, such as an unknown or repeated key.
pub(super) struct Ignored<'a> {
    pub(super) section: String,
    pub(super) key: &'a str,
    pub(super) line: usize,
    pub(super) node: &'a Node,
    /// The message that names the configuration key and says why it is ignored.
    pub(super) reason: String,
    pub(super) is_unknown: bool,
}

impl Parser<'_> {
    /// Reports a configuration key that etcd ignores, and applies any security settings in it. Must
    /// run after all other keys are parsed.
    pub(super) fn ignore(&mut self, entry: &Ignored<'_>) {
        let Ignored { section, key, line, node, reason, is_unknown } = entry;
        let mut applied = Vec::new();
        match self.protect(section, key, *line, node, &mut applied) {
            Err(error) => return self.report_error(*line, &format!("{reason} ({error})")),
            Ok(()) if applied.is_empty() => self.report_ignored(*line, reason),
            Ok(()) => {
                let applied = applied.join(" and ");
                self.report_ignored(
                    *line,
                    &format!(
                        "{reason} (because this setting affects security, it is still \
                        applied as {applied})"
                    ),
                );
            }
        }
        if *is_unknown {
            self.contents.unknown.extend(self.contents.ignored.last().cloned());
        }
    }

    /// Reports that the configuration file is ignored from line `first` on; it is an error if the
    /// ignored part enables a security setting.
    pub(super) fn ignore_rest(&mut self, text: &str, first: usize) {
        let reason = "only the first YAML document counts, and it ends before this line";
        let mut rest = (1..).zip(text.lines()).skip(first.saturating_sub(1));
        match rest.find(|(_, line)| protections::is_enabled_in(line)) {
            Some((line, _)) => {
                self.report_error(
                    first,
                    &format!(
                        "{reason}; line {line} enables security: move that setting into the first document"
                    ),
                );
            }
            None => self.report_ignored(first, reason),
        }
    }

    /// Applies the security settings that an ignored key stands for, and adds their paths to
    /// `applied`. Fails if the file lacks such a setting and it cannot be applied with certainty.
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
        let given = self.entries(setting, path, line, node);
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
                "the key may be a security setting, so the server refuses to start: correct the \
                 key to {path}"
            ));
        }
        self.contents
            .entries
            .extend(given.map_err(|error| format!("the key is read as {path}: {error}"))?);
        applied.push(path);
        Ok(())
    }

    /// Whether the configuration file gives the setting `name` a value other than its default.
    fn is_set(&self, name: &str) -> bool {
        let last = self.contents.entries.iter().rfind(|entry| entry.key == name);
        last.is_some_and(|entry| !is_default(entry))
    }
}
