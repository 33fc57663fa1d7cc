//! Shows what a recovery will use and give up.

use serde_json::json;

use super::Recovery;
use super::sources::Date;
use crate::cert::context::{short_duration, timestamp};
use crate::report::Report;
use etcd_base::types::clock::unix_time;
use etcd_command::go_flags::Output;
use etcd_lifecycle::{ListedMember, Objection, Position, RecoveryFacts, RecoveryPlan};

const STANDBY_WARNING: &str = "This machine is a standby (a non-voting copy for disaster \
    recovery). Production stops if you continue: every member of the primary site shuts down as \
    soon as it contacts the recovered standby. Never rehearse on a standby; see \
    operate/standby.md in the manual.";

pub(super) fn show(
    recovery: &Recovery,
    facts: &RecoveryFacts,
    plan: &RecoveryPlan,
    report: &mut Report,
) {
    let source = recovery.request.source.describe();
    let position = facts.backup.or(facts.own_position());
    let date = recovery.date();
    let name = &facts.start.flags.name;
    let mut lines = Vec::new();
    if plan.is_done {
        let at = reach(facts.own_position());
        lines.push(format!(
            "{name} is already the only member of its cluster, {at}, and keeps its data."
        ));
    } else {
        lines.push(format!("Source:   {source}, {}", reach(position)));
        if let Some((keys, is_auth_enabled)) = recovery.summary() {
            let state = if is_auth_enabled { "on" } else { "off" };
            lines.push(format!("Keys:     {keys}; authentication is {state}"));
        }
        lines.push(format!("Age:      {}", age(date)));
        let revision = plan.highest.revision.saturating_add(recovery.request.bump);
        lines.push(format!(
            "Result:   {name} becomes the only member, starting at revision {revision} or later"
        ));
        let member = &recovery.config.member;
        let urls: Vec<_> =
            member.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
        lines.push(format!(
            "Member:   at {}, with its data in {}",
            urls.join(","),
            member.data_dir.display()
        ));
        let mut further = recovery.trust.plan(&recovery.machine).changes;
        further.extend(recovery.new_address.iter().map(|new| {
            format!("put the address {} into the member's settings and certificates", new.host)
        }));
        lines.extend(further.first().map(|_| "The recovery will also:".to_owned()));
        lines.extend(further.iter().map(|change| format!("  - {change}")));
        lines.push("The recovery discards:".to_owned());
        lines.extend(losses(recovery, facts, plan).iter().map(|loss| format!("  - {loss}")));
        lines.push(reservation(facts, plan).to_owned());
        if recovery.config.cluster.standby {
            lines.push(STANDBY_WARNING.to_owned());
        }
    }
    // The report is printed only at the end, and JSON has standard output to itself.
    if recovery.request.output == Output::Json {
        eprintln!("{}", lines.join("\n"));
    } else {
        println!("{}\n", lines.join("\n"));
    }
    let time = date.map(|(Date::Exact(time) | Date::Contact(time) | Date::Written(time))| time);
    let revision = position.map(|position| position.revision);
    report.set("source", json!({"name": source, "revision": revision, "time": time}));
    if let Some(restoration) = recovery.trust.restoration() {
        report.set("trust", restoration.json());
    }
    report.set("removed", plan.removed.iter().map(ListedMember::label).collect());
}

/// The preview as the guard's list of changes, for JSON output.
pub(super) fn changes(
    recovery: &Recovery,
    facts: &RecoveryFacts,
    plan: &RecoveryPlan,
) -> Vec<String> {
    if plan.is_done {
        return Vec::new();
    }
    let name = &facts.start.flags.name;
    let mut changes = vec![format!(
        "make {name} the only member, using the data from {}",
        recovery.request.source.describe()
    )];
    changes.extend(recovery.trust.plan(&recovery.machine).changes);
    changes.extend(losses(recovery, facts, plan).iter().map(|loss| format!("give up {loss}")));
    if recovery.config.cluster.standby {
        changes.push(
            "stop the primary site (each member there shuts down as soon as it contacts \
            this recovered member)"
                .to_owned(),
        );
    }
    changes
}

/// What the survey cannot show.
fn reservation(facts: &RecoveryFacts, plan: &RecoveryPlan) -> &'static str {
    if plan.removed.is_empty()
        && facts.start.member_file.iter().flatten().all(|file| file.others == 0)
    {
        "This machine knows of no other members. If the old cluster still runs elsewhere, it \
         keeps running independently of the recovered cluster."
    } else {
        "An unreachable member may still be running. When such a member contacts this machine, \
         the member stops, and its newer writes are discarded."
    }
}

fn reach(position: Option<Position>) -> String {
    position
        .map_or("at an unknown revision".to_owned(), |it| format!("at revision {}", it.revision))
}

fn age(date: Option<Date>) -> String {
    let since = |time| short_duration(unix_time().as_secs().cast_signed() - time);
    match date {
        Some(Date::Exact(time)) => format!("{}; the data is from {}", since(time), timestamp(time)),
        Some(Date::Contact(time)) => {
            format!(
                "{}; the data was last known to be up to date at {}",
                since(time),
                timestamp(time)
            )
        }
        Some(Date::Written(time)) => {
            format!(
                "{} or more; estimated from the file's modification time, {} (the data may be \
                 older if the file was copied)",
                since(time),
                timestamp(time)
            )
        }
        None => "not known".to_owned(),
    }
}

fn losses(recovery: &Recovery, facts: &RecoveryFacts, plan: &RecoveryPlan) -> Vec<String> {
    let source = facts.backup.or(facts.own_position());
    let mut losses = vec![match source.filter(|it| it.revision < plan.highest.revision) {
        Some(source) => format!(
            "the writes of revisions {} to {}, and any later writes",
            source.revision + 1,
            plan.highest.revision
        ),
        None if facts.others().next().is_none() => {
            "any later writes; such writes may exist, because no other member with data was \
             reachable"
                .to_owned()
        }
        None => "any later writes; no reachable member reports a newer revision".to_owned(),
    }];
    losses.push(
        "the earlier revisions of all keys; watchers get a compaction error and resynchronize"
            .to_owned(),
    );
    if let Some(error) = &recovery.read_error {
        losses.push(format!(
            "this machine's current data, which could not be read and will be moved to a directory \
             named set-aside: {error}"
        ));
    } else if facts.backup.is_some() && facts.start.contents.data().is_some() {
        losses.push(format!(
            "this machine's current data, {}; the files will be moved to a directory named \
             set-aside",
            reach(facts.own_position())
        ));
    }
    for member in &plan.removed {
        let refuses = |url: &String| plan.objections.contains(&Objection::Refuses(url.clone()));
        let state = match facts.others().find(|it| it.member == member.id) {
            Some(standing) => format!("runs {}", reach(standing.position)),
            None if member.peer_urls.iter().any(refuses) => "runs, but cannot be asked".to_owned(),
            None => "does not respond".to_owned(),
        };
        losses.push(format!(
            "the member {} ({}), which {state}",
            member.label(),
            member.peer_urls.join(",")
        ));
    }
    losses
}
