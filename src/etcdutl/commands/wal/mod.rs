//! `wal dump` and `wal verify`: inspect a stopped member's WAL without changing it.

use std::fmt::{Display, Write};
use std::io;
use std::ops::Range;

use serde_json::json;

use super::{WRITE_OUT, command};
use crate::data_dir::{DATA_DIR, WAL_DIR, directory, failed};
use crate::encryption::{KEY, OLD_KEYS, master_keys};
use etcd_base::args::{Parsed, flags};
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_command::{Arguments, Command};
use etcd_consensus::{decode_frame, term_of};
use etcd_state::Entry;
use etcd_storage::StorageError;
use etcd_storage::datadir::StoppedMember;
use etcd_storage::wal::{Inspection, Torn, WalError};

mod describe;

/// Bytes of WAL entries that are read into memory at a time.
const BATCH_BYTES: u64 = 1 << 20;

flags! { DUMP_FLAGS + [DATA_DIR, WAL_DIR, KEY, OLD_KEYS];
    START_INDEX: u64 = "start-index", "first Raft index to print (default: the oldest)";
    END_INDEX: u64 = "end-index", "last Raft index to print (default: the newest)";
    VALUES: bool = "values", "print the values of keys too, not only their sizes";
}

pub(super) static GROUP: Command = Command {
    arguments: Arguments::Subcommand,
    ..command("wal", "[command]", "Inspects the write-ahead log of a stopped member")
};

pub(super) static DUMP: Command = Command {
    flags: DUMP_FLAGS,
    required: &[DATA_DIR.spec],
    run: Some(|_, parsed, _| dump(parsed)),
    description: "Prints one line for each request in the write-ahead log, as text or with `-w json`.\n\
                  Passwords, their hashes and tokens are never printed. If the log is damaged, the command\n\
                  prints the entries before the damage, and exits with 1.",
    example: "wal dump --data-dir /var/lib/etcd --start-index 1200 --end-index 1210",
    ..command("wal dump", "[flags]", "Prints the entries of the write-ahead log")
};

pub(super) static VERIFY: Command = Command {
    flags: &[DATA_DIR.spec, WAL_DIR.spec, KEY.spec, OLD_KEYS.spec],
    required: &[DATA_DIR.spec],
    run: Some(|_, parsed, _| verify(parsed)),
    description: "Runs etcd's startup checks on the write-ahead log, and decodes every entry. An\n\
         incomplete last write after a crash is not an error. The exit code is 1 if the log is\n\
         damaged.",
    example: "wal verify --data-dir /var/lib/etcd",
    ..command("wal verify", "[flags]", "Checks the write-ahead log for damage")
};

fn dump(parsed: &Parsed) -> Result<(), Failure> {
    let is_json = is_json(parsed)?;
    let with_values = parsed.values.get(&VALUES);
    let start = parsed.values.get(&START_INDEX);
    let end =
        if parsed.values.is_given(&END_INDEX) { parsed.values.get(&END_INDEX) } else { u64::MAX };
    if start > end {
        return Err(Failure::bad_args(format!("--start-index {start} is above --end-index {end}")));
    }
    let (_locked, wal) = open(parsed)?;
    // Raft indexes start at 1; the WAL counts from 0.
    for_each_entry(&wal, start.saturating_sub(1)..end, |term, entry| {
        let mut text = String::new();
        for mut line in describe::entry(entry, with_values).map_err(undecodable(entry.index))? {
            let _ = if is_json {
                line["index"] = entry.index.into();
                line["term"] = term.into();
                writeln!(text, "{line}")
            } else {
                writeln!(text, "index={} term={term} {}", entry.index, describe::to_text(&line))
            };
        }
        show(text.as_bytes())
    })?;
    wal.damage.as_ref().map_or(Ok(()), |error| Err(damaged(&wal, error)))
}

