//! Environment variables: `ETCD_` followed by the name of a flag.

use super::command_variables::is_in_arguments;
use super::environment_file::{COMMENT, has_comment};
use super::file::protections::{implied_by, intent};
use super::load::{Launch, Provenance};
use super::schema::Setting;
use super::settings::process::General;
use super::stack::{Entry, Origin};
use super::value::Kind;
use super::{bitnami, invisible, settings};
use etcd_base::args::suggest::nearest;

#[derive(Debug, Default)]
pub(super) struct Environment {
    /// The settings from `ETCD_*` variables, sorted by the name of the variable.
    pub(super) entries: Vec<Entry>,
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Those of the warnings that name a variable which does not exist.
    pub(super) unknown: Vec<String>,
}

/// Parses the variables that begin with `ETCD_`; an empty one counts as unset.
pub(super) fn parse(launch: &Launch) -> Environment {
    let sources = &launch.sources;
    let mut parsed = Environment::default();
    let mut variables = launch.variables.clone();
    variables.retain(|(name, _)| name.starts_with("ETCD_"));
    variables.sort();
    for (name, text) in variables {
        match settings::by_variable(&name) {
            Some((setting, _)) if setting.name == General::VERSION.name => {
                parsed.warnings.push(format!("cannot set special environment variable {name}"));
            }
            _ if text.is_empty() => {}
            Some((setting, flag)) => {
                let source = sources.get(&name).map(|source| format!("{name} in {source}"));
                // For a variable from a unit's file, the reader of that file says so.
                if source.is_none() && setting.kind != Kind::Secret && has_comment(&text) {
                    parsed.warnings.push(format!("{name} {COMMENT}"));
                }
                parsed.warnings.extend(setting.kind.octal_warning(&name, &text));
                let origin = Origin::variable(source.as_ref().unwrap_or(&name));
                match settings::parse(setting, flag, &text, &origin) {
                    Ok(entries) => parsed.entries.extend(entries),
                    Err(reason) => {
                        parsed.errors.push(format!("invalid value {text:?} for {name}: {reason}"));
                    }
                }
            }
            None if bitnami::is_known(&name) || is_for_command(launch, &name, &text) => {}
            None => {
                parsed.unknown.push(unknown(&name));
                parsed.warnings.extend(parsed.unknown.last().cloned());
            }
        }
    }
    parsed
}

impl Environment {
    /// etcd's log line for each variable that is used.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let flags = self.entries.iter().filter(|entry| settings::by_flag(entry.key).is_some());
        flags.map(|entry| {
            let variable = settings::variable(&entry.spelling);
            let value = settings::display(entry);
            format!("recognized and used environment {variable}={value}")
        })
    }
}

/// Whether a variable that is no setting goes into the command line, or may do so.
fn is_for_command(launch: &Launch, name: &str, value: &str) -> bool {
    // The value of a misspelt setting, such as `true`, can be among the arguments by chance.
    let may_be_misspelt = meant(name).is_some() && !value.trim_start().starts_with('-');
    launch.command_variables.may_use(name)
        || (!may_be_misspelt && is_in_arguments(value, &launch.args))
}

/// The flag that an unknown variable resembles.
fn meant(name: &str) -> Option<&'static str> {
    let flag = name.strip_prefix("ETCD_")?.to_ascii_lowercase().replace('_', "-");
    let known = settings::all().filter(|setting| setting.kind != Kind::Removed);
    nearest(&flag, known.flat_map(Setting::flags))
}

/// Each unknown variable that resembles a security setting which is not set, and its right name.
pub fn misspelt_protections<'a>(
    launch: &'a Launch,
    provenance: &[Provenance],
) -> Vec<(&'a str, String)> {
    let is_set = |name| provenance.iter().any(|it| it.name == name && it.origin != "default");
    let enabling =
        launch.variables.iter().filter(|(_, value)| !matches!(value.as_str(), "" | "false"));
    let unknown = enabling.filter(|(name, value)| {
        settings::by_variable(name).is_none() && !is_for_command(launch, name, value)
    });
    let misspelt = unknown.filter_map(|(name, _)| {
        let flag = meant(name)?;
        let setting = intent("", flag)?.setting.name;
        let is_missing = !is_set(setting) && !implied_by(setting).is_some_and(is_set);
        is_missing.then(|| (name.as_str(), settings::variable(flag)))
    });
    misspelt.collect()
}

/// The warning about an unknown variable. It omits the value, which may be a secret.
fn unknown(name: &str) -> String {
    let hint = meant(name).map(|known| format!("; did you mean {}?", settings::variable(known)));
    format!(
        "unrecognized environment variable {name}{}{}",
        invisible::hint(name),
        hint.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(pairs: &[(&str, &str)]) -> Environment {
        let variables = pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        parse(&Launch::new(&[], variables))
    }

    #[test]
    fn variables_set_what_their_flags_set() {
        let found =
            run(&[("ETCD_NAME", "x"), ("ETCD_WAL_DIR", ""), ("HOME", "/"), ("ETCDCTL_API", "3")]);
        assert_eq!(found.entries.len(), 1);
        assert_eq!(found.entries[0].key, "name");
        assert_eq!(found.entries[0].origin, Origin::variable("ETCD_NAME"));
        assert!(found.warnings.is_empty() && found.errors.is_empty());
        assert_eq!(run(&[("ETCD_CONFIG_FILE", "/f")]).entries[0].value.as_str(), Some("/f"));
    }

    #[test]
    fn invalid_values_get_the_error_texts_of_etcd() {
        for (name, text, message) in [
            (
                "ETCD_SNAPSHOT_COUNT",
                "x",
                "invalid value \"x\" for ETCD_SNAPSHOT_COUNT: parse error",
            ),
            (
                "ETCD_FORCE_NEW_CLUSTER",
                "maybe",
                "invalid value \"maybe\" for ETCD_FORCE_NEW_CLUSTER: parse error",
            ),
            (
                "ETCD_INITIAL_CLUSTER_STATE",
                "foo",
                "invalid value \"foo\" for ETCD_INITIAL_CLUSTER_STATE: invalid value (must be one of: \
                 new, existing)",
            ),
        ] {
            assert_eq!(run(&[(name, text)]).errors, [message]);
        }
    }

    #[test]
    fn unknown_variables_get_one_warning_without_their_value() {
        for (name, message) in [
            ("ETCD_BOGUS", "unrecognized environment variable ETCD_BOGUS"),
            ("ETCD_NMAE", "unrecognized environment variable ETCD_NMAE; did you mean ETCD_NAME?"),
            ("ETCD_VERSION", "cannot set special environment variable ETCD_VERSION"),
        ] {
            assert_eq!(run(&[(name, "secret")]).warnings, [message]);
        }
    }
}
