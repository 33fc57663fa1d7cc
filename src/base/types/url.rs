//! The URLs etcd accepts for listening and advertising: `http`, `https`, `unix`, `unixs`.

use std::borrow::Cow;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Scheme {
    Http,
    /// TCP with TLS.
    Https,
    Unix,
    /// A Unix socket with TLS.
    Unixs,
}

impl Scheme {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Unix => "unix",
            Self::Unixs => "unixs",
        }
    }

    pub const fn is_tls(self) -> bool {
        matches!(self, Self::Https | Self::Unixs)
    }

    pub const fn is_unix(self) -> bool {
        matches!(self, Self::Unix | Self::Unixs)
    }
}

/// A URL in canonical form: scheme and authority, no path. For Unix schemes the authority is the
/// path of the socket, which etcd writes as `unix://host:port` or `unix:///path`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Url {
    pub scheme: Scheme,
    /// `host:port`, or the socket's path.
    pub authority: String,
}

/// Why a URL is invalid. The texts are etcd's, which scripts match.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("no valid URLs given")]
    Empty,
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    #[error("URL address does not have the form \"host:port\": {0}")]
    Authority(String),
    #[error("URL must not contain a path: {0}")]
    Path(String),
}

impl Url {
    /// The same address with `https` or `unixs`.
    #[must_use]
    pub fn with_tls(&self) -> Self {
        let scheme = if self.scheme.is_unix() { Scheme::Unixs } else { Scheme::Https };
        Self { scheme, authority: self.authority.clone() }
    }

    /// The same address with `http` or `unix`.
    #[must_use]
    pub fn without_tls(&self) -> Self {
        let scheme = if self.scheme.is_unix() { Scheme::Unix } else { Scheme::Http };
        Self { scheme, authority: self.authority.clone() }
    }

    /// Whether one of the two has TLS, and they are otherwise the same.
    pub fn differs_only_in_tls(&self, other: &Self) -> bool {
        self != other && self.without_tls() == other.without_tls()
    }

    /// Parses one URL, ignoring surrounding whitespace.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let text = text.trim();
        let (scheme, rest) =
            text.split_once("://").ok_or_else(|| UrlError::Scheme(text.to_owned()))?;
        let scheme = match scheme.to_ascii_lowercase().as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            "unixs" => Scheme::Unixs,
            _ => return Err(UrlError::Scheme(text.to_owned())),
        };
        if scheme.is_unix() {
            if rest.is_empty() {
                return Err(UrlError::Authority(text.to_owned()));
            }
            return Ok(Self { scheme, authority: rest.to_owned() });
        }
        let (authority, path) = match rest.find(['/', '?', '#']) {
            Some(at) => rest.split_at(at),
            None => (rest, ""),
        };
        if !has_host_and_port(authority) || !has_valid_host(authority) {
            return Err(UrlError::Authority(text.to_owned()));
        }
        if !path.is_empty() {
            return Err(UrlError::Path(text.to_owned()));
        }
        Ok(Self { scheme, authority: authority.to_owned() })
    }

    /// The `https` URL of a host name or an IP address.
    pub fn https(host: &str, port: u16) -> Self {
        let authority =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Self { scheme: Scheme::Https, authority }
    }

    /// Parses a non-empty, comma-separated list of URLs and sorts it as etcd does.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, UrlError> {
        if text.trim().is_empty() {
            return Err(UrlError::Empty);
        }
        let mut urls = text.split(',').map(Self::parse).collect::<Result<Vec<_>, _>>()?;
        urls.sort_by_cached_key(ToString::to_string);
        Ok(urls)
    }

    /// Host part of a TCP URL, without the brackets of an IPv6 address.
    pub fn host(&self) -> &str {
        let host =
            self.authority.rsplit_once(':').map_or(self.authority.as_str(), |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']')
    }

    /// `host:port` of a TCP URL for resolving, binding and dialling. The URL keeps its own
    /// spelling, because member IDs are derived from it.
    pub fn address(&self) -> String {
        socket_address(&self.authority)
    }

    /// Whether the URL is local to this machine: a Unix socket or a loopback address.
    pub fn is_local(&self) -> bool {
        let host = self.host();
        self.scheme.is_unix()
            || host == "localhost"
            || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
    }

    pub fn port(&self) -> Option<u16> {
        self.authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok())
    }
}

