//! Output of the `auth`, `user` and `role` commands.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;

use crate::print::{Output, fields};
use etcd_base::types::go_formats::quote;
use etcd_base::types::range::{UNBOUNDED, prefix_end};
use etcd_base::types::version::Level;
use etcd_command::failure::Failure;
use etcd_command::format::field;
use etcd_command::format::json::{Object, Switch, array, text};
use etcd_command::format::{Format, json};
use etcd_proto::authpb::Permission;
use etcd_proto::authpb::permission::Type;
use etcd_proto::etcdserverpb::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse,
    AuthUserListResponse, ResponseHeader,
};

type Text = Result<Vec<u8>, Failure>;

/// Formats a response that has only a header. The simple format prints `sentence` instead.
pub(crate) fn done<M: Message>(
    output: Output,
    response: &M,
    header: Option<&ResponseHeader>,
    sentence: &str,
) -> Text {
    match output.format {
        Format::Simple => Ok(format!("{sentence}\n").into_bytes()),
        Format::Json => Ok((with_header(header).end() + "\n").into_bytes()),
        Format::Fields => {
            let mut out = String::new();
            fields::header(&mut out, output, header);
            Ok(out.into_bytes())
        }
        Format::Table => Err(Failure::unsupported("table")),
        Format::Protobuf => Ok(response.encode_to_vec()),
    }
}

fn with_header(header: Option<&ResponseHeader>) -> Object {
    Object::default().always("header", json::header(header))
}

fn names(object: Object, name: &str, items: &[String]) -> Vec<u8> {
    let list = array(items.iter().map(|item| text(item)));
    (object.unless_empty(name, list, items.is_empty()).end() + "\n").into_bytes()
}

fn one_per_line(items: &[String]) -> Vec<u8> {
    items.iter().map(|item| format!("{item}\n")).collect::<String>().into_bytes()
}

pub(crate) fn status(output: Output, response: &AuthStatusResponse) -> Text {
    match output.format {
        Format::Simple => Ok(format!(
            "Authentication Status: {}\nAuthRevision: {}\n",
            response.enabled, response.auth_revision
        )
        .into_bytes()),
        Format::Json => {
            let object = with_header(response.header.as_ref())
                .number("enabled", Switch(response.enabled))
                .number("authRevision", response.auth_revision);
            Ok((object.end() + "\n").into_bytes())
        }
        Format::Protobuf => Ok(response.encode_to_vec()),
        Format::Fields => Err(Failure::unsupported("fields")),
        Format::Table => Err(Failure::unsupported("table")),
    }
}

pub(crate) fn user(output: Output, name: &str, response: &AuthUserGetResponse) -> Text {
    match output.format {
        Format::Simple => {
            let roles: String = response.roles.iter().map(|role| format!(" {role}")).collect();
            Ok(format!("User: {name}\nRoles:{roles}\n").into_bytes())
        }
        Format::Json => Ok(names(with_header(response.header.as_ref()), "roles", &response.roles)),
        Format::Protobuf => Ok(response.encode_to_vec()),
        Format::Fields => Err(Failure::unsupported("fields")),
        Format::Table => Err(Failure::unsupported("table")),
    }
}

pub(crate) fn users(output: Output, response: &AuthUserListResponse) -> Text {
    match output.format {
        Format::Simple => Ok(one_per_line(&response.users)),
        Format::Json => Ok(names(with_header(response.header.as_ref()), "users", &response.users)),
        Format::Protobuf => Ok(response.encode_to_vec()),
        Format::Fields => Err(Failure::unsupported("fields")),
        Format::Table => Err(Failure::unsupported("table")),
    }
}

pub(crate) fn roles(output: Output, response: &AuthRoleListResponse) -> Text {
    match output.format {
        Format::Simple => Ok(one_per_line(&response.roles)),
        Format::Json => Ok(names(with_header(response.header.as_ref()), "roles", &response.roles)),
        Format::Fields => {
            let mut out = String::new();
            fields::header(&mut out, output, response.header.as_ref());
            let roles = response.roles.iter().map(|role| format!(" {}", quote(role.as_bytes())));
            let _ = writeln!(out, "\"Roles\" :{}", roles.collect::<String>());
            Ok(out.into_bytes())
        }
        Format::Protobuf => Ok(response.encode_to_vec()),
        Format::Table => Err(Failure::unsupported("table")),
    }
}

