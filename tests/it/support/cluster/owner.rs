//! Finds the process behind a local TCP connection, by querying the kernel.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, netlink, recv, send, socket};

const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// The origin of a proxied connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    Member(usize),
    /// A process that is not, or not yet, registered as a member.
    Stranger,
    /// The connection is already closed.
    Gone,
}

/// The member whose process holds the far end of a connection that was accepted at `near`.
pub(super) fn of_connection(
    near: SocketAddr,
    far: SocketAddr,
    processes: &BTreeMap<usize, u32>,
) -> Caller {
    let Some(inode) = inode(near, far) else { return Caller::Gone };
    let wanted = format!("socket:[{inode}]");
    let holds = |pid: u32| {
        let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files
            .filter_map(|file| std::fs::read_link(file.path()).ok())
            .any(|link| link == Path::new(&wanted))
    };
    let holder = processes.iter().find(|(_, pid)| holds(**pid));
    holder.map_or(Caller::Stranger, |(member, _)| Caller::Member(*member))
}

/// The inode of the socket at the far end, which has none once it is closed. See sock_diag(7): one lookup, where
/// `/proc/net/tcp` walks every socket of the machine.
fn inode(near: SocketAddr, far: SocketAddr) -> Option<u32> {
    /// The offset of `idiag_inode` in an `nlmsghdr` followed by an `inet_diag_msg`.
    const INODE_OFFSET: usize = 16 + 68;
    let diag = socket(AddressFamily::NETLINK, SocketType::DGRAM, Some(netlink::SOCK_DIAG)).unwrap();
    send(&diag, &request(far, near)?, SendFlags::empty()).unwrap();
    let mut response = [0; 512];
    recv(&diag, &mut response, RecvFlags::empty()).unwrap();
    // Any other type is an error: there is no such socket.
    let is_found = response[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    let inode = u32::from_ne_bytes(response[INODE_OFFSET..][..4].try_into().unwrap());
    (is_found && inode != 0).then_some(inode)
}

/// An `nlmsghdr` and an `inet_diag_req_v2` for one TCP socket over IPv4.
fn request(source: SocketAddr, destination: SocketAddr) -> Option<Vec<u8>> {
    const LENGTH: u32 = 72;
    const NLM_F_REQUEST: u16 = 1;
    const AF_INET: u8 = 2;
    const IPPROTO_TCP: u8 = 6;
    const ALL_STATES: [u8; 4] = [0xff; 4];
    const NO_COOKIE: [u8; 8] = [0xff; 8];
    let (SocketAddr::V4(source), SocketAddr::V4(destination)) = (source, destination) else {
        return None;
    };
    let fields: [&[u8]; 14] = [
        &LENGTH.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        &[AF_INET, IPPROTO_TCP, 0, 0],
        &ALL_STATES,
        &source.port().to_be_bytes(),
        &destination.port().to_be_bytes(),
        &source.ip().octets(),
        &[0; 12],
        &destination.ip().octets(),
        &[0; 12],
        &[0; 4],
        &NO_COOKIE,
    ];
    Some(fields.concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::wait::eventually;

    #[test]
    fn a_connection_is_traced_to_the_process_that_made_it() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let near = listener.local_addr().unwrap();
        let made = std::net::TcpStream::connect(near).unwrap();
        let far = made.local_addr().unwrap();
        let processes = BTreeMap::from([(4, 1), (7, std::process::id())]);
        assert_eq!(of_connection(near, far, &processes), Caller::Member(7));
        assert_eq!(of_connection(near, far, &BTreeMap::from([(4, 1)])), Caller::Stranger);
        drop(made);
        // A child that another test is starting holds a copy of the socket until its `exec`.
        eventually("the connection to be gone", || {
            (of_connection(near, far, &processes) == Caller::Gone).then_some(())
        });
    }
}
