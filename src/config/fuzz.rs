//! Fuzz targets for the configuration parsers.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use super::settings::{self, auth, features, initial_cluster};
use super::{Launch, MemberFile, env, environment_file, file, flags};
use etcd_base::types::fuzz::Seed;
use etcd_base::types::go_formats::syntax as go_syntax;

pub fn file(bytes: &[u8]) {
    let _ = file::parse("etcd.yaml", &String::from_utf8_lossy(bytes));
}

pub fn member_file(bytes: &[u8]) {
    if let Ok(file) = serde_json::from_slice::<MemberFile>(bytes) {
        let again = serde_json::to_vec(&file).and_then(|json| serde_json::from_slice(&json));
        assert_eq!(Some(file), again.ok());
    }
}

/// Parses a command line whose arguments are separated by zero bytes.
pub fn flags(bytes: &[u8]) {
    let words = bytes.split(|byte| *byte == 0).map(std::ffi::OsStr::from_bytes);
    let words: Vec<OsString> = words.map(ToOwned::to_owned).collect();
    let _ = flags::parse(&words);
}

/// Parses an environment in the format of `/proc/PID/environ`, and in that of systemd's files.
pub fn variables(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = environment_file::parse(&text);
    let pairs = text.split('\0').filter_map(|variable| variable.split_once('='));
    let pairs = pairs.map(|(name, text)| (name.to_owned(), text.to_owned()));
    let named = pairs.clone().filter(|(name, _)| name.starts_with("ETCD_")).count();
    let found = env::parse(&Launch::new(&[], pairs));
    // A comment in a value draws a warning, and may make the value invalid as well.
    let comments = found.warnings.iter().filter(|line| line.ends_with(environment_file::COMMENT));
    let messages = found.errors.len() + found.warnings.len() - comments.count();
    assert!(messages <= named && found.warnings.len() <= named, "{named} variables: {found:?}");
}

/// Parses the text as a value of every setting, and checks that durations survive a round trip.
pub fn value(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for setting in settings::all() {
        let _ = setting.kind.parse(&text);
    }
    let _ = (auth::token(&text), initial_cluster::members(&text));
    let _ = (features::parse_gates(&text), go_syntax::boolean(&text), go_syntax::unsigned(&text));
    let _ = go_syntax::integer(&text);
    if let Ok(duration) = go_syntax::duration(&text) {
        assert_eq!(
            go_syntax::duration(&go_syntax::show_duration(duration)),
            Ok(duration),
            "{text:?}"
        );
    }
}

pub fn seeds() -> Vec<Seed> {
    let file = "name: one\nlisten-client-urls: http://127.0.0.1:2379,https://[::1]:1\n\
                client-transport-security:\n  cert-file: 'a'\n  client-cert-auth: true\n\
                snapshot-count: 10\n# end\n";
    let flags =
        "--name=one\0--listen-client-urls\0http://a:1\0-pre-vote=false\0--heartbeat-interval=7";
    let variables = "HOME=/\0ETCD_NAME=one\0ETCD_LISTEN_CLIENT_URLS=http://a:1\0ETCD_NMAE=two\0\
                     ETCD_SNAPSHOT_COUNT=7\0ETCD_CONFIG_FILE=/a\0";
    let seed = |target, name, text: &str| Seed::new(target, name, text.as_bytes().to_vec());
    vec![
        seed("config_file", "usual", file),
        seed("flags", "usual", flags),
        seed("variables", "usual", variables),
        seed("setting", "duration", "1h2m3.5s"),
        seed("setting", "urls", "http://127.0.0.1:2379,unix:///a"),
        seed("setting", "members", "b=http://h:3,a=http://h:2,a=http://h:1"),
        seed("setting", "number", "0x1F"),
        seed("setting", "gates", "A=true,B=false"),
    ]
}
