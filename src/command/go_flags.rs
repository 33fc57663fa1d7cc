//! The syntax of the commands with [`Dialect::Go`], such as `etcd cert` and `etcd join`. Their flags
//! are written like the server's, and their errors are text or JSON.

use std::ffi::OsString;

use serde_json::json;

use crate::Command;
use etcd_base::args::{
    Dialect, Flag, HELP, Parsed, Spec, SyntaxErrorKind, Token, Tokenizer, Values, secret,
};
use etcd_config::Exit;

pub const WRITE_OUT: Flag<String> =
    Flag::new("write-out", "Output format.").placeholder("text|json").short('w');
pub const OUTPUT: Flag<String> =
    Flag::new("output", "Another name for --write-out.").placeholder("text|json");

/// Exit code for an invalid command line.
pub const USAGE_EXIT_CODE: i32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    Text,
    Json,
}

impl Output {
    pub fn of(value: Option<&str>) -> Result<Self, String> {
        match value {
            None | Some("text" | "simple") => Ok(Self::Text),
            Some("json") => Ok(Self::Json),
            Some(other) => Err(format!("--output must be text or json, not {other:?}")),
        }
    }

    /// Takes `--output`, `--write-out` and `-w` out of a command line that may not parse. Returns the
    /// format and the other words.
    pub fn split(words: &[OsString]) -> Result<(Self, Vec<OsString>), String> {
        let mut output = Self::Text;
        let mut others = Vec::new();
        let words = with_format_separated(words);
        let mut tokens = Tokenizer::new(Dialect::Go, &words);
        while let Some(token) = tokens.next_token([OUTPUT.spec, WRITE_OUT.spec].as_slice()) {
            match token {
                Ok(Token::Flag { value, .. }) => output = Self::of(Some(&value))?,
                Ok(Token::Argument(word)) => others.push(word),
                Ok(Token::Separator) => others.push("--".into()),
                Err(error) if error.kind == SyntaxErrorKind::MissingValue => {
                    return Err(error.message);
                }
                Err(error) => others.push(error.word),
            }
        }
        Ok((output, others))
    }

    /// An error goes to standard error in every format, and to standard output too as JSON.
    pub fn error(self, program: &str, code: i32, message: &str) -> Exit {
        let stdout = match self {
            Self::Text => String::new(),
            Self::Json => format!("{:#}\n", json!({ "error": message })),
        };
        Exit { code, stdout, stderr: format!("{program}: {message}\n") }
    }
}

/// Rewrites etcdctl's `-wjson`, which in the server's syntax would be the name of a flag.
fn with_format_separated(words: &[OsString]) -> Vec<OsString> {
    let separated =
        |word: &OsString| if word == "-wjson" { "-w=json".into() } else { word.clone() };
    words.iter().map(separated).collect()
}

/// Parses the words after the command's name. Flags have one dash or two, like the server's.
/// If the command takes the server's flags, unknown flags are kept among the arguments.
pub fn parse(command: &Command, words: &[OsString]) -> Result<Parsed, String> {
    let flags = [command.flags, command.inherited, &[HELP.spec]].concat();
    let mut parsed = Parsed { values: Values::new(&flags), ..Parsed::default() };
    let words = with_format_separated(words);
    let mut tokens = Tokenizer::new(Dialect::Go, &words);
    while let Some(token) = tokens.next_token(flags.as_slice()) {
        match token {
            Ok(Token::Flag { flag, value, .. }) if flag.name == WRITE_OUT.name => {
                parsed.values.set(&OUTPUT, &value)?
            }
            Ok(Token::Flag { flag, value, .. }) => {
                secret::check(flag.name, &value)?;
                // Only boolean flags can fail validation: the others are strings or lists.
                parsed
                    .values
                    .set(&flag, &value)
                    .map_err(|_| format!("--{} must be true or false, not {value:?}", flag.name))?
            }
            Ok(Token::Argument(word)) => parsed.arguments.push(word),
            Ok(Token::Separator) => {
                parsed.arguments.extend_from_slice(tokens.rest());
                break;
            }
            Err(error) if error.kind == SyntaxErrorKind::MissingValue => {
                let flag = flags.iter().find(|flag| flag.name == error.name);
                let needs =
                    |flag: &Spec| format!("--{} needs a value: {}", flag.name, flag.placeholder);
                return Err(flag.map_or(error.message, needs));
            }
            Err(error) if command.takes_server_flags => parsed.arguments.push(error.word),
            Err(error) => {
                let word = error.word.to_string_lossy();
                let path = command.path;
                return Err(format!("unknown flag {word}; `etcd {path} --help` lists the flags"));
            }
        }
    }
    Ok(parsed)
}

/// The error for an invalid command line. It honours `--output=json` among the `words` even though
/// they do not parse.
pub(crate) fn usage_error(command: &Command, words: &[OsString], message: &str) -> Exit {
    let output = Output::split(words).map_or(Output::Text, |(output, _)| output);
    let program = format!("{} {}", command.tool.name, command.parent().unwrap_or(command).path);
    output.error(&program, USAGE_EXIT_CODE, message)
}
