//! `archive list`: shows what can be restored.

use std::path::Path;

use serde_json::{Value, json};

use super::flags::{ARCHIVE, failed, store};
use crate::commands::command;
use crate::global_flags::{WRITE_OUT, level};
use crate::session::settings::Settings;
use crate::session::{Environment, block_on};
use etcd_archive::catalog::{Catalog, Position, Timeline};
use etcd_archive::moment::{display, display_length};
use etcd_archive::names::{Heartbeat, Time};
use etcd_archive::settings;
use etcd_base::args::{Parsed, flags};
use etcd_base::types::byte_size::byte_size as size;
use etcd_base::types::shell::shell_word;
use etcd_base::types::version::Level;
use etcd_command::failure::Failure;
use etcd_command::format::{Format, table};
use etcd_command::output::show;
use etcd_command::{Arguments, Command};

flags! { FLAGS + [ARCHIVE]; }

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| block_on(list(parsed, environment))),
    description: "Prints the ranges of revisions and times that can be restored, the gaps \
                  between them, and\n\
                  the agent that wrote last. The command reads only object names and settings, \
                  and needs no\n\
                  key; `archive verify` checks the contents.",
    example: "archive list --archive s3://backups/etcd -w table",
    ..command("archive list", "[flags]", "Lists the revisions and times that can be restored")
};

async fn list(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    Settings::resolve(&mut parsed.values, environment, Path::new("/"))?;
    let values = &parsed.values;
    let render: fn(&Listed, Level) -> String = match Format::parse(values.text(&WRITE_OUT))? {
        Format::Simple => |listed, _| simple(&listed.catalog) + &summary(listed),
        Format::Table => |listed, level| table(&listed.catalog, level) + &summary(listed),
        Format::Json => |listed, _| format!("{}\n", json(listed)),
        Format::Fields | Format::Protobuf => {
            return Err(Failure::unsupported(values.text(&WRITE_OUT)));
        }
    };
    let store = store(values)?;
    let catalog = Catalog::read(&store).await.map_err(failed)?;
    catalog.damage.iter().for_each(|damage| eprintln!("warning: {damage}"));
    let settings = settings::Settings::read(&store).await;
    let settings = settings.inspect_err(|error| eprintln!("warning: {error}")).ok();
    let location = store.location().to_owned();
    show(render(&Listed { location, catalog, settings }, level(values)).as_bytes())
}

struct Listed {
    location: String,
    catalog: Catalog,
    settings: Option<settings::Settings>,
}

fn simple(catalog: &Catalog) -> String {
    let mut out = String::new();
    for timeline in &catalog.timelines {
        out.extend(catalog.gap_before(timeline).map(|(from, to)| {
            format!("  gap: no timeline covers {} to {}\n", display(from), display(to))
        }));
        let id = timeline.id;
        let bytes = size(timeline.bytes());
        let snapshots = timeline.snapshots.len();
        let segments = timeline.segments.len();
        let state = if timeline.is_encrypted() { "encrypted" } else { "not encrypted" };
        out += &format!(
            "Timeline {id}: {snapshots} snapshots, {segments} segments, {bytes}, {state}\n"
        );
        for span in timeline.spans() {
            out += &format!("  restorable: {span}\n");
            out.extend(span.gap.map(|gap| format!("  gap: {gap}\n")));
        }
        if snapshots == 0 {
            out += "  nothing is restorable without a snapshot\n";
        }
        out.extend(timeline.end.as_ref().map(|end| format!("  ended: {:?}\n", end.reason)));
    }
    if catalog.timelines.is_empty() {
        out += "The archive is empty\n";
    }
    out
}

fn agent(heartbeat: &Heartbeat) -> String {
    let Heartbeat { agent, released, revision, time, timeline, obstacle, .. } = heartbeat;
    let state = if *released { " has stopped and" } else { "" };
    let mut out = if timeline.is_empty() {
        format!("Agent {agent:?}{state} has archived nothing yet\n")
    } else {
        let age = display_length(Time::now().since(*time));
        let time = display(*time);
        format!(
            "Agent {agent:?}{state} has archived every change up to {time} ({age} ago), revision {revision}\n"
        )
    };
    out.extend(
        (!obstacle.is_empty())
            .then(|| format!("  the newest changes cannot be restored: {obstacle:?}\n")),
    );
    out
}

