//! Tests of [`Launch::load`] from the outside: arguments, variables and a file in, a [`Config`] or an
//! [`Exit`] out.

use std::ffi::OsString;
use std::io::Write as _;
use std::time::Duration;

use super::stack::Origin;
use super::*;
use etcd_storage::datadir;

mod etcd_errors;

pub(crate) fn load(
    args: &[OsString],
    env: impl IntoIterator<Item = (String, String)>,
) -> Result<Loaded, Exit> {
    Launch::new(args, env).load(datadir::contents)
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

fn run(args: &[&str], env: &[(&str, &str)]) -> Result<Loaded, Exit> {
    let args: Vec<OsString> = args.iter().map(OsString::from).collect();
    load(&args, env.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())))
}

/// The exit code and the errors of a configuration that is refused.
fn refusal(args: &[&str], env: &[(&str, &str)]) -> (i32, Vec<String>) {
    let exit = run(args, env).expect_err("a fault");
    let errors = exit.stderr.lines().filter_map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        (line["msg"] == "failed to verify flags")
            .then(|| line["error"].as_str().map(str::to_owned))?
    });
    (exit.code, errors.collect())
}

fn origin(loaded: &Loaded, name: &str) -> String {
    let found = loaded.provenance.iter().find(|one| one.name == name).unwrap();
    found.origin.split('/').next().unwrap().trim().to_owned()
}

#[test]
fn without_settings_the_defaults_apply_with_one_note() {
    let loaded = run(&[], &[]).unwrap();
    assert_eq!(loaded.config, Config::default());
    assert_eq!(loaded.notes, ["'data-dir' was empty; using default default.etcd"]);
    assert_eq!(loaded.warnings, Vec::<String>::new());
    assert!(loaded.provenance.iter().all(|one| one.name == "data-dir" || one.origin == "default"));
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let file = file("name: f\nwal-dir: /f\nsnapshot-count: 3\n");
    let path = file.path().to_str().unwrap();
    let env = [("ETCD_NAME", "v"), ("ETCD_WAL_DIR", "/v"), ("ETCD_CONFIG_FILE", path)];
    let loaded = run(&["--name=a", "--data-dir", "/d"], &env).unwrap();
    let member = &loaded.config.member;
    assert_eq!(member.name, "a");
    assert_eq!(member.wal_dir, Some("/v".into()));
    assert_eq!(member.snapshot_count, 3);
    assert_eq!(member.max_txn_ops, 128);
    for (name, expected) in [
        ("name", "flag --name"),
        ("wal-dir", "environment ETCD_WAL_DIR"),
        ("snapshot-count", "file"),
        ("max-txn-ops", "default"),
        ("initial-cluster", "follows from --name and --initial-advertise-peer-urls"),
    ] {
        assert_eq!(origin(&loaded, name), expected, "{name}");
    }
    let covered: Vec<_> = loaded.notes.iter().filter(|note| note.contains("precedence")).collect();
    assert_eq!(covered.len(), 2, "{covered:?}");
    assert!(covered[0].starts_with("name: flag --name takes precedence over file "));
    assert!(covered[0].ends_with(":1, environment ETCD_NAME"));
}

#[test]
fn the_flag_names_the_file_before_the_variable_does() {
    let mine = file("name: mine");
    let other = file("name: other");
    let env = [("ETCD_CONFIG_FILE", other.path().to_str().unwrap())];
    let loaded = run(&["--config-file", mine.path().to_str().unwrap()], &env).unwrap();
    assert_eq!(loaded.config.member.name, "mine");
}

/// As in etcd, an empty URL list in any source leaves the default listeners.
#[test]
fn an_empty_url_list_keeps_the_default() {
    let file = file("listen-client-urls: ''\nlisten-peer-urls: []\nauto-compaction-mode: ''\n");
    let path = format!("--config-file={}", file.path().display());
    let flags = ["--listen-client-urls=", "--listen-peer-urls=", "--advertise-client-urls="];
    let variables = [("ETCD_LISTEN_CLIENT_URLS", ""), ("ETCD_LISTEN_PEER_URLS", "")];
    for args in [[path.as_str()].as_slice(), &flags, &[]] {
        assert_eq!(run(args, &variables).unwrap().config, Config::default(), "{args:?}");
    }
}

