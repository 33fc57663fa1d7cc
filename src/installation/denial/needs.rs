//! The paths and ports that each unit uses.

use std::path::{Path, PathBuf};

use crate::directories::{ISSUER_PKI, LOGS};
use crate::process::starts_server;
use crate::{Installation, links_in};
use etcd_base::files::parent;
use etcd_base::types::shell::shell_word;
use etcd_config::{AuditOutput, Config, KeySource, ProxyMode, Tls, Token, UnitSettings};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Enter,
    Run,
    Read,
    ReadKey,
    /// The unit creates files in this directory, and creates the directory if it is missing.
    Fill,
    /// The unit appends to this file. `move_to_logs` is the setting that would move the file to the
    /// package's directory.
    Log {
        is_rotated: bool,
        move_to_logs: Option<String>,
    },
    Socket,
}

#[derive(Clone, Debug)]
pub(super) struct Need {
    what: &'static str,
    setting: String,
    pub(super) path: PathBuf,
    pub(super) usage: Use,
}

impl Need {
    pub(super) fn action(&self) -> String {
        let verb = match self.usage {
            Use::Enter => "enter",
            Use::Run => "run",
            Use::Read | Use::ReadKey => "read",
            Use::Fill | Use::Log { .. } => "write",
            Use::Socket => "create",
        };
        format!("{verb} {} {} ({})", self.what, self.path.display(), self.setting)
    }
}

pub(super) struct Needs<'a> {
    on: &'a Installation,
    pub(super) paths: Vec<Need>,
    /// Each with its setting.
    pub(super) ports: Vec<(&'static str, u16)>,
    pub(super) program: Option<PathBuf>,
}

pub(super) fn is_helper(unit: &str) -> bool {
    let helpers = ["archive", "backup", "discovery", "issuer", "renew"];
    helpers.iter().any(|name| unit == format!("etcd-{name}.service"))
}

pub(super) fn of<'a>(
    on: &'a Installation,
    unit: &UnitSettings,
    member: Option<&Installation>,
) -> Needs<'a> {
    let command = unit.directives.items(&["ExecStart"]);
    let program = command.first().map(|it| it.trim_start_matches(['-', '@', ':', '+', '!']));
    let program = program.map(PathBuf::from).filter(|it| it.is_absolute());
    let mut needs = Needs { on, paths: Vec::new(), ports: Vec::new(), program: program.clone() };
    needs.add("the program", "ExecStart", program, Use::Run);
    let directory = unit.directives.value("WorkingDirectory").filter(|it| it.starts_with('/'));
    needs.add("the working directory", "WorkingDirectory", directory, Use::Enter);
    match unit.service.name().as_str() {
        "etcd-backup.service" => needs.of_client("the backup directory", "BACKUP_DIR"),
        "etcd-archive.service" => {
            needs.of_client("the archive", "ETCDCTL_ARCHIVE");
            needs.variable("the scratch directory", "ETCDCTL_SCRATCH_DIR", Use::Fill);
        }
        "etcd-renew.service" => {
            let dir = member.and_then(Installation::pki_dir).filter(|dir| dir.is_dir());
            needs.add("the certificate directory", "pki-dir", dir, Use::Fill);
        }
        "etcd-issuer.service" => needs.of_issuer(),
        _ if on.has_known_settings() => {
            // A full load would take the data directory from the member file, which the user writes.
            let discovery = (!starts_server(&on.launch.args)).then(|| on.load().ok()).flatten();
            let config = discovery.map_or_else(|| on.launch.load_unchecked(), |it| it.config);
            needs.of_server(&config, unit);
        }
        _ => {}
    }
    needs
}