/// Removes the brackets from the host of `host:port` unless it is an IPv6 address. Go allows them
/// around any host, and templates write `[$(POD_IP)]:2379` to suit both address families.
pub fn socket_address(address: &str) -> String {
    match address.strip_prefix('[').and_then(|rest| rest.rsplit_once("]:")) {
        Some((host, port)) if !host.contains(':') => format!("{host}:{port}"),
        _ => address.to_owned(),
    }
}

/// Hides the password of one URL, which may lack its scheme and have any characters in its login.
/// A user without a password is hidden too, since it may be a token.
pub fn mask_login(url: &str) -> String {
    let Some((before, host)) = url.rsplit_once('@') else { return url.to_owned() };
    let scheme = before.split_once("://").filter(|(scheme, _)| !scheme.contains(':'));
    let login = scheme.map_or(before, |(_, login)| login);
    let secret = login.split_once(':').map_or(login, |(_, password)| password);
    format!("{}***@{host}", before.strip_suffix(secret).unwrap_or_default())
}

/// Applies [`mask_login`] to every URL in a text that is logged or printed.
pub fn mask_logins(text: &str) -> Cow<'_, str> {
    if !text.contains('@') {
        return text.into();
    }
    let mut parts = text.split("://");
    let mut masked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_socket = masked.ends_with("unix") || masked.ends_with("unixs");
        let end = part.find(|next: char| next.is_whitespace() || next == '"');
        let (url, rest) = part.split_at(end.unwrap_or(part.len()));
        // An `@` after a well-formed host belongs to the path, or to the next item of a list.
        let first = url.split(['/', '?', '#', ',']).next().unwrap_or_default();
        let is_host = !first.contains('@') && (!first.contains(':') || has_host_and_port(first));
        masked += "://";
        masked += &if is_socket || is_host { url.to_owned() } else { mask_login(url) };
        masked += rest;
    }
    masked.into()
}

/// Go allows brackets only around the whole host, and no character that would need an escape.
fn has_valid_host(authority: &str) -> bool {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    !host.contains(|character: char| {
        character.is_ascii_control() || "[] \\^`{|}".contains(character)
    })
}

fn has_host_and_port(authority: &str) -> bool {
    let Some((host, port)) = authority.rsplit_once(':') else { return false };
    let bracketed = host.starts_with('[') && host.ends_with(']');
    port.parse::<u16>().is_ok() && (bracketed || !host.contains(':'))
}

impl fmt::Display for Url {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}://{}", self.scheme.as_str(), self.authority)
    }
}

impl std::str::FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_urls_print_in_canonical_form() {
        for text in
            ["http://localhost:2379", "https://[::1]:1", "unix:///tmp/x.sock", "unixs://a:1"]
        {
            assert_eq!(
                Url::parse(&format!(" {text} ")).map(|url| url.to_string()),
                Ok(text.into())
            );
        }
        assert_eq!(
            Url::parse("https://[::1]:7").map(|url| url.host().to_owned()),
            Ok("::1".into())
        );
    }

    #[test]
    fn invalid_urls_give_the_matching_error() {
        assert!(matches!(Url::parse("ftp://a:1"), Err(UrlError::Scheme(_))));
        assert!(matches!(Url::parse("localhost:2379"), Err(UrlError::Scheme(_))));
        assert!(matches!(Url::parse("http://localhost"), Err(UrlError::Authority(_))));
        assert!(matches!(Url::parse("http://::1:5"), Err(UrlError::Authority(_))));
        for host in ["[", "]", "[a", "a]", "[[::1]]", "a[b]", "a b", "${IP}"] {
            assert!(
                matches!(Url::parse(&format!("http://{host}:1")), Err(UrlError::Authority(_))),
                "{host}"
            );
        }
        assert!(matches!(Url::parse("http://a:1/x"), Err(UrlError::Path(_))));
        assert!(matches!(Url::parse_list(" "), Err(UrlError::Empty)));
    }
}
