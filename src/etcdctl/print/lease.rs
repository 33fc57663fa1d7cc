//! Output of the `lease` commands.

use prost::Message;

use crate::print::{Output, fields};
use etcd_base::types::go_formats::{hex_id, quote};
use etcd_command::failure::Failure;
use etcd_command::format::field;
use etcd_command::format::json::{Object, array, text};
use etcd_command::format::{Format, json};
use etcd_proto::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveResponse, ResponseHeader,
};

/// A lease response, prepared for every output format.
pub(crate) struct LeaseOutput {
    header: Option<ResponseHeader>,
    simple: Vec<u8>,
    json: Object,
    /// The `ID` lines that follow the header in the `fields` format.
    ids: Vec<i64>,
    /// The lines that follow the lease IDs in the `fields` output format.
    fields: Vec<(&'static str, String)>,
    protobuf: Vec<u8>,
}

impl LeaseOutput {
    /// etcd's client embeds the header in its own lease structs, so `-w protobuf` prints only the
    /// header.
    fn new(header: Option<ResponseHeader>, simple: String, json: Object) -> Self {
        let protobuf = header.unwrap_or_default().encode_to_vec();
        Self {
            header,
            simple: simple.into_bytes(),
            json,
            ids: Vec::new(),
            fields: Vec::new(),
            protobuf,
        }
    }

    fn with_fields<const N: usize>(mut self, id: i64, fields: [(&'static str, i64); N]) -> Self {
        self.ids.push(id);
        self.fields.extend(fields.map(|(name, value)| (name, value.to_string())));
        self
    }

    pub(crate) fn render(self, output: Output) -> Result<Vec<u8>, Failure> {
        match output.format {
            Format::Simple => Ok(self.simple),
            Format::Json => Ok((self.json.end() + "\n").into_bytes()),
            Format::Fields => {
                let mut out = String::new();
                fields::header(&mut out, output, self.header.as_ref());
                self.ids.iter().for_each(|id| field(&mut out, "ID", fields::lease_id(output, *id)));
                self.fields.iter().for_each(|(name, value)| field(&mut out, name, value));
                Ok(out.into_bytes())
            }
            Format::Table => Err(Failure::unsupported("table")),
            Format::Protobuf => Ok(self.protobuf),
        }
    }

    pub(crate) fn grant(response: &LeaseGrantResponse) -> Self {
        let simple = format!("lease {} granted with TTL({}s)\n", hex_id(response.id), response.ttl);
        let json = json::header_object(response.header.as_ref())
            .always("ID", response.id)
            .always("TTL", response.ttl)
            .always("Error", text(&response.error));
        Self::new(response.header, simple, json).with_fields(response.id, [("TTL", response.ttl)])
    }

    pub(crate) fn revoke(id: i64, response: &LeaseRevokeResponse) -> Self {
        let simple = format!("lease {} revoked\n", hex_id(id));
        let json = Object::default().always("header", json::header(response.header.as_ref()));
        let protobuf = response.encode_to_vec();
        Self { protobuf, ..Self::new(response.header, simple, json) }
    }

    /// Formats the response of `lease timetolive`; `keys` says whether `--keys` was given.
    pub(crate) fn time_to_live(response: &LeaseTimeToLiveResponse, keys: bool) -> Self {
        let id = hex_id(response.id);
        let mut simple = match (response.granted_ttl, response.ttl) {
            (0, -1) => format!("lease {id} already expired").into_bytes(),
            (granted, ttl) => {
                let text = format!("lease {id} granted with TTL({granted}s), remaining({ttl}s)");
                text.into_bytes()
            }
        };
        if keys && (response.granted_ttl, response.ttl) != (0, -1) {
            simple.extend_from_slice(b", attached keys([");
            simple.extend_from_slice(&response.keys.join(&b' '));
            simple.extend_from_slice(b"])");
        }
        simple.push(b'\n');
        let base64 = response.keys.iter().map(|key| json::bytes(key));
        let list = if response.keys.is_empty() { "null".to_owned() } else { array(base64) };
        let json = json::header_object(response.header.as_ref())
            .always("id", response.id)
            .always("ttl", response.ttl)
            .always("granted-ttl", response.granted_ttl)
            .always("keys", list);
        let mut output = Self::new(response.header, String::new(), json).with_fields(
            response.id,
            [("TTL", response.ttl), ("GrantedTTL", response.granted_ttl)],
        );
        output.fields.extend(response.keys.iter().map(|key| ("Key", quote(key))));
        Self { simple, ..output }
    }

    pub(crate) fn list(response: &LeaseLeasesResponse) -> Self {
        let ids = || response.leases.iter().map(|lease| lease.id);
        let mut simple = format!("found {} leases\n", response.leases.len());
        ids().for_each(|id| simple.push_str(&format!("{}\n", hex_id(id))));
        let leases = array(ids().map(|id| Object::default().always("id", id).end()));
        let json = json::header_object(response.header.as_ref()).always("leases", leases);
        Self { ids: ids().collect(), ..Self::new(response.header, simple, json) }
    }

    pub(crate) fn renewal(response: &LeaseKeepAliveResponse) -> Self {
        let simple =
            format!("lease {} keepalived with TTL({})\n", hex_id(response.id), response.ttl);
        let json = json::header_object(response.header.as_ref())
            .always("ID", response.id)
            .always("TTL", response.ttl);
        Self::new(response.header, simple, json).with_fields(response.id, [("TTL", response.ttl)])
    }
}
