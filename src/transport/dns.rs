//! Looks up SRV records (RFC 2782) and all names of an address, which libc does not: one question to the servers
//! `/etc/resolv.conf` names, by UDP and, if the answer is too long for that, by TCP (RFC 1035,
//! RFC 7766). Its `search` and `options` lines count as in Go's resolver. Nothing is cached.

#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod message;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use super::random;
pub use message::Service;
use message::{Answer, Fault, PTR, SRV};

/// The longest timeout and the most dots that options may ask for, as in glibc.
const MAX_SECONDS: u64 = 30;
const MAX_DOTS: usize = 15;
/// Longest answer taken by UDP.
const DATAGRAM: usize = 4096;

/// The servers of a machine.
#[derive(Clone, Debug)]
pub struct Resolver {
    servers: Vec<SocketAddr>,
    /// Domains that a name may be in.
    search: Vec<String>,
    /// A name with so many dots is first looked up as it is.
    dots: usize,
    /// For one exchange with one server.
    timeout: Duration,
    /// How often all servers are asked for a name.
    attempts: usize,
    is_tcp_only: bool,
}

impl Default for Resolver {
    /// What holds unless the file says otherwise.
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
    /// The servers that a file such as `/etc/resolv.conf` names; this machine's if it names none.
    pub fn read(path: &Path) -> Self {
        let bytes = std::fs::read(path).unwrap_or_default();
        let (mut resolver, mut servers, mut search) = (Self::default(), Vec::new(), Vec::new());
        for line in String::from_utf8_lossy(&bytes).lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => servers.extend(words.next().and_then(server)),
                // The last of these lines holds.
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

    /// Takes one word of an `options` line.
    fn set(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        match (name, value.parse::<u16>()) {
            ("ndots", Ok(dots)) => self.dots = MAX_DOTS.min(dots.into()),
            ("timeout", Ok(seconds)) => {
                self.timeout = Duration::from_secs(u64::from(seconds).clamp(1, MAX_SECONDS));
            }
            ("attempts", Ok(attempts)) => self.attempts = attempts.max(1).into(),
            // The spellings of glibc, FreeBSD and OpenBSD.
            ("use-vc" | "usevc" | "tcp", _) => self.is_tcp_only = true,
            _ => {}
        }
    }

    /// Every name that a name may stand for, in the order to try them; one that ends with a dot is whole.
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

    /// What the SRV records of a domain list of a service: first with TLS, then without.
    ///
    /// # Errors
    /// Why there is neither, in the same order.
    pub async fn of_domain(
        &self,
        service: &str,
        domain: &str,
        suffix: &str,
    ) -> Result<[Vec<Service>; 2], [String; 2]> {
        let [secure, plain] = names(service, domain, suffix);
        match tokio::join!(self.services(&secure), self.services(&plain)) {
            (Err(secure), Err(plain)) => Err([secure, plain]),
            (secure, plain) => Ok([secure.unwrap_or_default(), plain.unwrap_or_default()]),
        }
    }

    /// The services that the SRV records of `name` list, those to prefer first.
    ///
    /// # Errors
    /// Why there is none, in Go's words, with the server that said so.
    pub async fn services(&self, name: &str) -> Result<Vec<Service>, String> {
        let mut failure = (Fault::NoSuchHost, None);
        for candidate in self.candidates(name) {
            match self.records(SRV, &candidate).await {
                Ok(services) => return Ok(services),
                // That another name is absent must not hide a failure which asking again may cure.
                Err(next) if is_final(&failure.0) => failure = next,
                Err(_) => {}
            }
        }
        Err(match failure {
            (fault, Some(server)) => format!("lookup {name} on {server}: {fault}"),
            (fault, None) => format!("lookup {name}: {fault}"),
        })
    }

    /// The names that the PTR records of an address list.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) async fn names_of(&self, address: IpAddr) -> Result<Vec<String>, String> {
        match self.records(PTR, &reverse_name(address)).await {
            Ok(records) => Ok(records.into_iter().map(|record| record.host).collect()),
            Err((fault, _)) => Err(format!("lookup {address}: {fault}")),
        }
    }

    /// The records of one type that a whole name has.
    async fn records(
        &self,
        kind: u16,
        name: &str,
    ) -> Result<Vec<Service>, (Fault, Option<SocketAddr>)> {
        let mut last = (Fault::Silent, None);
        for server in self.servers.iter().cycle().take(self.servers.len() * self.attempts) {
            match self.ask(kind, name, *server).await {
                Ok(mut services) => {
                    services.sort_by_key(|service| service.priority);
                    return Ok(services);
                }
                Err(fault) => last = (fault, Some(*server)),
            }
            if is_final(&last.0) {
                break;
            }
        }
        Err(last)
    }

    async fn ask(&self, kind: u16, name: &str, server: SocketAddr) -> Result<Vec<Service>, Fault> {
        let id = u16::from_ne_bytes(random().map_err(|error| Fault::Io(error.to_string()))?);
        let question = message::question_for(kind, id, name)?;
        if !self.is_tcp_only
            && let Answer::Services(services) = self.in_time(by_udp(&question, server)).await?
        {
            return Ok(services);
        }
        match self.in_time(by_tcp(&question, server)).await? {
            Answer::Services(services) => Ok(services),
            Answer::TooLong => Err(Fault::Malformed),
        }
    }

    async fn in_time(
        &self,
        exchange: impl Future<Output = Result<Answer, Fault>>,
    ) -> Result<Answer, Fault> {
        tokio::time::timeout(self.timeout, exchange).await.unwrap_or(Err(Fault::Silent))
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

/// Whether no other server would say anything else.
fn is_final(fault: &Fault) -> bool {
    matches!(fault, Fault::NoSuchHost | Fault::Name)
}

/// The address behind `nameserver`; that of a link (`fe80::1%eth0`) says by which interface it is reached.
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

/// The domain of this machine, in which names are looked for unless the file names others.
fn own_domain() -> Vec<String> {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    name.split_once('.').map(|(_, domain)| domain.to_owned()).into_iter().collect()
}

fn refused(error: &io::Error) -> Fault {
    Fault::Io(error.to_string())
}

async fn by_udp(question: &[u8], server: SocketAddr) -> Result<Answer, Fault> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await.map_err(|error| refused(&error))?;
    // Connected, so that datagrams from other addresses are dropped.
    socket.connect(server).await.map_err(|error| refused(&error))?;
    socket.send(question).await.map_err(|error| refused(&error))?;
    let mut bytes = vec![0; DATAGRAM];
    loop {
        let length = socket.recv(&mut bytes).await.map_err(|error| refused(&error))?;
        match message::answer(question, bytes.get(..length).unwrap_or_default()) {
            // A late answer to another question, or a forged one.
            Err(Fault::Stranger) => {}
            answer => return answer,
        }
    }
}

async fn by_tcp(question: &[u8], server: SocketAddr) -> Result<Answer, Fault> {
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
    message::answer(question, &bytes)
}

/// The names that a service has in a domain, that with TLS first.
fn names(service: &str, domain: &str, suffix: &str) -> [String; 2] {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    ["-ssl", ""].map(|tls| format!("_{service}{tls}{suffix}._tcp.{domain}"))
}

#[cfg(test)]
mod tests;