impl Needs<'_> {
    fn add(
        &mut self,
        what: &'static str,
        setting: &str,
        paths: impl IntoIterator<Item = impl AsRef<Path>>,
        usage: Use,
    ) {
        for (path, usage) in paths.into_iter().zip(std::iter::repeat(usage)) {
            let path = self.on.absolute(path.as_ref());
            let has_specifier = path.to_string_lossy().contains('%');
            let is_known =
                self.paths.iter().any(|known| known.path == path && known.usage == usage);
            if !has_specifier && !is_known {
                self.paths.push(Need { what, setting: setting.to_owned(), path, usage });
            }
        }
    }

    fn variable(&mut self, what: &'static str, name: &str, usage: Use) {
        let path = self.on.launch.variable(name).filter(|it| !it.is_empty() && !it.contains("://"));
        self.add(what, name, path, usage);
    }

    fn of_client(&mut self, what: &'static str, destination: &str) {
        self.variable(what, destination, Use::Fill);
        self.variable("the CA certificate", "ETCDCTL_CACERT", Use::Read);
        self.variable("the certificate", "ETCDCTL_CERT", Use::Read);
        self.variable("the private key", "ETCDCTL_KEY", Use::ReadKey);
    }

    fn of_issuer(&mut self) {
        const FLAG: &str = "--audit-log-output";
        self.add("the directory of the CA keys", "--pki-dir", [ISSUER_PKI], Use::Fill);
        let words: Vec<_> = self.on.launch.args.iter().map(|it| it.to_string_lossy()).collect();
        let mut words =
            words.iter().flat_map(|word| word.splitn(2, '=')).skip_while(|it| *it != FLAG);
        if let Some(Ok(Some(AuditOutput::File(file)))) = words.nth(1).map(AuditOutput::parse) {
            let usage = Use::Log { is_rotated: true, move_to_logs: None };
            self.add("the audit log", FLAG, [file], usage);
        }
    }

    fn of_server(&mut self, config: &Config, unit: &UnitSettings) {
        let member = &config.member;
        self.add("the configuration file", "config-file", self.on.launch.file(), Use::Read);
        if config.proxying.mode == ProxyMode::Off {
            self.add("the data directory", "data-dir", [&member.data_dir], Use::Fill);
            let links = links_in(&self.on.absolute(&member.data_dir));
            self.add("the linked directory", "data-dir", links, Use::Fill);
            self.add("the WAL directory", "wal-dir", &member.wal_dir, Use::Fill);
            self.add("the certificate directory", "pki-dir", self.on.pki_dir(), Use::Fill);
            let dir = member.member_file.as_deref().map(parent);
            self.add("the member file's directory", "member-file", dir, Use::Fill);
        }
        self.of_ports([&config.client_tls, &config.peer_tls]);
        let keys = config.encryption.key.iter().chain(&config.encryption.old_keys);
        let files =
            keys.filter_map(|key| if let KeySource::File(file) = key { Some(file) } else { None });
        self.add("the master key", "encryption-key", files, Use::ReadKey);
        if let Token::Jwt(jwt) = &config.auth.token {
            self.add("the public key", "auth-token", &jwt.public_key, Use::Read);
            self.add("the private key", "auth-token", &jwt.private_key, Use::ReadKey);
        }
        self.of_logs(config, unit);
        // systemd binds the sockets of a socket unit itself.
        let socket = unit.service.name().replace(".service", ".socket");
        if !unit.service.has_sibling(&socket) && unit.directives.value("Sockets").is_none() {
            self.of_listeners(config);
        }
    }

    pub(super) fn of_ports(&mut self, [client, peer]: [&Tls; 2]) {
        self.of_port("", "client-crl-file", client);
        self.of_port("peer-", "peer-crl-file", peer);
    }

    fn of_port(&mut self, prefix: &str, crl: &str, tls: &Tls) {
        for (what, name, file, usage) in [
            ("the certificate", "cert-file", &tls.cert_file, Use::Read),
            ("the private key", "key-file", &tls.key_file, Use::ReadKey),
            ("the certificate", "client-cert-file", &tls.client_cert_file, Use::Read),
            ("the private key", "client-key-file", &tls.client_key_file, Use::ReadKey),
            ("the CA certificate", "trusted-ca-file", &tls.trusted_ca_file, Use::Read),
        ] {
            self.add(what, &format!("{prefix}{name}"), file, usage);
        }
        self.add("the CRL", crl, &tls.crl_file, Use::Read);
    }

    fn of_logs(&mut self, config: &Config, unit: &UnitSettings) {
        let on = self.on;
        let moved = |file: &Path| Path::new(LOGS).join(file.file_name().unwrap_or_default());
        let setting = |name: &str, value: String| {
            let is_possible = unit.service.name() == "etcd.service"
                && on.is_packaged()
                && on.edits(&[(name, Some(&value))]).is_ok();
            is_possible.then(|| format!("{name}={}", shell_word(&value)))
        };
        let files = config.log_files();
        let outputs =
            config.log.outputs.iter().map(|output| match files.contains(&output.into()) {
                true => moved(output.as_ref()).display().to_string(),
                false => output.clone(),
            });
        let move_to_logs = setting("log-outputs", outputs.collect::<Vec<_>>().join(","));
        let usage = Use::Log { is_rotated: config.log.enable_rotation, move_to_logs };
        self.add("the log", "log-outputs", &files, usage);
        if let Some(file) = config.audit.file() {
            let move_to_logs = setting("audit-log-output", moved(file).display().to_string());
            let usage = Use::Log { is_rotated: true, move_to_logs };
            self.add("the audit log", "audit-log-output", [file], usage);
        }
        self.add("the audit policy", "audit-log-policy-file", &config.audit.policy_file, Use::Read);
    }

    fn of_listeners(&mut self, Config { member, .. }: &Config) {
        for (setting, urls) in [
            ("listen-client-urls", &member.listen_client_urls),
            ("listen-client-http-urls", &member.listen_client_http_urls),
            ("listen-peer-urls", &member.listen_peer_urls),
            ("listen-metrics-urls", &member.listen_metrics_urls),
        ] {
            for url in urls {
                let port = url.port().map(|port| (setting, port));
                if !url.scheme.is_unix() {
                    self.ports.extend(port.filter(|it| !self.ports.contains(it)));
                } else if !url.authority.starts_with('@') {
                    self.add("the socket", setting, [&url.authority], Use::Socket);
                }
            }
        }
    }
}
