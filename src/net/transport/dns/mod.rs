//! A stub resolver for SRV records (RFC 2782) and for all PTR records of an address, which
//! `getaddrinfo` and `getnameinfo` do not return. It queries the servers in `/etc/resolv.conf` over
//! UDP, and over TCP after truncation (RFC 1035, RFC 7766). `search` and `options` lines apply as
//! in Go's resolver, except that `rotate` is ignored. EDNS0 is not used, and nothing is cached.

#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod message;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::path::Path;
use std::time::Duration;

use simple_dns::TYPE;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use super::random;
pub use message::Service;
use message::{DnsError, Response};

/// glibc's upper limits for the options `timeout` and `ndots`.
const MAX_SECONDS: u64 = 30;
const MAX_DOTS: usize = 15;
/// The size of the buffer for a UDP response.
const DATAGRAM: usize = 4096;

/// A failed lookup of SRV records, in Go's words.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
#[error("lookup {name}{}: {error}", server.map(|server| format!(" on {server}")).unwrap_or_default())]
pub struct LookupError {
    name: String,
    server: Option<SocketAddr>,
    error: DnsError,
}

impl LookupError {
    /// Whether the name does not exist, so that another try would give the same result.
    pub fn is_final(&self) -> bool {
        is_final(&self.error)
    }
}

/// A DNS stub resolver, configured like `/etc/resolv.conf`.
#[derive(Clone, Debug)]
pub struct Resolver {
    servers: Vec<SocketAddr>,
    search: Vec<String>,
    /// `ndots`: a name with at least this many dots is first tried without a search domain.
    dots: usize,
    /// The timeout of one query to one server.
    timeout: Duration,
    /// How many times a query is tried on the whole list of DNS servers.
    attempts: usize,
    is_tcp_only: bool,
}

impl Default for Resolver {
    fn default() -> Self {
        let local: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        Self {
            servers: local.map(|address| SocketAddr::new(address, 53)).into(),
            search: own_domain(),
            dots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            is_tcp_only: false,
        }
    }
}

impl Resolver {
    /// Reads a file in the format of resolv.conf(5). Without `nameserver` lines, localhost is
    /// queried.
    pub fn read(path: &Path) -> Self {
        let bytes = std::fs::read(path).unwrap_or_default();
        let mut resolver = Self::default();
        let mut servers = Vec::new();
        let mut search = Vec::new();
        for line in String::from_utf8_lossy(&bytes).lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => servers.extend(words.next().and_then(server)),
                // Of several `domain` and `search` lines the last one wins.
                Some("domain") => search = words.take(1).map(str::to_owned).collect(),
                Some("search") => search = words.map(str::to_owned).collect(),
                Some("options") => words.for_each(|option| resolver.set(option)),
                _ => {}
            }
        }
        if !servers.is_empty() {
            resolver.servers = servers;
        }
        if !search.is_empty() {
            resolver.search = search;
        }
        resolver
    }

    /// Applies one option of an `options` line.
    fn set(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        match (name, value.parse::<u16>()) {
            ("ndots", Ok(dots)) => self.dots = MAX_DOTS.min(dots.into()),
            ("timeout", Ok(seconds)) => {
                self.timeout = Duration::from_secs(u64::from(seconds).clamp(1, MAX_SECONDS));
            }
            ("attempts", Ok(attempts)) => self.attempts = attempts.max(1).into(),
            // The TCP-only option, as glibc, FreeBSD and OpenBSD spell it.
            ("use-vc" | "usevc" | "tcp", _) => self.is_tcp_only = true,
            _ => {}
        }
    }

    /// The fully qualified names to try for `name`, in order. A trailing dot disables the search
    /// list.
    fn candidates(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let suffixes = self.search.iter().map(|domain| domain.trim_matches('.'));
        let suffixes = suffixes.filter(|domain| !domain.is_empty());
        let mut names: Vec<String> = suffixes.map(|domain| format!("{name}.{domain}")).collect();
        let is_whole = name.matches('.').count() >= self.dots;
        names.insert(if is_whole { 0 } else { names.len() }, name.to_owned());
        names
    }

    /// Looks up the TLS (`-ssl`) and the plaintext SRV records of an etcd service, in that order.
    ///
    /// # Errors
    /// If both lookups fail: their errors, in the same order.
    pub async fn of_domain(
        &self,
        service: &str,
        domain: &str,
        suffix: &str,
    ) -> Result<[Vec<Service>; 2], [String; 2]> {
        let found = self.look_up_domain(service, domain, suffix).await;
        found.map_err(|errors| errors.map(|error| error.to_string()))
    }

    /// Like [`Self::of_domain`], with errors that tell whether to try again.
    #[doc(hidden)]
    #[expect(
        clippy::result_large_err,
        reason = "a lookup takes far longer than a copy of its errors"
    )]
    pub async fn look_up_domain(
        &self,
        service: &str,
        domain: &str,
        suffix: &str,
    ) -> Result<[Vec<Service>; 2], [LookupError; 2]> {
        let [secure, plain] = names(service, domain, suffix);
        match tokio::join!(self.look_up(&secure), self.look_up(&plain)) {
            (Err(secure), Err(plain)) => Err([secure, plain]),
            (secure, plain) => Ok([secure.unwrap_or_default(), plain.unwrap_or_default()]),
        }
    }

    /// Looks up the SRV records of `name`, sorted by priority.
    ///
    /// # Errors
    /// Go's error text, which names the server that responded.
    pub async fn services(&self, name: &str) -> Result<Vec<Service>, String> {
        self.look_up(name).await.map_err(|error| error.to_string())
    }

    async fn look_up(&self, name: &str) -> Result<Vec<Service>, LookupError> {
        let mut failure = (DnsError::NoSuchHost, None);
        for candidate in self.candidates(name) {
            match self.records(TYPE::SRV, &candidate).await {
                Ok(services) => return Ok(services),
                // NXDOMAIN for one candidate must not hide a transient failure of another.
                Err(next) if is_final(&failure.0) => failure = next,
                Err(_) => {}
            }
        }
        let (error, server) = failure;
        Err(LookupError { name: name.to_owned(), server, error })
    }

    /// Looks up the PTR records of an address.
    pub(super) async fn names_of(&self, address: IpAddr) -> Result<Vec<String>, String> {
        match self.records(TYPE::PTR, &reverse_name(address)).await {
            Ok(records) => Ok(records.into_iter().map(|record| record.host).collect()),
            Err((error, _)) => Err(format!("lookup {address}: {error}")),
        }
    }

    /// Queries the servers in turn for the records of a fully qualified name.
    async fn records(
        &self,
        kind: TYPE,
        name: &str,
    ) -> Result<Vec<Service>, (DnsError, Option<SocketAddr>)> {
        let mut last = (DnsError::Timeout, None);
        for server in self.servers.iter().cycle().take(self.servers.len() * self.attempts) {
            match self.query(kind, name, *server).await {
                Ok(mut services) => {
                    services.sort_by_key(|service| service.priority);
                    return Ok(services);
                }
                Err(error) => last = (error, Some(*server)),
            }
            if is_final(&last.0) {
                break;
            }
        }
        Err(last)
    }

    async fn query(
        &self,
        kind: TYPE,
        name: &str,
        server: SocketAddr,
    ) -> Result<Vec<Service>, DnsError> {
        let id = u16::from_ne_bytes(random().map_err(|error| DnsError::Io(error.to_string()))?);
        let question = message::question_for(kind, id, name)?;
        if !self.is_tcp_only
            && let Response::Services(services) =
                self.with_timeout(by_udp(&question, server)).await?
        {
            return Ok(services);
        }
        match self.with_timeout(by_tcp(&question, server)).await? {
            Response::Services(services) => Ok(services),
            Response::Truncated => Err(DnsError::Malformed),
        }
    }

    async fn with_timeout(
        &self,
        exchange: impl Future<Output = Result<Response, DnsError>>,
    ) -> Result<Response, DnsError> {
        tokio::time::timeout(self.timeout, exchange).await.unwrap_or(Err(DnsError::Timeout))
    }
}