pub(crate) fn role(output: Output, name: &str, response: &AuthRoleGetResponse) -> Text {
    match output.format {
        // The role `root` may access everything, whatever its permissions; etcd 3.7 prints that.
        Format::Simple
            if output.level == Level::V3_7 && name == "root" && response.perm.is_empty() =>
        {
            let everything = Permission {
                perm_type: Type::Readwrite.into(),
                key: Bytes::new(),
                range_end: Bytes::from_static(UNBOUNDED),
            };
            Ok(simple_role(name, &[everything]))
        }
        Format::Simple => Ok(simple_role(name, &response.perm)),
        Format::Json => {
            let list = array(response.perm.iter().map(permission));
            let object = with_header(response.header.as_ref());
            let object = object.unless_empty("perm", list, response.perm.is_empty());
            Ok((object.end() + "\n").into_bytes())
        }
        Format::Fields => {
            let mut out = String::new();
            fields::header(&mut out, output, response.header.as_ref());
            for one in &response.perm {
                // etcd prints two spaces after the colon of `PermType`.
                field(&mut out, "PermType", format!(" {}", one.perm_type().as_str_name()));
                field(&mut out, "Key", quote(&one.key));
                field(&mut out, "RangeEnd", quote(&one.range_end));
            }
            Ok(out.into_bytes())
        }
        Format::Protobuf => Ok(response.encode_to_vec()),
        Format::Table => Err(Failure::unsupported("table")),
    }
}

fn permission(one: &Permission) -> String {
    let encoded = |bytes: &[u8]| format!("\"{}\"", STANDARD.encode(bytes));
    Object::default()
        .number("permType", one.perm_type)
        .unless_empty("key", encoded(&one.key), one.key.is_empty())
        .unless_empty("range_end", encoded(&one.range_end), one.range_end.is_empty())
        .end()
}

fn simple_role(name: &str, permissions: &[Permission]) -> Vec<u8> {
    let mut out = format!("Role {name}\n").into_bytes();
    for (title, kind) in [("KV Read:\n", Type::Read), ("KV Write:\n", Type::Write)] {
        out.extend_from_slice(title.as_bytes());
        let allows = |one: &&Permission| [kind, Type::Readwrite].contains(&one.perm_type());
        for one in permissions.iter().filter(allows) {
            out.push(b'\t');
            push_range(&mut out, &one.key, &one.range_end);
            out.push(b'\n');
        }
    }
    out
}

fn push_range(out: &mut Vec<u8>, key: &[u8], end: &[u8]) {
    if end.is_empty() {
        out.extend_from_slice(key);
        return;
    }
    push_interval(out, key, end);
    if !key.is_empty() && prefix_end(key).as_deref().unwrap_or(UNBOUNDED) == end {
        out.extend_from_slice(&[b" (prefix ", key, b")"].concat());
    }
}

fn push_interval(out: &mut Vec<u8>, key: &[u8], end: &[u8]) {
    // etcd prints no closing parenthesis after an open-ended key range; scripts may match that.
    let (end, bracket) =
        if end == UNBOUNDED { (&b"<open ended>"[..], &b""[..]) } else { (end, &b")"[..]) };
    out.extend_from_slice(&[b"[", key, b", ", end, bracket].concat());
}

/// The sentence that confirms `role revoke-permission`.
pub(crate) fn revoked_sentence(role: &str, key: &[u8], end: &[u8]) -> String {
    let mut range = Vec::new();
    if end.is_empty() {
        range.extend_from_slice(&[b"key ", key].concat());
    } else {
        range.extend_from_slice(b"range ");
        push_interval(&mut range, key, end);
    }
    format!("Permission of {} is revoked from role {role}", String::from_utf8_lossy(&range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_ranges_print_as_in_etcdctl() {
        let permission = |kind: Type, key: &'static str, end: &'static str| Permission {
            perm_type: kind.into(),
            key: key.into(),
            range_end: end.into(),
        };
        let all = [
            permission(Type::Read, "a", "z"),
            permission(Type::Readwrite, "foo", ""),
            permission(Type::Read, "k", "\0"),
            permission(Type::Write, "pre", "prf"),
        ];
        let text = String::from_utf8(simple_role("r1", &all)).unwrap();
        let expected = "Role r1\nKV Read:\n\t[a, z)\n\tfoo\n\t[k, <open ended>\nKV Write:\n\tfoo\n\t[pre, \
                        prf) (prefix pre)\n";
        assert_eq!(text, expected);
        assert_eq!(revoked_sentence("r", b"k", b""), "Permission of key k is revoked from role r");
        assert_eq!(
            revoked_sentence("r", b"k", b"\0"),
            "Permission of range [k, <open ended> is revoked from role r"
        );
    }
}
