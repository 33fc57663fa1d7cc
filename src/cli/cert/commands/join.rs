//! `etcd cert join TOKEN`: obtains certificates from the issuer and, for a member, joins the
//! cluster.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::args::{Flag, flags};
use crate::certs::{
    Action, CertError, CertificateInfo, Files, Key, Layout, Leaf, New, Owner, Purpose, Step,
    Validity, check_name, own_names, read, write_all,
};
use crate::cli::cert::command::{Args, SAN, command, perform};
use crate::cli::cert::context::{self, Context, dir_flag};
use crate::cli::cert::report::{CommandError, Report};
use crate::cli::cert::server_config::{self, Settings};
use crate::cli::command::Command;
use crate::issuer::{
    CertificateRequest, EnrolClient, Enrolled, IssuerAddress, IssuerError, Role, Token,
};
use crate::types::hash::sha256;
use crate::types::url::Url;

flags! { FLAGS + [SAN];
    CLIENT_URL: String = "client-url",
        "Where clients reach it; this machine's address, port 2379.", placeholder("URL,…");
    PEER_URL: String = "peer-url",
        "Where members reach it; this machine's address, port 2380.", placeholder("URL,…");
    CONFIG_OUT: String = "config-out",
        "The configuration; etcd.conf.yml beside the directory.", placeholder("FILE");
    DATA_DIR: String = "data-dir", "Where the member keeps its data.", placeholder("DIR");
    TIMEOUT: String = "timeout", "How long to wait for the cluster to admit the member.", placeholder("5m");
    FORCE: bool = "force", "Replace keys, certificates and the configuration that are there.";
}

pub(in crate::cli) static COMMAND: Command = Command {
    description: "\
Makes private keys, which never leave this machine, and has the issuer sign certificates for them.
Nothing is sent before the issuer has proved to be the one in the token. A member is then added to the
cluster as a learner, which is promoted once it has caught up; the command waits if another member is
just joining, and writes the configuration to start with. An interrupted join can be repeated with the
same token.

No member can join while another is down. To replace a dead member, possibly under the same name, first run
`etcdctl member replace ID --peer-urls=URL`, and join with that URL as --peer-url.",
    example: "cert join etcd1.…
cert join etcd1.… --peer-url https://10.0.0.6:2380 --client-url https://10.0.0.6:2379",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert join", "TOKEN [flags]", "Joins this machine to a cluster as a member or a client")
};

/// How long to wait for the cluster to admit the member.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// During a join, a new private key's file is named: final name, this infix, join token ID.
const JOINING: &str = ".joining-";

/// The validated command line of `etcd cert join`.
struct Plan {
    token: Token,
    known: IssuerAddress,
    layout: Layout,
    config: PathBuf,
    client_urls: Vec<Url>,
    peer_urls: Vec<Url>,
    hosts: Vec<String>,
    timeout: Duration,
    force: bool,
}

pub(in crate::cli::cert) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let plan = plan(args)?;
    if plan.token.role == Role::Member {
        server_config::check(&plan.config, plan.force)?;
    }
    check_root(&plan)?;
    let owner = make_dirs(&plan)?;
    let mut steps = Vec::new();
    let requests = requests(&plan, owner, context)?;
    let Joined { initial_cluster, client_urls } =
        context::block_on(enrol_and_register(&plan, &requests, owner, &mut steps))??;
    let mut report = Report::default();
    if let Some(initial_cluster) = &initial_cluster {
        let settings = settings(&plan, args, initial_cluster.clone())?;
        steps.push(settings.write(&plan.config, &plan.layout, plan.force)?);
        report.set("initial_cluster", initial_cluster.clone().into());
        report.set("config", plan.config.display().to_string().into());
    }
    forget_pending(&plan, &requests)?;
    report.steps(&steps);
    report.set("name", plan.token.name.clone().into());
    report.set("role", plan.token.role.as_str().into());
    report.next(&next(&plan, &client_urls));
    Ok(report)
}

/// What the issuer sends a joining machine besides its certificates.
struct Joined {
    /// The value for `--initial-cluster`, if this machine joins as a member.
    initial_cluster: Option<String>,
    /// The cluster's client URLs, if this machine joins as a client.
    client_urls: Vec<String>,
}

impl From<IssuerError> for CommandError {
    fn from(error: IssuerError) -> Self {
        Self::Failed(error.to_string())
    }
}

