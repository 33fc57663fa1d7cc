//! `member replace`.

use tonic::Code;

use crate::cli::command::Command;
use crate::cli::command::failure::{Exit, Failure, describe};
use crate::cli::command::flags::Parsed;
use crate::cli::command::output::show;
use crate::cli::ctl::commands::command;
use crate::cli::ctl::commands::member::{PEER_URLS, only_id, peer_urls, settings};
use crate::cli::ctl::print::members::{self as print, Change};
use crate::cli::ctl::session::{Environment, Session, block_on};
use crate::proto::etcdserverpb::MemberListRequest;
use crate::proto::members::ReplaceRequest;

pub(in crate::cli::ctl) static COMMAND: Command = Command {
    flags: PEER_URLS,
    run: Some(|_, parsed, environment| block_on(replace(parsed, environment))),
    description: "Adds a member that takes the place of another, which may be dead, as soon as it has\n\
                  caught up. Prints the settings to start it with.\n\
                  Removing the new member cancels the replacement. A dead member may be replaced at\n\
                  its own peer URL, and then leaves at once. The Go etcd does not have this command.\n\n\
                  Where `etcd cert serve` signs certificates, the new machine gets its own, and its\n\
                  configuration, with the same peer URL:\n\n    \
                  etcd cert token create --role member --name NAME      beside the issuer\n    \
                  etcd cert join TOKEN --peer-url https://10.0.0.4:2380      on the new machine",
    example: "member replace 8e9e05c52164694d --peer-urls=https://10.0.0.4:2380",
    ..command("member replace", "<memberID> [options] [flags]", "Replaces a member by a new one")
};

/// The service is this project's own; the Go etcd answers that it does not know it.
async fn replace(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let id = only_id(parsed)?;
    let peer_urls = peer_urls(parsed)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    // A member that is replaced at its own URL is not in the response any more.
    let before =
        session.ask(session.client.cluster().member_list(MemberListRequest::default())).await?;
    let request = ReplaceRequest { id, peer_urls };
    let answer = session.call(&session.client, session.client.members().replace(request)).await;
    let answer = answer.map_err(|status| match status.code() {
        Code::Unimplemented => Failure::new(
            Exit::BadFeature,
            "this server cannot replace a member in one step: add the new one with `member add \
             --learner`, promote it once it has caught up, then remove the old one",
        ),
        _ => Failure::new(Exit::Error, describe(&status)),
    })?;
    let (header, member) = (answer.header.as_ref(), answer.member.as_ref());
    let new = member.map_or(0, |member| member.id);
    // It takes the name of its own start; the old one's is the likely choice.
    let name = before.members.iter().find(|member| member.id == id);
    let name = name.map_or("", |member| member.name.as_str());
    let settings = settings(name, new, &answer.members, parsed.values.text("peer-urls"));
    let sentence = format!(
        "Member {new:16x} will take the place of {id:16x} once it has caught up\n\n{settings}"
    );
    let members = answer.members.as_slice();
    let change = Change { answer: &answer, header, member, members, sentence };
    show(&print::change(session.format, &change)?)
}
