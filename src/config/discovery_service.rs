//! `etcd discovery serve`: a server that only hands out discovery URLs for bootstrapping clusters.

use super::exit::Exit;
use super::settings;
use super::settings::member::Member;
use super::stack::{Entry, Origin};

const HELP: &str = "\
Usage:

  etcd discovery serve [flags]
    Run the discovery service, through which the members of a new cluster find each other:

      curl http://HOST:8087/new?size=3       prints a URL for one cluster, valid for a week
      etcd --name NAME --discovery URL ...   starts a member; run it on each of the three machines

It accepts the flags, variables and configuration file of `etcd`, including TLS; see `etcd --help`. Only these flags
have different defaults:

";

/// The name of the member that `etcd discovery` runs.
pub const NAME: &str = "discovery";

/// Defaults of the discovery service, so that it shares no directory or port with a local member.
const DEFAULTS: [(&str, &str); 5] = [
    (Member::NAME.name, NAME),
    (Member::LISTEN_CLIENT_URLS.name, "http://0.0.0.0:8087"),
    (Member::ADVERTISE_CLIENT_URLS.name, "http://localhost:8087"),
    (Member::LISTEN_PEER_URLS.name, "http://127.0.0.1:0"),
    (Member::ADVERTISE_PEER_URLS.name, "http://127.0.0.1:0"),
];

/// The arguments after `discovery serve`, or `None` for another command. Fails with the help text
/// or for an unknown subcommand.
pub(super) fn flags<T: AsRef<std::ffi::OsStr>>(args: &[T]) -> Result<Option<&[T]>, Exit> {
    let [first, rest @ ..] = args else { return Ok(None) };
    if first.as_ref() != "discovery" {
        return Ok(None);
    }
    let is = |word: &T, known: &[&str]| known.iter().any(|known| word.as_ref() == *known);
    match rest {
        [serve, flags @ ..] if is(serve, &["serve"]) => {
            if flags.iter().any(|flag| is(flag, &["-h", "--help", "-help"])) {
                return Err(Exit::success(help()));
            }
            Ok(Some(flags))
        }
        [] => Err(Exit::success(help())),
        [word, ..] if is(word, &["-h", "--help", "-help", "help"]) => Err(Exit::success(help())),
        [word, ..] => {
            let word = word.as_ref().to_string_lossy();
            Err(Exit::refused(&format!("unknown command {word:?}; write `etcd discovery serve`")))
        }
    }
}

fn help() -> String {
    let line = |(flag, text): &(&str, &str)| format!("  --{flag}={text}\n");
    HELP.to_owned() + &DEFAULTS.iter().map(line).collect::<String>()
}

pub(super) fn defaults() -> impl Iterator<Item = Entry> {
    let origin = Origin::derived("etcd discovery serve");
    let parse =
        move |(name, text)| settings::parse(settings::named(name)?, name, text, &origin).ok();
    DEFAULTS.into_iter().filter_map(parse).flatten()
}