fn verify(parsed: &Parsed) -> Result<(), Failure> {
    let is_json = is_json(parsed)?;
    let (_locked, wal) = open(parsed)?;
    if let Some(error) = &wal.damage {
        return Err(damaged(&wal, error));
    }
    let mut last_term = 0;
    for_each_entry(&wal, 0..u64::MAX, |term, _| {
        last_term = term;
        Ok(())
    })?;
    let Range { start, end } = wal.entries;
    let text = if is_json {
        let torn = wal.torn.as_ref().map(|Torn { segment, offset, bytes }| {
            json!({ "file": segment.display().to_string(), "offset": offset, "bytes": bytes })
        });
        let [first, last, term] = [start + 1, end, last_term].map(|it| (start < end).then_some(it));
        let summary = json!({ "entries": end - start, "first_index": first, "last_index": last,
            "last_term": term, "torn_tail": torn });
        format!("{summary}\n")
    } else {
        let torn = wal.torn.as_ref().map(|Torn { segment, offset, bytes }| {
            let file = segment.display();
            format!(
                "torn tail of {bytes} bytes at byte {offset} of {file}: this incomplete last \
                 write was never acknowledged, and etcd erases it at the next startup\n\
                 "
            )
        });
        let entries = match end - start {
            0 => "no entries".to_owned(),
            _ => format!("entries {} to {end}, last term {last_term}", start + 1),
        };
        format!("{}the WAL is intact: {entries}\n", torn.unwrap_or_default())
    };
    show(text.as_bytes())
}

fn is_json(parsed: &Parsed) -> Result<bool, Failure> {
    match parsed.values.text(&WRITE_OUT) {
        "simple" => Ok(false),
        "json" => Ok(true),
        other => Err(Failure::bad_args(format!(
            "wal supports the output formats simple or json, not {other:?}"
        ))),
    }
}

/// Scans the member's WAL. The member cannot start while the returned lock is held.
fn open(parsed: &Parsed) -> Result<(StoppedMember, Inspection), Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    let member = StoppedMember::open(&data_dir, wal_dir.as_deref()).map_err(|it| failed(&it))?;
    let dir = member.wal().map_err(|cause| match cause {
        StorageError::NoLog { wal, .. } => error(format!(
            "{} holds no WAL: specify the WAL directory with --wal-dir",
            wal.display()
        )),
        cause => failed(&cause),
    })?;
    let cipher = member.cipher(&master_keys(&parsed.values)?).map_err(|it| failed(&it))?;
    let wal = Inspection::with_cipher(dir, cipher).map_err(error)?;
    Ok((member, wal))
}

/// Decodes the entries whose WAL indexes are in `range`, and passes each to `visit` with its term.
fn for_each_entry(
    wal: &Inspection,
    mut range: Range<u64>,
    mut visit: impl FnMut(u64, &Entry) -> Result<(), Failure>,
) -> Result<(), Failure> {
    loop {
        let frames = wal.read(range.clone(), BATCH_BYTES).map_err(error)?;
        let Some(last) = frames.last() else { return Ok(()) };
        range.start = last.index + 1;
        for frame in frames {
            let undecodable = undecodable(frame.index + 1);
            let term = term_of(&frame.id).map_err(&undecodable)?;
            visit(term, &decode_frame(frame).map_err(undecodable)?)?;
        }
    }
}

fn undecodable(index: u64) -> impl Fn(io::Error) -> Failure {
    move |cause| {
        error(format!(
            "the entry at index {index} matches its checksum but cannot be decoded ({cause}): use \
             the etcdutl of the release that wrote this WAL"
        ))
    }
}

fn damaged(wal: &Inspection, cause: &WalError) -> Failure {
    let extent = match wal.entries {
        Range { start, end } if start < end => format!("entries are readable up to index {end}"),
        _ => "no entry before the damage is readable".to_owned(),
    };
    error(format!(
        "{cause}\n{extent}; if you have no other member and no backup, `etcdutl snapshot save \
         --skip-wal` saves the data that was already applied to the database"
    ))
}

fn error(message: impl Display) -> Failure {
    Failure::new(ExitKind::Error, message.to_string())
}
