//! `etcd cert serve`: runs the issuer on the machine that has the CA keys.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use crate::cert::context::{self, Context};
use crate::commands::args::Args;
use crate::commands::flags::ENDPOINTS;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::report::Report;
use etcd_audit::AuditLog;
use etcd_base::args::{Flag, flags};
use etcd_base::systemd::Notifier;
use etcd_base::tasks::{Signal, Signals, Supervisor};
use etcd_base::telemetry::logging;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::shell::shell_word;
use etcd_base::types::url::Url;
use etcd_cluster::renewal::TrustUpdater;
use etcd_command::Command;
use etcd_config::{Audit, AuditMode, AuditOutput};
use etcd_installation::{CertTask, Lasting};
use etcd_pki::certs::Layout;
use etcd_pki::issuer::{Addresses, Issuer, IssuerAddress, IssuerOptions, PORT};

flags! { FLAGS + [ENDPOINTS];
    LISTEN: String = "listen",
        "URLs to listen on. Default: port 2382 on the addresses of etcd.service, or on all \
         addresses if those are unknown.", placeholder("URL,…");
    ADVERTISE: Vec<String> = "advertise",
        "URLs of this issuer to advertise to members and other issuers.", placeholder("URL,…");
    SAN: Vec<String> = "san",
        "More SANs for the issuer's own certificate.", placeholder("NAME,…");
    TTL: String = "ttl",
        "Validity of the certificates issued to machines that join with a token.",
        placeholder("90d");
    AUDIT_OUTPUT: String = "audit-log-output",
        "Write an audit log: a file, stdout, systemd/journal or syslog.", placeholder("FILE");
    AUDIT_MODE: String = "audit-log-mode",
        "What to do while the audit log cannot be written: drop (the default) or refuse.", placeholder("MODE");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
Runs until it is stopped, on the machine with the CA keys and as the owner of their directory. It signs
certificates for holders of a token (`etcd cert token create`), adds new members to the cluster as
learners and promotes them once they have caught up, and renews the certificates of servers after two
thirds of their validity. Every signature is logged. It is a separate process so that no CA key is in
a process that serves clients. The package runs it as etcd-issuer.service, with the flags in
ISSUER_OPTIONS of /etc/etcd/issuer.conf.",
    example: "cert serve --endpoints https://10.0.0.5:2379",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert serve", "[flags]", "Runs the issuer, which signs certificates for joining and renewing machines")
};

/// How long calls in flight may take to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const STANDBY_INTERVAL: Duration = Duration::from_secs(2);
const STANDING_BY: &str = "another issuer of these CAs (for example, etcd-issuer.service) is serving certificates on this \
 port; this process waits, and takes over when the other issuer stops";

pub(crate) fn run(args: &Args, _context: &Context) -> Result<Report, CommandError> {
    if let Some(word) = args.rest.first() {
        return Err(CommandError::Usage(format!("unexpected argument {word:?}")));
    }
    let layout = args.layout()?;
    let options = options(args, layout.clone())?;
    let audit = audit_settings(args).map_err(CommandError::Usage)?;
    let failed = |text: String| CommandError::Failed(text);
    audit.file().map_or(Ok(()), check_lasts).map_err(failed)?;
    // With this umask, files that the issuer service creates are readable only by their owner.
    let _inherited = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let log = logging::init(&logging::Options::default());
    let log = log.map_err(|error| failed(error.to_string()))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| failed(format!("cannot start the runtime: {error}")))?;
    let served = runtime.block_on(serve(options, &audit, &layout));
    log.flush();
    served?;
    Ok(Report::default())
}

fn options(args: &Args, layout: Layout) -> Result<IssuerOptions, CommandError> {
    let defaults = Addresses::read(&layout)?.unwrap_or_else(|| Addresses {
        listen: vec![format!("https://0.0.0.0:{PORT}")],
        advertise: Vec::new(),
        endpoints: args.list(&ENDPOINTS),
    });
    let list = |flag: &Flag<Vec<String>>, default| {
        if args.is_given(&flag.spec) { args.list(flag) } else { default }
    };
    let advertise = list(&ADVERTISE, defaults.advertise);
    let advertise =
        advertise.iter().map(|text| Url::parse(text).ok().filter(|url| url.scheme.is_tls()));
    let advertise = advertise.collect::<Option<Vec<Url>>>();
    let advertise = advertise.ok_or_else(|| {
        CommandError::Usage("--advertise takes URLs such as https://10.0.0.5:2382".to_owned())
    })?;
    let listen = args.get(&LISTEN).map_or_else(|| defaults.listen.join(","), str::to_owned);
    let listen = Url::parse_list(&listen)
        .map_err(|error| CommandError::Usage(format!("--listen: {error}")))?;
    let endpoints = list(&ENDPOINTS, defaults.endpoints);
    let mut hosts = args.sans(&SAN)?;
    let reached = listen.iter().map(Url::host).filter(|host| !is_everywhere(host));
    hosts.extend(reached.map(str::to_owned));
    Ok(IssuerOptions { layout, listen, advertise, endpoints, life: args.leaf_ttl(&TTL)?, hosts })
}

