//! Makes many connections through each TLS library, with one program for all of them.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use etcd::certs::{ChainLimit, Files};

use crate::cert::tls_libraries::{GNUTLS, NSS, OPENSSL, libcurl};
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::process::Process;
use crate::support::wait::eventually;
use crate::support::{http, reference};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Nss,
    GnuTls,
    OpenSsl,
    Go,
    Java,
    /// `module` is the prefix of the directives, as in `proxy_pass`.
    Nginx {
        module: &'static str,
        depth: Depth,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    Default,
    /// What the plans and the manual advise.
    Advised,
}

pub(super) struct Connection {
    pub(super) address: String,
    pub(super) trusted: PathBuf,
    pub(super) identity: Files,
}

impl Connection {
    fn files(&self) -> [PathBuf; 3] {
        [&self.trusted, &self.identity.certificate, &self.identity.key].map(PathBuf::clone)
    }
}

impl Client {
    pub(super) const ALL: [Self; 9] = [
        Self::Nss,
        Self::GnuTls,
        Self::OpenSsl,
        Self::Go,
        Self::Java,
        Self::Nginx { module: "proxy", depth: Depth::Default },
        Self::Nginx { module: "proxy", depth: Depth::Advised },
        Self::Nginx { module: "grpc", depth: Depth::Default },
        Self::Nginx { module: "grpc", depth: Depth::Advised },
    ];

    pub(super) fn is_nginx(self) -> bool {
        matches!(self, Self::Nginx { .. })
    }

    /// Gets `/version` once for each connection.
    pub(super) fn connect(self, connections: &[Connection]) -> Vec<Result<(), String>> {
        match self {
            Self::Nss => through_curl(NSS, connections),
            Self::GnuTls => through_curl(GNUTLS, connections),
            Self::OpenSsl => through_curl(OPENSSL, connections),
            Self::Go => through_program("go-tls", connections),
            Self::Java => through_program("java-tls", connections),
            Self::Nginx { module, depth } => through_nginx(module, depth, connections),
        }
    }
}

fn through_curl(library: &str, connections: &[Connection]) -> Vec<Result<(), String>> {
    through(libcurl(library).arg("--each"), connections)
}

fn through_program(name: &str, connections: &[Connection]) -> Vec<Result<(), String>> {
    through(&mut Command::new(reference::client(name)), connections)
}

fn through(command: &mut Command, connections: &[Connection]) -> Vec<Result<(), String>> {
    for connection in connections {
        command.arg(format!("https://{}/version", connection.address)).args(connection.files());
    }
    let output = CommandOutput::of(&command.output().unwrap()).good();
    let result = |line: &str| if line == "ok" { Ok(()) } else { Err(line.to_owned()) };
    output.stdout.lines().map(result).collect()
}

fn through_nginx(
    module: &str,
    depth: Depth,
    connections: &[Connection],
) -> Vec<Result<(), String>> {
    let home = tempfile::tempdir().unwrap();
    let listen = address::reserve().to_string();
    let locations: String = (connections.iter().enumerate())
        .map(|(number, connection)| location(number, module, depth, connection))
        .collect();
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};"))
        .join("\n");
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr;
         events {{}}
         http {{ access_log off; {folders} server {{ listen {listen}; {locations} }} }}"
    );
    std::fs::write(home.path().join("nginx.conf"), config).unwrap();
    let mut command = Command::new(reference::tool("nginx"));
    command.arg("-p").arg(home.path()).args(["-c", "nginx.conf"]);
    let mut nginx = Process::start(&mut command);
    eventually("nginx to listen", || {
        assert!(!nginx.has_ended(), "{:?}", nginx.output());
        TcpStream::connect(&listen).ok()
    });
    let connect = |number: usize| {
        let response = http::request(&listen, "GET", &format!("/{number}"));
        match response.body.contains("etcdserver") {
            true => Ok(()),
            false => Err(format!("the status is {}", response.status)),
        }
    };
    (0..connections.len()).map(connect).collect()
}

fn location(number: usize, module: &str, depth: Depth, connection: &Connection) -> String {
    let scheme = if module == "grpc" { "grpcs" } else { "https" };
    let address = &connection.address;
    let [trusted, certificate, key] = connection.files().map(|path| path.display().to_string());
    let depth = match depth {
        Depth::Default => String::new(),
        Depth::Advised => format!("{module}_ssl_verify_depth {};", ChainLimit::SAFE_DEPTH),
    };
    format!(
        "location = /{number} {{
             rewrite ^ /version break;
             {module}_pass {scheme}://{address};
             {module}_ssl_verify on;
             {module}_ssl_name localhost;
             {module}_ssl_trusted_certificate {trusted};
             {module}_ssl_certificate {certificate};
             {module}_ssl_certificate_key {key};
             {depth}
         }}\n"
    )
}
