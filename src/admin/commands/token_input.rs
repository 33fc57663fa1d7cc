//! Reads the token of `etcd join` and `etcd rejoin`, and keeps it from the other users of the machine.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, IsTerminal as _, Read, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use signal_hook::consts::SIGINT;

use super::join::TOKEN_FILE;
use crate::commands::args::Args;
use crate::error::CommandError;
use etcd_base::args::Parsed;
use etcd_base::args::password::trimmed_token;
use etcd_base::files::{FileText, Resolved};
use etcd_pki::certs::check_name;
use etcd_pki::issuer::{Token, TokenError};

/// The beginning of the argument that [`hide_argument`] puts in the place of a token.
const PIPE: &str = "/proc/self/fd/";
const MAX_BYTES: u64 = 64 << 10;

/// If a token is among the arguments, executes the program again with the token in a pipe, because
/// every user can read a command line. Standard input stays free for questions.
///
/// Returns if there is nothing to hide. `words` is the command line without the program.
pub(crate) fn hide_argument(parsed: &Parsed, words: &[OsString]) -> Result<(), String> {
    let mut arguments = parsed.arguments.iter();
    let found = arguments.find_map(|word| Some((word, Token::parse(word.to_str()?).ok()?)));
    let Some((shown, token)) = found.filter(|_| parsed.values.declares(&TOKEN_FILE)) else {
        return Ok(());
    };
    if token.prepared.is_some() {
        return Err("other users can read a command line, so pass a token from `etcd prepare` \
                    with --token-file"
            .to_owned());
    }
    let Err(error) = execute_without(shown, &token, words);
    Err(format!(
        "cannot hide the token from other users: {error}; pass `-` in its place, and enter the \
         token on standard input"
    ))
}

fn execute_without(shown: &OsString, token: &Token, words: &[OsString]) -> io::Result<Infallible> {
    // Child processes inherit the pipe, but only after it has been emptied.
    let (reader, mut writer) = io::pipe()?;
    writer.write_all(token.to_text().as_bytes())?;
    drop(writer);
    fcntl_setfd(&reader, FdFlags::empty())?;
    let pipe = OsString::from(format!("{PIPE}{}", reader.as_raw_fd()));
    let words = words.iter().map(|word| if word == shown { &pipe } else { word });
    let name = std::env::args_os().next().unwrap_or_default();
    Err(Command::new(std::env::current_exe()?).arg0(name).args(words).exec())
}

/// The token that the command line gives or points to, if it does.
pub(crate) fn given(args: &Args) -> Result<Option<Token>, CommandError> {
    let text = match (args.arguments().as_slice(), args.get(&TOKEN_FILE)) {
        ([], None) => return Ok(None),
        ([word], None) if word == "-" => return entered().map(Some),
        ([], Some("-")) => return entered().map(Some),
        ([word], None) if word.starts_with(PIPE) => File::open(word).and_then(read),
        ([word], None) => Ok(word.clone()),
        // The message leaves out the path, which may be the token itself.
        ([], Some(path)) => Resolved::open(path.as_ref()).and_then(read_file).map_err(|error| {
            io::Error::other(format!("{error}; --token-file takes the path of a text file"))
        }),
        _ => return Err(CommandError::Usage("give one token, or --token-file".to_owned())),
    };
    parse(text).map(Some)
}

/// Asks for the token at a terminal, and otherwise reads standard input.
pub(crate) fn entered() -> Result<Token, CommandError> {
    let text = if io::stdin().is_terminal() { prompt() } else { read(io::stdin()) };
    if text.as_ref().is_ok_and(String::is_empty) {
        return Err(CommandError::Usage(
            "standard input has no token; `etcd cert token create` creates one".to_owned(),
        ));
    }
    parse(text)
}

fn parse(text: io::Result<String>) -> Result<Token, CommandError> {
    let text =
        text.map_err(|error| CommandError::Usage(format!("cannot read the token: {error}")))?;
    let token = Token::parse(&text).map_err(|error| CommandError::Usage(error.to_string()))?;
    check_name(&token.name)?;
    Ok(token)
}

/// What follows the token, such as the rest of an email, may be in any encoding.
fn read_file(file: File) -> io::Result<String> {
    read(FileText::read(file.take(MAX_BYTES))?.lossy().as_bytes())
}

/// Does not wait for the end of `source`, which may be a pipe that stays open.
fn read(source: impl Read) -> io::Result<String> {
    let mut lines = BufReader::new(source.take(MAX_BYTES)).lines();
    join_lines(|_| lines.next().transpose())
}

/// Reads from the terminal without echo.
fn prompt() -> io::Result<String> {
    let terminal = io::stdin();
    let usual = tcgetattr(&terminal)?;
    // Ctrl-C ends the line instead of the process, which would leave the echo off.
    let interrupt = usual.special_codes[SpecialCodeIndex::VINTR];
    let mut hidden = usual.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    tcsetattr(&terminal, OptionalActions::Now, &hidden)?;
    let text = join_lines(|so_far| {
        let what = if so_far.is_empty() { "the token" } else { "the rest of the token" };
        eprint!("Paste {what}, and press Enter (it is not shown): ");
        let mut input = terminal.lock();
        let line = input.fill_buf()?.to_vec();
        input.consume(line.len());
        eprintln!();
        if line.contains(&interrupt) {
            return Err(ErrorKind::Interrupted.into());
        }
        Ok((!line.is_empty()).then(|| String::from_utf8_lossy(&line).into_owned()))
    });
    // What else was pasted must neither answer a question nor reach the shell.
    tcsetattr(&terminal, OptionalActions::Flush, &usual)?;
    if text.as_ref().is_err_and(|error| error.kind() == ErrorKind::Interrupted) {
        signal_hook::low_level::raise(SIGINT)?;
    }
    text
}

/// Reads from the first line that is not blank, until the token is whole or a blank line follows.
/// `next_line` gets the text so far.
fn join_lines(mut next_line: impl FnMut(&str) -> io::Result<Option<String>>) -> io::Result<String> {
    let mut text = String::new();
    while let Some(line) = next_line(&text)? {
        let line = trimmed_token(&line);
        text.push_str(line);
        let may_continue = !line.is_empty() && Token::parse(&text) == Err(TokenError::Damaged);
        if !text.is_empty() && !may_continue {
            break;
        }
    }
    Ok(text)
}
