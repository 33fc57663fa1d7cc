//! What every command that talks to servers begins with: its settings, and a client.

pub(in crate::cli::ctl) mod client_log;
mod connection_hints;
pub(in crate::cli::ctl) mod resume;
pub(in crate::cli::ctl) mod settings;
mod srv_endpoints;

use std::io::{BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::HeaderValue;
use tonic::{Response, Status};

pub(in crate::cli) use srv_endpoints::discover;

use crate::api::status::as_go_prints;
pub(in crate::cli::ctl) use crate::cli::command::Environment;
use crate::cli::command::failure::{Exit, Failure, describe};
use crate::cli::command::flags::Values;
use crate::cli::ctl::print::Format;
use crate::cli::ctl::session::client_log::log;
use crate::cli::ctl::session::settings::Settings;
use crate::client::{Client, ClientError, Options, parse_endpoints};
use crate::config::Tls;
use crate::transport::TlsError;
use crate::types::go_formats::io_error;

/// Largest message sent unless the user sets another limit, as etcd's client has it.
const MAX_REQUEST_BYTES: usize = 2 << 20;
/// gRPC for Go does not ping more often, whatever the flag says.
const SHORTEST_KEEPALIVE: Duration = Duration::from_secs(10);

/// Settings and a client.
pub(in crate::cli::ctl) struct Session {
    pub(in crate::cli::ctl) client: Client,
    pub(in crate::cli::ctl) format: Format,
    pub(in crate::cli::ctl) hex: bool,
    options: Options,
    timeout: Duration,
    max_request_bytes: usize,
}

impl Session {
    /// Reads the settings and makes a client that has logged in, if there is a name to do it with.
    pub(in crate::cli::ctl) async fn open(
        values: &mut Values,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let session = Self::prepare(values, environment).await?;
        log_in(&session.client, session.options.dial_timeout).await?;
        Ok(session)
    }

    /// Reads the settings and makes a client, which dials at its first call.
    pub(in crate::cli::ctl) async fn prepare(
        values: &mut Values,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let settings = Settings::resolve(values, environment, Path::new("/"))?;
        if values.on("debug") {
            settings.show(values).iter().for_each(|line| eprintln!("{line}"));
        }
        let format = Format::parse(values.text("write-out"))?;
        let mut options = options(values)?;
        if let Some(found) = discover(values).await? {
            options.endpoints = found.endpoints;
            options.tls = options.tls.or(found.server_name.is_some().then(Tls::default));
            options.server_name = found.server_name;
        }
        let (usable, skipped) = usable(&options);
        for error in skipped {
            log("warn", &[("msg", "skipped an endpoint"), ("error", &error.to_string())]);
        }
        let client = Client::lazy(&usable).map_err(|error| refuse(&error))?;
        let timeout = values.span("command-timeout");
        let hex = values.on("hex");
        let max_request_bytes = limit(values, "max-request-bytes", MAX_REQUEST_BYTES);
        Ok(Self { client, format, hex, options, timeout, max_request_bytes })
    }

    /// Lets calls take as long as they take, unless the user set a limit.
    pub(in crate::cli::ctl) fn unhurried(mut self, values: &Values) -> Self {
        if !values.is_given("command-timeout") {
            self.timeout = Duration::MAX;
        }
        self
    }

    /// How the servers are reached.
    pub(in crate::cli::ctl) fn options(&self) -> &Options {
        &self.options
    }

    /// A client of this endpoint alone, with the same settings and token.
    pub(in crate::cli::ctl) fn at(&self, endpoint: &str) -> Result<Client, Failure> {
        Ok(self.alone(endpoint)?.with_token_of(&self.client))
    }

    /// A client of this endpoint alone that has logged in there, if there is a name to do it with.
    pub(in crate::cli::ctl) async fn log_in_at(&self, endpoint: &str) -> Result<Client, Failure> {
        let client = self.alone(endpoint)?;
        log_in(&client, self.options.dial_timeout).await?;
        Ok(client)
    }

    fn alone(&self, endpoint: &str) -> Result<Client, Failure> {
        let endpoints = vec![endpoint.to_owned()];
        let options = Options { endpoints, ..self.options.clone() };
        Client::lazy(&options).map_err(|error| refuse(&error))
    }

    /// Another connection of the same kind.
    pub(in crate::cli::ctl) fn again(&self) -> Result<Client, Failure> {
        let client = Client::lazy(&usable(&self.options).0).map_err(|error| refuse(&error))?;
        Ok(client.with_token_of(&self.client))
    }

    /// The endpoints as the user gave them.
    pub(in crate::cli::ctl) fn endpoints(&self) -> &[String] {
        &self.options.endpoints
    }

    /// Makes one call within the command timeout.
    pub(in crate::cli::ctl) async fn call<T>(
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
            connection_hints::give(client, status).await;
        }
        result
    }

    /// Gives something longer than one call the time of a command.
    pub(in crate::cli::ctl) async fn within<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let ended = tokio::time::timeout(self.timeout, work).await;
        ended.map_err(|_| Failure::new(Exit::Interrupted, "context deadline exceeded"))
    }

    /// As [`Self::call`] with the first client; a failure ends the command.
    pub(in crate::cli::ctl) async fn ask<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failure> {
        let result = self.call(&self.client, call).await;
        result.map_err(|status| Failure::new(Exit::Error, describe(&status)))
    }

    /// Refuses a request that servers would not take, before it is sent.
    pub(in crate::cli::ctl) fn check_size(
        &self,
        request: &impl prost::Message,
    ) -> Result<(), Failure> {
        let (bytes, most) = (request.encoded_len(), self.max_request_bytes);
        if bytes <= most {
            return Ok(());
        }
        let text = format!("trying to send message larger than max ({bytes} vs. {most})");
        let status = Status::resource_exhausted(text);
        log_failed_call(&self.client, &status);
        Err(Failure::new(Exit::Error, describe(&status)))
    }
}