#[test]
fn flags_set_the_fields_of_every_section() {
    let loaded = run(
        &[
            "--auto-compaction-mode=revision",
            "--auto-compaction-retention=1000",
            "--listen-client-urls=https://127.0.0.1:0,unix://a:1",
            "--advertise-client-urls=https://h:1",
            "--cert-file=/c",
            "--key-file=/k",
            "--client-crl-file=/r",
            "--client-cert-allowed-hostname=a, b",
            "--tls-min-version=TLS1.3",
            "--log-level=DEBUG",
            "--log-format=console",
            "--metrics=extensive",
            "--enable-grpc-gateway=false",
            "--max-concurrent-streams=0",
            "--experimental-watch-progress-notify-interval=0",
            "--feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true",
        ],
        &[],
    );
    let config = loaded.unwrap().config;
    assert_eq!(config.compaction.retention, Retention::Revision(1000));
    assert_eq!(config.member.listen_client_urls.len(), 2);
    assert_eq!(config.client_tls.cert_file, Some("/c".into()));
    assert_eq!(config.client_tls.crl_file, Some("/r".into()));
    assert_eq!(config.client_tls.allowed_hostname, ["a", "b"]);
    assert_eq!(config.tls.min, TlsVersion::V13);
    assert_eq!((config.log.level, config.log.format), (LogLevel::Debug, LogFormat::Console));
    assert_eq!(config.member.metrics, MetricsMode::Extensive);
    assert!(!config.member.enable_grpc_gateway);
    assert_eq!(config.member.max_concurrent_streams, u32::MAX);
    assert_eq!(config.member.watch_progress_notify_interval, Duration::from_secs(600));
    assert!(config.features.lease_checkpoint && config.features.lease_checkpoint_persist);
}

#[test]
fn corruption_checks_are_off_until_enabled_under_either_name() {
    let default = run(&[], &[]).unwrap().config.comparisons;
    assert_eq!(default, CorruptionChecks::default());
    assert!(!default.initial && default.everything.is_zero() && !default.kept);
    let all = CorruptionChecks {
        initial: true,
        everything: Duration::from_secs(3600),
        kept: true,
        kept_pause: Duration::from_secs(5),
    };
    let old = [
        "--experimental-initial-corrupt-check",
        "--experimental-corrupt-check-time=1h",
        "--experimental-compact-hash-check-enabled",
        "--experimental-compact-hash-check-time=5s",
    ];
    let new = [
        "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true",
        "--corrupt-check-time=1h",
        "--compact-hash-check-time=5s",
    ];
    for args in [old.as_slice(), &new] {
        let loaded = run(args, &[]).unwrap();
        assert_eq!((loaded.config.comparisons, loaded.warnings), (all, vec![]), "{args:?}");
    }
}

#[test]
fn feature_gates_are_listed_with_their_stage() {
    let on = |args: &[&str]| {
        let gates = run(args, &[]).unwrap().config.features.gates;
        let on = gates.into_iter().filter(|gate| gate.on);
        on.map(|gate| (gate.name, gate.stage)).collect::<Vec<_>>()
    };
    let default = [
        ("TxnModeWriteWithSharedBuffer", "BETA"),
        ("FastLeaseKeepAlive", "BETA"),
        ("NonBlockingDefrag", "BETA"),
    ];
    assert_eq!(on(&[]), default);
    let one = on(&["--experimental-compact-hash-check-enabled"]);
    assert!(one.contains(&("CompactHashCheck", "ALPHA")) && one.len() == 4, "{one:?}");
    assert_eq!(on(&["--feature-gates=AllBeta=false"]), []);
    let beta = on(&["--feature-gates=AllBeta=true,FastLeaseKeepAlive=false"]);
    assert_eq!(beta, [("AllBeta", "BETA"), default[0], default[2]]);
}

