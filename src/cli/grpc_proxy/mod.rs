//! `etcd grpc-proxy start`: reads the flags, and runs the proxy until a signal ends it.

mod flags;

use std::ffi::OsString;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use self::flags::FLAGS;
use super::command::flags::{Values, parse};
use super::command::go_flags;
use super::ctl::discover;
use crate::certs::Facts;
use crate::client::Options;
use crate::config::{Exit, Tls, TlsLimits, TlsVersion, spoken_suite};
use crate::proxy::{self, Listening, Registration, Settings};
use crate::systemd::Notifier;
use crate::tasks::{Signal, Signals, Supervisor};
use crate::telemetry::logging::{self, LogHandle};
use crate::transport::{BindOptions, Limits, bind, open_file_limit};
use crate::types::url::Url;

const HELP: &str = "Serves clients in front of a cluster

Usage:
  etcd grpc-proxy [command]

Available Commands:
  start       starts the gRPC proxy

Flags:
  -h, --help   show this help

`etcd grpc-proxy start --help` has the flags.
";
/// Time to end in, for each group of tasks.
const GRACE: Duration = Duration::from_secs(5);
/// How long the members may be silent before they are asked for a sign of life while a call is under way, if the
/// flags do not say: a call without a deadline would otherwise wait for ever for one that hangs.
const SILENCE: Duration = Duration::from_secs(30);
/// As in Go's gRPC: members send away who pings them too often.
const SHORTEST_SILENCE: Duration = Duration::from_secs(10);
/// What flags that are zero mean in etcd's client.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
const REQUEST_BYTES: usize = 2 << 20;
const RESPONSE_BYTES: usize = i32::MAX as usize;

/// Runs one command line behind `etcd grpc-proxy`. Returns the signal that ended the proxy.
///
/// # Errors
/// What to print, and the exit code, if there was no proxy to be ended.
pub fn run(words: &[OsString]) -> Result<Signal, Exit> {
    let told = |stdout: String| Exit { code: 0, stdout, stderr: String::new() };
    let Some(start) = words.iter().position(|word| word == "start") else {
        return Err(match parse(words, &[&go_flags::HELP]) {
            Ok(_) => told(HELP.to_owned()),
            Err(fault) => {
                misused(&fault, HELP.trim_start_matches("Serves clients in front of a cluster\n\n"))
            }
        });
    };
    let (before, after) = (words.iter().take(start), words.iter().skip(start + 1));
    if words.iter().take(start).any(|word| word == "--help" || word == "-h") {
        return Err(told(HELP.to_owned()));
    }
    let words: Vec<OsString> = before.chain(after).cloned().collect();
    let values = parse(&words, FLAGS).and_then(|parsed| check(parsed.values));
    let values = values.map_err(|fault| misused(&fault, &flags::usage()))?;
    if values.on("help") {
        return Err(told(flags::help()));
    }
    start_with(&values).map_err(failed)
}

fn misused(fault: &str, usage: &str) -> Exit {
    let stderr = format!("Error: {fault}\n{usage}\n{fault}\n");
    Exit { code: 1, stdout: String::new(), stderr }
}

fn failed(fault: String) -> Exit {
    Exit { code: 1, stdout: String::new(), stderr: fault + "\n" }
}

/// Numbers that fit in fewer bits than others.
fn check(values: Values) -> Result<Values, String> {
    let name = "max-concurrent-streams";
    let text = values.text(name);
    match text.parse::<u32>() {
        Ok(_) => Ok(values),
        Err(_) => Err(format!(
            "invalid argument \"{text}\" for \"--{name}\" flag: strconv.ParseUint: parsing \"{text}\": value out of range"
        )),
    }
}

fn start_with(values: &Values) -> Result<Signal, String> {
    let level = if values.on("debug") { "debug" } else { "info" }.to_owned();
    let log = logging::init(&logging::Options { level, ..logging::Options::default() });
    let log = log.map_err(|error| error.to_string())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let ended = runtime.block_on(serve(values, &log));
    log.flush();
    ended
}

