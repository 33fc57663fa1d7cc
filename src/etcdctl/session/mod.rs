//! The settings and the client of a command that talks to servers.

pub(crate) mod advised_flags;
pub(crate) mod client_log;
pub(crate) mod connection_hints;
pub(crate) mod resume;
pub(crate) mod settings;

use std::io::{BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::HeaderValue;
use tonic::{Response, Status};

use crate::global_flags::{
    AUTH_JWT_TOKEN, CACERT, CERT, COMMAND_TIMEOUT, DEBUG, DIAL_TIMEOUT, DISCOVERY_SRV,
    DISCOVERY_SRV_NAME, ENDPOINTS, HEX, INSECURE_DISCOVERY, INSECURE_SKIP_TLS_VERIFY,
    INSECURE_TRANSPORT, KEEPALIVE_TIME, KEEPALIVE_TIMEOUT, KEY, MAX_RECV_BYTES, MAX_REQUEST_BYTES,
    PASSWORD, USER, WRITE_OUT, level,
};
use crate::print::{KvResponse, Output, render};
use crate::session::client_log::log;
use crate::session::settings::Settings;
use etcd_base::args::password::trimmed_token;
use etcd_base::args::{Flag, Values};
use etcd_base::types::access::Refused;
use etcd_base::types::certificate::{CertificateInfo, CertificateRole};
use etcd_base::types::go_formats::io_error;
use etcd_base::types::url::mask_logins;
use etcd_base::types::version::Level;
use etcd_command::failure::as_go_prints;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_command::runtime;
use etcd_command::srv_endpoints::discover;
use etcd_config::Tls;
use etcd_net::client::{Client, ClientError, Options, parse_endpoints};
use etcd_net::transport::TlsError;
use etcd_pki::certs::certificates_in;

pub(crate) use etcd_command::Environment;

/// The default of `--max-request-bytes`, as in etcd's client.
const DEFAULT_MAX_REQUEST_BYTES: usize = 2 << 20;
/// grpc-go raises shorter keepalive intervals to this minimum.
const MIN_KEEPALIVE_TIME: Duration = Duration::from_secs(10);

pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) output: Output,
    options: Options,
    timeout: Duration,
    max_request_bytes: usize,
}

impl Session {
    /// Resolves the settings, creates a client and, if a user is given, logs in.
    pub(crate) async fn open(
        values: &mut Values,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let session = Self::prepare(values, environment).await?;
        log_in(&session.client, session.options.dial_timeout).await?;
        Ok(session)
    }

    /// Resolves the settings and creates a client without logging in. It dials at its first call.
    pub(crate) async fn prepare(
        values: &mut Values,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let format = Self::resolve(values, environment)?;
        settings::renew_own(values.text(&CERT), environment).await;
        Self::unconnected(values, format).await
    }

    /// Merges all settings into `values`, and returns the output format.
    pub(crate) fn resolve(
        values: &mut Values,
        environment: &Environment,
    ) -> Result<Format, Failure> {
        let settings = Settings::resolve(values, environment, Path::new("/"))?;
        if values.get(&DEBUG) {
            settings.show(values).iter().for_each(|line| eprintln!("{}", mask_logins(line)));
        }
        Format::parse(values.text(&WRITE_OUT))
    }

    /// Creates a client from resolved settings. Unlike [`Self::prepare`], it renews no certificate.
    pub(crate) async fn unconnected(values: &Values, format: Format) -> Result<Self, Failure> {
        let mut options = options(values)?;
        let discovered = discover(
            values.text(&DISCOVERY_SRV),
            values.text(&DISCOVERY_SRV_NAME),
            values.get(&INSECURE_DISCOVERY),
        );
        if let Some(found) = discovered.await.map_err(|text| Failure::new(ExitKind::Error, text))? {
            options.endpoints = found.endpoints;
            options.tls = options.tls.or(found.server_name.is_some().then(Tls::default));
            options.server_name = found.server_name;
        }
        let (usable, skipped) = usable(&options);
        for error in skipped {
            log("warn", &[("msg", "skipped an endpoint"), ("error", &error.to_string())]);
        }
        let client = Client::lazy(&usable).map_err(|error| client_failure(&error))?;
        let timeout = values.get(&COMMAND_TIMEOUT);
        let output = Output { level: level(values), hex: values.get(&HEX), ..format.into() };
        let max_request_bytes = limit(values, &MAX_REQUEST_BYTES, DEFAULT_MAX_REQUEST_BYTES);
        Ok(Self { client, output, options, timeout, max_request_bytes })
    }

