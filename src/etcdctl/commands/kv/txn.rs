//! `txn`: a transaction read from standard input.

use std::ffi::OsString;
use std::io::BufRead;

use crate::ETCDCTL;
use crate::commands::command;
use crate::commands::kv::del::del_request;
use crate::commands::kv::get::{STREAM, get_request};
use crate::commands::kv::interactive_words;
use crate::commands::kv::put::{IGNORE_VALUE, PUT_ARGUMENTS, put_request};
use crate::print::KvResponse;
use crate::session::{Environment, Session, block_on};
use etcd_base::args;
use etcd_base::args::{Parsed, Spec, flags};
use etcd_base::types::go_formats;
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{Compare, RequestOp, TxnRequest};

flags! { FLAGS;
    INTERACTIVE: bool = "interactive", "interactive mode: prompts for each part", short('i');
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(txn(parsed, environment))),
    example: "txn < changes",
    description: "Reads a transaction from standard input in three parts: the comparisons, the\n\
                  requests to run if all comparisons are true, and the requests to run\n\
                  otherwise. An empty line ends each part:\n\n    \
                  mod(\"colour\") = \"7\"\n    \
                  value(\"shape\") = \"round\"\n\n    \
                  put colour green\n    \
                  get shape\n\n    \
                  get colour\n\n\
                  A comparison tests a key's version, create (revision), mod (revision), value\n\
                  or lease (in hex) with =, !=, < or >. Put keys and values in double quotes.\n\
                  Requests are get, put and del with their flags.",
    ..command("txn", "[options] [flags]", "Processes all requests in one transaction")
};

async fn txn(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    if !parsed.arguments.is_empty() {
        return Err(Failure::bad_args("txn command does not accept argument"));
    }
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let request =
        read(&mut std::io::stdin().lock(), session.output.level, parsed.values.get(&INTERACTIVE))?;
    session.check_size(&request)?;
    let response = session.request(session.client.kv().txn(request)).await?;
    session.print(&KvResponse::Txn(&response))
}

pub(crate) fn read(
    input: &mut impl BufRead,
    level: Level,
    interactive: bool,
) -> Result<TxnRequest, Failure> {
    let prompt = |text: &str| if interactive { show(text.as_bytes()) } else { Ok(()) };
    prompt("compares:\n")?;
    let compare = section(input, compare)?;
    prompt("success requests (get, put, del):\n")?;
    let success = section(input, |line| operation(level, line))?;
    prompt("failure requests (get, put, del):\n")?;
    let failure = section(input, |line| operation(level, line))?;
    Ok(TxnRequest { compare, success, failure })
}

/// Parses lines up to an empty one. End of input before that is an error, because the transaction
/// may be truncated.
fn section<T>(
    input: &mut impl BufRead,
    parse: impl Fn(&[u8]) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let mut parts = Vec::new();
    loop {
        let mut line = Vec::new();
        input.read_until(b'\n', &mut line).map_err(|error| invalid(error.to_string()))?;
        if !line.ends_with(b"\n") {
            return Err(invalid("EOF"));
        }
        match line.trim_ascii() {
            b"" => return Ok(parts),
            line => parts.push(parse(line)?),
        }
    }
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(ExitKind::InvalidInput, message)
}