fn plan(args: &Args) -> Result<Plan, CommandError> {
    let [text] = args.rest.as_slice() else {
        let hint = "give the token: etcd cert join TOKEN; `etcd cert token create` makes one";
        return Err(CommandError::Usage(hint.to_owned()));
    };
    let token = Token::parse(text).map_err(|error| CommandError::Usage(error.to_string()))?;
    check_name(&token.name)?;
    let known = IssuerAddress::of(&token);
    let layout = context::layout(args)?;
    let address = known.own_address();
    let urls = |flag: &Flag<String>, port: u16| -> Result<Vec<Url>, CommandError> {
        let invalid = |text: String| CommandError::Usage(format!("--{}: {text}", flag.name));
        let text = match (args.get(flag), address) {
            (Some(text), _) => text.to_owned(),
            (None, Some(IpAddr::V6(own))) => format!("https://[{own}]:{port}"),
            (None, Some(own)) => format!("https://{own}:{port}"),
            (None, None) => {
                let hint = "this machine's address is not known; give the URL others reach it at";
                return Err(invalid(hint.to_owned()));
            }
        };
        let urls = Url::parse_list(&text).map_err(|error| invalid(error.to_string()))?;
        match urls.iter().find(|url| url.scheme.as_str() != "https") {
            Some(plain) => Err(invalid(format!("{plain} is not https"))),
            None => Ok(urls),
        }
    };
    let (client_urls, peer_urls) = match token.role {
        Role::Member => (urls(&CLIENT_URL, 2379)?, urls(&PEER_URL, 2380)?),
        Role::Client => (Vec::new(), Vec::new()),
    };
    // Include this machine's outgoing address: peers check a member's source address against its
    // SANs.
    let hosts = own_names()
        .into_iter()
        .chain(address.map(|own| own.to_string()))
        .chain(context::sans(args, &SAN)?)
        .collect();
    let config = server_config::config_path(args.get(&CONFIG_OUT), &layout)?;
    let (timeout, force) = (args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?, args.on(&FORCE));
    Ok(Plan { token, known, layout, config, client_urls, peer_urls, hosts, timeout, force })
}

/// Rejects a certificate directory that belongs to another CA before the join token is spent. A
/// machine that joined before is exempt: the CAs may have been rotated since, and `write` checks
/// the issuer's response instead.
fn check_root(plan: &Plan) -> Result<(), CommandError> {
    let (layout, pin) = (&plan.layout, &plan.token.root);
    let has_joined = layout.issuer().is_file() && !layout.ca_dir().exists();
    let existing = if plan.force || has_joined { None } else { read(&layout.root())? };
    let Some(existing) = existing else { return Ok(()) };
    let roots = CertificateInfo::from_pem("", &existing).unwrap_or_default();
    if roots.iter().any(|root| sha256(&root.spki) == *pin) {
        Ok(())
    } else {
        Err(is_other_root(layout))
    }
}

fn is_other_root(layout: &Layout) -> CommandError {
    CommandError::Failed(format!(
        "{} is of another CA, or older than a replacement of that one; --force replaces it, \
         --pki-dir names another directory",
        layout.root().display()
    ))
}

/// Creates the missing certificate directories, and returns the owner for new files in them.
fn make_dirs(plan: &Plan) -> Result<Option<Owner>, CommandError> {
    let layout = &plan.layout;
    let owner = context::make_dir(layout, layout.dir())?;
    if plan.token.role == Role::Client {
        context::make_dir(layout, &layout.clients_dir())?;
    }
    Ok(owner)
}

/// The private keys for a join, new or from an earlier attempt, each with its certificate's names.
fn requests(
    plan: &Plan,
    owner: Option<Owner>,
    context: &Context,
) -> Result<Vec<CertificateRequest>, CommandError> {
    let name = &plan.token.name;
    let purposes: &[(Purpose, &[Url])] = match plan.token.role {
        Role::Member => &[(Purpose::Server, &plan.client_urls), (Purpose::Peer, &plan.peer_urls)],
        Role::Client => &[(Purpose::Client, &[])],
    };
    let mut all = Vec::new();
    for (purpose, urls) in purposes {
        let files = plan.layout.pair(*purpose, name);
        let key = key(plan, &files, owner)?;
        let mut hosts = Vec::new();
        if *purpose != Purpose::Client {
            let letter = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
            hosts.extend(plan.hosts.iter().cloned());
            hosts.extend(name.chars().all(letter).then(|| name.clone()));
            hosts.extend(urls.iter().map(|url| url.host().to_owned()));
            let mut seen = std::collections::HashSet::new();
            hosts.retain(|host| seen.insert(host.clone()));
        }
        let validity = Validity::starting(context.now, Duration::from_secs(60));
        let leaf = Leaf { common_name: name.clone(), hosts, purpose: *purpose, validity };
        all.push(CertificateRequest { key, leaf });
    }
    Ok(all)
}

