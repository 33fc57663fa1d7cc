//! `etcd prepare`: makes a cluster's CAs and a token for each machine, before any of them exists.

use std::net::IpAddr;
use std::time::Duration;

use super::args::Args;
use super::handler::{command, perform_as};
use crate::cert::context::{self, Context};
use crate::error::CommandError;
use crate::machine::prepare::{self, Request};
use crate::report::Report;
use etcd_base::args::flags;
use etcd_command::Command;
use etcd_command::go_flags::{OUTPUT, WRITE_OUT};
use etcd_command::guard::DRY_RUN;
use etcd_pki::certs::{check_name, is_reserved};
use etcd_pki::issuer::PORT;

flags! { FLAGS + [DRY_RUN, WRITE_OUT, OUTPUT];
    OUT: String = "out", "The directory for the root key and the tokens.", placeholder("DIR");
    TTL: String = "ttl", "How long the tokens are valid.", placeholder("24h");
    ISSUER_PORT: String = "issuer-port",
        "Port on which `etcd cert serve` will listen on the members, if not the default.",
        placeholder("2382");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
Runs on any computer, without root and without a network. It writes the root key, which no
server needs, the root certificate, and NAME.token for each member. Every machine then runs
`etcd join --token-file NAME.token --now`, in any order or all at once.

The first member's token holds the keys of the issuing CAs, so keep it out of cloud-init user
data. `etcd join` removes the keys from the file that it has read; delete any other copy. Each
remaining token works once, from its member's address, until it expires. Repeating the command
changes nothing.",
    example: "prepare db1=10.0.0.5 db2=10.0.0.6 db3=10.0.0.7 --out cluster",
    flags: FLAGS,
    inherited: &[],
    run: Some(|_, parsed, env| perform_as("etcd prepare", run, parsed, env)),
    ..command(
        "prepare",
        "NAME=ADDRESS... --out DIR [flags]",
        "Creates the root key and join tokens for an unattended setup",
    )
};

const DEFAULT_TTL: Duration = Duration::from_secs(24 * 3600);
/// Keeps the first token below the size limit of tokens.
const MAX_MEMBERS: usize = 32;

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    prepare::run(&request(args)?, context)
}

fn request(args: &Args) -> Result<Request, CommandError> {
    let mut members: Vec<(String, String)> = Vec::new();
    for word in args.rest.iter().flat_map(|word| word.split_terminator(',')) {
        let member = parse_member(word)?;
        if members.iter().any(|(name, address)| *name == member.0 || *address == member.1) {
            return Err(CommandError::Usage(format!(
                "{word:?}: duplicate name or address; each member needs a name and an \
                 address of its own"
            )));
        }
        members.push(member);
    }
    if !(1..=MAX_MEMBERS).contains(&members.len()) {
        return Err(CommandError::Usage(format!(
            "specify 1 to {MAX_MEMBERS} members, each as NAME=ADDRESS"
        )));
    }
    let port = args.get(&ISSUER_PORT).map_or(Some(PORT), |text| text.parse().ok());
    let issuer_port = port
        .filter(|port| *port != 0)
        .ok_or_else(|| CommandError::Usage("--issuer-port is 1 to 65535".to_owned()))?;
    let ttl = args.ttl(&TTL)?.unwrap_or(DEFAULT_TTL);
    let dir = args.get(&OUT).ok_or_else(|| CommandError::Usage("--out is needed".to_owned()))?;
    let dir = context::absolute(dir)?;
    Ok(Request { members, issuer_port, ttl, dir, is_dry_run: args.on(&DRY_RUN) })
}

fn parse_member(word: &str) -> Result<(String, String), CommandError> {
    let invalid = |problem: &str| CommandError::Usage(format!("{word:?}: {problem}"));
    let (name, host) = word.split_once('=').ok_or_else(|| invalid("write NAME=ADDRESS"))?;
    check_name(name).map_err(|error| invalid(&error.to_string()))?;
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
    if !name.chars().all(|letter| is_plain(letter) || letter == '_') || is_reserved(name) {
        return Err(invalid(
            "a member name may contain only letters, digits, dots, dashes and underscores",
        ));
    }
    let host = host.to_ascii_lowercase();
    let is_host_name = host.len() <= 253
        && host.chars().all(is_plain)
        && host.contains(|letter: char| letter.is_ascii_alphabetic());
    match host.parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() => Ok((name.to_owned(), address.to_string())),
        Err(_) if is_host_name && host != "localhost" && !is_reserved(&host) => {
            Ok((name.to_owned(), host))
        }
        _ => Err(invalid(
            "specify the address or host name at which other machines reach the member, without \
             scheme and port",
        )),
    }
}