/// The lines below the timelines.
fn summary(Listed { location, catalog, settings }: &Listed) -> String {
    let mut out = String::new();
    for timeline in
        catalog.timelines.iter().filter(|it| it.end.as_ref().is_some_and(|end| end.abandoned))
    {
        out += &format!(
            "The cluster was restored or replaced after timeline {id} (an unbroken run of \
             archived changes). The timeline is kept until you run `etcdctl \
             archive prune --archive {archive} --timeline {id}`\n",
            archive = shell_word(location),
            id = timeline.id
        );
    }
    out.extend(settings.as_ref().map(|settings| format!("The archive is {settings}\n")));
    out.extend(catalog.heartbeat.as_ref().map(agent));
    out
}

fn table(catalog: &Catalog, level: Level) -> String {
    let mut rows = Vec::new();
    for timeline in &catalog.timelines {
        let row = |state: &str, from: Position, to: Position| {
            let id = timeline.id.to_string();
            let state = state.to_owned();
            let first = from.revision.to_string();
            let last = to.revision.to_string();
            vec![id, state, first, last, display(from.time), display(to.time)]
        };
        rows.extend(catalog.gap_before(timeline).map(|(from, to)| {
            ["", "gap", "", "", &display(from), &display(to)].map(str::to_owned).to_vec()
        }));
        for span in timeline.spans() {
            rows.push(row("restorable", span.from, span.to));
            rows.extend(span.gap.map(|gap| {
                let revision = gap.from.revision.saturating_add(1).min(gap.to.revision);
                row("gap", Position { revision, ..gap.from }, gap.to)
            }));
        }
        if timeline.snapshots.is_empty() {
            let mut row = vec![timeline.id.to_string(), "no snapshot".to_owned()];
            row.resize(6, String::new());
            rows.push(row);
        }
    }
    let headers = ["timeline", "state", "from revision", "to revision", "from time", "to time"];
    table::draw(level, &headers, &rows)
}

fn json(Listed { catalog, settings, .. }: &Listed) -> Value {
    let agent = catalog.heartbeat.as_ref().map(|heartbeat| {
        let Heartbeat { agent, released, timeline, revision, time, obstacle, .. } = heartbeat;
        let time = display(*time);
        json!({"name": agent, "stopped": released, "timeline": timeline, "revision": revision, "time": time,
            "obstacle": obstacle})
    });
    let timelines: Vec<Value> = catalog.timelines.iter().map(timeline_json).collect();
    let gaps = catalog.timelines.iter().filter_map(|timeline| catalog.gap_before(timeline));
    let gaps: Vec<Value> = gaps
        .map(|(from, to)| json!({"from": {"time": display(from)}, "to": {"time": display(to)}}))
        .collect();
    let settings = settings.as_ref().map(|it| {
        let cluster = it.cluster.map(|id| format!("{id:x}"));
        json!({"encrypted": it.encrypted, "keep_for_seconds": it.keep_for_seconds,
            "keep_snapshots": it.keep_snapshots, "cluster": cluster})
    });
    json!({"timelines": timelines, "gaps": gaps, "agent": agent, "settings": settings})
}

fn timeline_json(timeline: &Timeline) -> Value {
    let position = |at: Position| json!({"revision": at.revision, "time": display(at.time)});
    let between = |from, to| json!({"from": position(from), "to": position(to)});
    let spans = timeline.spans();
    let gaps = spans.iter().filter_map(|span| span.gap).map(|gap| between(gap.from, gap.to));
    let snapshots = timeline.snapshots.iter().map(|snapshot| {
        let revision = snapshot.name.revision;
        let time = display(snapshot.name.time);
        json!({"revision": revision, "time": time, "object": snapshot.name.path(timeline.id)})
    });
    json!({
        "id": timeline.id.to_string(),
        "cluster": format!("{:x}", timeline.id.cluster),
        "spans": spans.iter().map(|span| between(span.from, span.to)).collect::<Vec<_>>(),
        "gaps": gaps.collect::<Vec<_>>(),
        "snapshots": snapshots.collect::<Vec<_>>(),
        "segments": timeline.segments.len(),
        "bytes": timeline.bytes(),
        "encrypted": timeline.is_encrypted(),
        "ended": timeline.end.as_ref().map(|end| json!({"reason": end.reason, "abandoned": end.abandoned})),
    })
}
