//! The commands that read and write keys and directories.

use std::io::Read;
use std::os::unix::ffi::OsStrExt;

use http::Method;

use super::client::{Client, Request};
use super::response::{Event, Node};
use super::settings::OUTPUT;
use super::{SERVER_ERROR, command, failure, plain_failure, print_line};
use crate::session::block_on;
use etcd_base::args::{Flag, Parsed, Spec, Values};
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::{Command, Environment, Run};
use etcd_net::client::v2::{FORM, escape, target};

const SORT: Flag<bool> = Flag::new("sort", "sort by key");
const QUORUM: Flag<bool> =
    Flag::new("quorum", "have a quorum confirm that the result is current").short('q');
const TTL: Flag<i64> =
    Flag::new("ttl", "seconds after which the key or directory expires; 0 means never");
const LIST_RECURSIVE: Flag<bool> =
    Flag::new("recursive", "also list the contents of subdirectories").short('r');
const SLASH: Flag<bool> = Flag::new("p", "print a slash after directories");
const FROM_STDIN: &str = "Without VALUE, the value is read from standard input.";

/// Maps flags to the query parameters that they set.
const PARAMETERS: [(Spec, &str); 8] = [
    (DIR.spec, "dir"),
    (QUORUM.spec, "quorum"),
    (RECURSIVE.spec, "recursive"),
    (SORT.spec, "sorted"),
    (SWAP_WITH_INDEX.spec, "prevIndex"),
    (SWAP_WITH_VALUE.spec, "prevValue"),
    (WITH_INDEX.spec, "prevIndex"),
    (WITH_VALUE.spec, "prevValue"),
];

pub(super) static GET: Command = Command {
    flags: &[QUORUM.spec, SORT.spec],
    run: Some(|command, parsed, environment| block_on(get(command, parsed, environment))),
    ..command("get", "[flags] KEY", "Prints the value of a key")
};

pub(super) static LS: Command = Command {
    flags: &[SLASH.spec, QUORUM.spec, LIST_RECURSIVE.spec, SORT.spec],
    run: Some(|command, parsed, environment| block_on(list(command, parsed, environment))),
    ..command("ls", "[flags] [KEY]", "Lists a directory")
};

const SWAP_WITH_INDEX: Flag<i64> =
    Flag::new("swap-with-index", "set the key only if it was last changed at this index");
const SWAP_WITH_VALUE: Flag<String> =
    Flag::new("swap-with-value", "set the key only if it has this value");

pub(super) static SET: Command = Command {
    flags: &[SWAP_WITH_INDEX.spec, SWAP_WITH_VALUE.spec, TTL.spec],
    description: FROM_STDIN,
    run: Some(|command, parsed, environment| block_on(put(command, parsed, environment, None))),
    ..command("set", "[flags] KEY [VALUE]", "Sets the value of a key")
};

const IN_ORDER: Flag<bool> =
    Flag::new("in-order", "create the next numbered key in the directory KEY");

pub(super) static MK: Command = Command {
    flags: &[IN_ORDER.spec, TTL.spec],
    description: FROM_STDIN,
    run: Some(|command, parsed, environment| {
        block_on(put(command, parsed, environment, Some(false)))
    }),
    ..command("mk", "[flags] KEY [VALUE]", "Creates a key that does not exist yet")
};

pub(super) static UPDATE: Command = Command {
    flags: &[TTL.spec],
    description: FROM_STDIN,
    run: Some(|command, parsed, environment| {
        block_on(put(command, parsed, environment, Some(true)))
    }),
    ..command("update", "[flags] KEY [VALUE]", "Sets the value of a key that exists")
};

pub(super) static SETDIR: Command = Command {
    flags: &[TTL.spec],
    run: Some(|_, parsed, environment| block_on(put_dir(parsed, environment, None))),
    ..command("setdir", "[flags] KEY", "Creates a directory, replacing any key with the same name")
};

pub(super) static MKDIR: Command = Command {
    flags: &[TTL.spec],
    run: Some(|_, parsed, environment| block_on(put_dir(parsed, environment, Some(false)))),
    ..command("mkdir", "[flags] KEY", "Creates a directory that does not exist yet")
};

pub(super) static UPDATEDIR: Command = Command {
    flags: &[TTL.spec],
    run: Some(|_, parsed, environment| block_on(put_dir(parsed, environment, Some(true)))),
    ..command("updatedir", "[flags] KEY", "Sets the TTL of a directory that exists")
};

const REMOVE: Run = |command, parsed, environment| block_on(remove(command, parsed, environment));

const DIR: Flag<bool> = Flag::new("dir", "remove an empty directory too");
const RECURSIVE: Flag<bool> =
    Flag::new("recursive", "remove a directory and all its contents").short('r');
const WITH_INDEX: Flag<i64> =
    Flag::new("with-index", "remove the key only if it was last changed at this index");
const WITH_VALUE: Flag<String> =
    Flag::new("with-value", "remove the key only if it has this value");

pub(super) static RM: Command = Command {
    flags: &[DIR.spec, RECURSIVE.spec, WITH_INDEX.spec, WITH_VALUE.spec],
    run: Some(REMOVE),
    ..command("rm", "[flags] KEY", "Removes a key or a directory")
};