#[test]
fn tokens_are_configured_by_flag_variable_and_file_alike() {
    let jwt = "jwt,sign-method=ES256,priv-key=/k,ttl=1m";
    let file = file(&format!("auth-token: {jwt}\nauth-token-ttl: 9\nbcrypt-cost: 5\n"));
    for (args, env) in [
        ([format!("--config-file={}", file.path().display())].to_vec(), vec![]),
        (
            [format!("--auth-token={jwt}"), "--auth-token-ttl=9".into(), "--bcrypt-cost=5".into()]
                .to_vec(),
            vec![],
        ),
        (
            vec![],
            vec![("ETCD_AUTH_TOKEN", jwt), ("ETCD_AUTH_TOKEN_TTL", "9"), ("ETCD_BCRYPT_COST", "5")],
        ),
    ] {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let auth = run(&args, &env).unwrap().config.auth;
        assert_eq!((auth.ttl, auth.bcrypt_cost), (Duration::from_secs(9), 5));
        assert!(matches!(auth.token, Token::Jwt(jwt) if jwt.method == "ES256"), "{args:?}");
    }
    let loaded = run(&["--bcrypt-cost=3"], &[]).unwrap();
    assert_eq!(loaded.config.auth.bcrypt_cost, 10);
    assert_eq!(loaded.warnings, ["--bcrypt-cost=3 is not between 4 and 31; using 10"]);
    let (code, errors) = refusal(&["--auth-token=jwt,sign-method=RS256"], &[]);
    assert_eq!((code, errors.len()), (1, 1));
    assert!(errors[0].starts_with("auth: invalid auth options: "), "{errors:?}");
}

#[test]
fn settings_at_their_default_get_no_warning() {
    for args in [["--discovery="].as_slice(), &["--proxy=off"]] {
        assert!(run(args, &[]).is_ok_and(|loaded| loaded.warnings.is_empty()), "{args:?}");
    }
}

#[test]
fn only_one_bootstrap_method_may_be_set() {
    let found = run(&["--discovery=http://h:1/t"], &[]).unwrap().config.cluster;
    assert_eq!(
        found.discovery,
        Discovery::Url { url: "http://h:1/t".into(), proxy: String::new() }
    );
    assert!(found.initial_members.is_empty());
    for (args, expected) in [
        (["--discovery=http://h:1/t", "--discovery-srv=d"].as_slice(), "multiple discovery"),
        (&["--discovery-srv=d", "--initial-cluster=a=http://a:1"], "multiple discovery"),
        (&["--discovery-token=t"], "both --discovery-token and --discovery-endpoints"),
    ] {
        let (_, errors) = refusal(args, &[]);
        assert!(errors.iter().any(|error| error.contains(expected)), "{args:?}: {errors:?}");
    }
}

#[test]
fn a_surplus_member_falls_back_to_a_proxy_as_in_etcd() {
    for (args, falls_back) in [
        (["--discovery=http://h:1/t"].as_slice(), true),
        (&["--discovery=http://h:1/t", "--discovery-fallback=exit"], false),
        (&["--discovery-token=t", "--discovery-endpoints=h:1"], false),
        (&["--discovery-token=t", "--discovery-endpoints=h:1", "--discovery-fallback=proxy"], true),
    ] {
        let proxying = run(args, &[]).unwrap().config.proxying;
        assert_eq!((proxying.mode, proxying.falls_back), (ProxyMode::Off, falls_back), "{args:?}");
    }
    // A proxy needs no advertise URLs.
    let proxy = ["--proxy=readonly", "--listen-client-urls=http://localhost:1"];
    assert_eq!(run(&proxy, &[]).unwrap().config.proxying.mode, ProxyMode::Readonly);
}

