//! `watch` and `exec-watch`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::process;
use std::process::{Child, Stdio};

use super::client::{Client, Request};
use super::response::Event;
use super::{SERVER_ERROR, command, failure, keys, plain_failure, print_line, until_interrupted};
use crate::commands::exec_command::start_error;
use crate::session::block_on;
use etcd_base::args::{Flag, Parsed, Values};
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::{Command, Environment};
use etcd_net::client::v2::target;

const AFTER_INDEX: Flag<i64> =
    Flag::new("after-index", "begin with the first change after this index");
const RECURSIVE: Flag<bool> =
    Flag::new("recursive", "also watch all keys under the directory KEY").short('r');

const FOREVER: Flag<bool> = Flag::new("forever", "continue until interrupted").short('f');

pub(super) static WATCH: Command = Command {
    flags: &[AFTER_INDEX.spec, FOREVER.spec, RECURSIVE.spec],
    run: Some(|command, parsed, environment| {
        block_on(until_interrupted(watch(command, parsed, environment)))
    }),
    ..command("watch", "[flags] KEY", "Prints the next change of a key")
};

pub(super) static EXEC_WATCH: Command = Command {
    flags: &[AFTER_INDEX.spec, RECURSIVE.spec],
    description: "The command that you pass receives each change in the environment \
         variables\nETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE \
         and\nETCD_WATCH_MODIFIED_INDEX.",
    run: Some(|command, parsed, environment| {
        block_on(until_interrupted(exec_watch(command, parsed, environment)))
    }),
    ..command(
        "exec-watch",
        "[flags] KEY -- COMMAND [ARGUMENTS]",
        "Runs a command at each change of a key",
    )
};

/// A series of long polls, each starting after the event that ended the previous one.
struct Watcher<'a> {
    client: Client,
    key: &'a [u8],
    query: Vec<String>,
    /// The `waitIndex` of the next poll; zero waits for the next change.
    next_index: u64,
}

impl<'a> Watcher<'a> {
    fn new(client: Client, key: &'a [u8], command: &Command, values: &Values) -> Self {
        let after = u64::try_from(values.get(&AFTER_INDEX)).ok().filter(|index| *index > 0);
        Self {
            client,
            key,
            query: keys::query(command, values),
            next_index: after.map_or(0, |index| index + 1),
        }
    }

    async fn next(&mut self) -> Result<Event, Failure> {
        let mut query = self.query.clone();
        query.push(format!("wait=true&waitIndex={}", self.next_index));
        let request = Request::get(target(self.key, &query));
        let event = loop {
            match self.client.poll(&request).await {
                // The server ended the watch's long poll without an event.
                Ok(response) if response.status().is_success() && response.body().is_empty() => {}
                polled => break polled.and_then(|response| Event::decode(&response)),
            }
        };
        let event = event.map_err(|error| error.into_failure(SERVER_ERROR))?;
        self.next_index = event.node.modified_index.saturating_add(1);
        Ok(event)
    }
}

async fn watch(
    command: &Command,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<(), Failure> {
    let client = Client::connect(&mut parsed.values, environment).await?;
    let values = &parsed.values;
    let mut watcher = Watcher::new(client, keys::key(parsed)?, command, values);
    loop {
        let event = watcher.next().await?;
        if event.node.dir {
            continue;
        }
        if values.get(&RECURSIVE) {
            print_line(format!("[{}] {}", event.action, event.node.key))?;
        }
        event.print(values)?;
        if !values.get(&FOREVER) {
            return Ok(());
        }
    }
}

async fn exec_watch(
    command: &Command,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<(), Failure> {
    let client = Client::connect(&mut parsed.values, environment).await?;
    let (key, program, arguments) = match (parsed.before_dashes, parsed.arguments.as_slice()) {
        (Some(1..), [key, program, arguments @ ..]) => (key, program, arguments),
        // Without `--` after the key, etcd's `exec-watch` takes the last argument as the key.
        (_, [program, arguments @ .., key]) => (key, program, arguments),
        _ => return Err(failure(ExitKind::BadArgs, "key and command to exec required")),
    };
    let mut watcher = Watcher::new(client, key.as_bytes(), command, &parsed.values);
    let mut running: Vec<Child> = Vec::new();
    loop {
        let event = watcher.next().await?;
        running.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        if event.node.dir {
            eprintln!("Ignored dir {} change", event.node.key);
        } else {
            running.push(spawn(program, arguments, &event)?);
        }
    }
}

fn spawn(program: &OsString, arguments: &[OsString], event: &Event) -> Result<Child, Failure> {
    let spawned = process::Command::new(program)
        .args(arguments)
        // As in etcd, an `etcdctl` that `exec-watch` runs defaults to API version 3 again.
        .env_remove("ETCDCTL_API")
        .env("ETCD_WATCH_ACTION", &event.action)
        .env("ETCD_WATCH_MODIFIED_INDEX", event.node.modified_index.to_string())
        .env("ETCD_WATCH_KEY", &event.node.key)
        .env("ETCD_WATCH_VALUE", &event.node.value)
        .stdin(Stdio::null())
        .spawn();
    spawned.map_err(|error| plain_failure(start_error(program, &error)))
}
