//! The `member` commands.

use tonic::Code;

use crate::commands::kv::get::{CONSISTENCY, is_serializable};
use crate::commands::{command, texts};
use crate::print::members as print;
use crate::print::members::Change;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Flag, Parsed, flags};
use etcd_base::types::go_formats;
use etcd_base::types::url::Url;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, ResponseHeader,
};
use etcd_proto::members::ReplaceRequest;

const PEER_URLS: Flag<String> = Flag::new("peer-urls", "comma separated peer URLs of the member");

pub(super) static GROUP: Command =
    command("member", "<subcommand> [flags]", "Membership management");

/// The line that confirms a membership change. IDs are padded with spaces, as by etcd.
fn sentence(id: u64, done: &str, header: Option<&ResponseHeader>) -> String {
    let cluster = header.map_or(0, |header| header.cluster_id);
    format!("Member {id:16x} {done} cluster {cluster:16x}\n")
}

fn only_id(parsed: &Parsed) -> Result<u64, Failure> {
    let [word] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args("member ID is not provided"));
    };
    go_formats::parse_uint(&word.to_string_lossy(), 16)
        .map_err(|why| Failure::bad_args(format!("bad member ID arg ({why}), expecting ID in Hex")))
}

/// The URLs of `--peer-urls`, validated with etcd's error texts.
fn peer_urls(parsed: &Parsed) -> Result<Vec<String>, Failure> {
    let text = parsed.values.text(&PEER_URLS);
    if text.is_empty() {
        return Err(Failure::bad_args("member peer urls not provided"));
    }
    let urls: Vec<String> = text.split(',').map(str::to_owned).collect();
    for url in &urls {
        Url::parse(url.trim()).map_err(|error| Failure::new(ExitKind::Error, error.to_string()))?;
    }
    Ok(urls)
}

fn is_namesake(other: &Member, name: &str, id: u64) -> bool {
    other.id != id && other.name == name
}

/// The `ETCD_*` variables to start a new member with. It finds itself by name in the initial
/// cluster, so an existing member of the same name is listed under its ID; other members' names are
/// never checked.
fn settings(name: &str, id: u64, members: &[Member], peer_urls: &str) -> String {
    let name_of = |member: &Member| match member {
        own if own.id == id => name.to_owned(),
        other if is_namesake(other, name, id) => format!("{:x}", other.id),
        other => other.name.clone(),
    };
    let cluster: Vec<String> = members
        .iter()
        .flat_map(|member| {
            let name = name_of(member);
            member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
        })
        .collect();
    let quoted = |text: &str| go_formats::quote(text.as_bytes());
    format!(
        "ETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
        quoted(name),
        quoted(&cluster.join(",")),
        quoted(peer_urls)
    )
}

flags! { FLAGS + [PEER_URLS];
    LEARNER: bool = "learner", "add the member as a learner, which does not vote";
}

pub(super) static ADD: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(add(parsed, environment))),
    description: "Registers a new member with the cluster and prints the settings to start it \
                  with. Start\n\
                  the new member soon: until then, it counts as a member that is down. To \
                  protect the\n\
                  quorum, the command fails with \"unhealthy cluster\" unless enough members \
                  have been\n\
                  connected for five seconds; to replace a dead member, use `member replace`.",
    example: "member add node4 --peer-urls=https://10.0.0.4:2380 --learner",
    ..command("member add", "<memberName> [options] [flags]", "Adds a member to the cluster")
};

async fn add(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let words = texts(parsed);
    let [name] = words.as_slice() else { return Err(not_one_name(&words)) };
    let peer_ur_ls = peer_urls(parsed)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let is_learner = parsed.values.get(&LEARNER);
    let request = MemberAddRequest { peer_ur_ls, is_learner };
    let response = session.request(session.client.cluster().member_add(request)).await?;
    let header = response.header.as_ref();
    let member = response.member.as_ref();
    let id = member.map_or(0, |member| member.id);
    let settings = settings(name, id, &response.members, parsed.values.text(&PEER_URLS));
    let done = if is_learner { "added as learner to" } else { "added to" };
    let sentence = format!("{}\n{settings}", sentence(id, done, header));
    let members = response.members.as_slice();
    if let Some(other) = members.iter().find(|other| is_namesake(other, name, id)) {
        let urls = other.peer_ur_ls.join(",");
        let other = other.id;
        eprintln!(
            "hint: the name {name:?} is taken: member {other:x} at {urls} has it. \
             ETCD_INITIAL_CLUSTER lists the existing member under its ID, so the new member can \
             still start. To avoid duplicate names, rename the new member in ETCD_NAME and \
             ETCD_INITIAL_CLUSTER"
        );
    }
    let change = Change { response: &response, header, member, members, sentence };
    show(&print::change(session.output, &change)?)
}

fn not_one_name(words: &[String]) -> Failure {
    if words.is_empty() {
        return Failure::bad_args("member name not provided");
    }
    let urls = words.iter().filter(|word| word.to_lowercase().starts_with("http"));
    let hint = urls.map(|url| format!(", did you mean --peer-urls={url}"));
    Failure::bad_args(format!("too many arguments{}", hint.collect::<String>()))
}