#[test]
fn settings_without_effect_get_a_warning() {
    for (args, warning) in [
        ("--max-wals=3", "max-wals (flag --max-wals) changes nothing"),
        ("--snapshot", "snapshot (flag --snapshot) changes nothing"),
        ("--backend-batch-limit=3", "backend-batch-limit"),
        ("--proxy-failure-wait=7", "a proxy fails over to another member immediately"),
        ("--peer-auto-tls", "scheme is HTTP while auto TLS is enabled"),
        ("--cert-file=/c", "scheme is HTTP while key and cert files are present"),
        ("--client-cert-auth", "scheme is HTTP while client certificates are required"),
        ("--unsafe-no-fsync", "unsafe-no-fsync is set"),
        ("--max-request-bytes=104857600", "exceeded recommended request limit"),
    ] {
        let warnings = run(&[args], &[]).unwrap().warnings;
        assert_eq!(warnings.len(), 1, "{args}: {warnings:?}");
        assert!(warnings[0].contains(warning), "{args}: {warnings:?}");
    }
    let unknown = run(&[], &[("ETCD_BOGUS", "secret")]).unwrap().warnings;
    assert_eq!(unknown, ["unrecognized environment variable ETCD_BOGUS"]);
}

#[test]
fn remote_plaintext_urls_get_a_warning_or_are_refused() {
    let reached =
        ["--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://a:2379"];
    let warnings = run(&reached, &[]).unwrap().warnings;
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("http://0.0.0.0:2379"), "{warnings:?}");
    let metrics = ["http://0.0.0.0:1,http://127.0.0.1:2,http://10.0.0.1:3"];
    let metrics = metrics.map(|urls| format!("--listen-metrics-urls={urls}"));
    let warnings = run(&[&metrics[0]], &[]).unwrap().warnings;
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(
        warnings.iter().all(|warning| warning.contains("read metrics and health")),
        "{warnings:?}"
    );
    // One error for each of the four default listen and advertise URLs, which are plaintext.
    assert_eq!(refusal(&["--require-tls"], &[]).1.len(), 4);
    let tls = [
        "--require-tls",
        "--auto-tls",
        "--peer-auto-tls",
        "--listen-client-urls=https://0.0.0.0:2379",
        "--advertise-client-urls=https://a:2379",
        "--listen-peer-urls=https://0.0.0.0:2380",
        "--initial-advertise-peer-urls=https://a:2380",
        "--initial-cluster=default=https://a:2380",
    ];
    assert!(run(&tls, &[]).unwrap().config.tls.required);
    let local = "--listen-metrics-urls=http://127.0.0.1:1,http://[::1]:1,http://localhost:2";
    assert!(run(&[&tls[..], &[local]].concat(), &[]).unwrap().config.tls.required);
    let (code, errors) =
        refusal(&[&tls[..], &["--listen-metrics-urls=http://0.0.0.0:1"]].concat(), &[]);
    assert_eq!((code, errors.len()), (1, 1));
    for advice in ["write http://127.0.0.1:1,", "or https://0.0.0.0:1,", "read metrics and health"]
    {
        assert!(errors[0].contains(advice), "{errors:?}");
    }
}

#[test]
fn errors_of_all_layers_are_reported_at_once() {
    let file = file("max-txn-ops: x\n");
    let path = format!("--config-file={}", file.path().display());
    let (code, errors) =
        refusal(&[&path, "--heartbeat-interval=0", "--logger=x"], &[("ETCD_SNAPSHOT_COUNT", "x")]);
    assert_eq!((code, errors.len()), (1, 4), "{errors:?}");
    assert!(
        errors[0].ends_with(":1: max-txn-ops: invalid value \"x\": parse error"),
        "{}",
        errors[0]
    );
}

#[test]
fn secrets_appear_in_no_output() {
    let env = [("ETCD_DISCOVERY_PASSWORD", "hunter2")];
    let exit = run(&["--logger=x"], &env).unwrap_err();
    assert!(!exit.stderr.contains("hunter2"), "{}", exit.stderr);
    assert!(!format!("{:?}", run(&[], &env).unwrap()).contains("hunter2"));
    let file = file("discovery-config: {client: {auth: {password: [hunter2]}}}");
    assert!(
        !format!("{:?}", check_file(file.path().to_str().unwrap(), datadir::contents))
            .contains("hunter2")
    );
}