/// Serves until a signal comes.
async fn serve(values: &Values, log: &LogHandle) -> Result<Signal, String> {
    open_file_limit::raise_limit();
    let mut signals = Signals::listen().map_err(|error| format!("cannot hear signals: {error}"))?;
    let settings = settings(values).await?;
    let listening = listening(values, settings.tls.is_some()).await?;
    let address = listening.clients.first().map(|bound| bound.url().authority.clone());
    let supervisor = Supervisor::attended().map_err(|error| error.to_string())?;
    proxy::start(&settings, listening, &supervisor).map_err(|error| error.to_string())?;
    tracing::info!(address, "started gRPC proxy");
    let notifier = Notifier::from_env();
    notifier.ready("passing calls on");
    let ended = loop {
        tokio::select! {
            signal = signals.next() => match signal {
                Signal::Reload => log.reopen(),
                signal => break Ok(signal),
            },
            fault = supervisor.failed() => break Err(fault),
        }
    };
    notifier.stopping("ending calls");
    supervisor.shutdown(GRACE).await;
    ended
}

/// The socket for clients, and that for metrics if there is to be one.
async fn listening(values: &Values, is_encrypted: bool) -> Result<Listening, String> {
    let open = async |url: &Url| {
        let bound = bind(url, BindOptions::default()).await;
        bound.map(|bound| vec![bound]).map_err(|error| error.to_string())
    };
    let (scheme, address) =
        (if is_encrypted { "https" } else { "http" }, values.text("listen-addr"));
    let clients = Url::parse(&format!("{scheme}://{address}"))
        .map_err(|error| format!("listen address {address:?}: {error}"))?;
    let clients = open(&clients).await?;
    let http = match values.text("metrics-addr") {
        "" => Vec::new(),
        address => {
            let url = Url::parse(address);
            open(&url.map_err(|error| format!("cannot parse \"metrics-addr\": {error}"))?).await?
        }
    };
    Ok(Listening { clients, http })
}

async fn settings(values: &Values) -> Result<Settings, String> {
    let registration = registration(values)?;
    let text = |name| values.text(name).as_bytes().to_vec().into();
    let defaults = Limits::default();
    let [interval, timeout] =
        ["grpc-keepalive-interval", "grpc-keepalive-timeout"].map(|name| values.span(name));
    let streams = values.text("max-concurrent-streams").parse();
    let is_off = interval.is_zero() || timeout.is_zero();
    Ok(Settings {
        cluster: cluster(values).await?,
        sync_interval: values.span("endpoints-auto-sync-interval"),
        advertised: values.text("advertise-client-url").to_owned(),
        registration,
        namespace: text("namespace"),
        pprof: values.on("enable-pprof"),
        data_dir: values.text("data-dir").into(),
        max_request_bytes: bytes(values, "max-send-bytes")?.unwrap_or(REQUEST_BYTES),
        tls: client_tls(values)?,
        tls_limits: tls_limits(values)?,
        leasing_prefix: text("experimental-leasing-prefix"),
        ordering: values.on("experimental-serializable-ordering"),
        logs_calls: values.on("experimental-enable-grpc-logging"),
        limits: Limits {
            max_concurrent_streams: streams.map_or(u32::MAX, NonZeroU32::get),
            ping_interval: Some(values.span("grpc-keepalive-min-time")),
            keepalive_interval: if is_off { defaults.keepalive_interval } else { interval },
            keepalive_timeout: if is_off { defaults.keepalive_timeout } else { timeout },
            drain: Duration::from_secs(2),
            max_connections: open_file_limit::for_connections(defaults.max_connections),
            ..defaults
        },
        is_readonly: false,
        forwards_http: false,
    })
}