pub(super) static REMOVE: Command = Command {
    run: Some(|_, parsed, environment| block_on(remove(parsed, environment))),
    example: "member remove 8e9e05c52164694d",
    ..command("member remove", "<memberID> [flags]", "Removes a member from the cluster")
};

async fn remove(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let id = only_id(parsed)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let request = MemberRemoveRequest { id };
    let response = session.request(session.client.cluster().member_remove(request)).await?;
    let header = response.header.as_ref();
    let members = response.members.as_slice();
    let sentence = sentence(id, "removed from", header);
    let change = Change { response: &response, header, member: None, members, sentence };
    show(&print::change(session.output, &change)?)
}

pub(super) static UPDATE: Command = Command {
    flags: &[PEER_URLS.spec],
    run: Some(|_, parsed, environment| block_on(update(parsed, environment))),
    example: "member update 8e9e05c52164694d --peer-urls=https://10.0.0.5:2380",
    ..command("member update", "<memberID> [options] [flags]", "Changes the peer URLs of a member")
};

async fn update(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let id = only_id(parsed)?;
    let peer_ur_ls = peer_urls(parsed)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let request = MemberUpdateRequest { id, peer_ur_ls };
    let response = session.request(session.client.cluster().member_update(request)).await?;
    let header = response.header.as_ref();
    let members = response.members.as_slice();
    let sentence = sentence(id, "updated in", header);
    let change = Change { response: &response, header, member: None, members, sentence };
    show(&print::change(session.output, &change)?)
}

pub(super) static LIST: Command = Command {
    flags: &[CONSISTENCY.spec],
    run: Some(|_, parsed, environment| block_on(list(parsed, environment))),
    description: "Prints for each member: ID, status, name, peer addresses, client addresses, is learner.",
    example: "member list -w table",
    ..command("member list", "[flags]", "Lists the members of the cluster")
};

async fn list(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let linearizable = !is_serializable(&parsed.values)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let request = MemberListRequest { linearizable };
    let response = session.request(session.client.cluster().member_list(request)).await?;
    show(&print::members(session.output, &response))
}

pub(super) static PROMOTE: Command = Command {
    run: Some(|_, parsed, environment| block_on(promote(parsed, environment))),
    description: "The learner must have caught up with the leader.",
    example: "member promote 8e9e05c52164694d",
    ..command("member promote", "<memberID> [flags]", "Promotes a learner to a voting member")
};

async fn promote(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let id = only_id(parsed)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let request = MemberPromoteRequest { id };
    let response = session.request(session.client.cluster().member_promote(request)).await?;
    let header = response.header.as_ref();
    let members = response.members.as_slice();
    let sentence = sentence(id, "promoted in", header);
    let change = Change { response: &response, header, member: None, members, sentence };
    show(&print::change(session.output, &change)?)
}

pub(super) static REPLACE: Command = Command {
    flags: &[PEER_URLS.spec],
    run: Some(|_, parsed, environment| block_on(replace(parsed, environment))),
    description: "Adds a member that takes the place of another, which may be dead, as soon as it has\n\
                  caught up. Prints the settings to start it with.\n\
                  Removing the new member cancels the replacement. A dead member may be replaced at\n\
                  its own peer URL, and then leaves at once. The Go etcd does not have this command.\n\n\
                  Where `etcd cert serve` signs certificates, the new machine gets its certificates and\n\
                  configuration with the same peer URL:\n\n    \
                  etcd cert token create --role member --name NAME      where the issuer runs\n    \
                  etcd cert join --peer-url https://10.0.0.4:2380      on the new machine",
    example: "member replace 8e9e05c52164694d --peer-urls=https://10.0.0.4:2380",
    ..command(
        "member replace",
        "<memberID> [options] [flags]",
        "Replaces a member with a new member",
    )
};

/// Calls our own Members service, for which the Go etcd returns `Unimplemented`.
async fn replace(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let id = only_id(parsed)?;
    let peer_urls = peer_urls(parsed)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    // List members before the replacement: its response omits an old member whose URL is reused.
    let before =
        session.request(session.client.cluster().member_list(MemberListRequest::default())).await?;
    let request = ReplaceRequest { id, peer_urls };
    let response = session.call(&session.client, session.client.members().replace(request)).await;
    let response = response.map_err(|status| match status.code() {
        Code::Unimplemented => Failure::new(
            ExitKind::BadFeature,
            "this server cannot replace a member in one step: add the new member with `member \
             add --learner`, promote it once it has caught up, then remove the old member",
        ),
        _ => Failure::new(ExitKind::Error, describe(&status)),
    })?;
    let header = response.header.as_ref();
    let member = response.member.as_ref();
    let new = member.map_or(0, |member| member.id);
    // The new member may start under any name; suggest the old member's.
    let name = before.members.iter().find(|member| member.id == id);
    let name = name.map_or("", |member| member.name.as_str());
    let settings = settings(name, new, &response.members, parsed.values.text(&PEER_URLS));
    let sentence = format!(
        "Member {new:16x} will take the place of {id:16x} once it has caught up\n\n{settings}"
    );
    let members = response.members.as_slice();
    let change = Change { response: &response, header, member, members, sentence };
    show(&print::change(session.output, &change)?)
}