/// Runs a command that asks servers.
pub(in crate::cli::ctl) fn block_on(
    command: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime
        .map_err(|error| Failure::new(Exit::Error, format!("cannot start the runtime: {error}")))?;
    let ended = runtime.block_on(command);
    // A thread may still read standard input; the process does not wait for it.
    runtime.shutdown_background();
    ended
}

/// The options without endpoints that cannot be understood, and what is wrong with those. As in etcd's tool, one good
/// endpoint is enough; without any, all stay so that the client refuses them.
fn usable(options: &Options) -> (Options, Vec<ClientError>) {
    let (mut usable, mut skipped) = (options.clone(), Vec::new());
    usable.endpoints.retain(|endpoint| {
        let parsed = parse_endpoints(std::slice::from_ref(endpoint), false);
        parsed.map_err(|error| skipped.push(error)).is_ok()
    });
    if usable.endpoints.is_empty() { (options.clone(), Vec::new()) } else { (usable, skipped) }
}

/// A limit in bytes; nothing, or nonsense, is the usual one.
fn limit(values: &Values, name: &str, usual: usize) -> usize {
    usize::try_from(values.number(name)).ok().filter(|limit| *limit > 0).unwrap_or(usual)
}

fn token(values: &Values) -> Result<Option<HeaderValue>, Failure> {
    let text = values.text("auth-jwt-token");
    if text.is_empty() {
        return Ok(None);
    }
    let refused = |_| Failure::bad_args("--auth-jwt-token holds what cannot be in a token");
    text.parse().map(Some).map_err(refused)
}

