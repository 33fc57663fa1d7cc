//! Output of the `member` commands.

use prost::Message;

use crate::print::{Output, fields, header_of};
use etcd_base::types::go_formats::quote;
use etcd_base::types::version::Level;
use etcd_command::failure::Failure;
use etcd_command::format::field;
use etcd_command::format::json::{Object, Switch, array, text};
use etcd_command::format::{Format, table};
use etcd_proto::etcdserverpb::{Member, MemberListResponse, ResponseHeader};

/// The response to a membership change, and the sentence that the simple format prints for it.
pub(crate) struct Change<'a, M> {
    pub(crate) response: &'a M,
    pub(crate) header: Option<&'a ResponseHeader>,
    pub(crate) member: Option<&'a Member>,
    pub(crate) members: &'a [Member],
    pub(crate) sentence: String,
}

pub(crate) fn change<M: Message>(
    output: Output,
    change: &Change<'_, M>,
) -> Result<Vec<u8>, Failure> {
    match output.format {
        Format::Simple => Ok(change.sentence.clone().into_bytes()),
        Format::Json => Ok(members_json(output, change.header, change.member, change.members)),
        Format::Protobuf => Ok(change.response.encode_to_vec()),
        Format::Fields => Err(Failure::unsupported("fields")),
        Format::Table => Err(Failure::unsupported("table")),
    }
}

pub(crate) fn members(output: Output, response: &MemberListResponse) -> Vec<u8> {
    let rows = || response.members.iter().map(row);
    match output.format {
        Format::Simple => rows().map(|row| row.join(", ") + "\n").collect::<String>().into_bytes(),
        Format::Json if output.hex && output.level == Level::V3_5 => {
            (hex_members(response) + "\n").into_bytes()
        }
        Format::Json => members_json(output, response.header.as_ref(), None, &response.members),
        Format::Fields => member_fields(output, response).into_bytes(),
        Format::Table => {
            let headers = ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"];
            table::draw(output.level, &headers, &rows().collect::<Vec<_>>()).into_bytes()
        }
        Format::Protobuf => response.encode_to_vec(),
    }
}

fn row(member: &Member) -> Vec<String> {
    let status = if member.name.is_empty() { "unstarted" } else { "started" };
    vec![
        format!("{:x}", member.id),
        status.to_owned(),
        member.name.clone(),
        member.peer_ur_ls.join(","),
        member.client_ur_ls.join(","),
        member.is_learner.to_string(),
    ]
}

pub(crate) fn texts(items: &[String]) -> String {
    array(items.iter().map(|item| text(item)))
}

/// The JSON of a Cluster service response. `added` is the new member of `member add`.
fn members_json(
    output: Output,
    header: Option<&ResponseHeader>,
    added: Option<&Member>,
    members: &[Member],
) -> Vec<u8> {
    let header = header_of(header);
    let header = Object::default()
        .unless_empty("cluster_id", json_id(output, header.cluster_id), header.cluster_id == 0)
        .unless_empty("member_id", json_id(output, header.member_id), header.member_id == 0)
        .number("revision", header.revision)
        .number("raft_term", header.raft_term);
    let mut object = Object::default().always("header", header.end());
    if let Some(added) = added {
        object = object.always("member", member(output, added));
    }
    let list = array(members.iter().map(|one| member(output, one)));
    (object.unless_empty("members", list, members.is_empty()).end() + "\n").into_bytes()
}

fn json_id(output: Output, id: u64) -> String {
    if output.has_hex_ids() { format!("\"{id:x}\"") } else { id.to_string() }
}

fn member(output: Output, member: &Member) -> String {
    Object::default()
        .unless_empty("ID", json_id(output, member.id), member.id == 0)
        .unless_empty("name", text(&member.name), member.name.is_empty())
        .unless_empty("peerURLs", texts(&member.peer_ur_ls), member.peer_ur_ls.is_empty())
        .unless_empty("clientURLs", texts(&member.client_ur_ls), member.client_ur_ls.is_empty())
        .number("isLearner", Switch(member.is_learner))
        .end()
}

/// `member list --hex -w json` of etcd 3.5, which spells `clientURLS` so and omits `isLearner`.
fn hex_members(response: &MemberListResponse) -> String {
    let header = header_of(response.header.as_ref());
    let id = |id: u64| format!("\"{id:x}\"");
    // Go's `encoding/json` writes a nil slice as `null`.
    let texts = |items: &[String]| if items.is_empty() { "null".to_owned() } else { texts(items) };
    let one = |member: &Member| {
        Object::default()
            .always("ID", id(member.id))
            .always("name", text(&member.name))
            .always("peerURLs", texts(&member.peer_ur_ls))
            .always("clientURLS", texts(&member.client_ur_ls))
            .end()
    };
    let header = Object::default()
        .always("cluster_id", id(header.cluster_id))
        .always("member_id", id(header.member_id))
        .always("raft_term", header.raft_term);
    Object::default()
        .always("header", header.end())
        .always("members", array(response.members.iter().map(one)))
        .end()
}

fn member_fields(output: Output, response: &MemberListResponse) -> String {
    let mut out = String::new();
    fields::header(&mut out, output, response.header.as_ref());
    for member in &response.members {
        field(&mut out, "ID", fields::id(output, member.id));
        field(&mut out, "Name", quote(member.name.as_bytes()));
        member.peer_ur_ls.iter().for_each(|url| field(&mut out, "PeerURL", quote(url.as_bytes())));
        let urls = member.client_ur_ls.iter();
        urls.for_each(|url| field(&mut out, "ClientURL", quote(url.as_bytes())));
        field(&mut out, "IsLearner", member.is_learner);
        out.push('\n');
    }
    out
}
