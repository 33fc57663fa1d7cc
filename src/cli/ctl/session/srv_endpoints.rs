//! `--discovery-srv`: endpoints from the SRV records of a domain.

use std::path::Path;

use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::Values;
use crate::client::{Resolver, Service};

/// What was found.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::cli) struct Found {
    pub(in crate::cli) endpoints: Vec<String>,
    /// The name servers must have a certificate for; none if it is the one in their address.
    pub(in crate::cli) server_name: Option<String>,
}

/// Asks for the endpoints, if a domain is given.
///
/// # Errors
/// If neither service has records, or only such as `--insecure-discovery=false` forbids.
pub(in crate::cli) async fn discover(values: &Values) -> Result<Option<Found>, Failure> {
    let domain = values.text("discovery-srv");
    if domain.is_empty() {
        return Ok(None);
    }
    let resolver = Resolver::read(Path::new("/etc/resolv.conf"));
    let suffix = values.text("discovery-srv-name");
    let found = resolver.of_domain("etcd-client", domain, suffix).await;
    let found = found.map_err(|[secure, plain]| {
        Failure::new(Exit::Error, format!("dns lookup errors: {secure} and {plain}"))
    })?;
    choose(domain, &found, values.on("insecure-discovery")).map(Some)
}

fn choose(domain: &str, found: &[Vec<Service>; 2], plaintext: bool) -> Result<Found, Failure> {
    let [secure, plain] = found;
    let urls = |scheme: &str, services: &[Service]| {
        let url = |one: &Service| format!("{scheme}://{}:{}", one.host, one.port);
        services.iter().map(url).collect::<Vec<_>>()
    };
    let (mut endpoints, plain) = (urls("https", secure), urls("http", plain));
    if plaintext {
        endpoints.extend(plain);
        return Ok(Found { endpoints, server_name: None });
    }
    for endpoint in plain {
        eprintln!("ignoring discovered insecure endpoint \"{endpoint}\"");
    }
    if endpoints.is_empty() {
        // The original goes on with --endpoints, which as a rule is plaintext on this machine.
        let text = format!("{domain} has no SRV records of endpoints with TLS");
        return Err(Failure::new(Exit::Error, text));
    }
    Ok(Found { endpoints, server_name: Some(domain.to_owned()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(host: &str, port: u16) -> Service {
        Service { priority: 1, weight: 0, host: host.to_owned(), port }
    }

    #[test]
    fn plaintext_is_left_out_where_it_is_forbidden() {
        let found = [vec![service("a.org", 1)], vec![service("b.org", 2)]];
        let all = choose("d.org", &found, true).unwrap();
        assert_eq!(all.endpoints, ["https://a.org:1", "http://b.org:2"]);
        assert_eq!(all.server_name, None);
        let secure = choose("d.org", &found, false).unwrap();
        assert_eq!(secure.endpoints, ["https://a.org:1"]);
        assert_eq!(secure.server_name.as_deref(), Some("d.org"));
        let none = choose("d.org", &[Vec::new(), vec![service("b.org", 2)]], false).unwrap_err();
        assert_eq!(none.exit, Exit::Error);
    }
}
