//! The host names of this machine, for the SANs of its certificates.

use std::fs;
use std::net::IpAddr;

use etcd_base::types::url::Url;

/// The default SANs of a server: the loopback names, the host name and the FQDN.
pub fn own_names() -> Vec<String> {
    let mut names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    names.extend(host_name());
    names.extend(full_name());
    names
}

/// The host of a URL, unless it is a wildcard address or a Unix socket.
pub fn named_host(url: &Url) -> Option<String> {
    let host = url.host();
    let everywhere = host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
    (!url.scheme.is_unix() && !host.is_empty() && !everywhere).then(|| host.to_owned())
}

pub fn host_name() -> Option<String> {
    // Use uname(2), because a sandboxed service may not see /proc/sys/kernel.
    let name = rustix::system::uname().nodename().to_str().ok()?.trim().to_owned();
    (!name.is_empty() && name != "(none)").then_some(name)
}

/// The FQDN, found without DNS: from the host name itself, `/etc/hosts`, or the domain in
/// `/etc/resolv.conf`.
pub fn full_name() -> Option<String> {
    let name = host_name()?;
    let hosts = fs::read_to_string("/etc/hosts").unwrap_or_default();
    let resolver = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    qualify(&name, &hosts, &resolver)
}

fn qualify(name: &str, hosts: &str, resolver: &str) -> Option<String> {
    if name.contains('.') {
        return Some(name.to_owned());
    }
    let words = |line: &str| -> Vec<String> {
        let line = line.split('#').next().unwrap_or_default();
        line.split_whitespace().map(str::to_owned).collect()
    };
    let prefix = format!("{name}.");
    let listed = hosts.lines().map(words).find_map(|words| {
        let names = words.get(1..)?;
        let here = names.iter().any(|known| known == name);
        names.iter().find(|full| here && full.starts_with(&prefix)).cloned()
    });
    listed.or_else(|| {
        let domain = resolver.lines().map(words).find_map(|words| match words.as_slice() {
            [key, domain, ..] if key == "domain" || key == "search" => Some(domain.clone()),
            _ => None,
        })?;
        let domain = domain.trim_matches('.');
        (!domain.is_empty()).then(|| format!("{name}.{domain}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fqdn_comes_from_host_name_then_hosts_then_resolv_conf() {
        let hosts = "127.0.0.1 localhost\n127.0.1.1 db1.corp.example db1 # x\n";
        let resolver = "nameserver 10.0.0.1\nsearch other.example more.example\n";
        assert_eq!(qualify("a.b", hosts, resolver).as_deref(), Some("a.b"));
        assert_eq!(qualify("db1", hosts, resolver).as_deref(), Some("db1.corp.example"));
        assert_eq!(qualify("db2", hosts, resolver).as_deref(), Some("db2.other.example"));
        assert_eq!(qualify("db2", "", "search .\n"), None);
        assert_eq!(qualify("db2", "10.0.0.1 db2 db2x.example", ""), None);
    }

    #[test]
    fn this_machine_has_its_local_names() {
        assert!(own_names().starts_with(&["localhost", "127.0.0.1", "::1"].map(str::to_owned)));
    }
}
