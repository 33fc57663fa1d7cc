//! Compares `txn`, `compaction` and the revision filters of `get`.

use etcd::types::version::Level;

use crate::compat::assert_same;
use crate::compat::ctl::{Line, line, run};
use crate::support::reference;
use crate::support::server::{Kind, Server};

const fn txn(input: &'static str) -> Line {
    line("txn").typing(input)
}

const fn typed(arguments: &'static str, input: &'static str) -> Line {
    line(arguments).typing(input)
}

/// Valid and invalid transactions, as standard input of `txn`.
pub(super) const TRANSACTIONS: &[Line] = &[
    line("put foo bar"),
    txn("\n\n\n"),
    txn("mod(\"foo\") > \"0\"\n\nput foo baz --prev-kv\nget foo\n\nget foo\ndel foo\n\n"),
    txn("mod(\"foo\") = \"0\"\n\nput foo baz\n\nget foo\ndel nothing --prev-kv\n\n"),
    typed("txn -w json", "ver(\"foo\") != \"0\"\n\nput a 1 --prev-kv\nget a\ndel b\n\n\n"),
    typed("txn -w json", "version(\"foo\") < \"0\"\n\n\nget foo\n\n"),
    typed("txn -w json", "\n\n\n"),
    typed("txn -w fields", "c(\"foo\") = \"2\"\n\nput a 2 --prev-kv\nget a\ndel b\n\n\n"),
    typed("txn -w fields", "create(\"foo\") = \"3\"\n\n\nget foo\ndel a --prev-kv\n\n"),
    typed("txn -w table", "\nput table 1\n\n\n"),
    typed("txn -w bogus", "\nput bogus 1\n\n\n"),
    line("get table"),
    typed("txn --hex", "m(\"foo\") > \"0\"\n\nget foo\n\n\n"),
    typed("txn -i", "val(\"foo\") = \"baz\"\n\nput foo qux\n\nget foo\n\n"),
    typed("txn --interactive", "value(\"foo\") = \"no\"\n\nput foo qux\n\nget foo\n\n"),
    typed("txn -i", "value(\"foo\") = \"no\"\n"),
    line("txn extra"),
    line("txn --bogus"),
    // Comparisons.
    txn("mod( \"a\") = \"0\" and more\n\n\n\n"),
    txn("  mod(`a`)   >   `0`  \n \n\t\n\n"),
    txn("val(\"foo\") = \"q\\x75\\170\"\n\n\n\n"),
    txn("val(\"foo\") = \"q\\u0075x\"\n\n\n\n"),
    txn("mod(\"a\")=\"1\"\n\n\n\n"),
    txn("mod(\"a\" ) = \"1\"\n\n\n\n"),
    txn("mod (\"a\") = \"1\"\n\n\n\n"),
    txn("mod(\"a\") > 5\n\n\n\n"),
    txn("mod(\"a\") >\n\n\n\n"),
    txn("mod(\"a\")\n\n\n\n"),
    txn("mod(a) = \"1\"\n\n\n\n"),
    txn("mod\n\n\n\n"),
    txn("Mod(\"a\") = \"1\"\n\n\n\n"),
    txn("bad(\"a\") = \"1\"\n\n\n\n"),
    txn("mod(\"a\") = \"x\"\n\n\n\n"),
    txn("mod(\"a\") = \"99999999999999999999\"\n\n\n\n"),
    txn("mod(\"a\") = \"-1\"\n\n\n\n"),
    txn("val(\"foo\") = \"q\\qx\"\n\n\n\n"),
    txn("val(\"foo\") = \"open\n\n\n\n"),
    txn("val(\"\") = \"open\"\n\n\n\n"),
    // Operations.
    txn("\nput a \"x\\ty \\\"z\\\"\"\nget a\n\n\n"),
    txn("\nput a 'x'\nget a\n\n\n"),
    txn("\nput a \"un closed\nget a\n\n\n"),
    txn("\nput a \"bad\\q\"\n\n\n"),
    txn("\nput a\"b\" c\nget a\"b\"\n\n\n"),
    txn("\nput \"\" c\n\n\n"),
    txn("\nput a -- -5\nget a\n\n\n"),
    txn("\nput a\n\n\n"),
    txn("\nput\n\n\n"),
    txn("\nput a b c\nget a\n\n\n"),
    txn("\nput a --ignore-value\nget a\n\n\n"),
    txn("\nput a b --ignore-value\n\n\n"),
    txn("\nput missing --ignore-value\n\n\n"),
    txn("\nput a b --lease=404\n\n\n"),
    txn("\nput a b --lease=zz\n\n\n"),
    txn("\nput a b\nput a c\n\n\n"),
    txn("\nbogus a\n\n\n"),
    txn("\nhelp\n\n\n"),
    txn("\ng a\np b 1\nd c\n\n\n"),
    txn("\nget a c --keys-only\n\n\n"),
    txn("\nget a --prefix --print-value-only\n\n\n"),
    txn("\nget a --prefix --count-only\n\n\n"),
    txn("\nget a --prefix --limit 1 --order descend --sort-by modify\n\n\n"),
    txn("\nget a b --prefix\n\n\n"),
    txn("\nget a --prefix --from-key\n\n\n"),
    txn("\nget a --order x\n\n\n"),
    txn("\nget a --consistency x\n\n\n"),
    txn("\nget a --rev 9999\n\n\n"),
    txn("\ndel a b --prev-kv\n\n\n"),
    txn("\ndel a b --range\n\n\n"),
    txn("\ndel a b c\n\n\n"),
    txn("\n\ndel x\n\n"),
    // Truncated input.
    txn(""),
    txn("\n\n"),
    txn("\n\nput a b"),
];

