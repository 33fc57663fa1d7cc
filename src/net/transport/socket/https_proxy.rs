//! `HTTPS_PROXY` and `NO_PROXY`. As in Go's gRPC, they apply with and without TLS. A member never
//! uses them: a proxy for the internet would cut it off from its peers.

use std::io;
use std::net::UdpSocket;
use std::sync::OnceLock;
use std::time::Duration;

use http::HeaderValue;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{lookup, tcp};
use etcd_base::types::go_formats::io_error;

const MAX_HEAD_BYTES: usize = 16 << 10;
/// Only the proxy may be able to look the name up, so the search for it on this machine is brief.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(300);

/// The values of the two variables.
static VARIABLES: OnceLock<(String, String)> = OnceLock::new();

/// Sends this process's connections through the proxy that its environment names, if it names one.
pub fn use_https_proxy<'a>(variable: impl Fn(&str) -> Option<&'a str>) {
    let first =
        |names: [&str; 2]| names.into_iter().filter_map(&variable).find(|it| !it.is_empty());
    if let Some(proxy) = first(["HTTPS_PROXY", "https_proxy"]) {
        let exceptions = first(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        VARIABLES.get_or_init(|| (proxy.to_owned(), exceptions.to_owned()));
    }
}

pub(super) fn named(host: &str, port: u16) -> Option<Intercept> {
    let (proxy, exceptions) = VARIABLES.get()?;
    choose(proxy, exceptions, host, port)
}

fn choose(proxy: &str, exceptions: &str, host: &str, port: u16) -> Option<Intercept> {
    // Go also takes `HOST:PORT` and `*.DOMAIN`, and lets `*` stand for addresses.
    let suffix = format!(":{port}");
    let exceptions = exceptions.split(',').map(str::trim);
    let exceptions =
        exceptions.map(|it| it.strip_suffix(&suffix).unwrap_or(it).trim_matches(['[', ']']));
    let exceptions: Vec<_> = exceptions.map(|it| it.strip_prefix("*.").unwrap_or(it)).collect();
    let matcher = Matcher::builder().https(proxy).no(exceptions.join(",")).build_lossy();
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    matcher
        .intercept(&format!("https://{host}").parse().ok()?)
        .filter(|_| !exceptions.contains(&"*"))
}

pub(super) async fn is_this_machine(host: &str) -> bool {
    let found = timeout(LOOKUP_TIMEOUT, lookup::addresses(host)).await;
    let mut addresses = found.into_iter().flatten().flatten();
    host == "localhost" || addresses.any(|address| UdpSocket::bind((address, 0)).is_ok())
}

/// Connects to `address` with the method CONNECT.
pub(super) async fn tunnel(proxy: &Intercept, address: &str) -> io::Result<TcpStream> {
    let uri = proxy.uri();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let exchange = async {
        if uri.scheme_str() != Some("http") {
            return Err(io::Error::other("only a proxy with an http:// URL is supported"));
        }
        let addresses = lookup::addresses(host).await?;
        let mut stream = tcp::race(&addresses, uri.port_u16().unwrap_or(80), None).await?;
        request_tunnel(&mut stream, address, proxy.basic_auth()).await?;
        Ok(stream)
    };
    exchange.await.map_err(|error| {
        io::Error::other(format!(
            "through HTTPS_PROXY {uri}: {}; to connect directly, add the host to NO_PROXY",
            io_error(&error)
        ))
    })
}

/// Has the proxy at the other end of `stream` connect it to `address` (RFC 9110, section 9.3.6).
pub async fn request_tunnel(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    address: &str,
    login: Option<&HeaderValue>,
) -> io::Result<()> {
    let login = login.and_then(|value| value.to_str().ok());
    let login = login.map(|it| format!("Proxy-Authorization: {it}\r\n")).unwrap_or_default();
    let request = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{login}\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    // Byte by byte, because the server's first bytes may follow at once.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEAD_BYTES {
        head.push(stream.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head.lines().next().unwrap_or_default();
    match status.split(' ').nth(1) {
        Some(code) if code.starts_with('2') => Ok(()),
        _ => Err(io::Error::other(format!("the proxy responds with {status:?} for {address}"))),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn no_proxy_has_the_forms_of_go() {
        let is_direct = |exceptions, host| choose("proxy:3128", exceptions, host, 2379).is_none();
        for exceptions in ["*", "a, db.example", ".example", "*.example", "db.example:2379"] {
            assert!(is_direct(exceptions, "db.example"), "{exceptions}");
        }
        for exceptions in ["", "b.example", "db.example:2380"] {
            assert!(!is_direct(exceptions, "db.example"), "{exceptions}");
        }
        for (exceptions, host) in
            [("10.0.0.0/8", "10.1.2.3"), ("*", "10.1.2.3"), ("[fd::1]:2379", "fd::1")]
        {
            assert!(is_direct(exceptions, host), "{exceptions}");
        }
    }

    #[tokio::test]
    async fn the_tunnel_logs_in_and_keeps_the_servers_first_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://a:secret@{}", listener.local_addr().unwrap());
        let proxy = choose(&url, "", "db.example", 2379).unwrap();
        let respond = async |response: &str| {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 256];
            let length = stream.read(&mut request).await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8_lossy(&request[..length]).into_owned()
        };
        let connect = || tunnel(&proxy, "db.example:2379");
        let (request, stream) = tokio::join!(respond("HTTP/1.1 200 OK\r\n\r\nx"), connect());
        assert!(
            request.starts_with("CONNECT db.example:2379 ") && request.contains("YTpzZWNyZXQ=")
        );
        assert_eq!(stream.unwrap().read_u8().await.unwrap(), b'x');

        let (_, refused) = tokio::join!(respond("HTTP/1.1 403 Forbidden\r\n\r\n"), connect());
        let error = refused.unwrap_err().to_string();
        assert!(error.contains("403") && error.contains("NO_PROXY") && !error.contains("secret"));
    }
}
