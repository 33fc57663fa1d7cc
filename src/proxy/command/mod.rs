//! `etcd grpc-proxy start`: reads the flags, and runs the proxy until a signal ends it.

mod unused;

use std::ffi::OsString;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use crate::{self as proxy, Listening, OwnCertificate, Program, Registration, Settings};
use etcd_base::args::{Flag, HELP, Parsed, Values, parse};
use etcd_base::files::FileText;
use etcd_base::memory::{self, Role};
use etcd_base::open_file_limit;
use etcd_base::systemd::Notifier;
use etcd_base::tasks::{Signal, Signals, Supervisor};
use etcd_base::telemetry::logging::{self, LogHandle};
use etcd_base::types::url::Url;
use etcd_command::proxy_flags::grpc::{self as flags, FLAGS};
use etcd_command::srv_endpoints::discover;
use etcd_config::{Exit, Tls, TlsLimits, TlsVersion, supported_suite};
use etcd_net::client::Options;
use etcd_net::transport::{BindOptions, Limits, bind};
use etcd_pki::certs::CertificateInfo;

const GROUP_HELP: &str = "Runs a gRPC proxy that forwards client requests to a cluster

Usage:
  etcd grpc-proxy [command]

Available Commands:
  start       starts the gRPC proxy

Flags:
  -h, --help   show this help

`etcd grpc-proxy start --help` lists the flags.
";
/// How long each stage of the gRPC proxy's shutdown waits for its tasks to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Without `--dial-keepalive-time`, a member is pinged after this much silence while a call is in
/// flight. Otherwise a call without a deadline would wait forever for a member that hangs.
const DEFAULT_KEEPALIVE_TIME: Duration = Duration::from_secs(30);
/// grpc-go's minimum keepalive interval. Members disconnect clients that ping too often.
const MIN_KEEPALIVE_TIME: Duration = Duration::from_secs(10);
/// The values that etcd's Go client uses when the corresponding flag is zero.
const DEFAULT_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
const DEFAULT_MAX_REQUEST_BYTES: usize = 2 << 20;
const DEFAULT_MAX_RESPONSE_BYTES: usize = i32::MAX as usize;

/// Runs the command line after `etcd grpc-proxy`. Returns the signal that stopped the proxy, or the
/// output and exit code if it did not start or failed.
pub fn run(words: &[OsString]) -> Result<Signal, Exit> {
    let help_exit = |stdout: String| Exit { code: 0, stdout, stderr: String::new() };
    let Some(start) = words.iter().position(|word| word == "start") else {
        return Err(match parse(words, &[HELP.spec]) {
            Ok(_) => help_exit(GROUP_HELP.to_owned()),
            Err(error) => usage_error(
                &error,
                GROUP_HELP.trim_start_matches(
                    "Runs a gRPC proxy that forwards client requests to a cluster\n\n",
                ),
            ),
        });
    };
    let before = words.iter().take(start);
    let after = words.iter().skip(start + 1);
    if words.iter().take(start).any(|word| word == "--help" || word == "-h") {
        return Err(help_exit(GROUP_HELP.to_owned()));
    }
    let words: Vec<OsString> = before.chain(after).cloned().collect();
    let parsed = parse(&words, FLAGS).and_then(|parsed| check(&parsed.values).map(|()| parsed));
    let parsed = parsed.map_err(|error| usage_error(&error, &flags::usage()))?;
    if parsed.values.get(&HELP) {
        return Err(help_exit(flags::help()));
    }
    start_with(&parsed).map_err(failed)
}

fn usage_error(error: &str, usage: &str) -> Exit {
    let stderr = format!("Error: {error}\n{usage}\n{error}\n");
    Exit { code: 1, stdout: String::new(), stderr }
}

fn failed(error: String) -> Exit {
    Exit { code: 1, stdout: String::new(), stderr: error + "\n" }
}

/// Rejects a `--max-concurrent-streams` that does not fit in 32 bits, with pflag's message.
fn check(values: &Values) -> Result<(), String> {
    let flag = &flags::MAX_CONCURRENT_STREAMS;
    let name = flag.name;
    let text = values.text(flag);
    match text.parse::<u32>() {
        Ok(_) => Ok(()),
        Err(_) => Err(format!(
            "invalid argument \"{text}\" for \"--{name}\" flag: strconv.ParseUint: parsing \"{text}\": value out of range"
        )),
    }
}