fn audit_settings(args: &Args) -> Result<Audit, String> {
    let output = AuditOutput::parse(args.get(&AUDIT_OUTPUT).unwrap_or_default())?;
    let mode = args.get(&AUDIT_MODE).map(AuditMode::parse).transpose()?;
    if mode.is_some() && output.is_none() {
        return Err("--audit-log-mode needs --audit-log-output".to_owned());
    }
    Ok(Audit { output, mode: mode.unwrap_or_default(), ..Audit::default() })
}

fn check_lasts(audit_log: &Path) -> Result<(), String> {
    let log = Lasting {
        what: "the audit log",
        path: audit_log.to_owned(),
        is_file: true,
        setting: "--audit-log-output".to_owned(),
        safe_dir: "/var/log/etcd-issuer",
    };
    log.check()
}

fn is_everywhere(host: &str) -> bool {
    host.is_empty() || host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// Whether an issuer of these CAs responds at one of the listen URLs.
async fn is_served(options: &IssuerOptions) -> bool {
    let Ok(root) = context::pin(&options.layout) else { return false };
    let address = IssuerAddress { issuers: options.listen.clone(), root, generation: 0 };
    let poll = TrustUpdater::anonymous(&options.layout).poll(&address, 0).await;
    poll.is_ok_and(|poll| !poll.reached().is_empty())
}

fn is_retired(layout: &Layout) -> bool {
    layout.check_not_retired().inspect_err(|error| tracing::warn!("{error}")).is_err()
}

async fn serve(options: IssuerOptions, audit: &Audit, layout: &Layout) -> Result<(), CommandError> {
    let failed = |text: String| CommandError::Failed(text);
    let mut signals =
        Signals::listen().map_err(|error| failed(format!("cannot listen for signals: {error}")))?;
    let supervisor = Supervisor::new();
    let notifier = Notifier::from_env();
    // A failure would have systemd start the issuer again and again.
    if is_retired(layout) {
        notifier.ready("retired");
        return Ok(());
    }
    notifier.keep_pinging(&supervisor);
    let audit = AuditLog::start(audit, "issuer", &Registry::new(), &supervisor);
    let audit = audit.map_err(|error| failed(error.to_string()))?;
    let mut is_standing_by = false;
    let issuer = loop {
        match Issuer::start(options.clone(), audit.clone(), &supervisor).await {
            Ok(issuer) => break issuer,
            // On a packaged member, the unit and an issuer that was started by hand want one port.
            Err(error) if error.is_address_in_use() && is_served(&options).await => {}
            Err(error) => return Err(failed(error.to_string())),
        }
        if !std::mem::replace(&mut is_standing_by, true) {
            tracing::warn!("{STANDING_BY}");
            notifier.ready(STANDING_BY);
        }
        if let Ok(Signal::Terminate | Signal::Interrupt) =
            tokio::time::timeout(STANDBY_INTERVAL, signals.next()).await
        {
            supervisor.shutdown(SHUTDOWN_TIMEOUT).await;
            return Ok(());
        }
    };
    for url in issuer.urls() {
        let token = CertTask::CreateMemberToken { name: "NAME", can_issue: false, standby: false };
        let mut next = token.command(layout.dir());
        if let Some(advertised) = options.advertise.first() {
            next = format!("{next} --issuer {}", shell_word(&advertised.to_string()));
        }
        tracing::info!(address = %url, next, "serving certificates");
    }
    notifier.ready("serving certificates");
    let fatal = loop {
        tokio::select! {
            signal = signals.next() => match signal {
                // The issuer rereads its other files for every call.
                Signal::Reload => match audit.as_ref().map(AuditLog::reload) {
                    Some(Ok(())) => tracing::info!("opened the audit log again"),
                    Some(Err(error)) => tracing::error!(%error, "cannot reload the audit log"),
                    None => tracing::info!("nothing to reload: files are read when needed"),
                },
                signal => {
                    tracing::info!(signal = signal.name(), "received signal; shutting down");
                    break None;
                }
            },
            fatal = supervisor.failed() => break Some(fatal),
            () = tokio::time::sleep(STANDBY_INTERVAL) => if is_retired(layout) {
                break None;
            },
        }
    };
    notifier.stopping("stopping");
    let overrun = supervisor.shutdown(SHUTDOWN_TIMEOUT).await;
    if !overrun.is_empty() {
        tracing::warn!(tasks = ?overrun, "background tasks of the certificate issuer did not \
            stop in time during shutdown");
    }
    match fatal {
        Some(fatal) => Err(failed(format!("the issuer cannot continue: {fatal}"))),
        None => Ok(()),
    }
}