/// Compactions, and reads of compacted revisions.
pub(super) const COMPACTIONS: &[Line] = &[
    line("put foo 1"),
    line("put foo 2"),
    line("put foo 3"),
    line("compaction"),
    line("compaction 1 2"),
    line("compaction x"),
    line("compaction 0x2"),
    line("compaction 99"),
    line("compaction -- -1"),
    line("compaction 2 -w bogus"),
    line("compaction 2"),
    line("compaction 2"),
    line("compaction 3 --physical -w json"),
    line("compaction 4 -w table"),
    line("compaction 4 -w fields"),
    line("compact 5"),
    line("get foo --rev 2"),
    line("get foo"),
];

/// The revision filters that `etcdctl` 3.6 added; servers have always supported them.
pub(super) const SELECTORS: &[Line] = &[
    line("put a 1"),
    line("put b 2"),
    line("put a 3"),
    line("put c 4"),
    line("get '' --prefix --min-mod-rev 4"),
    line("get '' --prefix --max-mod-rev 3"),
    line("get '' --prefix --min-create-rev 3 -w json"),
    line("get '' --prefix --max-create-rev 2 -w fields"),
    line("get '' --prefix --min-create-rev 3 --max-create-rev 3 --keys-only"),
    line("get '' --prefix --min-mod-rev 4 --max-mod-rev 3"),
    line("get '' --prefix --min-create-rev 9 --max-create-rev 8"),
    line("get '' --prefix --max-mod-rev=x"),
    typed("txn", "\nget '' --prefix --min-mod-rev 5\n\n\n"),
];

fn play(program: &Kind, server: &Kind, lines: &[Line]) -> Vec<String> {
    let server = Server::start(server);
    lines.iter().map(|line| run(program, &server, &[], line)).collect()
}

#[test]
fn get_revision_filters_work_with_every_server() {
    let ours = play(&Kind::Ours, &Kind::Ours, SELECTORS);
    let outcome = |index: usize| ours[index].split_once('\n').unwrap().1;
    assert_eq!(outcome(4), "a\n3\nc\n4\n");
    assert_eq!(outcome(5), "b\n2\n");
    assert!(outcome(9).contains("Error: getMinModRev(=4) > getMaxModRev(=3)"), "{}", outcome(9));
    assert!(ours[9].contains("Some(4)"), "{}", ours[9]);
    let Some(dir) = reference::optional() else { return };
    assert_same(&play(&Kind::Ours, &Kind::Reference(dir), SELECTORS), &ours);
}

#[test]
#[ignore = "needs real etcd"]
fn txn_protobuf_output_matches_etcd() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    for kind in [&real, &Kind::Ours] {
        let server = Server::start(kind);
        let read = typed("txn -w protobuf", "mod(\"a\") = \"0\"\n\nget a\ndel a\n\n\n");
        let ours = run(&Kind::Ours, &server, &[], &read);
        assert_eq!(run(&real, &server, &[], &read), ours);
    }
}