fn start_with(parsed: &Parsed) -> Result<Signal, String> {
    let level = if parsed.values.get(&flags::DEBUG) { "debug" } else { "info" }.to_owned();
    let log = logging::init(&logging::Options { level, ..logging::Options::default() });
    let log = log.map_err(|error| error.to_string())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let ended = runtime.block_on(serve(parsed, &log));
    log.flush();
    ended
}

async fn serve(parsed: &Parsed, log: &LogHandle) -> Result<Signal, String> {
    let values = &parsed.values;
    open_file_limit::raise_limit();
    memory::configure(memory::parse_setting(values.text(&flags::MEMORY_LIMIT))?, Role::Proxy);
    let mut signals =
        Signals::listen().map_err(|error| format!("cannot listen for signals: {error}"))?;
    let settings = settings(values).await?;
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    for warning in unused::warnings(parsed, &settings, is_set) {
        tracing::warn!("{warning}");
    }
    let listening = listening(values, settings.tls.is_some()).await?;
    let address = listening.clients.first().map(|bound| bound.url().authority.clone());
    let supervisor = Supervisor::with_stall_monitor().map_err(|error| error.to_string())?;
    proxy::start(&settings, listening, &supervisor).map_err(|error| error.to_string())?;
    tracing::info!(address, "started gRPC proxy");
    let notifier = Notifier::from_env();
    notifier.ready("forwarding requests");
    notifier.keep_pinging(&supervisor);
    let ended = loop {
        tokio::select! {
            signal = signals.next() => match signal {
                Signal::Reload => log.reopen(),
                signal => break Ok(signal),
            },
            error = supervisor.failed() => break Err(error),
        }
    };
    notifier.stopping("ending calls");
    supervisor.shutdown(SHUTDOWN_TIMEOUT).await;
    ended
}

/// Binds the client listener and, with `--metrics-addr`, the metrics listener.
async fn listening(values: &Values, is_encrypted: bool) -> Result<Listening, String> {
    let open = async |url: &Url| {
        let bound = bind(url, BindOptions::default()).await;
        bound.map(|bound| vec![bound]).map_err(|error| error.to_string())
    };
    let scheme = if is_encrypted { "https" } else { "http" };
    let address = values.text(&flags::LISTEN_ADDR);
    let clients = Url::parse(&format!("{scheme}://{address}"))
        .map_err(|error| format!("listen address {address:?}: {error}"))?;
    let clients = open(&clients).await?;
    let metrics = match values.text(&flags::METRICS_ADDR) {
        "" => Vec::new(),
        address => {
            let url = Url::parse(address);
            open(&url.map_err(|error| format!("cannot parse \"metrics-addr\": {error}"))?).await?
        }
    };
    Ok(Listening { clients, http: Vec::new(), metrics })
}

async fn settings(values: &Values) -> Result<Settings, String> {
    let registration = registration(values)?;
    let text = |flag: &Flag<String>| values.get(flag).into_bytes().into();
    let defaults = Limits::within_open_files();
    let [interval, timeout] = [flags::GRPC_KEEPALIVE_INTERVAL, flags::GRPC_KEEPALIVE_TIMEOUT]
        .map(|flag| values.get(&flag));
    let streams = values.text(&flags::MAX_CONCURRENT_STREAMS).parse();
    let is_off = interval.is_zero() || timeout.is_zero();
    let cluster = cluster(values).await?;
    let tls = client_tls(values, cluster.tls.as_ref())?;
    Ok(Settings {
        cluster,
        sync_interval: values.get(&flags::ENDPOINTS_AUTO_SYNC_INTERVAL),
        advertised: values.text(&flags::ADVERTISE_CLIENT_URL).to_owned(),
        registration,
        namespace: text(&flags::NAMESPACE),
        pprof: values.get(&flags::ENABLE_PPROF),
        data_dir: values.text(&flags::DATA_DIR).into(),
        max_request_bytes: bytes(values, &flags::MAX_SEND_BYTES)?
            .unwrap_or(DEFAULT_MAX_REQUEST_BYTES),
        tls,
        tls_limits: tls_limits(values)?,
        leasing_prefix: text(&flags::LEASING_PREFIX),
        ordering: values.get(&flags::SERIALIZABLE_ORDERING),
        logs_calls: values.get(&flags::ENABLE_GRPC_LOGGING),
        limits: Limits {
            max_concurrent_streams: streams.map_or(u32::MAX, NonZeroU32::get),
            ping_interval: Some(values.get(&flags::GRPC_KEEPALIVE_MIN_TIME)),
            keepalive_interval: if is_off { defaults.keepalive_interval } else { interval },
            keepalive_timeout: if is_off { defaults.keepalive_timeout } else { timeout },
            drain: Duration::from_secs(2),
            ..defaults
        },
        is_readonly: false,
        forwards_http: false,
    })
}