    /// Like [`Self::open`], but calls have no timeout unless `--command-timeout` is given explicitly.
    pub(crate) async fn open_without_timeout(
        values: &mut Values,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let session = Self::open(values, environment).await?;
        let timeout =
            if values.is_given(&COMMAND_TIMEOUT) { session.timeout } else { Duration::MAX };
        Ok(Self { timeout, ..session })
    }

    /// Prints a response in the format of `--write-out`.
    pub(crate) fn print(&self, response: &KvResponse<'_>) -> Result<(), Failure> {
        show(&render(self.output, response)?)
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) fn certificate_file(&self) -> Option<&Path> {
        self.options.tls.as_ref()?.cert_file.as_deref()
    }

    /// The client certificate. Only a member can tell whether the role that it claims counts.
    pub(crate) fn certificate(&self) -> Option<CertificateInfo> {
        certificates_in(self.certificate_file()?).into_iter().next()
    }

    /// The options without malformed endpoints, for a command that makes its own clients.
    pub(crate) fn usable_options(&self) -> Options {
        usable(&self.options).0
    }

    /// A client for one endpoint, with this session's settings and auth token.
    pub(crate) fn at(&self, endpoint: &str) -> Result<Client, Failure> {
        Ok(self.alone(endpoint)?.with_token_of(&self.client))
    }

    /// A client for one endpoint, logged in at that endpoint if a user is given.
    pub(crate) async fn log_in_at(&self, endpoint: &str) -> Result<Client, Failure> {
        let client = self.alone(endpoint)?;
        log_in(&client, self.options.dial_timeout).await?;
        Ok(client)
    }

    /// A session with the same settings, logged in as another user.
    pub(crate) async fn as_user(&self, name: &str, password: &str) -> Result<Self, Failure> {
        let user = Some((name.to_owned(), password.to_owned()));
        let options = Options { user, token: None, ..self.usable_options() };
        let client = Client::lazy(&options).map_err(|error| client_failure(&error))?;
        log_in(&client, self.timeout.max(options.dial_timeout)).await?;
        Ok(Self { client, options, ..*self })
    }

    fn alone(&self, endpoint: &str) -> Result<Client, Failure> {
        let endpoints = vec![endpoint.to_owned()];
        let options = Options { endpoints, ..self.options.clone() };
        Client::lazy(&options).map_err(|error| client_failure(&error))
    }

    /// A client with its own connection to the same endpoints, and this session's auth token.
    pub(crate) fn new_connection(&self) -> Result<Client, Failure> {
        let client =
            Client::lazy(&usable(&self.options).0).map_err(|error| client_failure(&error))?;
        Ok(client.with_token_of(&self.client))
    }

    /// The endpoints as the user gave them.
    pub(crate) fn endpoints(&self) -> &[String] {
        &self.options.endpoints
    }

    /// Makes one call within the command timeout. A failure is logged, with connection hints.
    pub(crate) async fn call<T>(
        &self,
        client: &Client,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let result = match tokio::time::timeout(self.timeout, call).await {
            Ok(result) => result.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("context deadline exceeded")),
        };
        if let Err(status) = &result {
            log_failed_call(client, status);
            connection_hints::print_hints(client, status).await;
        }
        result
    }

    /// Runs `work`, which may make several calls, within the command timeout.
    pub(crate) async fn within<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        let ended = tokio::time::timeout(self.timeout, work).await;
        ended.map_err(|_| Failure::new(ExitKind::Interrupted, "context deadline exceeded"))
    }

    /// Like [`Self::call`] on the session's client, with errors converted to a [`Failure`].
    pub(crate) async fn request<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failure> {
        let result = self.call(&self.client, call).await;
        result.map_err(|status| Failure::new(ExitKind::Error, self.explain(&status)))
    }

    /// A member refuses a monitor's read without the reason, which this adds.
    fn explain(&self, status: &Status) -> String {
        let text = describe(status);
        let held = CertificateRole::Monitor;
        let certificate = is_denied_without_reason(status).then(|| self.certificate()).flatten();
        match certificate.filter(|certificate| certificate.role() == Some(held)) {
            Some(monitor) => {
                let refused = Refused::Role { held, needed: CertificateRole::Application };
                format!("{text}: the certificate {:?} {refused}", monitor.name())
            }
            None => text,
        }
    }

    /// Rejects a request larger than `--max-request-bytes`, with grpc-go's error text.
    pub(crate) fn check_size(&self, request: &impl prost::Message) -> Result<(), Failure> {
        let bytes = request.encoded_len();
        let max = self.max_request_bytes;
        if bytes <= max {
            return Ok(());
        }
        let text = format!("trying to send message larger than max ({bytes} vs. {max})");
        let status = Status::resource_exhausted(text);
        log_failed_call(&self.client, &status);
        Err(Failure::new(ExitKind::Error, describe(&status)))
    }
}