#[test]
fn help_and_version_succeed_and_misuse_prints_the_usage() {
    let help = run(&["--help"], &[]).unwrap_err();
    assert_eq!(help.code, 0);
    assert!(help.stdout.contains("--listen-client-urls") && help.stderr.starts_with("Usage:"));
    let version = run(&["-version"], &[("ETCD_SNAPSHOT_COUNT", "x")]).unwrap_err();
    assert_eq!((version.code, version.stdout.lines().count()), (0, 6));
    assert!(run(&["--version=false"], &[]).is_ok());
    let misuse = run(&["--cors="], &[]).unwrap_err();
    assert!(misuse.stderr.starts_with("invalid value \"\" for flag -cors: URL scheme must be"));
    let misuse = run(&["--bogus", "--version"], &[]).unwrap_err();
    assert_eq!(misuse.code, 2);
    assert!(misuse.stderr.starts_with("flag provided but not defined: -bogus\nUsage:\n"));
}

#[test]
fn the_sample_file_is_valid_and_shows_the_defaults() {
    const SAMPLE: &str = include_str!("../../../packaging/etcd.conf.yml");
    let sample = file(SAMPLE);
    let checked = check_file(sample.path().to_str().unwrap(), datadir::contents);
    assert_eq!((checked.errors, checked.warnings), (Vec::new(), Vec::new()));
    assert_eq!(checked.config, Some(Config::default()));
    // Uncommenting every setting of the sample configuration file must change nothing.
    let bare: String = SAMPLE
        .lines()
        .map(|line| match line.trim_start().strip_prefix('#') {
            Some(rest) if !rest.starts_with(' ') => line.replacen('#', "", 1),
            _ => line.to_owned(),
        })
        .collect::<Vec<_>>()
        .join("\n");
    let contents = file::parse("sample", &bare);
    assert_eq!((&contents.errors, &contents.ignored), (&Vec::new(), &Vec::new()));
    let keys: Vec<&str> = contents.entries.iter().map(|entry| entry.key).collect();
    for entry in &contents.entries {
        assert!(settings::is_default(entry), "{}", entry.key);
    }
    for setting in settings::all().filter(|setting| setting.no_effect.is_none()) {
        let in_file = !setting.is_gate() && setting.paths().next().is_some();
        let name = setting.name;
        let has_value = !setting.is_hidden && !setting.is_unset_distinct;
        assert!(!in_file || keys.contains(&name) == has_value, "{name} in the sample");
    }
    assert!(!keys.contains(&"allow-loose-modes"), "any value changes what etcd does");
}

#[test]
fn origins_and_spellings_come_from_the_metadata_of_the_stack() {
    let entries = |flag, text, origin| {
        settings::parse(settings::by_flag(flag).unwrap(), flag, text, &origin).unwrap()
    };
    let name = Member::NAME;
    let mut stack = settings::defaults();
    assert_eq!((name.get(&stack), stack.describe("name")), ("default".into(), "default".into()));
    stack.merge(entries("name", "f", Origin::file("e.yml", 3)));
    assert_eq!(stack.describe("name"), "file e.yml:3");
    stack.merge(entries("name", "v", Origin::variable("ETCD_NAME")));
    stack.merge(entries("name", "a", Origin::flag("name")));
    stack.merge(entries("name", "b", Origin::flag("name")));
    assert_eq!((name.get(&stack), stack.describe("name")), ("b".into(), "flag --name".into()));
    assert_eq!(
        load::overridden(&stack),
        ["name: flag --name takes precedence over file e.yml:3, environment ETCD_NAME"]
    );
    assert_eq!(stack.describe("data-dir"), "default");
    let alias = "experimental-compact-hash-check-time";
    stack.merge(entries(alias, "1s", Origin::flag(alias)));
    assert_eq!(CorruptionChecks::COMPACT_HASH_INTERVAL.spelling(&stack), alias);
}

#[test]
fn a_list_replaces_the_list_below_it() {
    let loaded = run(&[], &[("ETCD_CORS", "http://a:1")]).unwrap();
    assert_eq!(loaded.config.member.cors, ["http://a:1"]);
}

#[test]
fn a_gate_is_set_by_the_list_and_by_its_older_flag() {
    let list = [("ETCD_FEATURE_GATES", "LeaseCheckpoint=true")];
    let is_on = |args: &[&str]| run(args, &list).unwrap().config.features.lease_checkpoint;
    assert!(is_on(&[]));
    assert!(!is_on(&["--experimental-enable-lease-checkpoint=false"]));
}