fn file(values: &Values, name: &str) -> Option<PathBuf> {
    Some(values.text(name)).filter(|path| !path.is_empty()).map(Into::into)
}

/// What clients are served with; `None` for plaintext.
fn client_tls(values: &Values) -> Result<Option<Tls>, String> {
    let tls = Tls {
        cert_file: file(values, "cert-file"),
        key_file: file(values, "key-file"),
        trusted_ca_file: file(values, "trusted-ca-file"),
        crl_file: file(values, "client-crl-file"),
        auto: values.on("auto-tls"),
        ..Tls::default()
    };
    if tls.cert_file.is_some() || tls.auto {
        return Ok(Some(tls));
    }
    let is_given = |name: &&str| file(values, name).is_some();
    match ["key-file", "trusted-ca-file", "client-crl-file"].into_iter().find(is_given) {
        Some(name) => Err(format!(
            "--{name} is given without a certificate, so anybody would be served in plaintext: add --cert-file and \
             --key-file, or --auto-tls"
        )),
        None => Ok(None),
    }
}

/// A limit in bytes, which Go takes as a signed number; `None` for zero.
fn bytes(values: &Values, name: &str) -> Result<Option<usize>, String> {
    let given = values.number(name);
    let bytes = usize::try_from(given);
    let bytes = bytes.map_err(|_| format!("invalid {name} {given}: it must not be negative"))?;
    Ok(Some(bytes).filter(|bytes| *bytes > 0))
}

/// Where to register, in the words of etcd if that cannot be done.
fn registration(values: &Values) -> Result<Option<Registration>, String> {
    let (prefix, ttl) = (values.text("resolver-prefix"), values.number("resolver-ttl"));
    match (prefix, u64::try_from(ttl)) {
        ("", Ok(0)) => Ok(None),
        ("", _) => Err("invalid resolver-prefix \"\"".to_owned()),
        (_, Err(_) | Ok(0)) => Err(format!("invalid resolver-ttl {ttl}")),
        _ if values.text("advertise-client-url").is_empty() => {
            Err("invalid advertise-client-url \"\"".to_owned())
        }
        (prefix, Ok(ttl)) => Ok(Some(Registration { prefix: prefix.to_owned(), ttl })),
    }
}

/// How to reach the cluster.
async fn cluster(values: &Values) -> Result<Options, String> {
    let found = discover(values).await;
    let found = found.map_err(|failure| failure.message.unwrap_or_default())?.unwrap_or_default();
    let discovered = !found.endpoints.is_empty();
    let endpoints = if discovered { found.endpoints } else { values.list("endpoints") };
    let tls = Tls {
        cert_file: file(values, "cert"),
        key_file: file(values, "key"),
        trusted_ca_file: file(values, "cacert"),
        ..Tls::default()
    };
    let skip = values.on("insecure-skip-tls-verify");
    if tls.cert_file.is_some() {
        require_no_name(values.text("cert"))?;
    }
    let [silence, timeout] =
        ["dial-keepalive-time", "dial-keepalive-timeout"].map(|name| values.span(name));
    Ok(Options {
        endpoints,
        tls: (!tls.is_empty() || skip).then_some(tls),
        insecure_skip_verify: skip,
        server_name: found.server_name,
        keepalive_time: if silence.is_zero() { SILENCE } else { silence.max(SHORTEST_SILENCE) },
        keepalive_timeout: if timeout.is_zero() { PING_TIMEOUT } else { timeout },
        keepalive_idle: values.on("permit-without-stream") && !silence.is_zero(),
        max_answer_bytes: bytes(values, "max-recv-bytes")?.unwrap_or(RESPONSE_BYTES),
        persistent: true,
        ..Options::default()
    })
}