/// Parses a comparison such as `mod("key") > "0"`. Text after the value is ignored.
fn compare(line: &[u8]) -> Result<Compare, Failure> {
    let text = String::from_utf8_lossy(line);
    let malformed = |why: &str| invalid(format!("malformed comparison: {text}{why}"));
    let Some(index) = line.iter().position(|byte| *byte == b'(') else {
        return Err(malformed(""));
    };
    let (target, operands) = line.split_at(index);
    let target = String::from_utf8_lossy(target);
    let mut found = Operands::default();
    if found.scan(operands.get(1..).unwrap_or_default()).is_none() {
        let key = go_formats::quote(&found.key);
        let value = go_formats::quote(&found.value);
        let operator = &found.operator;
        return Err(malformed(&format!("; got {target}({key}) {operator} {value}")));
    }
    let value = String::from_utf8_lossy(&found.value);
    let number = |base| {
        let error = |_| invalid(format!("invalid txn compare request: {text}"));
        go_formats::parse_int(&value, base).map_err(error)
    };
    let union = match target.as_ref() {
        "ver" | "version" => TargetUnion::Version(number(10)?),
        "c" | "create" => TargetUnion::CreateRevision(number(10)?),
        "m" | "mod" => TargetUnion::ModRevision(number(10)?),
        "val" | "value" => TargetUnion::Value(found.value.clone().into()),
        "lease" => TargetUnion::Lease(number(16)?),
        _ => return Err(malformed(&format!(" (unknown target {target})"))),
    };
    let result = match found.operator.as_str() {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        "<" => CompareResult::Less,
        ">" => CompareResult::Greater,
        other => return Err(malformed(&format!(" (unknown operator {other})"))),
    };
    Ok(Compare {
        result: result.into(),
        target: target_of(&union).into(),
        key: found.key.into(),
        range_end: bytes::Bytes::new(),
        target_union: Some(union),
    })
}

fn target_of(union: &TargetUnion) -> CompareTarget {
    match union {
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    }
}

/// The parts of a comparison after its opening parenthesis. Error texts show those that were
/// parsed.
#[derive(Default)]
struct Operands {
    key: Vec<u8>,
    operator: String,
    value: Vec<u8>,
}

impl Operands {
    /// Parses a `txn` comparison's key, operator and value; `None` at the first that is missing.
    fn scan(&mut self, text: &[u8]) -> Option<()> {
        let (key, rest) = go_formats::scan_quoted(text.trim_ascii_start())?;
        self.key = key;
        let rest = rest.strip_prefix(b")")?;
        // Whitespace is required before the operator.
        let operands = rest.trim_ascii_start();
        if operands.len() == rest.len() {
            return None;
        }
        let end = operands.iter().position(u8::is_ascii_whitespace).unwrap_or(operands.len());
        let (operator, rest) = operands.split_at(end);
        self.operator = String::from_utf8_lossy(operator).into_owned();
        (self.value, _) = go_formats::scan_quoted(rest.trim_ascii_start())?;
        Some(())
    }
}

/// Parses a `get`, `put` or `del` request, with the flags of that command.
fn operation(level: Level, line: &[u8]) -> Result<RequestOp, Failure> {
    let text = String::from_utf8_lossy(line);
    let words = interactive_words::words(line)?;
    let [name, words @ ..] = words.as_slice() else { return Err(malformed_operation(&text)) };
    if words.is_empty() {
        return Err(malformed_operation(&text));
    }
    let Some(name) = named(name) else {
        return Err(invalid(format!("invalid txn request: {text}")));
    };
    let known = ETCDCTL.find(name).map_or(&[][..], |command| command.flags).iter();
    let known: Vec<Spec> = known.filter(|flag| flag.name != STREAM.name).copied().collect();
    let parsed = args::parse(words, &known)
        .map_err(|why| invalid(format!("invalid txn request: {text} ({why})")))?;
    let values = &parsed.values;
    let arguments = &parsed.arguments;
    let request = match name {
        "get" => Request::RequestRange(get_request(values, arguments)?),
        "del" => Request::RequestDeleteRange(del_request(level, values, arguments)?),
        // Inside `txn`, `put` cannot read its value from standard input: that holds the request.
        _ if arguments.len() < 2 && !values.get(&IGNORE_VALUE) => {
            return Err(Failure::bad_args(PUT_ARGUMENTS));
        }
        _ => Request::RequestPut(put_request(values, arguments)?),
    };
    Ok(RequestOp { request: Some(request) })
}

/// etcd's text says "compare request" for malformed operations too.
fn malformed_operation(text: &str) -> Failure {
    invalid(format!("invalid txn compare request: {text}"))
}

