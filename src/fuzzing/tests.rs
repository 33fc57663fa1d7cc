//! Runs the fuzz targets as property tests: the checked-in corpus, then mutations of it from a
//! fixed seed.
//!
//! `ETCD_FUZZ_TARGET` selects one target. `fuzz/run` saves failing inputs in `target/fuzz`: copy
//! each to `fuzz/corpus` under a descriptive name, and add a regression test.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use proptest::prelude::*;
use proptest::sample::Index;
use prost::Message;

use super::{
    TARGETS, Target, api, archive, config, consensus, ctl, dns, gateway, issuer, migration, state,
    storage, tokens, transport, wal,
};
use etcd_base::types::clock::unix_time;
use etcd_base::types::fuzz::Seed;
use etcd_pki::certs::{Ca, Key, Leaf, Purpose, Request, Validity};
use etcd_proto::peer;
use etcd_proto::revocation::Lists;
use etcd_test_support::proptest_config;

/// Mutated inputs per target; `ETCD_FUZZ_ROUNDS` overrides it.
const ROUNDS: u64 = 2_000;
/// The proptest seed; `ETCD_FUZZ_SEED` overrides it.
const SEED: u64 = 1;
/// Fuzz targets that write files are slow, and run only a fraction of the rounds.
const WITH_FILES: [&str; 8] =
    ["member_files", "pki_files", "bolt", "go_log", "wal_segment", "journal", "checkpoint", "pem"];