/// Whether this is etcd's own refusal, which a read gets only from a member that has a quorum.
pub(crate) fn is_denied_without_reason(status: &Status) -> bool {
    status.code() == tonic::Code::PermissionDenied
        && status.message() == "etcdserver: permission denied"
}

/// Runs an async command on a single-threaded tokio runtime.
pub(crate) fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    runtime::block_on(command).map_err(|text| Failure::new(ExitKind::Error, text))?
}

/// Removes malformed endpoints from the options and returns their errors. As in etcd, one valid
/// endpoint is enough; if there is none, all are kept so that creating the client fails.
fn usable(options: &Options) -> (Options, Vec<ClientError>) {
    let mut usable = options.clone();
    let mut skipped = Vec::new();
    usable.endpoints.retain(|endpoint| {
        let parsed = parse_endpoints(std::slice::from_ref(endpoint), false);
        parsed.map_err(|error| skipped.push(error)).is_ok()
    });
    if usable.endpoints.is_empty() { (options.clone(), Vec::new()) } else { (usable, skipped) }
}

/// A size limit from a flag; zero and negative values select the default.
fn limit(values: &Values, flag: &Flag<i64>, default: usize) -> usize {
    usize::try_from(values.get(flag)).ok().filter(|limit| *limit > 0).unwrap_or(default)
}

fn token(values: &Values) -> Result<Option<HeaderValue>, Failure> {
    let text = values.text(&AUTH_JWT_TOKEN);
    if text.is_empty() {
        return Ok(None);
    }
    let refused = |_| {
        Failure::bad_args("--auth-jwt-token contains characters that are not allowed in a token")
    };
    trimmed_token(text).parse().map(Some).map_err(refused)
}

fn options(values: &Values) -> Result<Options, Failure> {
    for flag in [CERT, KEY, CACERT] {
        if values.given(&flag) == Some("") {
            let text = format!("empty string is passed to --{} option", flag.name);
            return Err(Failure::bad_args(text));
        }
    }
    let file = |flag| values.non_empty(flag).map(PathBuf::from);
    let tls = Tls {
        cert_file: file(&CERT),
        key_file: file(&KEY),
        trusted_ca_file: file(&CACERT),
        ..Tls::default()
    };
    // In etcdctl 3.7, `--insecure-skip-tls-verify` alone selects TLS for endpoints without a scheme.
    let skips = level(values) == Level::V3_7 && values.get(&INSECURE_SKIP_TLS_VERIFY);
    let wanted = tls != Tls::default() || skips || !values.get(&INSECURE_TRANSPORT);
    Ok(Options {
        // The client ignores a login in an endpoint, and many commands print their endpoints.
        endpoints: values.get(&ENDPOINTS).iter().map(|url| mask_logins(url).into()).collect(),
        tls: wanted.then_some(tls),
        insecure_skip_verify: values.get(&INSECURE_SKIP_TLS_VERIFY),
        server_name: None,
        dial_timeout: values.get(&DIAL_TIMEOUT),
        keepalive_time: values.get(&KEEPALIVE_TIME).max(MIN_KEEPALIVE_TIME),
        keepalive_timeout: values.get(&KEEPALIVE_TIMEOUT),
        keepalive_idle: false,
        user: credentials(values.text(&USER), values.text(&PASSWORD))?,
        token: token(values)?,
        max_answer_bytes: limit(values, &MAX_RECV_BYTES, Options::MAX_ANSWER_BYTES),
        stream_window: Options::STREAM_WINDOW,
        require_leader: false,
        wait_for_ready: true,
        persistent: true,
    })
}

