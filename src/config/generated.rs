//! Generates the tables in `docs/reference/configuration.md` and the settings in `packaging/etcd.conf.yml`
//! from the declarations. The tests compare the files, or rewrite them if `ETCD_WRITE_DOCS` is set.

use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

use super::help::{gates, topics, wrap};
use super::schema::Setting;
use super::settings;
use super::value::Kind;

fn manual() -> String {
    let mut text = String::new();
    for (title, flags) in topics() {
        let _ = write!(text, "\n### {title}\n\n| flag | default | meaning |\n|---|---|---|\n");
        for flag in flags {
            let _ = writeln!(text, "| `--{}` | {} |", flag.name, cells(flag));
        }
    }
    text.push_str("\n### Feature gates\n\n`--feature-gates=Name=true,Other=false`\n\n");
    text.push_str("| gate | default | meaning |\n|---|---|---|\n");
    for gate in gates() {
        let _ = writeln!(text, "| `{}` | {} |", gate.name, cells(gate));
    }
    let [flags, gates] = [("--", false), ("", true)].map(|(dashes, is_gate)| {
        let listed =
            settings::all().filter(|one| one.no_effect.is_some() && one.is_gate() == is_gate);
        listed.map(|one| format!("`{dashes}{}`", one.name)).collect::<Vec<_>>().join(", ")
    });
    let intro = "\n### Without effect\n\nThese flags have no effect, and only cause a warning:";
    format!("{text}{intro} {flags}; and the feature gates {gates}.\n\n")
}

/// A setting's default and description, as two cells of a Markdown table row.
fn cells(setting: &Setting) -> String {
    let has_default = !setting.default.is_empty() && !setting.is_unset_distinct;
    let default = if has_default { format!("`{}`", setting.default) } else { String::new() };
    let mut text = format!("{default} | {}", setting.help.replace('|', "\\|"));
    if let Kind::Choice(choices) = setting.kind {
        let _ = write!(text, " One of `{}`.", choices.join("`, `"));
    }
    let path = setting.paths().next().filter(|path| *path != setting.name && !setting.is_gate());
    if let Some(path) = path {
        let _ = write!(text, " In the file: `{path}`.");
    }
    for alias in setting.aliases {
        let _ = write!(text, " Older name: `--{alias}`.");
    }
    text
}

fn sample() -> String {
    let mut text = String::new();
    for (title, flags) in topics() {
        let _ = writeln!(text, "\n{:-<100}", format!("# ---- {title} "));
        let keys = flags.into_iter().filter_map(|flag| Some((flag.paths().next()?, flag)));
        yaml_section(&mut text, "", keys.collect());
    }
    text
}

/// Writes `keys` as commented-out YAML. Paths with the same first segment share a section.
fn yaml_section(text: &mut String, indent: &str, mut keys: Vec<(&str, &Setting)>) {
    while let Some(&(path, setting)) = keys.first() {
        text.extend(indent.is_empty().then_some('\n'));
        let Some((section, _)) = path.split_once('.') else {
            text.push_str(&wrap(&format!("{indent}# "), setting.help));
            let _ = writeln!(text, "{indent}#{path}: {}", yaml_default(setting));
            keys.remove(0);
            continue;
        };
        let prefix = format!("{section}.");
        let inside =
            keys.iter().filter_map(|(path, one)| Some((path.strip_prefix(&prefix)?, *one)));
        let _ = writeln!(text, "{indent}{section}:");
        yaml_section(text, &format!("{indent}  "), inside.collect());
        keys.retain(|(path, _)| !path.starts_with(&prefix));
    }
}

fn yaml_default(setting: &Setting) -> String {
    let default = setting.default;
    let is_text = matches!(setting.kind, Kind::Text | Kind::Choice(_));
    // Unquoted, YAML 1.1 would read a default such as `1` or `off` as a number or a boolean.
    let is_ambiguous = is_text && (default.parse::<f64>().is_ok() || default == "off");
    match setting.kind {
        _ if setting.is_unset_distinct => "null".to_owned(),
        _ if default.contains('"') => format!("'{default}'"),
        Kind::List if default != "*" => format!("[{default}]"),
        _ if is_ambiguous || matches!(default, "" | "*") => format!("\"{default}\""),
        _ => default.to_owned(),
    }
}

/// Compares `generated` with the part of `file` between `start` and `end`, or to its end.
fn check_or_write(file: &str, start: &str, end: Option<&str>, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    let text = fs::read_to_string(&path).unwrap();
    let (head, rest) = text.split_once(start).unwrap();
    let tail = end.map_or("", |end| &rest[rest.find(end).unwrap()..]);
    let expected = format!("{head}{start}{generated}{tail}");
    if env::var_os("ETCD_WRITE_DOCS").is_some() {
        fs::write(&path, &expected).unwrap();
    } else {
        let update = "ETCD_WRITE_DOCS=1 cargo test -p etcd-config generated";
        assert!(text == expected, "{file} is out of date; run {update}");
    }
}

#[test]
fn the_manual_lists_every_setting() {
    let end = Some("<!-- /settings -->");
    check_or_write("docs/reference/configuration.md", "<!-- settings -->\n", end, &manual());
}

#[test]
fn the_sample_file_lists_every_setting() {
    check_or_write("packaging/etcd.conf.yml", "the check refuses it.\n", None, &sample());
}

#[test]
fn the_chart_knows_every_variable() {
    let mut variables: Vec<_> =
        settings::all().flat_map(Setting::flags).map(settings::variable).collect();
    variables.sort();
    let text = variables.join("\n") + "\n";
    check_or_write("packaging/helm/etcd/settings.txt", "from the daemon's.\n", None, &text);
}