/// Where a new key is stored until the join has finished. The key at the final path may still be in
/// use, and a repeated join must present the same key, because the token is bound to it.
fn pending(plan: &Plan, files: &Files) -> PathBuf {
    let mut path = files.key.clone().into_os_string();
    path.push(format!("{JOINING}{}", plan.token.id));
    path.into()
}

fn key(plan: &Plan, files: &Files, owner: Option<Owner>) -> Result<Key, CommandError> {
    let pending = pending(plan, files);
    if let Some(key) = Key::read(&pending)? {
        return Ok(key);
    }
    if !plan.force
        && let Some(key) = Key::read(&files.key)?
    {
        return Ok(key);
    }
    let key = Key::generate()?;
    write_all(&[New::private(&pending, key.secret().expose(), owner)])?;
    Ok(key)
}

/// Removes the private keys stored for unfinished joins, including those with other join tokens.
fn forget_pending(plan: &Plan, requests: &[CertificateRequest]) -> Result<(), CertError> {
    for CertificateRequest { leaf, .. } in requests {
        let key = plan.layout.pair(leaf.purpose, &leaf.common_name).key;
        let name = key.file_name().unwrap_or_default().to_string_lossy().into_owned() + JOINING;
        let dir = key.parent().unwrap_or(plan.layout.dir());
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(&name) {
                let path = entry.path();
                std::fs::remove_file(&path).map_err(|source| CertError::Write { path, source })?;
            }
        }
    }
    Ok(())
}

