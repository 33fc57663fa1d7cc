//! The preview and the result of `undo`. Values are never shown: they may be secrets.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::advice::Advice;
use crate::undo::older::{ListEnd, Older, OlderDeletion};
use crate::undo::{Action, Applied, Change, Chosen, Origin, Plan, Reason};
use etcd_archive::moment;
use etcd_base::types::go_formats::quote;

/// Keys in each list on a terminal.
const MAX_LISTED: usize = 20;

#[derive(Clone, Copy)]
pub(super) enum Style {
    Text { is_cut: bool },
    Json,
}

pub(super) struct Preview<'a> {
    pub(super) prefix: &'a [u8],
    pub(super) plan: &'a Plan,
    pub(super) older: &'a Older,
    pub(super) advice: &'a Advice<'a>,
}

/// Keys to which the same happens.
struct List<'a> {
    /// Its field in JSON.
    name: &'static str,
    /// Its heading is the verb, the number of keys, and the remark.
    verb: &'static str,
    remark: &'static str,
    keys: Vec<&'a Bytes>,
}

impl Style {
    pub(super) fn preview(self, preview: &Preview<'_>) -> String {
        let Preview { prefix, plan, older, advice } = preview;
        let lists = changes(&plan.changes).into_iter().chain(left(&plan.left));
        let Self::Text { is_cut } = self else {
            let mut object = fields(lists);
            let source = if matches!(plan.origin, Origin::Archive) { "archive" } else { "cluster" };
            object.insert("source".into(), source.into());
            object.insert("revision".into(), plan.revision.into());
            if let Some(chosen) = &plan.deletion {
                object.extend(deletion_fields(chosen, older, advice));
            }
            if let Some(point) = &plan.point {
                object.insert("timeline".into(), point.timeline.to_string().into());
                object.insert("time".into(), moment::display(point.time).into());
            }
            return format!("{}\n", json!({ "plan": object }));
        };
        let end = match (plan.changes.is_empty(), plan.left.is_empty()) {
            (true, true) => "Nothing to change.\n",
            (true, false) => "Nothing else to change.\n",
            (false, _) => "",
        };
        let skipped = plan.deletion.as_ref().map(skipped).unwrap_or_default();
        let older = older_text(older, advice);
        format!("{}\n{skipped}{}{end}{older}", title(prefix, plan), text(lists, is_cut))
    }

    pub(super) fn applied(self, applied: &Applied) -> String {
        let lists = left(&applied.left).into_iter();
        match self {
            Self::Json => {
                let mut object = fields(lists);
                object.insert("changed".into(), applied.changed.into());
                format!("{}\n", json!({ "result": object }))
            }
            Self::Text { .. } if applied.changed == 0 && applied.left.is_empty() => String::new(),
            Self::Text { .. } if applied.left.is_empty() => {
                format!("Changed {}.\n", keys(applied.changed))
            }
            Self::Text { is_cut } => {
                let changed = keys(applied.changed);
                let lists = text(lists, is_cut);
                format!("Changed {changed}. Differences from the preview:\n{lists}")
            }
        }
    }
}

/// "1 key", "2 keys".
pub(super) fn keys(count: usize) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}

fn title(prefix: &[u8], plan: &Plan) -> String {
    let scope = match prefix {
        [] => "all keys".to_owned(),
        prefix => format!("the prefix {}", quote(prefix)),
    };
    let source = match (plan.origin, &plan.point) {
        (Origin::Archive, Some(point)) => format!("timeline {} of the archive", point.timeline),
        _ => "the cluster's history".to_owned(),
    };
    match plan.deletion {
        Some(Chosen { revision, is_named: false, .. }) => {
            format!("Undo of revision {revision}, the newest deletion for {scope}")
        }
        Some(Chosen { revision, .. }) => {
            format!("Undo of revision {revision} for {scope}, from {source}")
        }
        None => {
            let time = plan.point.as_ref().map(|at| format!(" ({})", moment::display(at.time)));
            let time = time.unwrap_or_default();
            format!("Undo back to revision {}{time} for {scope}, from {source}", plan.revision)
        }
    }
}