fn options(values: &Values) -> Result<Options, Failure> {
    for name in ["cert", "key", "cacert"] {
        if values.is_given(name) && values.text(name).is_empty() {
            let text = format!("empty string is passed to --{name} option");
            return Err(Failure::bad_args(text));
        }
    }
    let file = |name| Some(values.text(name)).filter(|path| !path.is_empty()).map(PathBuf::from);
    let tls = Tls {
        cert_file: file("cert"),
        key_file: file("key"),
        trusted_ca_file: file("cacert"),
        ..Tls::default()
    };
    let wanted = tls != Tls::default() || !values.on("insecure-transport");
    Ok(Options {
        endpoints: values.list("endpoints"),
        tls: wanted.then_some(tls),
        insecure_skip_verify: values.on("insecure-skip-tls-verify"),
        server_name: None,
        dial_timeout: values.span("dial-timeout"),
        keepalive_time: values.span("keepalive-time").max(SHORTEST_KEEPALIVE),
        keepalive_timeout: values.span("keepalive-timeout"),
        keepalive_idle: false,
        user: credentials(values.text("user"), values.text("password"))?,
        token: token(values)?,
        max_answer_bytes: limit(values, "max-recv-bytes", Options::MAX_ANSWER_BYTES),
        stream_window: Options::STREAM_WINDOW,
        require_leader: false,
        wait_for_ready: true,
        persistent: true,
    })
}

/// Name and password from their two flags; asks for the password when neither holds it. An empty name is no
/// user, and without a password no token is requested.
pub(in crate::cli::ctl) fn credentials(
    user: &str,
    password: &str,
) -> Result<Option<(String, String)>, Failure> {
    if user.is_empty() {
        return Ok(None);
    }
    let (name, password) = match (password, user.split_once(':')) {
        ("", Some((name, password))) => (name, password.to_owned()),
        ("", None) => (user, ask_secret("Password: ")?),
        (password, _) => (user, password.to_owned()),
    };
    let complete = !name.is_empty() && !password.is_empty();
    Ok(complete.then(|| (name.to_owned(), password)))
}

/// Asks for a secret on the terminal without showing what is typed.
pub(in crate::cli::ctl) fn ask_secret(prompt: &str) -> Result<String, Failure> {
    let fault = |error: std::io::Error| {
        Failure::bad_args(format!("cannot read the password: {error}; give it with --password"))
    };
    // The terminal's own tool, so that no terminal library is needed; without a terminal there is
    // nothing to hide.
    let terminal = std::io::stdin().is_terminal();
    let echo = |mode: &str| {
        if terminal {
            // Without the tool the password shows, which is no reason to refuse it.
            let _ = std::process::Command::new("stty").arg(mode).status();
        }
    };
    // Before the question, so that a quick answer is not echoed either.
    echo("-echo");
    let mut out = std::io::stdout();
    out.write_all(prompt.as_bytes()).and_then(|()| out.flush()).map_err(fault)?;
    let mut line = String::new();
    let read = std::io::stdin().lock().read_line(&mut line);
    echo("echo");
    println!();
    read.map_err(fault)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Logs in, if there is a name to do it with.
pub(in crate::cli::ctl) async fn log_in(client: &Client, limit: Duration) -> Result<(), Failure> {
    let status = match tokio::time::timeout(limit, client.log_in()).await {
        Ok(Ok(needless)) => {
            // The name has no effect, which the user may not know.
            needless.iter().for_each(|status| log_failed_call(client, status));
            return Ok(());
        }
        Ok(Err(status)) => status,
        Err(_) => Status::deadline_exceeded("context deadline exceeded"),
    };
    log_failed_call(client, &status);
    connection_hints::give(client, &status).await;
    Err(Failure::new(Exit::BadConnection, describe(&status)))
}

pub(in crate::cli::ctl) fn refuse(error: &ClientError) -> Failure {
    match error {
        ClientError::NoEndpoints => {
            Failure::new(Exit::BadConnection, "etcdclient: no available endpoints")
        }
        ClientError::Tls(TlsError::Read { path, source, .. }) => {
            let why = io_error(source);
            Failure::bad_args(format!("open {}: {why}", path.display()))
        }
        ClientError::Tls(TlsError::NoRoots) => Failure::bad_args(
            "servers cannot be verified: this machine has no CA bundle; name the cluster's with --cacert",
        ),
        ClientError::Tls(error) => Failure::bad_args(error.to_string()),
        other => Failure::new(Exit::BadConnection, other.to_string()),
    }
}

/// The line etcd's client library writes for each failed call. With it goes the reason why no server
/// answered, which the error itself does not tell.
pub(in crate::cli::ctl) fn log_failed_call(client: &Client, status: &Status) {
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
