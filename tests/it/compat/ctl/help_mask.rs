//! Reduces help texts to their layout, the names of commands and flags, and the flags' types and
//! defaults. Descriptions and examples are our own.

use etcd::types::version::Level;

use super::mask::mask_field;

/// (command, entry of its help). An empty command stands for all of them.
type Entries = &'static [(&'static str, &'static str)];

/// Our own commands and flags.
const OURS: Entries = &[
    ("", "--emulated-version"),
    ("auth", "apply"),
    ("auth", "init"),
    ("check perf", "--duration"),
    ("defrag", "--encryption-key"),
    ("endpoint", "encryption"),
    ("etcdctl", "endpoint encryption"),
    ("etcdctl", "archive"),
    ("etcdctl", "auth apply"),
    ("etcdctl", "auth init"),
    ("etcdctl", "doctor"),
    ("etcdctl", "du"),
    ("etcdctl", "follow"),
    ("etcdctl", "freeze"),
    ("etcdctl", "limit"),
    ("etcdctl", "ls"),
    ("etcdctl", "member replace"),
    ("etcdctl", "snapshot backup"),
    ("etcdctl", "top"),
    ("etcdctl", "undo"),
    ("member", "replace"),
    ("snapshot", "backup"),
    ("snapshot restore", "--encryption-key"),
    ("snapshot restore", "--encryption-old-keys"),
    ("snapshot restore", "--identity"),
    ("snapshot save", "--encrypt-to"),
    ("snapshot status", "--encryption-key"),
    ("snapshot status", "--encryption-old-keys"),
    ("snapshot status", "--identity"),
];

/// Added by etcd 3.6 and 3.7. We offer them at level 3.5 too.
const ADDED_AFTER_3_5: Entries = &[
    ("", "--auth-jwt-token"),
    ("", "--max-recv-bytes"),
    ("", "--max-request-bytes"),
    ("etcdctl", "downgrade cancel"),
    ("etcdctl", "downgrade enable"),
    ("etcdctl", "downgrade validate"),
    ("etcdctl", "options"),
    ("get", "--max-create-rev"),
    ("get", "--max-mod-rev"),
    ("get", "--min-create-rev"),
    ("get", "--min-mod-rev"),
    ("get", "--stream"),
    ("make-mirror", "--max-txn-ops"),
    ("make-mirror", "--rev"),
    ("member list", "--consistency"),
];

/// Moved to `etcdutl` by etcd 3.6. We keep them at level 3.7, so that no script breaks.
const DROPPED_AFTER_3_5: Entries =
    &[("defrag", "--data-dir"), ("snapshot", "restore"), ("snapshot", "status")];

/// Whether a line of our help for `command` lists something that etcd's lacks at this level.
fn is_extra(level: Level, command: &str, line: &str) -> bool {
    let of_level = if level == Level::V3_5 { ADDED_AFTER_3_5 } else { DROPPED_AFTER_3_5 };
    OURS.iter().chain(of_level).any(|(owner, entry)| {
        let rest = line.trim_start().strip_prefix(entry);
        ["", command].contains(owner)
            && rest.is_some_and(|rest| rest.starts_with([' ', '\t', '=', '[']))
    })
}

/// Text that is not help is returned unchanged.
pub(super) fn without_descriptions(text: &str) -> String {
    if text.starts_with("NAME:\n") {
        layout_3_5(text)
    } else if let Some((before, usage)) = text.split_once("Usage:\n  etcdctl ") {
        // An error comes before the usage, and is compared; so does the description, which is not.
        let is_error = before.starts_with("Error: ") || before.starts_with("Unknown help topic");
        let command: Vec<&str> = usage
            .split([' ', '\n'])
            .take_while(|word| word.starts_with(char::is_alphabetic))
            .collect();
        let command = if command.is_empty() { "etcdctl".to_owned() } else { command.join(" ") };
        let (usage_line, rest) = usage.split_once('\n').unwrap();
        format!(
            "{}Usage: {usage_line}\n{}",
            if is_error { before } else { "" },
            layout_3_7(&command, rest)
        )
    } else if text.starts_with("The following options") {
        layout_3_7("options", text)
    } else {
        text.to_owned()
    }
}

fn layout_3_7(command: &str, text: &str) -> String {
    let text = match text.split_once("\nExamples:\n") {
        Some((before, after)) => format!("{before}\n{}", after.split_once("\n\n").unwrap().1),
        None => text.to_owned(),
    };
    let without_description = |line: &str| {
        let Some(entry) = line.strip_prefix("  ").map(str::trim_start) else {
            return format!("{line}\n");
        };
        let name = entry.split(if entry.starts_with('-') { "  " } else { " " }).next().unwrap();
        let default = entry.rfind(" (default ").map_or("", |start| &entry[start..]);
        format!("{}{name}{default}\n", &line[..line.len() - entry.len()])
    };
    text.lines()
        .filter(|line| !is_extra(Level::V3_7, command, line))
        .map(without_description)
        .collect()
}

fn layout_3_5(text: &str) -> String {
    // A section ends where the next heading begins.
    let without = |text: String, title: &str| match text.split_once(title) {
        Some((before, after)) => {
            let ends = ["EXAMPLE:\n", "API VERSION:\n", "OPTIONS:\n"].map(|end| after.find(end));
            let end = ends.into_iter().flatten().min().unwrap_or(after.len());
            format!("{before}{}", &after[end..])
        }
        None => text,
    };
    let text = without(without(text.to_owned(), "DESCRIPTION:\n"), "EXAMPLE:\n");
    let name_only = |line: &str| {
        let indented = line.starts_with(' ') || line.starts_with('\t');
        let end = line.trim_start().find(['\t']).or_else(|| line.trim_start().find(" - "));
        let start = line.len() - line.trim_start().len();
        let end = end.filter(|_| indented).map_or(line.len(), |end| start + end);
        format!("{}\n", &line[..end])
    };
    let command = text.strip_prefix("NAME:\n\t").and_then(|rest| rest.split_once(" - ")).unwrap().0;
    let older = |line: &&str| !is_extra(Level::V3_5, command, line);
    let named: String = text.lines().filter(older).map(name_only).collect();
    mask_field(&named, "VERSION:\n\t", &['\n'])
}