/// The lines about the newer deletions that the undo passes over.
fn skipped(chosen: &Chosen) -> String {
    let expiries = match chosen.expiries {
        0 => String::new(),
        count => format!(
            "Skipped {count} newer deletion{} of keys whose lease has ended (see \
             --restore-expired).\n",
            if count == 1 { "" } else { "s" }
        ),
    };
    let Some(later) = chosen.undone_by else { return expiries };
    format!(
        "{expiries}The deletions of revision {later} were skipped, because they look like the \
         result of an earlier `etcdctl undo`. To undo those deletions instead, pass \
         --deletion={later}.\n"
    )
}

fn older_text(older: &Older, advice: &Advice<'_>) -> String {
    let entry = |deletion: &OlderDeletion| {
        let others = match deletion.key_count - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let key = quote(&deletion.first_key);
        let command = advice.for_deletion(deletion);
        format!("  Revision {} deleted {key}{others}:\n    {command}\n", deletion.revision)
    };
    let heading = if older.deletions.is_empty() { "" } else { "Older deletions:\n" };
    let entries: String = older.deletions.iter().map(entry).collect();
    let end = match older.end {
        ListEnd::Complete => String::new(),
        ListEnd::Full => "  To list more, add --dry-run to the oldest --deletion.\n".to_owned(),
        ListEnd::Unsearched(revision) => {
            format!("To also list the deletions up to revision {revision}, pass --dry-run.\n")
        }
    };
    format!("{heading}{entries}{end}")
}

fn deletion_fields(chosen: &Chosen, older: &Older, advice: &Advice<'_>) -> Map<String, Value> {
    let entry = |deletion: &OlderDeletion| {
        json!({
            "revision": deletion.revision,
            "first_key": STANDARD.encode(&deletion.first_key),
            "key_count": deletion.key_count,
            "command": advice.for_deletion(deletion),
        })
    };
    let mut object = Map::new();
    object.insert("deletion".into(), chosen.revision.into());
    object.insert("skipped_expiries".into(), chosen.expiries.into());
    object.extend(chosen.undone_by.map(|revision| ("undone_by".into(), revision.into())));
    object.insert("older_deletions".into(), older.deletions.iter().map(entry).collect());
    object.insert("may_have_more".into(), (older.end != ListEnd::Complete).into());
    object
}

fn changes(changes: &[Change]) -> [List<'_>; 5] {
    let list = |name, verb, remark, has: fn(&Change) -> bool| {
        let keys = changes.iter().filter(|one| has(one)).map(|one| &one.key).collect();
        List { name, verb, remark, keys }
    };
    [
        list("recreate", "Recreate", "", |one| one.action() == Action::Recreate),
        list("revert", "Revert", "", |one| one.action() == Action::Revert),
        list("delete", "Delete", "", |one| one.action() == Action::Delete),
        list("forced", "Of these, overwrite", " in conflict", |one| one.is_conflict),
        list(
            "without_lease",
            "Of these, write",
            " without the lease, which no longer exists",
            |one| one.is_expired,
        ),
    ]
}

fn left(left: &[(Bytes, Reason)]) -> [List<'_>; 3] {
    let list = |name, remark, reason| {
        let keys = left.iter().filter(|one| one.1 == reason).map(|one| &one.0).collect();
        List { name, verb: "Leave", remark, keys }
    };
    [
        list(
            "conflicts",
            " in conflict: either modified later or attached to an active lease (see --force)",
            Reason::Conflict,
        ),
        list("expired", " whose lease has ended (see --restore-expired)", Reason::Expired),
        list("too_large", " too large for one request", Reason::TooLarge),
    ]
}

fn text<'a>(lists: impl Iterator<Item = List<'a>>, is_cut: bool) -> String {
    let mut text = String::new();
    for list in lists.filter(|list| !list.keys.is_empty()) {
        let count = list.keys.len();
        let shown = if is_cut { count.min(MAX_LISTED) } else { count };
        text += &format!("{} {}{}:\n", list.verb, keys(count), list.remark);
        text.extend(list.keys.iter().take(shown).map(|key| format!("  {}\n", quote(key))));
        if shown < count {
            text += &format!("  and {} more; `--dry-run | less` lists all\n", count - shown);
        }
    }
    text
}

/// Keys are in base64, as in all JSON output.
fn fields<'a>(lists: impl Iterator<Item = List<'a>>) -> Map<String, Value> {
    let field = |list: List<'_>| {
        (list.name.to_owned(), list.keys.iter().map(|key| STANDARD.encode(key)).collect())
    };
    lists.map(field).collect()
}
