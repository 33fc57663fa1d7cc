//! The text of `etcd --help`, generated from the declarations.

use std::fmt::Write as _;

use super::schema::Setting;
use super::settings;
use super::value::Kind;

const HEAD: &str = "
A distributed, reliable key-value store.

Each flag can be given as -flag or --flag, with its value joined by = or as the next argument;
a boolean flag takes a value only after =. The same setting can come from a variable (--data-dir is
ETCD_DATA_DIR) and from the configuration file (data-dir: /var/lib/etcd). Flags override variables,
variables override the file, and the file overrides the defaults shown here.
";

const WIDTH: usize = 100;

/// The description of all flags and feature gates.
pub fn help() -> String {
    let mut out = String::from(HEAD);
    for (title, flags) in topics() {
        let _ = writeln!(out, "\n{title}:");
        for flag in flags {
            let value = match flag.kind {
                Kind::Bool if flag.default == "false" || flag.is_unset_distinct => String::new(),
                Kind::Bool => format!("={}", flag.default),
                _ => format!(" '{}'", flag.default),
            };
            let _ = write!(out, "  --{}{value}\n{}", flag.name, describe(flag));
        }
    }
    out.push_str("\nFeature gates, for --feature-gates:\n");
    for gate in gates() {
        let _ = write!(out, "  {} (default {})\n{}", gate.name, gate.default, describe(gate));
    }
    out.push_str("\nThese flags have no effect, and are accepted with a warning:\n");
    for setting in settings::all().filter(|setting| setting.no_effect.is_some()) {
        let prefix = if setting.is_gate() { "feature gate " } else { "--" };
        let _ = writeln!(out, "  {prefix}{}", setting.name);
    }
    out
}

fn describe(setting: &Setting) -> String {
    let aliases = setting.aliases.iter().map(|alias| format!("    Older name: --{alias}\n"));
    wrap("    ", setting.help) + &aliases.collect::<String>()
}

/// The flags that have an effect, under their headings.
pub(super) fn topics() -> Vec<(&'static str, Vec<&'static Setting>)> {
    let flags: Vec<&Setting> = settings::all().filter(|flag| flag.is_documented_flag()).collect();
    let topics = flags.chunk_by(|one, next| one.topic == next.topic);
    topics.map(|flags| (flags[0].topic.title(), flags.to_vec())).collect()
}

/// The feature gates that have an effect.
pub(super) fn gates() -> impl Iterator<Item = &'static Setting> {
    settings::all().filter(|gate| gate.no_effect.is_none() && gate.is_gate())
}

/// Breaks `text` into lines that begin with `prefix`.
pub(super) fn wrap(prefix: &str, text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < WIDTH => line.extend([" ", word]),
            _ => lines.push(format!("{prefix}{word}")),
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_in_the_help_unless_it_is_hidden() {
        let text = help();
        for Setting { name, is_hidden, .. } in settings::all() {
            let is_listed = [" ", "--"].iter().any(|lead| text.contains(&format!("{lead}{name}")));
            assert_eq!(is_listed, !is_hidden, "{name}");
        }
        assert!(text.lines().all(|line| line.chars().count() <= 125), "lines for a terminal");
    }
}