#[test]
fn every_feature_gate_is_accepted_and_those_that_only_tune_are_named_in_a_warning() {
    let loaded = run(&["--feature-gates=AllAlpha=true,AllBeta=false"], &[]).unwrap();
    let features = loaded.config.features;
    assert!(features.priority_request && features.set_member_local_addr);
    assert_eq!(features.gates.len(), 12);
    assert!(features.gates.iter().all(|gate| gate.on == (gate.stage == "ALPHA")));
    let warned: Vec<_> = loaded.warnings.iter().filter_map(|line| line.split(' ').next()).collect();
    let tuning = [
        "StopGRPCServiceOnDefrag",
        "TxnModeWriteWithSharedBuffer",
        "FastLeaseKeepAlive",
        "NonBlockingDefrag",
    ];
    assert_eq!(warned, [&["LeaseCheckpointPersist"][..], &tuning].concat());
}

#[test]
fn the_emulated_version_comes_from_flag_variable_or_file_and_shows_in_the_version() {
    let file = file("emulated-version: 3.5\n");
    let path = format!("--config-file={}", file.path().display());
    let variable = [("ETCD_EMULATED_VERSION", "3.5")];
    for (args, env, release) in [
        (vec![], &[][..], "3.7.5"),
        (vec!["--emulated-version=3.5"], &[], "3.5.33"),
        (vec![], &variable, "3.5.33"),
        (vec![&path], &[], "3.5.33"),
        (vec!["--emulated-version=3.7"], &variable, "3.7.5"),
    ] {
        assert_eq!(run(&args, env).unwrap().config.member.emulated_version.release(), release);
        let version = run(&[&["--version"], &args[..]].concat(), env).unwrap_err().stdout;
        assert!(version.starts_with(&format!("etcd Version: {release}\n")), "{version}");
    }
    let refused = run(&["--emulated-version=3.6"], &[]).unwrap_err();
    assert!(refused.code == 2 && refused.stderr.contains("must be one of: 3.5, 3.7"));
    assert_eq!(Member::default().emulated_version, Default::default());
}

#[test]
fn tracing_is_configured_under_both_names_and_its_rate_is_checked_when_enabled() {
    for prefix in ["--", "--experimental-"] {
        let flags = [
            "enable-distributed-tracing",
            "distributed-tracing-address=collector:1",
            "distributed-tracing-service-name=store",
            "distributed-tracing-instance-id=db1",
            "distributed-tracing-sampling-rate=1000000",
        ];
        let flags = flags.map(|flag| format!("{prefix}{flag}"));
        let loaded = run(&flags.each_ref().map(String::as_str), &[]).unwrap();
        let expected = Tracing {
            enabled: true,
            address: "collector:1".into(),
            service_name: "store".into(),
            instance_id: "db1".into(),
            sampling_rate: 1_000_000,
        };
        assert_eq!((loaded.config.tracing, loaded.warnings), (expected, vec![]));
    }
    for rate in [-1, 1_000_001] {
        let flag = format!("--distributed-tracing-sampling-rate={rate}");
        let (_, errors) = refusal(&[&flag, "--enable-distributed-tracing"], &[]);
        assert!(errors[0].ends_with("it must be between 0 and 1000000"), "{errors:?}");
        assert_eq!(run(&[&flag], &[]).unwrap().warnings.len(), 1);
    }
}

#[test]
fn an_octal_number_gets_a_warning_in_every_source() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "name: 010\nmax-txn-ops: 0200\n").unwrap();
    let args = ["--snapshot-count=010000".into(), "--config-file".into(), file.path().into()];
    let variables = [("ETCD_HEARTBEAT_INTERVAL".to_owned(), "0100".to_owned())];
    let warnings = load(&args, variables).unwrap().warnings;
    let octal = warnings.iter().filter(|warning| warning.contains("octal"));
    let values: Vec<_> = octal.filter_map(|warning| warning.rsplit(' ').next()).collect();
    assert_eq!(values, ["128", "64", "4096"]);
}