fn file(values: &Values, flag: &Flag<String>) -> Option<PathBuf> {
    values.non_empty(flag).map(Into::into)
}

/// The TLS settings towards clients; `None` for plaintext.
fn client_tls(values: &Values, towards_members: Option<&Tls>) -> Result<Option<Tls>, String> {
    let mut tls = Tls {
        cert_file: file(values, &flags::CERT_FILE),
        key_file: file(values, &flags::KEY_FILE),
        trusted_ca_file: file(values, &flags::TRUSTED_CA_FILE),
        crl_file: file(values, &flags::CLIENT_CRL_FILE),
        auto: values.get(&flags::AUTO_TLS),
        ..Tls::default()
    };
    // An invalid address is reported when it is bound.
    let url = Url::parse(&format!("https://{}", values.text(&flags::LISTEN_ADDR))).ok();
    let own =
        towards_members.and_then(|tls| OwnCertificate::of(tls, Program::GrpcProxy, url.as_slice()));
    if let Some(own) = own.filter(|_| !values.get(&flags::INSECURE_ALLOW_ANY_CLIENT)) {
        tls = own.protect(tls).map_err(|error| error.to_string())?;
    }
    if tls.cert_file.is_some() || tls.auto {
        return Ok(Some(tls));
    }
    let tls_flags = [flags::KEY_FILE, flags::TRUSTED_CA_FILE, flags::CLIENT_CRL_FILE];
    match tls_flags.iter().find(|flag| values.non_empty(flag).is_some()).map(|flag| flag.name) {
        Some(name) => Err(format!(
            "--{name} is given without a certificate, so the proxy would serve all clients in \
             plaintext: add --cert-file and --key-file, or --auto-tls"
        )),
        None => Ok(None),
    }
}

/// Reads a size limit, which is a signed flag in etcd; `None` for zero.
fn bytes(values: &Values, flag: &Flag<i64>) -> Result<Option<usize>, String> {
    let name = flag.name;
    let given = values.get(flag);
    let bytes = usize::try_from(given);
    let bytes = bytes.map_err(|_| format!("invalid {name} {given}: it must not be negative"))?;
    Ok(Some(bytes).filter(|bytes| *bytes > 0))
}

/// Validates `--resolver-prefix` and `--resolver-ttl`, with etcd's error messages.
fn registration(values: &Values) -> Result<Option<Registration>, String> {
    let prefix = values.text(&flags::RESOLVER_PREFIX);
    let ttl = values.get(&flags::RESOLVER_TTL);
    match (prefix, u64::try_from(ttl)) {
        ("", Ok(0)) => Ok(None),
        ("", _) => Err("invalid resolver-prefix \"\"".to_owned()),
        (_, Err(_) | Ok(0)) => Err(format!("invalid resolver-ttl {ttl}")),
        _ if values.text(&flags::ADVERTISE_CLIENT_URL).is_empty() => {
            Err("invalid advertise-client-url \"\"".to_owned())
        }
        (prefix, Ok(ttl)) => Ok(Some(Registration { prefix: prefix.to_owned(), ttl })),
    }
}

