//! What the audit log says about one request or event.

use std::sync::Arc;

use bytes::Bytes;

use super::json;
use etcd_base::types::go_formats::hex_id;
use etcd_base::types::range::KeyRange;
use etcd_net::transport::Identity;

/// The result of a request that succeeded.
pub const OK: &str = "OK";

/// The `api` of the lines about the audit log itself, and their methods.
pub(super) const LOG_API: &str = "audit";
pub(super) const START: &str = "Start";
pub(super) const STOP: &str = "Stop";
pub(super) const DROPPED: &str = "Dropped";

/// A line takes no further key once its keys fill this much. With the limits of `json`, that keeps
/// it below [`super::chain::MAX_LINE_BYTES`], and with printable keys below the 8 KiB at which
/// rsyslog cuts a message.
const KEY_LIST_BYTES: usize = 4 << 10;

/// The kinds of request that a policy distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Read,
    Write,
    Admin,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Admin];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }
}

/// What a request does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Get,
    Compare,
    Watch,
    Put,
    Delete,
    /// The key is the subject of a permission.
    Permission,
    /// Names and sizes are read, but no values.
    List,
    /// The range is the subject of a quota.
    Quota,
}

impl Access {
    const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Compare => "compare",
            Self::Watch => "watch",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Permission => "permission",
            Self::List => "list",
            Self::Quota => "quota",
        }
    }

    pub(super) const fn is_read(self) -> bool {
        matches!(self, Self::Get | Self::Compare | Self::Watch | Self::List)
    }
}

/// A key or range that a request names.
#[derive(Clone)]
pub struct Key {
    pub access: Access,
    pub range: KeyRange,
    /// In a transaction, the branches that lead to the operation, such as `success.failure`.
    pub branch: Option<Arc<str>>,
    /// The lease that a put in a transaction attaches; 0 for none.
    pub lease: i64,
}

impl Key {
    pub fn new(access: Access, range: KeyRange) -> Self {
        Self { access, range, branch: None, lease: 0 }
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        json::text(out, "op", self.access.name());
        json::key(out, "key", self.range.start());
        match &self.range {
            KeyRange::Single(_) => {}
            KeyRange::Between(_, end) => json::key(out, "range_end", end),
            KeyRange::From(_) => json::key(out, "range_end", b"\0"),
        }
        if let Some(branch) = &self.branch {
            json::text(out, "branch", branch);
        }
        if self.lease != 0 {
            json::text(out, "lease", &hex_id(self.lease));
        }
        out.push(b'}');
    }
}

/// A request or event, without its result.
pub struct Entry {
    pub kind: Kind,
    pub user: Option<Arc<str>>,
    pub keys: Vec<Key>,
    /// Keys that the request may touch without naming them. They count for the policy, and are not
    /// written.
    pub scope: Option<KeyRange>,
    api: &'static str,
    method: &'static str,
    caller: Option<Identity>,
    /// Further members of the JSON object, each after a comma.
    fields: Vec<u8>,
}

impl Entry {
    pub fn new(
        kind: Kind,
        api: &'static str,
        method: &'static str,
        caller: Option<Identity>,
    ) -> Self {
        let keys = Vec::new();
        let fields = Vec::new();
        Self { kind, user: None, keys, scope: None, api, method, caller, fields }
    }

    pub(super) fn of_log(method: &'static str) -> Self {
        Self::new(Kind::Admin, LOG_API, method, None)
    }

    pub fn key(&mut self, access: Access, key: Bytes, range_end: Bytes) {
        self.keys.push(Key::new(access, KeyRange::new(key, range_end)));
    }

    /// Names a lease as etcdctl prints it.
    pub fn lease(&mut self, id: i64) {
        self.text("lease", &hex_id(id));
    }

    /// Lists the keys that were deleted with a lease.
    pub fn deleted_with_lease(&mut self, keys: &[Bytes]) {
        keys.iter().for_each(|key| self.key(Access::Delete, key.clone(), Bytes::new()));
        self.number("deleted", keys.len() as i64);
    }

    /// Lets every rule of the policy with prefixes see this entry.
    pub fn may_touch_any_key(&mut self) {
        self.scope = Some(KeyRange::From(Bytes::new()));
    }

    pub fn text(&mut self, name: &str, value: &str) {
        json::text(&mut self.fields, name, value);
    }

    pub fn number(&mut self, name: &str, value: i64) {
        json::number(&mut self.fields, name, value);
    }

    pub fn flag(&mut self, name: &str, value: bool) {
        json::name(&mut self.fields, name, "");
        self.fields.extend_from_slice(if value { b"true" } else { b"false" });
    }

    /// The members of the entry's line, ended by a newline. Keys that do not fit into one line
    /// continue in further ones, so that no key can be hidden behind many others.
    pub(super) fn render(&self, result: &str) -> Vec<u8> {
        let mut out = Vec::with_capacity(320);
        let mut keys = self.keys.iter().peekable();
        for part in 1.. {
            self.write_head(&mut out);
            if keys.peek().is_some() {
                out.extend_from_slice(b",\"keys\":[");
                let limit = out.len() + KEY_LIST_BYTES;
                while let Some(key) = keys.next_if(|_| out.len() < limit) {
                    key.write(&mut out);
                    out.push(b',');
                }
                out.pop();
                out.push(b']');
            }
            let is_last = keys.peek().is_none();
            if part > 1 || !is_last {
                json::number(&mut out, "part", part);
            }
            json::text(&mut out, "result", result);
            out.extend_from_slice(&self.fields);
            out.push(b'\n');
            if is_last {
                break;
            }
        }
        out
    }

    fn write_head(&self, out: &mut Vec<u8>) {
        for (start, value) in [
            (",\"kind\":\"", self.kind.name()),
            (",\"api\":\"", self.api),
            (",\"method\":\"", self.method),
        ] {
            out.extend_from_slice(start.as_bytes());
            out.extend_from_slice(value.as_bytes());
            out.push(b'"');
        }
        if let Some(user) = &self.user {
            json::text(out, "user", user);
        }
        let Some(caller) = &self.caller else { return };
        if let Some(certificate) = &caller.certificate {
            json::text(out, "subject", &certificate.subject);
            out.extend_from_slice(b",\"serial\":\"");
            // RFC 5280 allows 20 bytes.
            out.extend(certificate.serial.iter().take(64).flat_map(|byte| json::hex_digits(*byte)));
            out.push(b'"');
        }
        if !caller.certificate_name().is_empty() {
            json::text(out, "certificate", caller.certificate_name());
        }
        json::text(out, "address", &caller.remote);
    }
}