pub(super) static RMDIR: Command =
    Command { run: Some(REMOVE), ..command("rmdir", "KEY", "Removes an empty directory or a key") };

async fn get(
    command: &Command,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<(), Failure> {
    let client = Client::connect(&mut parsed.values, environment).await?;
    let target = target(key(parsed)?, &query(command, &parsed.values));
    let event = send(&client, &Request::get(target)).await?;
    if event.node.dir {
        return Err(plain_failure(format!("{}: is a directory", event.node.key)));
    }
    event.print(&parsed.values)
}

async fn list(
    command: &Command,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<(), Failure> {
    let client = Client::connect(&mut parsed.values, environment).await?;
    let target = target(key(parsed).unwrap_or_default(), &query(command, &parsed.values));
    let event = send(&client, &Request::get(target)).await?;
    if parsed.values.text(&OUTPUT) != "simple" {
        return event.print(&parsed.values);
    }
    if !event.node.dir {
        return print_line(&event.node.key);
    }
    print_below(&event.node, if parsed.values.get(&SLASH) { "/" } else { "" })
}

fn print_below(directory: &Node, slash: &str) -> Result<(), Failure> {
    directory.nodes.iter().flatten().try_for_each(|node| {
        print_line(format!("{}{}", node.key, if node.dir { slash } else { "" }))?;
        print_below(node, slash)
    })
}

/// Writes a value. `exists` becomes the `prevExist` condition.
async fn put(
    command: &Command,
    parsed: &mut Parsed,
    environment: &Environment,
    exists: Option<bool>,
) -> Result<(), Failure> {
    let client = Client::connect(&mut parsed.values, environment).await?;
    let key = key(parsed)?;
    let values = &parsed.values;
    let form = vec![format!("value={}", escape(&value(parsed)?))];
    let request = if values.declares(&IN_ORDER) && values.get(&IN_ORDER) {
        let request = write(key, Vec::new(), form, values, None);
        Request { method: Method::POST, is_repeatable: false, ..request }
    } else {
        write(key, query(command, values), form, values, exists)
    };
    send(&client, &request).await?.print(values)
}

async fn put_dir(
    parsed: &mut Parsed,
    environment: &Environment,
    exists: Option<bool>,
) -> Result<(), Failure> {
    let client = Client::connect(&mut parsed.values, environment).await?;
    let request =
        write(key(parsed)?, vec!["dir=true".to_owned()], Vec::new(), &parsed.values, exists);
    let event = send(&client, &request).await?;
    if parsed.values.text(&OUTPUT) == "simple" { Ok(()) } else { event.print(&parsed.values) }
}

async fn remove(
    command: &Command,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<(), Failure> {
    let client = Client::connect(&mut parsed.values, environment).await?;
    let mut query = query(command, &parsed.values);
    query.extend((command.path == RMDIR.path).then(|| "dir=true".to_owned()));
    let request = Request::get(target(key(parsed)?, &query));
    let event =
        send(&client, &Request { method: Method::DELETE, is_repeatable: false, ..request }).await?;
    let is_silent = event.node.dir && parsed.values.text(&OUTPUT) == "simple";
    if is_silent { Ok(()) } else { event.print(&parsed.values) }
}

fn write(
    key: &[u8],
    mut query: Vec<String>,
    mut form: Vec<String>,
    values: &Values,
    exists: Option<bool>,
) -> Request {
    query.extend(exists.map(|exists| format!("prevExist={exists}")));
    form.extend(Some(values.get(&TTL)).filter(|ttl| *ttl > 0).map(|ttl| format!("ttl={ttl}")));
    Request {
        method: Method::PUT,
        target: target(key, &query),
        body: Some((FORM, form.join("&"))),
        is_repeatable: exists != Some(false),
    }
}

async fn send(client: &Client, request: &Request) -> Result<Event, Failure> {
    let event = client.send(request).await.and_then(|response| Event::decode(&response));
    event.map_err(|error| error.into_failure(SERVER_ERROR))
}

pub(super) fn key(parsed: &Parsed) -> Result<&[u8], Failure> {
    let key = parsed.arguments.first().map(|key| key.as_bytes());
    key.ok_or_else(|| failure(ExitKind::BadArgs, "key required"))
}

fn value(parsed: &Parsed) -> Result<Vec<u8>, Failure> {
    if let Some(value) = parsed.arguments.get(1) {
        return Ok(value.as_bytes().to_vec());
    }
    let mut value = Vec::new();
    match std::io::stdin().read_to_end(&mut value) {
        Ok(1..) => Ok(value),
        _ => Err(failure(ExitKind::BadArgs, "value required")),
    }
}

/// The URL query parameters for those flags of a command that differ from their defaults.
pub(super) fn query(command: &Command, values: &Values) -> Vec<String> {
    let changed = command.flags.iter().filter(|flag| values.text(flag) != flag.default);
    let parameter = |flag: &Spec| {
        let (_, parameter) = PARAMETERS.iter().find(|(known, _)| known.name == flag.name)?;
        Some(format!("{parameter}={}", escape(values.text(flag).as_bytes())))
    };
    changed.filter_map(parameter).collect()
}
