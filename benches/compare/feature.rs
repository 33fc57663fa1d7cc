//! What ours can run with, at a cost that is measured against running without it.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::Error;
use crate::server::free_addresses;

/// The start of the flag by which a member serves its metrics without TLS.
pub(crate) const METRICS_FLAG: &str = "--listen-metrics-urls=http://";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// `etcdctl archive run` beside the member.
    Archive,
    /// An audit log of all requests.
    Audit,
    Encryption,
    /// An open `Load.Activity` stream, as of `etcdctl top`.
    Activity,
}

impl Feature {
    /// Writes what a member needs into its directory, and returns its flags.
    pub(crate) fn prepare(self, home: &Path) -> Result<Vec<String>, Error> {
        Ok(match self {
            Self::Archive | Self::Activity => Vec::new(),
            Self::Audit => vec![
                format!("--audit-log-output={}", home.join("audit.log").display()),
                format!("{METRICS_FLAG}{}", free_addresses(1)?.remove(0)),
            ],
            Self::Encryption => {
                let path = home.join("master.key");
                let key = [0; 32].map(|_: u8| fastrand::u8(..));
                let mut file =
                    File::options().write(true).create_new(true).mode(0o600).open(&path)?;
                writeln!(file, "{}", STANDARD.encode(key))?;
                vec![format!("--encryption-key={}", path.display())]
            }
        })
    }
}

/// The value of a metric without labels, from a plain HTTP listener.
pub(crate) fn metric(address: &str, name: &str) -> Result<f64, Error> {
    let mut socket = TcpStream::connect(address)?;
    let mut response = String::new();
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes())?;
    socket.read_to_string(&mut response)?;
    let value = response.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.ok_or_else(|| format!("{address} has no metric {name}"))?.parse()?)
}