/// Where the PTR records of an address are (RFC 1035, section 3.5; RFC 3596, section 2.5).
fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(v4) => {
            format!("{}.in-addr.arpa", Ipv4Addr::from_bits(v4.to_bits().swap_bytes()))
        }
        IpAddr::V6(v6) => {
            let digits = format!("{:032x}", v6.to_bits());
            digits.chars().rev().flat_map(|digit| [digit, '.']).collect::<String>() + "ip6.arpa"
        }
    }
}

/// Whether querying another server could not change this error.
fn is_final(error: &DnsError) -> bool {
    matches!(error, DnsError::NoSuchHost | DnsError::Name)
}

/// Parses a `nameserver` address; a link-local one names its interface, as in `fe80::1%eth0`.
fn server(text: &str) -> Option<SocketAddr> {
    let Some((address, interface)) = text.split_once('%') else {
        return text.parse::<IpAddr>().ok().map(|address| SocketAddr::new(address, 53));
    };
    let number = || {
        let path = format!("/sys/class/net/{interface}/ifindex");
        std::fs::read_to_string(path).ok()?.trim().parse().ok()
    };
    let is_name = !interface.contains('/');
    let scope = interface.parse().ok().or_else(|| is_name.then(number).flatten())?;
    Some(SocketAddrV6::new(address.parse().ok()?, 53, 0, scope).into())
}

/// The domain part of the host name, which is the default search list.
fn own_domain() -> Vec<String> {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    name.split_once('.').map(|(_, domain)| domain.to_owned()).into_iter().collect()
}

fn refused(error: &io::Error) -> DnsError {
    DnsError::Io(error.to_string())
}

async fn by_udp(question: &[u8], server: SocketAddr) -> Result<Response, DnsError> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await.map_err(|error| refused(&error))?;
    // Connect the UDP socket, so that datagrams from other addresses are dropped.
    socket.connect(server).await.map_err(|error| refused(&error))?;
    socket.send(question).await.map_err(|error| refused(&error))?;
    let mut bytes = vec![0; DATAGRAM];
    loop {
        let length = socket.recv(&mut bytes).await.map_err(|error| refused(&error))?;
        match message::response(question, bytes.get(..length).unwrap_or_default()) {
            // Ignore a late response to an earlier query, or a forged one.
            Err(DnsError::Unrelated) => {}
            response => return response,
        }
    }
}

async fn by_tcp(question: &[u8], server: SocketAddr) -> Result<Response, DnsError> {
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        let length = u16::try_from(question.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes()[..], question].concat()).await?;
        let length = stream.read_u16().await?;
        let mut bytes = vec![0; usize::from(length)];
        stream.read_exact(&mut bytes).await?;
        io::Result::Ok(bytes)
    };
    let bytes = exchange.await.map_err(|error| refused(&error))?;
    message::response(question, &bytes)
}

/// The SRV names of an etcd service in a domain: with TLS, then without.
fn names(service: &str, domain: &str, suffix: &str) -> [String; 2] {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    ["-ssl", ""].map(|tls| format!("_{service}{tls}{suffix}._tcp.{domain}"))
}

#[cfg(test)]
mod tests;