/// The user name and password from their two flags. Prompts if neither holds a password. `None` if
/// the name or the password is empty, in which case etcd does not log in either.
pub(crate) fn credentials(user: &str, password: &str) -> Result<Option<(String, String)>, Failure> {
    if user.is_empty() {
        return Ok(None);
    }
    let (name, password) = match (password, user.split_once(':')) {
        ("", Some((name, password))) => (name, password.to_owned()),
        ("", None) => (user, prompt_password("Password: ")?),
        (password, _) => (user, password.to_owned()),
    };
    let complete = !name.is_empty() && !password.is_empty();
    Ok(complete.then(|| (name.to_owned(), password)))
}

/// Prompts for a password, with the terminal's echo turned off.
pub(crate) fn prompt_password(prompt: &str) -> Result<String, Failure> {
    let to_failure = |error: std::io::Error| {
        Failure::bad_args(format!("cannot read the password: {error}; pass it with --password"))
    };
    // `stty` switches the terminal's echo, which avoids a dependency on a terminal crate.
    let terminal = std::io::stdin().is_terminal();
    let echo = |mode: &str| {
        if terminal {
            // Without `stty` the password is echoed, but can still be read.
            let _ = std::process::Command::new("stty").arg(mode).status();
        }
    };
    // Turn the echo off before the prompt, so that input typed right after it is hidden too.
    echo("-echo");
    let mut out = std::io::stdout();
    out.write_all(prompt.as_bytes()).and_then(|()| out.flush()).map_err(to_failure)?;
    let mut line = String::new();
    let read = std::io::stdin().lock().read_line(&mut line);
    echo("echo");
    println!();
    read.map_err(to_failure)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Logs in within `limit`, if the client has a user.
pub(crate) async fn log_in(client: &Client, limit: Duration) -> Result<(), Failure> {
    let status = match tokio::time::timeout(limit, client.log_in()).await {
        Ok(Ok(needless)) => {
            // Authentication is disabled on the server; warn that `--user` has no effect.
            needless.iter().for_each(|status| log_failed_call(client, status));
            return Ok(());
        }
        Ok(Err(status)) => status,
        Err(_) => Status::deadline_exceeded("context deadline exceeded"),
    };
    log_failed_call(client, &status);
    connection_hints::print_hints(client, &status).await;
    Err(Failure::new(ExitKind::BadConnection, describe(&status)))
}

pub(crate) fn client_failure(error: &ClientError) -> Failure {
    match error {
        ClientError::NoEndpoints => {
            Failure::new(ExitKind::BadConnection, "etcdclient: no available endpoints")
        }
        ClientError::Tls(TlsError::Read { path, source, .. }) => {
            let why = io_error(source);
            Failure::bad_args(format!("open {}: {why}", path.display()))
        }
        ClientError::Tls(TlsError::NoRoots) => Failure::bad_args(
            "servers cannot be verified: this machine has no CA bundle; pass the cluster's CA \
             with --cacert",
        ),
        ClientError::Tls(error) => Failure::bad_args(error.to_string()),
        other => Failure::new(ExitKind::BadConnection, other.to_string()),
    }
}

/// Logs a failed call as etcd's Go client does. For a timeout the last dial error is added, because
/// the status does not say why no server responded.
pub(crate) fn log_failed_call(client: &Client, status: &Status) {
    let mut text = as_go_prints(status);
    if status.code() == tonic::Code::DeadlineExceeded
        && let Some(cause) = client.last_dial_error()
    {
        text = format!("rpc error: code = DeadlineExceeded desc = last connection error: {cause}");
    }
    let target = client.endpoints().iter().map(|endpoint| endpoint.text.as_str());
    let target = target.collect::<Vec<_>>().join(",");
    log(
        "warn",
        &[
            ("logger", "etcd-client"),
            ("msg", "retrying of unary invoker failed"),
            ("target", &target),
            ("error", &text),
        ],
    );
}
