//! The audit log as datagrams to the journal or a local syslog daemon, one for each line.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::chain::Tail;
use super::syslog::{self, FACILITY, IDENTIFIER, SEVERITY};
use super::writer::Output;
use etcd_base::telemetry::logging::journal_message;
use etcd_base::types::clock::unix_time;

/// A receiver that takes nothing for so long counts as failing.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum Protocol {
    Journal,
    Syslog,
    Rfc5424,
}

struct Socket {
    path: PathBuf,
    protocol: Protocol,
    /// `None` after an error: a restarted daemon has a new socket.
    connected: Option<UnixDatagram>,
}

/// Connects to the daemon. What it has received cannot be read back, so a new chain begins.
pub(super) fn open(path: &Path, protocol: Protocol) -> io::Result<(Box<dyn Output>, Tail)> {
    let connected = Some(connect(path)?);
    Ok((Box::new(Socket { path: path.to_path_buf(), protocol, connected }), Tail::EMPTY))
}

fn connect(path: &Path) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.connect(path)?;
    Ok(socket)
}

impl Protocol {
    fn datagram(self, line: &[u8]) -> Vec<u8> {
        match self {
            Self::Journal => journal_message(
                line,
                &format!(
                    "PRIORITY={SEVERITY}\nSYSLOG_FACILITY={FACILITY}\nSYSLOG_IDENTIFIER={IDENTIFIER}\n"
                ),
            ),
            Self::Syslog => [syslog::local_header(unix_time()).as_bytes(), line].concat(),
            Self::Rfc5424 => [syslog::rfc5424_header(unix_time()).as_bytes(), line].concat(),
        }
    }
}

impl Output for Socket {
    fn write(&mut self, lines: &[u8], written: &mut usize) -> io::Result<()> {
        let socket = self.connected.take().map_or_else(|| connect(&self.path), Ok)?;
        for line in lines[*written..].split_inclusive(|byte| *byte == b'\n') {
            let datagram = self.protocol.datagram(line.trim_ascii_end());
            while let Err(error) = socket.send(&datagram) {
                if error.kind() != io::ErrorKind::Interrupted {
                    return Err(error);
                }
            }
            *written += line.len();
        }
        self.connected = Some(socket);
        Ok(())
    }

    /// Neither protocol has an acknowledgement.
    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn reopen(&mut self) {
        self.connected = None;
    }
}