const FILE_SHARE: u64 = 20;
/// Maximum length of a mutated fuzz input, in bytes.
const MAX_INPUT_BYTES: usize = 64 << 10;
/// An input that takes this long counts as a hang, even on a busy machine.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// The target, the name and the contents of seeds that need no encoder.
const TEXTS: [(&str, &str, &str); 17] = [
    ("peer_headers", "lineage", "abc 1=f 2=e"),
    ("peer_headers", "restored", "restored 9 abc"),
    ("peer_headers", "converted", "converted c 1 2"),
    ("peer_headers", "trail", "9 2:1:a 3:5:b"),
    (
        "peer_json",
        "standing",
        r#"{"cluster":2,"member":1,"lineage":"abc 1=f","has_quorum":true,"is_damaged":false,"members":[],"removed":[3],"promotions":[]}"#,
    ),
    ("peer_json", "repair", r#"{"cluster":2,"history":3,"step":{"remove":{"id":1}}}"#),
    ("peer_json", "go_log", r#"{"identity":"member=1 cluster=2","position":[2,9],"has_v2":true}"#),
    (
        "archive_object",
        "heartbeat",
        r#"{"agent":"a","revision":7,"time":9,"seen":7,"restorable":8}"#,
    ),
    ("archive_object", "end", r#"{"revision":7,"time":9,"abandoned":true,"reason":"a"}"#),
    (
        "member_files",
        "history",
        r#"{"identity":"member=1 cluster=2","lineage":"abc 1=f","lost":true,"origin":"restored 9","exclusion":"differs"}"#,
    ),
    (
        "member_files",
        "member",
        r#"{"data-dir":"d","cluster":"2","member":"1","history":"abc","name":"a","members":[{"id":"1","peer-urls":[]}]}"#,
    ),
    ("pki_files", "server_names", r#"{"db":{"version":1,"is_present":true}}"#),
    (
        "pki_files",
        "revoked_names",
        r#"[{"id":1,"name":"a","mark":"b","is_machine":true,"exposed_ca":""}]"#,
    ),
    ("pki_files", "application", r#"{"name":"a","pki-dir":"d","uid":1,"gid":1}"#),
    ("pki_files", "ca_copy", r#"{"entries":"eyJhIjoiYiJ9","time":1,"replicas":3}"#),
    ("variables", "file", "# a\nETCD_NAME='a b'\nETCD_DATA_DIR=c\\\nd\n"),
    ("v2_pending", "position", "\x08\x02\x10\x09\x18\x07"),
];

fn number(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    }
}

fn corpus_dir(target: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target)
}

fn seeds() -> Vec<Seed> {
    let text = |target, name, text: &str| Seed::new(target, name, text.as_bytes().to_vec());
    let changed = peer::ChangeAnswer { refusal: 0, id: 7, index: 9 };
    let own = vec![
        text("identity", "usual", "member=8e9e05c52164694d cluster=cdf818194e3a8c32"),
        text("urls", "two", "http://127.0.0.1:2379,https://[::1]:0"),
        text("urls", "unix", "unixs://folder/socket"),
        text("token", "token", &issuer::some_token()),
        text(
            "peer_json",
            "members",
            r#"[{"id":7,"peerURLs":["http://a:1"],"name":"a","clientURLs":["http://a:2"]}]"#,
        ),
        text("peer_json", "versions", r#"{"etcdserver":"3.5.16","etcdcluster":"3.5.0"}"#),
        text("peer_json", "question", r#"{"revision":9}"#),
        text("token", "issuer", &issuer::some_issuer()),
        text(
            "setting",
            "rotation",
            r#"{"maxsize":1,"maxage":2,"maxbackups":3,"localtime":true,"compress":true}"#,
        ),
        text(
            "ctl_settings",
            "described",
            "suffix: .insecure\nttl: 5d\nmembers:\n  a: [b]\nclients: [app]\n",
        ),
        Seed::new("peer_message", "changed", changed.encode_to_vec()),
    ];
    let groups = [
        wal::seeds(),
        storage::seeds(),
        migration::seeds(),
        archive::seeds(),
        state::seeds(),
        tokens::seeds(),
        consensus::seeds(),
        config::seeds(),
        api::seeds(),
        gateway::seeds(),
        dns::seeds(),
        issuer::seeds(),
        transport::seeds(),
        ctl::seeds(),
        own,
        TEXTS.map(|(target, name, contents)| text(target, name, contents)).into(),
    ];
    groups.into_iter().flatten().collect()
}

/// Seeds with certificates and CRLs, generated anew on each run so that no private key is checked
/// in.
fn fresh() -> Vec<Seed> {
    let validity = Validity::starting(unix_time(), Duration::from_secs(3600));
    let ca = Ca::create("fuzz", validity).unwrap();
    let list = ca.revoke(&[vec![1, 2, 3]], 1, unix_time(), validity.until - validity.from);
    let list = list.unwrap();
    let der = x509_parser::pem::parse_x509_pem(list.as_bytes()).unwrap().1.contents;
    let lists = Lists { lists: vec![der.into()] };
    let seed = |name, text: &str| Seed::new("pem", name, text.as_bytes().to_vec());
    let common_name = "fuzz".to_owned();
    let hosts = vec!["localhost".to_owned(), "::1".to_owned()];
    let leaf = Leaf { common_name, hosts, purpose: Purpose::Peer, validity };
    let request = Request::make(&leaf, &Key::generate().unwrap()).unwrap();
    vec![
        seed("certificate", ca.certificate()),
        seed("list", &list),
        seed("request", &request),
        Seed::new("revocation", "lists", lists.encode_to_vec()),
    ]
}

fn corpus(target: &str) -> Vec<Vec<u8>> {
    let files =
        fs::read_dir(corpus_dir(target)).unwrap_or_else(|e| panic!("no corpus of {target}: {e}"));
    let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    files.into_iter().map(|file| fs::read(file).unwrap()).collect()
}

/// With `ETCD_FUZZ_WRITE=1` this test rewrites the corpus instead of checking it.
#[test]
fn the_checked_in_corpus_matches_the_encoders() {
    let write = std::env::var_os("ETCD_FUZZ_WRITE").is_some();
    let mut kept: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in seeds() {
        *kept.entry(seed.target).or_default() += 1;
        let file = corpus_dir(seed.target).join(seed.name);
        if write {
            fs::create_dir_all(corpus_dir(seed.target)).unwrap();
            fs::write(&file, &seed.bytes).unwrap();
        }
        let found = fs::read(&file).unwrap_or_default();
        assert!(found == seed.bytes, "{} is not what is written now", file.display());
    }
    if write {
        for seed in fresh() {
            fs::create_dir_all(corpus_dir(seed.target)).unwrap();
            fs::write(corpus_dir(seed.target).join(seed.name), &seed.bytes).unwrap();
        }
    }
    // `fuzz/run` takes the names of the targets from these folders.
    assert_eq!(fs::read_dir(corpus_dir("")).unwrap().count(), TARGETS.len());
    for (target, _) in TARGETS {
        assert!(target == "pem" || kept.contains_key(target), "{target} has no seed");
    }
}

#[test]
#[ignore = "takes long; `.ci/run searches` runs it"]
fn no_fuzz_target_fails_on_its_corpus_or_mutations_of_it() {
    let rounds = number("ETCD_FUZZ_ROUNDS", ROUNDS);
    let seed = number("ETCD_FUZZ_SEED", SEED);
    let chosen = std::env::var("ETCD_FUZZ_TARGET").ok();
    let chosen = |target: &str| chosen.as_ref().is_none_or(|chosen| chosen == target);
    assert!(TARGETS.iter().any(|(target, _)| chosen(target)), "there is no such target");
    for (target, run) in TARGETS.into_iter().filter(|(target, _)| chosen(target)) {
        let begun = Instant::now();
        let mut inputs = corpus(target);
        inputs.extend(fresh().into_iter().filter(|seed| seed.target == target).map(|s| s.bytes));
        inputs.push(Vec::new());
        inputs.iter().for_each(|input| check(target, run, input));
        let rounds = if WITH_FILES.contains(&target) { rounds / FILE_SHARE } else { rounds };
        let config = proptest_config(u32::try_from(rounds).unwrap(), seed);
        let mutations = (any::<Index>(), prop::collection::vec(mutation(), 1..=4));
        proptest!(config, |((base, mutations) in mutations)| {
            let mut input = base.get(&inputs).clone();
            mutations.into_iter().for_each(|mutation| mutate(&mut input, mutation, &inputs));
            input.truncate(MAX_INPUT_BYTES);
            check(target, run, &input);
        });
        eprintln!("{target}: {rounds} inputs from seed {seed}, {:.1?}", Instant::now() - begun);
    }
}

/// Runs a target on one input, and prints the input on failure so that it can be added to the
/// corpus.
fn check(target: &str, run: Target, input: &[u8]) {
    let begun = Instant::now();
    let caught = std::panic::catch_unwind(|| run(input));
    let shown = || bytes::Bytes::copy_from_slice(input);
    assert!(caught.is_ok(), "{target} fails on {:?}", shown());
    assert!(Instant::now() - begun < HANG_TIMEOUT, "{target} hangs on {:?}", shown());
}

/// A mutation of a fuzz input: its kind, position, length, and two kind-specific parameters.
type Mutation = (u8, Index, usize, Index, u64);

fn mutation() -> impl Strategy<Value = Mutation> {
    (0..8_u8, any::<Index>(), 1..=16_usize, any::<Index>(), any::<u64>())
}

fn mutate(input: &mut Vec<u8>, (kind, at, length, choice, bits): Mutation, corpus: &[Vec<u8>]) {
    const EDGES: [u8; 8] = [0, 1, 0x7f, 0x80, 0xff, b'\n', b'-', b'='];
    let at = at.index(input.len() + 1);
    let end = (at + length).min(input.len());
    match kind {
        0 => input.truncate(at),
        1 => drop(input.drain(at..end)),
        2 => {
            let repeated = input[at..end].repeat(1 + choice.index(40));
            input.splice(at..at, repeated);
        }
        3 => {
            let mut rng = fastrand::Rng::with_seed(bits);
            input.splice(at..at, (0..length).map(|_| rng.u8(..)));
        }
        4 => {
            let other = choice.get(corpus);
            let from = bits as usize % (other.len() + 1);
            input.splice(at..end, other[from..].iter().copied());
        }
        5 => input[at..end].fill(*choice.get(&EDGES)),
        6 => input.insert(at, *choice.get(&EDGES)),
        _ => {
            if let Some(byte) = input.get_mut(at) {
                *byte ^= 1 << choice.index(8);
            }
        }
    }
}
