//! Which flags of `etcd init` and `etcd join` go with a takeover, which changes no name and no address.

use super::old_member::parse;
use crate::commands::args::Args;
use crate::commands::flags::CONFIG_FILE;
use crate::commands::flags::{ADDRESS, FORCE};
use crate::commands::init;
use crate::commands::join;
use crate::error::CommandError;
use etcd_base::types::url::Url;
use etcd_config::{Config, Launch};
use etcd_storage::datadir::is_same;

/// Whether the command is to write other files than the package's, or to leave this cluster.
pub(super) fn name_another_member(is_join: bool, args: &Args) -> bool {
    match is_join {
        true => {
            args.on(&join::FORCE)
                || args.get(&CONFIG_FILE).or(args.get(&join::CONFIG_OUT)).is_some()
        }
        false => args.get(&init::CONFIG_FILE).or(args.get(&init::CONFIG_OUT)).is_some(),
    }
}

/// The server's settings on the command line.
fn settings(is_join: bool, args: &Args) -> Vec<(&'static str, String)> {
    if is_join {
        let flags = [
            ("data-dir", &join::DATA_DIR),
            ("advertise-client-urls", &join::CLIENT_URL),
            ("initial-advertise-peer-urls", &join::PEER_URL),
            ("encryption-key", &join::ENCRYPTION_KEY),
        ];
        return flags
            .iter()
            .filter_map(|(name, flag)| Some((*name, args.get(flag)?.to_owned())))
            .collect();
    }
    let launch = Launch::new(&Vec::from_iter(args.rest.iter().map(Into::into)), []);
    launch.given().into_iter().map(|it| (it.name, it.value)).collect()
}

/// False if the command names another data directory, and so a separate member.
pub(super) fn fit(config: &Config, is_join: bool, args: &Args) -> bool {
    let dirs = settings(is_join, args).into_iter().filter(|(name, _)| *name == "data-dir");
    dirs.into_iter().all(|(_, dir)| is_same(dir.as_ref(), &config.member.data_dir))
}

/// Refuses a flag that would change the member.
pub(super) fn check(config: &Config, is_join: bool, args: &Args) -> Result<(), CommandError> {
    let member = &config.member;
    let has_urls = |own: &[Url], text: &str| {
        let given = parse(&Vec::from_iter(text.split(',').map(str::to_owned)));
        given.iter().map(|url| &url.authority).eq(own.iter().map(|url| &url.authority))
    };
    let is_kept = |(name, value): &(&str, String)| match *name {
        "name" => *value == member.name,
        "data-dir" => is_same(value.as_ref(), &member.data_dir),
        "advertise-client-urls" => has_urls(&member.advertise_client_urls, value),
        "initial-advertise-peer-urls" => has_urls(&member.initial_advertise_peer_urls, value),
        _ => false,
    };
    let mut changes = Vec::from_iter(
        settings(is_join, args).into_iter().filter(|it| !is_kept(it)).map(|it| it.0),
    );
    let mut urls = member.initial_advertise_peer_urls.iter().chain(&member.advertise_client_urls);
    if args.address()?.is_some_and(|address| !urls.any(|url| url.host() == address)) {
        changes.push(ADDRESS.name);
    }
    if !is_join {
        let own = [&*FORCE, &*init::SET, &*init::OWNER];
        changes.extend(own.iter().filter(|flag| args.is_given(flag)).map(|flag| flag.name));
    }
    let Some(flag) = changes.first() else { return Ok(()) };
    Err(CommandError::Usage(format!(
        "this machine already has a member, {} with the data in {}. The command would take that member \
         over with its name, addresses and settings, so nothing was changed; leave out --{flag}",
        member.name,
        member.data_dir.display()
    )))
}