async fn cluster(values: &Values) -> Result<Options, String> {
    let domain = values.text(&flags::DISCOVERY_SRV);
    let service = values.text(&flags::DISCOVERY_SRV_NAME);
    let found = discover(domain, service, values.get(&flags::INSECURE_DISCOVERY)).await;
    let found = found?.unwrap_or_default();
    let discovered = !found.endpoints.is_empty();
    let endpoints = if discovered { found.endpoints } else { values.get(&flags::ENDPOINTS) };
    let tls = Tls {
        cert_file: file(values, &flags::CERT),
        key_file: file(values, &flags::KEY),
        trusted_ca_file: file(values, &flags::CACERT),
        ..Tls::default()
    };
    let skip = values.get(&flags::INSECURE_SKIP_TLS_VERIFY);
    if tls.cert_file.is_some() {
        require_no_common_name(values.text(&flags::CERT))?;
    }
    let [time, timeout] =
        [flags::DIAL_KEEPALIVE_TIME, flags::DIAL_KEEPALIVE_TIMEOUT].map(|flag| values.get(&flag));
    Ok(Options {
        endpoints,
        tls: (!tls.is_empty() || skip).then_some(tls),
        insecure_skip_verify: skip,
        server_name: found.server_name,
        keepalive_time: if time.is_zero() {
            DEFAULT_KEEPALIVE_TIME
        } else {
            time.max(MIN_KEEPALIVE_TIME)
        },
        keepalive_timeout: if timeout.is_zero() { DEFAULT_KEEPALIVE_TIMEOUT } else { timeout },
        keepalive_idle: values.get(&flags::PERMIT_WITHOUT_STREAM) && !time.is_zero(),
        max_answer_bytes: bytes(values, &flags::MAX_RECV_BYTES)?
            .unwrap_or(DEFAULT_MAX_RESPONSE_BYTES),
        persistent: true,
        ..Options::default()
    })
}

/// Rejects a client certificate with a common name, as etcd's proxy does. This is not what protects
/// the cluster: the proxy's calls tell the members to take no user from its certificate.
fn require_no_common_name(path: &str) -> Result<(), String> {
    let text = std::fs::File::open(path)
        .and_then(FileText::read)
        .map_err(|error| format!("cannot read --cert {path}: {error}"))?
        .lossy();
    let found = CertificateInfo::from_pem(path, &text).map_err(|error| error.to_string())?;
    match found.first() {
        Some(leaf) if !leaf.common_name.is_empty() => Err(format!(
            "cert has non empty Common Name ({}): like the Go etcd's proxy, this proxy refuses \
             {path}; use a certificate without a Common Name",
            leaf.common_name
        )),
        _ => Ok(()),
    }
}

fn tls_limits(values: &Values) -> Result<TlsLimits, String> {
    let version = |flag: &Flag<String>| match values.text(flag) {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(TlsVersion::V12)),
        "TLS1.3" => Ok(Some(TlsVersion::V13)),
        other => Err(format!(
            "{} is invalid: unexpected TLS version {other:?} (must be one of: TLS1.2, TLS1.3)",
            flag.name
        )),
    };
    let suites = values.get(&flags::LISTEN_CIPHER_SUITES);
    let suite = |name: &String| {
        supported_suite(name).ok_or_else(|| format!("unexpected TLS cipher suite {name:?}"))
    };
    Ok(TlsLimits {
        min: version(&flags::TLS_MIN_VERSION)?.unwrap_or(TlsVersion::V12),
        max: version(&flags::TLS_MAX_VERSION)?,
        cipher_suites: suites.iter().map(suite).collect::<Result<_, _>>()?,
        self_signed_cert_validity_years: u32::try_from(
            values.get(&flags::SELF_SIGNED_CERT_VALIDITY),
        )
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
    fn tls_files_without_a_certificate_are_rejected() {
        assert!(client_tls(&values(&[]), None).unwrap().is_none());
        for flag in ["--key-file", "--trusted-ca-file", "--client-crl-file"] {
            assert!(client_tls(&values(&[flag, "f"]), None).unwrap_err().starts_with(flag));
            assert!(client_tls(&values(&[flag, "f", "--auto-tls"]), None).unwrap().is_some());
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
    async fn idle_pings_need_permit_without_stream_and_a_keepalive_time() {
        let permit = "--permit-without-stream";
        let time = "--dial-keepalive-time=10s";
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
        for (flags, error) in [
            (&["--resolver-prefix=p"][..], "invalid resolver-ttl 0"),
            (&["--resolver-ttl=5"], "invalid resolver-prefix \"\""),
            (
                &["--resolver-prefix=p", "--resolver-ttl=5", "--advertise-client-url="],
                "invalid advertise-client-url \"\"",
            ),
        ] {
            assert_eq!(registered(flags), Err(error.to_owned()));
        }
    }
}