#[test]
fn get_stream_prints_the_same_as_get() {
    let server = Server::start(&Kind::Ours);
    let run = |text: &'static str| {
        let record = run(&Kind::Ours, &server, &[], &line(text));
        record.split_once(" => ").unwrap().1.to_owned()
    };
    let input: String = (0..100).map(|key| format!("put key{key:03} {key}\n")).collect();
    let many = line("txn").typing(Box::leak(format!("\n{input}\n\n").into()));
    assert!(self::run(&Kind::Ours, &server, &[], &many).contains("SUCCESS"));
    for (stream, whole) in [
        ("get key --prefix --stream", "get key --prefix"),
        ("get key --prefix --stream -w json", "get key --prefix -w json"),
        ("get key --prefix --stream -w fields --limit 30", "get key --prefix -w fields --limit 30"),
        ("get key --prefix --stream -w protobuf", "get key --prefix -w protobuf"),
        ("get key --prefix --stream --keys-only", "get key --prefix --keys-only"),
        ("get key --prefix --stream --print-value-only", "get key --prefix --print-value-only"),
        ("get key --prefix --stream -w table", "get key --prefix -w table"),
        ("get key --prefix --stream --count-only", "get key --prefix --count-only"),
        ("get none --stream", "get none"),
        ("get key --stream --rev 99", "get key --rev 99"),
    ] {
        assert_eq!(run(stream), run(whole), "{stream}");
    }
    let sorted = run("get key --prefix --stream --order descend");
    assert!(sorted.contains("RangeStream does not support custom sort orders"), "{sorted}");
    // Only a server of etcd 3.5 lacks `RangeStream`; the tables compare with that of 3.7.
    let Some(dir) = reference::optional().filter(|_| reference::level() == Level::V3_5) else {
        return;
    };
    let older = Server::start(&Kind::Reference(dir));
    let refused = self::run(&Kind::Ours, &older, &[], &line("get key --stream"));
    assert!(refused.contains("unknown method RangeStream"), "{refused}");
    assert!(refused.contains("Some(1)"), "{refused}");
}

/// What etcdctl 3.5 stores for `'abc def'`. etcd 3.7 has fixed this bug.
const TRUNCATED: &str = "\nq\na\n";

/// Bugs of etcd's `txn` that we fix: the input, a part of etcd's result, and a part of ours. Quirks
/// that scripts may depend on are kept and are in the tables above: text after a comparison and
/// unclosed quotes are ignored, errors in operations say `compare request`, and a bad revision
/// makes `compaction` exit with 1.
const FIXED: &[(Line, &str, &str)] = &[
    // etcd's `etcdctl` panics on every lease comparison.
    (txn("lease(\"foo\") = \"0\"\n\n\n\n"), "panic: bad value", "Some(0)\nSUCCESS\n"),
    (txn("lease(\"foo\") > \"1f\"\n\n\n\n"), "panic: bad value", "Some(0)\nFAILURE\n"),
    // etcd's `etcdctl` panics on an unknown operator.
    (
        txn("mod(\"foo\") == \"1\"\n\n\n\n"),
        "panic: Unknown result op",
        "Some(3)\nError: malformed comparison: mod(\"foo\") == \"1\" (unknown operator ==)",
    ),
    // etcdctl 3.5 truncates a single-quoted word to as many bytes as the line has words.
    (txn("\nput q 'abc def'\nget q\n\n\n"), TRUNCATED, "\nq\nabc def\n"),
    // etcd's `etcdctl` prints the usage of `get` instead of the error.
    (
        txn("\nget a --bogus\n\n\n"),
        "Usage:",
        "Some(3)\nError: invalid txn request: get a --bogus (unknown flag: --bogus)",
    ),
];

#[test]
#[ignore = "needs real etcd"]
fn txn_bugs_of_etcd_are_fixed() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let server = Server::start(&real);
    run(&real, &server, &[], &line("put foo bar"));
    for (line, theirs, ours) in FIXED {
        let theirs =
            if reference::level() == Level::V3_7 && *theirs == TRUNCATED { ours } else { theirs };
        let record = run(&real, &server, &[], line);
        assert!(record.contains(theirs), "fixed in etcd meanwhile? {record}");
        let record = run(&Kind::Ours, &server, &[], line);
        assert!(record.contains(ours), "{record}");
    }
    // etcd's `etcdctl` hangs on `--help` inside a transaction.
    let help = txn("\nget a --help\n\n\n");
    let record = run(&Kind::Ours, &server, &[], &help);
    assert!(record.contains("Some(3)\nError: invalid txn request: get a --help"), "{record}");
}
