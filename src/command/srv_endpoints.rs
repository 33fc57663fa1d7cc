//! `--discovery-srv`: endpoints from the SRV records of a domain.

use std::path::Path;

use etcd_net::client::{Resolver, Service};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Discovered {
    pub endpoints: Vec<String>,
    /// The name to verify in server certificates; `None` for the host of each endpoint.
    pub server_name: Option<String>,
}

/// Looks up the client endpoints of `domain`; `None` if it is empty. Fails if there are no SRV
/// records, or only plaintext ones and those are not allowed.
pub async fn discover(
    domain: &str,
    service_name: &str,
    allow_plaintext: bool,
) -> Result<Option<Discovered>, String> {
    if domain.is_empty() {
        return Ok(None);
    }
    let resolver = Resolver::read(Path::new("/etc/resolv.conf"));

    let found = resolver.of_domain("etcd-client", domain, service_name).await;
    let found =
        found.map_err(|[secure, plain]| format!("dns lookup errors: {secure} and {plain}"))?;
    choose(domain, &found, allow_plaintext).map(Some)
}

fn choose(domain: &str, found: &[Vec<Service>; 2], plaintext: bool) -> Result<Discovered, String> {
    let [secure, plain] = found;
    let urls = |scheme: &str, services: &[Service]| {
        let url = |one: &Service| format!("{scheme}://{}:{}", one.host, one.port);
        services.iter().map(url).collect::<Vec<_>>()
    };
    let mut endpoints = urls("https", secure);
    let plain = urls("http", plain);
    if plaintext {
        endpoints.extend(plain);
        return Ok(Discovered { endpoints, server_name: None });
    }
    for endpoint in plain {
        eprintln!("ignoring discovered insecure endpoint \"{endpoint}\"");
    }
    if endpoints.is_empty() {
        // Without SRV records for TLS, etcd falls back to `--endpoints`: often local plaintext.
        return Err(format!("{domain} has no SRV records of endpoints with TLS"));
    }
    Ok(Discovered { endpoints, server_name: Some(domain.to_owned()) })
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
        assert_eq!(none, "d.org has no SRV records of endpoints with TLS");
    }
}