/// A cluster may take the common name of a certificate for a user, whose rights all clients would have.
fn require_no_name(path: &str) -> Result<(), String> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| format!("cannot read --cert {path}: {error}"))?;
    let found = Facts::from_pem(path, &text).map_err(|error| error.to_string())?;
    match found.first() {
        Some(leaf) if !leaf.common_name.is_empty() => Err(format!(
            "cert has non empty Common Name ({}): {path} would give all clients the rights of that user; use one without",
            leaf.common_name
        )),
        _ => Ok(()),
    }
}

fn tls_limits(values: &Values) -> Result<TlsLimits, String> {
    let version = |name: &str| match values.text(name) {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(TlsVersion::V12)),
        "TLS1.3" => Ok(Some(TlsVersion::V13)),
        other => Err(format!(
            "{name} is invalid: unexpected TLS version {other:?} (must be one of: TLS1.2, TLS1.3)"
        )),
    };
    let suites = values.list("listen-cipher-suites");
    let suite = |name: &String| {
        spoken_suite(name).ok_or_else(|| format!("unexpected TLS cipher suite {name:?}"))
    };
    Ok(TlsLimits {
        min: version("tls-min-version")?.unwrap_or(TlsVersion::V12),
        max: version("tls-max-version")?,
        cipher_suites: suites.iter().map(suite).collect::<Result<_, _>>()?,
        self_signed_cert_validity_years: u32::try_from(values.number("self-signed-cert-validity"))
            .unwrap_or(1),
        ..TlsLimits::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(flags: &[&str]) -> Values {
        let words: Vec<OsString> = flags.iter().map(OsString::from).collect();
        parse(&words, FLAGS).unwrap().values
    }

    fn registered(flags: &[&str]) -> Result<Option<Registration>, String> {
        registration(&values(flags))
    }

    #[test]
    fn no_file_of_tls_is_passed_over() {
        assert!(client_tls(&values(&[])).unwrap().is_none());
        for flag in ["--key-file", "--trusted-ca-file", "--client-crl-file"] {
            assert!(client_tls(&values(&[flag, "f"])).unwrap_err().starts_with(flag));
            assert!(client_tls(&values(&[flag, "f", "--auto-tls"])).unwrap().is_some());
        }
    }

    #[tokio::test]
    async fn members_are_pinged_as_by_etcds_client() {
        for (time, timeout, seconds) in
            [("0", "0", [30, 20]), ("1s", "3s", [10, 3]), ("1m", "1m", [60, 60])]
        {
            let flags = ["--dial-keepalive-time", time, "--dial-keepalive-timeout", timeout];
            let Options { keepalive_time, keepalive_timeout, .. } =
                cluster(&values(&flags)).await.unwrap();
            assert_eq!([keepalive_time, keepalive_timeout], seconds.map(Duration::from_secs));
        }
    }

    #[tokio::test]
    async fn members_are_pinged_between_calls_only_if_that_is_asked_for() {
        let (permit, time) = ("--permit-without-stream", "--dial-keepalive-time=10s");
        for (flags, is_pinged) in
            [(&[permit, time][..], true), (&[permit], false), (&[time], false)]
        {
            assert_eq!(
                cluster(&values(flags)).await.unwrap().keepalive_idle,
                is_pinged,
                "{flags:?}"
            );
        }
    }

    #[test]
    fn a_proxy_registers_with_both_flags_or_none() {
        assert_eq!(registered(&[]), Ok(None));
        let both = registered(&["--resolver-prefix=p", "--resolver-ttl=5"]);
        assert_eq!(both, Ok(Some(Registration { prefix: "p".into(), ttl: 5 })));
        for (flags, told) in [
            (&["--resolver-prefix=p"][..], "invalid resolver-ttl 0"),
            (&["--resolver-ttl=5"], "invalid resolver-prefix \"\""),
            (
                &["--resolver-prefix=p", "--resolver-ttl=5", "--advertise-client-url="],
                "invalid advertise-client-url \"\"",
            ),
        ] {
            assert_eq!(registered(flags), Err(told.to_owned()));
        }
    }
}
