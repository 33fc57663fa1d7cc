//! Parses client endpoints and decides which of them use TLS.

use http::Uri;

use etcd_base::types::url::{Scheme, Url, socket_address};

use super::ClientError;

/// An address to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The endpoint as the user wrote it, for output.
    pub text: String,
    /// The address to dial; its scheme says whether to use TLS.
    pub url: Url,
}

impl Endpoint {
    /// The scheme and `:authority` for requests, by which proxies route. As in etcd's client it is
    /// the host and port, or the file name of a Unix socket.
    pub(super) fn origin(&self) -> Uri {
        let scheme = if self.url.scheme.is_tls() { "https" } else { "http" };
        let authority = self.url.authority.as_str();
        let name = match authority.rsplit('/').next() {
            Some(file) if self.url.scheme.is_unix() => file,
            _ => authority,
        };
        let origin =
            |name| Uri::builder().scheme(scheme).authority(name).path_and_query("/").build();
        // A socket's file name need not be a valid host name.
        origin(name).or_else(|_| origin("localhost")).unwrap_or_default()
    }
}

/// Reads endpoints as etcd's clients do: `https` and `unixs` are always encrypted, `http` never,
/// and an address without a scheme is when `prefer_tls` is set.
///
/// # Errors
/// If the list is empty or an endpoint is not `host:port` or a URL.
pub fn parse_endpoints(texts: &[String], prefer_tls: bool) -> Result<Vec<Endpoint>, ClientError> {
    let parsed: Vec<Endpoint> =
        texts.iter().map(|text| parse(text.trim(), prefer_tls)).collect::<Result<_, _>>()?;
    if parsed.is_empty() { Err(ClientError::NoEndpoints) } else { Ok(parsed) }
}

fn parse(text: &str, prefer_tls: bool) -> Result<Endpoint, ClientError> {
    let to_error = |source| ClientError::Endpoint { text: text.to_owned(), source };
    let is_http = |scheme: &str| ["http", "https"].contains(&scheme.to_ascii_lowercase().as_str());
    let mut url = if let Some((scheme, rest)) =
        text.split_once("://").filter(|(scheme, _)| is_http(scheme))
    {
        // etcd's client takes host and port of a URL and ignores user, path, query and fragment.
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let address = authority.rsplit('@').next().unwrap_or_default();
        Url::parse(&format!("{scheme}://{}", dialled(address))).map_err(to_error)?
    } else if text.contains("://") {
        // Ignore a trailing slash, which users often copy along with an endpoint URL.
        let whole = text.trim_end_matches('/');
        Url::parse(if whole.ends_with(':') { text } else { whole }).map_err(to_error)?
    } else if let Some((scheme @ ("unix" | "unixs"), path)) = text.split_once(':') {
        Url::parse(&format!("{scheme}://{path}")).map_err(to_error)?
    } else {
        let scheme = if prefer_tls { "https" } else { "http" };
        Url::parse(&format!("{scheme}://{}", dialled(text))).map_err(to_error)?
    };
    if url.scheme == Scheme::Unix && prefer_tls {
        url.scheme = Scheme::Unixs;
    }
    Ok(Endpoint { text: text.to_owned(), url })
}

/// Normalises `host:port` as Go's `net.Dial` does: an empty host is localhost, any host may be in
/// brackets, and the port may be a service name.
fn dialled(address: &str) -> String {
    let address = socket_address(address);
    let Some((host, port)) = address.rsplit_once(':') else { return address };
    let host = if host.is_empty() { "localhost" } else { host };
    let is_name = port.starts_with(|first: char| first.is_ascii_alphabetic());
    let services = is_name.then(|| std::fs::read_to_string("/etc/services").ok()).flatten();
    let number = services.as_deref().and_then(|services| service_port(services, port));
    format!("{host}:{}", number.unwrap_or(port))
}

/// The TCP port of a service in a text of the format of services(5).
fn service_port<'a>(services: &'a str, name: &str) -> Option<&'a str> {
    services.lines().find_map(|line| {
        let mut fields = line.split('#').next()?.split_whitespace();
        let first = fields.next()?;
        let port = fields.next()?.strip_suffix("/tcp")?;
        (first == name || fields.any(|alias| alias == name)).then_some(port)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schemes(texts: &[&str], prefer_tls: bool) -> Vec<Scheme> {
        let texts: Vec<String> = texts.iter().map(ToString::to_string).collect();
        let parsed = parse_endpoints(&texts, prefer_tls).unwrap();
        parsed.iter().map(|endpoint| endpoint.url.scheme).collect()
    }

    #[test]
    fn the_scheme_decides_and_its_absence_leaves_the_choice() {
        let texts = ["a:1", "http://a:1/", "https://a:1", " localhost:2379"];
        use Scheme::{Http, Https};
        assert_eq!(schemes(&texts, false), [Http, Http, Https, Http]);
        assert_eq!(schemes(&texts, true), [Https, Http, Https, Https]);
        assert_eq!(schemes(&["unix:///tmp/s"], true), [Scheme::Unixs]);
    }

    #[test]
    fn sockets_are_named_with_and_without_slashes() {
        for (text, scheme, path) in [
            ("unix:/tmp/s", Scheme::Unix, "/tmp/s"),
            ("unix:s", Scheme::Unix, "s"),
            ("unixs:/tmp/s", Scheme::Unixs, "/tmp/s"),
            ("unix:///tmp/s", Scheme::Unix, "/tmp/s"),
        ] {
            let Endpoint { url, .. } = parse(text, false).unwrap();
            assert_eq!((url.scheme, url.authority.as_str()), (scheme, path), "{text}");
        }
        assert_eq!(parse("unix:2379", true).unwrap().url.scheme, Scheme::Unixs);
    }

    #[test]
    fn servers_are_called_what_their_endpoint_says() {
        for (text, origin) in [
            ("a.b:1", "http://a.b:1/"),
            ("https://[::1]:2379", "https://[::1]:2379/"),
            ("unixs:/run/etcd.sock", "https://etcd.sock/"),
            ("unix:///run/my%20etcd", "http://localhost/"),
        ] {
            assert_eq!(parse(text, false).unwrap().origin().to_string(), origin);
        }
    }

    #[test]
    fn a_port_may_be_the_name_of_a_service() {
        let services = "# etcd 1/tcp\netcd-client 7/udp\netcd-client\t2379/tcp etcd # a comment\n";
        let ports = ["etcd-client", "etcd", "comment"].map(|name| service_port(services, name));
        assert_eq!(ports, [Some("2379"), Some("2379"), None]);
    }

    #[test]
    fn what_is_no_endpoint_is_quoted() {
        let error = parse_endpoints(&["localhost".to_owned()], false).unwrap_err();
        assert!(error.to_string().contains("\"localhost\""), "{error}");
        assert!(matches!(parse_endpoints(&[], false), Err(ClientError::NoEndpoints)));
    }
}