/// Obtains and writes the certificates. A member then registers as a learner, retrying until the
/// timeout.
async fn enrol_and_register(
    plan: &Plan,
    requests: &[CertificateRequest],
    owner: Option<Owner>,
    steps: &mut Vec<Step>,
) -> Result<Joined, CommandError> {
    let mut client = EnrolClient::of(&plan.known)?;
    let enrolled = client.enrol(&plan.token, requests).await?;
    write(plan, requests, &enrolled, owner, steps)?;
    if plan.token.role == Role::Client {
        let client_urls = reached(&plan.known, enrolled.client_urls);
        return Ok(Joined { initial_cluster: None, client_urls });
    }
    let deadline = Instant::now() + plan.timeout;
    let mut last_reason = String::new();
    loop {
        match client.register(&plan.token, &plan.peer_urls).await {
            Ok(found) => {
                return Ok(Joined { initial_cluster: Some(found), client_urls: Vec::new() });
            }
            Err(IssuerError::Later(why)) if Instant::now() < deadline => {
                if why != last_reason {
                    eprintln!("waiting for the cluster to admit this member: {why}");
                    last_reason = why;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(IssuerError::Later(why)) => {
                return Err(CommandError::Failed(format!(
                    "the certificates are here, but the cluster did not admit this member within {:?}: \
                     {why}; repeat the command, --timeout lets it wait longer",
                    plan.timeout
                )));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// The client URLs for this machine: the advertised ones, without loopback URLs unless the issuer
/// is local. If none is left, port 2379 of the issuer's host, where a member usually runs.
fn reached(known: &IssuerAddress, advertised: Vec<String>) -> Vec<String> {
    let is_near = known.issuers.iter().any(Url::is_local);
    let serves = |text: &String| Url::parse(text).is_ok_and(|url| is_near || !url.is_local());
    let advertised: Vec<String> = advertised.into_iter().filter(serves).collect();
    if !advertised.is_empty() {
        return advertised;
    }
    let beside = |issuer: &Url| match issuer.host() {
        host if host.contains(':') => format!("https://[{host}]:2379"),
        host => format!("https://{host}:2379"),
    };
    known.issuers.iter().map(beside).collect()
}

/// Writes the received certificates. The root is checked first, so that nothing is overwritten in
/// another CA's directory.
fn write(
    plan: &Plan,
    requests: &[CertificateRequest],
    enrolled: &Enrolled,
    owner: Option<Owner>,
    steps: &mut Vec<Step>,
) -> Result<(), CommandError> {
    let (layout, trust) = (&plan.layout, &enrolled.trust);
    let issuer = plan.known.pinned_to(trust)?.to_text();
    let mut files = vec![
        (layout.root(), &trust.root, "root certificate: what clients trust"),
        (layout.issuer(), &issuer, "where certificates are renewed"),
    ];
    if plan.token.role == Role::Member {
        use crate::certs::Side::{Client, Peer};
        files.extend([
            (layout.ca(Client), &trust.client_authority, "what client ports trust"),
            (layout.ca(Peer), &trust.peer_authority, "what peer ports trust"),
            (layout.revocations(Client), &trust.client_revocations, "revoked clients"),
            (layout.revocations(Peer), &trust.peer_revocations, "revoked members"),
        ]);
    }
    let mut new = Vec::new();
    for (path, text, what) in files {
        let existing = read(&path)?;
        let is_other = existing.as_ref().is_some_and(|existing| !shares(existing, text));
        if is_other && path == layout.root() && !plan.force {
            return Err(is_other_root(layout));
        }
        steps.push(step(&path, existing.as_ref(), text, what));
        new.push(New::public(&path, text, owner));
    }
    for (CertificateRequest { key, leaf }, certificate) in
        requests.iter().zip(&enrolled.certificates)
    {
        let files = layout.pair(leaf.purpose, &leaf.common_name);
        let action = match Key::read(&files.key) {
            Ok(Some(existing)) if existing.public() == key.public() => Action::Kept,
            Ok(None) => Action::Made,
            _ => Action::Replaced,
        };
        if action != Action::Kept {
            new.push(New::private(&files.key, key.secret().expose(), owner));
        }
        let what = "the key: stays here".to_owned();
        steps.push(Step { path: files.key.clone(), action, what });
        let existing = read(&files.certificate)?;
        let what = format!("{} {:?}", leaf.purpose.describe(), leaf.common_name);
        steps.push(step(&files.certificate, existing.as_ref(), certificate, &what));
        new.push(New::public(&files.certificate, certificate, owner));
    }
    write_all(&new)?;
    Ok(())
}

/// Whether two PEM bundles have a certificate in common. A CA rotation may have added or removed a
/// root.
fn shares(existing: &str, text: &str) -> bool {
    let read = |text: &str| CertificateInfo::from_pem("", text).unwrap_or_default();
    let new = read(text);
    read(existing).iter().any(|info| new.contains(info))
}

fn step(path: &Path, existing: Option<&String>, text: &str, what: &str) -> Step {
    let action = match existing {
        None => Action::Made,
        Some(existing) if existing == text => Action::Kept,
        Some(_) => Action::Replaced,
    };
    Step { path: path.to_owned(), action, what: what.to_owned() }
}

fn settings(plan: &Plan, args: &Args, initial_cluster: String) -> Result<Settings, CommandError> {
    let name = plan.token.name.clone();
    let data_dir = match args.get(&DATA_DIR) {
        Some(dir) => context::absolute(dir)?,
        None => data_dir(&plan.layout, &name),
    };
    let urls = |urls: &[Url]| urls.iter().map(ToString::to_string).collect::<Vec<_>>();
    let listen = |advertised: &[Url], local: bool| {
        let mut urls: Vec<String> =
            advertised.iter().flat_map(|url| listening(url, local)).collect();
        urls.sort_unstable();
        urls.dedup();
        urls
    };
    Ok(Settings {
        command: "join",
        name,
        data_dir,
        urls: [
            listen(&plan.client_urls, true),
            urls(&plan.client_urls),
            listen(&plan.peer_urls, false),
            urls(&plan.peer_urls),
        ],
        initial_cluster,
        existing: true,
    })
}

/// The default data directory: below `/var/lib/etcd`, or next to a custom `--pki-dir`.
pub(in crate::cli::cert) fn data_dir(layout: &Layout, name: &str) -> PathBuf {
    if dir_flag(layout).is_empty() {
        return PathBuf::from("/var/lib/etcd").join(name);
    }
    layout.dir().with_file_name(format!("{name}.etcd"))
}

/// The listen URLs for an advertised URL: its IP address, or all addresses if it has a host name.
/// `local` adds the loopback address, for tools on this machine.
fn listening(url: &Url, local: bool) -> Vec<String> {
    let port = url.port().unwrap_or_default();
    match url.host().parse::<IpAddr>() {
        Ok(address) if local && !address.is_loopback() && !address.is_unspecified() => {
            vec![url.to_string(), format!("https://127.0.0.1:{port}")]
        }
        Ok(_) => vec![url.to_string()],
        Err(_) if url.host() == "localhost" => vec![url.to_string()],
        Err(_) => vec![format!("https://0.0.0.0:{port}")],
    }
}

fn next(plan: &Plan, client_urls: &[String]) -> Vec<String> {
    let layout = &plan.layout;
    match plan.token.role {
        Role::Member => vec![format!(
            "start the member; it votes by itself once it has caught up:\netcd --config-file {}",
            plan.config.display()
        )],
        Role::Client => {
            let files = layout.pair(Purpose::Client, &plan.token.name);
            vec![format!(
                "use it:\netcdctl --endpoints {} --cacert {} --cert {} --key {} get foo",
                client_urls.join(","),
                layout.root().display(),
                files.certificate.display(),
                files.key.display()
            )]
        }
    }
}
