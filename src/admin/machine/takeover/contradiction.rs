//! Which flags of `etcd init` and `etcd join` go with a takeover, which changes no name and no address.

use crate::machine::request::Request;
use crate::machine::settings::join;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_storage::datadir::is_same;

/// The refusal for a flag that would change the member.
pub(super) fn find(config: &Config, request: &Request) -> Option<String> {
    let member = &config.member;
    let has_urls = |own: &[Url], text: &str| {
        let given = Url::parse_list(text).unwrap_or_default();
        given.iter().map(|url| &url.authority).eq(own.iter().map(|url| &url.authority))
    };
    let is_kept = |(name, value): &(&str, String)| match *name {
        "name" => *value == member.name,
        "data-dir" => is_same(value.as_ref(), &member.data_dir),
        "advertise-client-urls" | "client-url" => has_urls(&member.advertise_client_urls, value),
        "initial-advertise-peer-urls" | "peer-url" => {
            has_urls(&member.initial_advertise_peer_urls, value)
        }
        _ => false,
    };
    let of_join = [
        ("data-dir", request.data_dir.as_ref().map(|dir| dir.display().to_string())),
        ("client-url", request.client_urls.as_deref().map(join)),
        ("peer-url", request.peer_urls.as_deref().map(join)),
        ("encryption-key", request.encryption_key.clone()),
    ];
    let of_join = of_join.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let settings = request.given().into_iter().map(|it| (it.name, it.value)).chain(of_join);
    let mut urls = member.initial_advertise_peer_urls.iter().chain(&member.advertise_client_urls);
    let moves =
        request.address.as_ref().is_some_and(|address| !urls.any(|url| url.host() == address));
    let own_flags = [
        ("address", moves),
        ("force", request.force),
        ("set", request.init.set.is_some()),
        ("owner", request.init.owner.is_some()),
    ];
    let own_flags = own_flags.into_iter().filter(|(_, is_given)| *is_given).map(|(name, _)| name);
    let flag = settings.filter(|it| !is_kept(it)).map(|(name, _)| name).chain(own_flags).next()?;
    Some(format!(
        "this machine already has a member, {} with the data in {}. The command would take that member \
         over with its name, addresses and settings, so nothing was changed; leave out --{flag}",
        member.name,
        member.data_dir.display()
    ))
}