/// The operation that `word` names or abbreviates.
fn named(word: &OsString) -> Option<&'static str> {
    let word = word.to_str().filter(|word| !word.is_empty())?;
    ["get", "put", "del"].into_iter().find(|name| name.starts_with(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused<T>(result: Result<T, Failure>) -> (ExitKind, String) {
        let failure = result.err().unwrap();
        (failure.exit, failure.message.unwrap())
    }

    #[test]
    fn txn_comparisons_parse_as_in_etcdctl() {
        let read = |line: &str| compare(line.as_bytes()).unwrap();
        let condition = read(r#"mod( "a\x00" ) > "0" and more"#.replace(" )", ")").as_str());
        assert_eq!(condition.key, &b"a\0"[..]);
        assert_eq!(condition.result(), CompareResult::Greater);
        assert_eq!(condition.target_union, Some(TargetUnion::ModRevision(0)));
        let lease = read("lease(`k`) != \"1f\"");
        assert_eq!(lease.target(), CompareTarget::Lease);
        assert_eq!(lease.target_union, Some(TargetUnion::Lease(31)));
        assert_eq!(read("val(\"k\") = \"v\"").target_union, Some(TargetUnion::Value("v".into())));
        for (line, error) in [
            ("garbage", "malformed comparison: garbage"),
            ("mod(foo) > 0", "malformed comparison: mod(foo) > 0; got mod(\"\")  \"\""),
            ("mod(\"a\")=\"1\"", "malformed comparison: mod(\"a\")=\"1\"; got mod(\"a\")  \"\""),
            ("mod(\"a\") > 5", "malformed comparison: mod(\"a\") > 5; got mod(\"a\") > \"\""),
            ("bad(\"a\") = \"b\"", "malformed comparison: bad(\"a\") = \"b\" (unknown target bad)"),
            ("mod(\"a\") = \"x\"", "invalid txn compare request: mod(\"a\") = \"x\""),
            (
                "mod(\"a\") == \"1\"",
                "malformed comparison: mod(\"a\") == \"1\" (unknown operator ==)",
            ),
        ] {
            assert_eq!(
                refused(compare(line.as_bytes())),
                (ExitKind::InvalidInput, error.to_owned())
            );
        }
    }

    #[test]
    fn changes_take_the_flags_of_their_commands() {
        let read = |line: &str| operation(Level::V3_5, line.as_bytes()).unwrap().request.unwrap();
        let Request::RequestPut(put) = read("p a -- -5") else { panic!("no put") };
        assert_eq!((&put.key[..], &put.value[..]), (&b"a"[..], &b"-5"[..]));
        let Request::RequestRange(get) = read("get a --prefix --min-mod-rev 3") else {
            panic!("no get")
        };
        assert_eq!((&get.range_end[..], get.min_mod_revision), (&b"b"[..], 3));
        assert!(matches!(read("del a"), Request::RequestDeleteRange(_)));
        for (line, exit) in [
            ("put", ExitKind::InvalidInput),
            ("put a", ExitKind::BadArgs),
            ("bogus a", ExitKind::InvalidInput),
            ("get a --stream", ExitKind::InvalidInput),
            ("get a --help", ExitKind::InvalidInput),
            ("get a --order x", ExitKind::BadFeature),
        ] {
            assert_eq!(refused(operation(Level::V3_5, line.as_bytes())).0, exit, "{line}");
        }
    }

    #[test]
    fn three_empty_lines_end_a_transaction_and_less_does_not() {
        let whole =
            read(&mut &b"mod(\"a\") = \"0\"\n\nput a b\n get a \n\n\n"[..], Level::V3_5, false)
                .unwrap();
        let lengths = (whole.compare.len(), whole.success.len(), whole.failure.len());
        assert_eq!(lengths, (1, 2, 0));
        for cut in ["", "\n\n", "\n\nput a b", "mod(\"a\") = \"0\"\n\n\nget a\n"] {
            let eof = (ExitKind::InvalidInput, "EOF".to_owned());
            assert_eq!(refused(read(&mut cut.as_bytes(), Level::V3_5, false)), eof, "{cut:?}");
        }
    }
}
