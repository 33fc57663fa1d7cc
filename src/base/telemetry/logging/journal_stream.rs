//! Standard streams that lead to the systemd journal.

use std::io::{self, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::fs::fstat;
use rustix::net::{
    SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, getpeername, sendmsg,
};

use super::Severity;

/// The end of the path at which journald accepts standard streams.
const STREAM_SOCKET: &[u8] = b"/journal/stdout";
/// How long an ending process waits for each read by journald.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn is_journal(stream: impl AsFd) -> bool {
    is_announced(&stream) || is_connected(&stream)
}

/// Whether the stream has the device and inode in `JOURNAL_STREAM`, which systemd sets since 231.
fn is_announced(stream: impl AsFd) -> bool {
    let named = std::env::var("JOURNAL_STREAM").unwrap_or_default();
    fstat(stream).is_ok_and(|found| named == format!("{}:{}", found.st_dev, found.st_ino))
}

fn is_connected(stream: impl AsFd) -> bool {
    let peer = getpeername(stream).ok().flatten();
    let peer = peer.and_then(|peer| SocketAddrUnix::try_from(peer).ok());
    peer.is_some_and(|peer| peer.path_bytes().is_some_and(|path| path.ends_with(STREAM_SOCKET)))
}

/// Gives each line the priority prefix of sd-daemon(3).
pub(super) fn with_priority(text: &str, severity: Severity) -> String {
    let priority = severity.priority();
    text.lines().map(|line| format!("<{priority}>{line}\n")).collect()
}

/// Writes a command's message to standard error, with its priority if that is the journal.
pub fn print(severity: Severity, text: &str) {
    let text = &crate::files::unpinned_text(text);
    let mut stderr = io::stderr();
    let prefixed = is_journal(&stderr).then(|| with_priority(text, severity));
    // There is nowhere to report that standard error cannot be written.
    let _unwritten = stderr.write_all(prefixed.as_deref().unwrap_or(text).as_bytes());
}

/// Waits until an old journald has filed what this process has written.
///
/// The journald of systemd 219 looks up the unit of each line in `/proc`. A line that it reads after
/// the process has ended belongs to no unit, so `systemctl status` and `journalctl -u` lack it.
pub fn wait_until_filed() {
    let stream = io::stderr();
    if !is_announced(&stream) && is_connected(&stream) {
        // journald files the lines of one read before it reads again.
        let _unconfirmed = wait_until_read(&stream).and_then(|()| wait_until_read(&stream));
    }
}

/// Sends an empty line, which journald ignores, together with one end of a socket pair. The kernel
/// closes that end when the line is read.
fn wait_until_read(stream: impl AsFd) -> io::Result<()> {
    let (mut kept, sent) = UnixStream::pair()?;
    kept.set_read_timeout(Some(READ_TIMEOUT))?;
    {
        let descriptors = [sent.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        sendmsg(stream, &[IoSlice::new(b"\n")], &mut control, flags)?;
    }
    drop(sent);
    kept.read(&mut [0]).map(drop)
}
